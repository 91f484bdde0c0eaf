//! The development issuer: an identity provider inside the process, for `serve --dev` and for tests.
//!
//! Its keys are created at startup and never leave memory, so its tokens become worthless when the process ends. It
//! issues tokens to anyone. **Never expose it to other machines.**
//!
//! | request | response |
//! | --- | --- |
//! | `GET /` | a few lines of help |
//! | `GET /.well-known/openid-configuration` | OpenID Connect Discovery 1.0 metadata |
//! | `GET /jwks` | the JWK set (RFC 7517 section 5) |
//! | `POST /token` | a new access token (RFC 9068) |
//! | `POST /global-token-revocation` | revokes a user's refresh tokens |
//! | `POST /rotate` | replaces all keys at once |

mod form;
mod keys;
mod refresh;
mod routes;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::RwLock;
use serde::Serialize;
use serde_json::{Map, Value};

use keys::DevKeys;

use crate::random;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum DevAlg {
    /// RSASSA-PKCS1-v1_5 with SHA-256, 2048 bits (RFC 7518 section 3.3).
    #[default]
    Rs256,
    /// ECDSA on P-256 with SHA-256 (RFC 7518 section 3.4).
    Es256,
    /// Ed25519 (RFC 8037 section 3.1).
    EdDsa,
}

impl DevAlg {
    /// All algorithms, in the order of the JWK set.
    pub const ALL: [Self; 3] = [Self::Rs256, Self::Es256, Self::EdDsa];

    /// The `alg` value of RFC 7518 section 3.1.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Es256 => "ES256",
            Self::EdDsa => "EdDSA",
        }
    }
}

/// The claims of a development token. `DevClaims::default()` are those of `POST /token` without any fields.
#[derive(Clone, PartialEq, Eq)]
pub struct DevClaims {
    pub sub: String,
    pub aud: String,
    /// The lifetime, rounded down to whole seconds. Zero creates an expired token.
    pub ttl: Duration,
    /// Scopes, separated by spaces (RFC 8693 section 4.2).
    pub scope: String,
    /// The session ID, which back-channel logout refers to.
    pub sid: Option<String>,
    /// The token ID. With `None`, each token gets a random one.
    pub jti: Option<String>,
    /// An empty string omits the claim.
    pub client_id: String,
    pub email: Option<String>,
    /// Further claims, such as `roles` and `tenant`.
    pub more: Map<String, Value>,
}

impl Default for DevClaims {
    fn default() -> Self {
        Self {
            sub: "alice".to_owned(),
            aud: "dev-api".to_owned(),
            ttl: Duration::from_secs(3_600),
            scope: "read".to_owned(),
            sid: None,
            jti: None,
            client_id: "dev-client".to_owned(),
            email: None,
            more: Map::new(),
        }
    }
}

impl fmt::Debug for DevClaims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DevClaims")
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DevIssuerError {
    #[error("the development issuer needs its own URL, http://HOST:PORT or https://HOST:PORT without a path")]
    BadUrl,
    /// A key could not be generated. The existing keys stay in use.
    #[error("could not generate the {0} key of the development issuer; the system may lack randomness")]
    KeyGeneration(&'static str),
    #[error("could not sign a development token with {0}")]
    Signing(&'static str),
    #[error("the operating system provided no random bytes for a token ID")]
    Randomness,
}

/// An identity provider with temporary keys. Clones are cheap and share the same keys.
#[derive(Clone)]
pub struct DevIssuer {
    inner: Arc<Inner>,
}

struct Inner {
    issuer: String,
    keys: RwLock<Arc<DevKeys>>,
    refresh_tokens: refresh::RefreshTokens,
    /// Allows one rotation at a time, so that each response contains the keys that it installed.
    rotation_lock: tokio::sync::Mutex<()>,
}

/// The claims of an access token (RFC 9068 section 2.2), with `sid` from OpenID Connect Front-Channel Logout 1.0.
#[derive(Serialize)]
struct Payload<'a> {
    iss: &'a str,
    sub: &'a str,
    aud: &'a str,
    iat: u64,
    nbf: u64,
    exp: u64,
    jti: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    client_id: &'a str,
    scope: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    sid: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    email: Option<&'a str>,
    #[serde(flatten)]
    more: &'a Map<String, Value>,
}

impl DevIssuer {
    /// Creates an issuer with the URL `url_base`, such as `http://127.0.0.1:8600`. This is the `iss` of its tokens and
    /// the address of its [`router`](Self::router). A final slash is removed.
    ///
    /// Generates an RSA 2048, a P-256 and an Ed25519 key, which takes about 0.1 s.
    pub fn new(url_base: &str) -> Result<Self, DevIssuerError> {
        let issuer = url_base.strip_suffix('/').unwrap_or(url_base);
        let authority = issuer
            .strip_prefix("http://")
            .or_else(|| issuer.strip_prefix("https://"))
            .ok_or(DevIssuerError::BadUrl)?;
        authority
            .parse::<http::uri::Authority>()
            .ok()
            .filter(|authority| !authority.as_str().contains('@'))
            .ok_or(DevIssuerError::BadUrl)?;
        Ok(Self {
            inner: Arc::new(Inner {
                issuer: issuer.to_owned(),
                keys: RwLock::new(Arc::new(DevKeys::generate()?)),
                refresh_tokens: refresh::RefreshTokens::default(),
                rotation_lock: tokio::sync::Mutex::new(()),
            }),
        })
    }

    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.inner.issuer
    }

    /// The IDs of the current keys, in the order of [`DevAlg::ALL`].
    #[must_use]
    pub fn kids(&self) -> [String; 3] {
        self.keys().kids()
    }

    pub fn issue(&self, claims: &DevClaims, alg: DevAlg) -> Result<String, DevIssuerError> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.issue_at(claims, alg, now.as_secs())
    }

    /// Issues a token that is valid from `now` on, in seconds since the Unix epoch.
    pub fn issue_at(&self, claims: &DevClaims, alg: DevAlg, now: u64) -> Result<String, DevIssuerError> {
        let jti = match &claims.jti {
            Some(jti) => jti.clone(),
            None => random_id()?,
        };
        let payload = Payload {
            iss: &self.inner.issuer,
            sub: &claims.sub,
            aud: &claims.aud,
            iat: now,
            nbf: now,
            exp: now.saturating_add(claims.ttl.as_secs()),
            jti: &jti,
            client_id: &claims.client_id,
            scope: &claims.scope,
            sid: claims.sid.as_deref(),
            email: claims.email.as_deref(),
            more: &claims.more,
        };
        self.keys().sign(alg, &payload)
    }

    /// Replaces all keys and returns the new IDs, in the order of [`DevAlg::ALL`]. The old keys disappear at once, so
    /// caches must discard verdicts that depend on them. Blocks for about 0.1 s.
    pub fn rotate(&self) -> Result<[String; 3], DevIssuerError> {
        let new_keys = DevKeys::generate()?;
        let kids = new_keys.kids();
        *self.inner.keys.write() = Arc::new(new_keys);
        Ok(kids)
    }

    fn keys(&self) -> Arc<DevKeys> {
        Arc::clone(&self.inner.keys.read())
    }
}

impl fmt::Debug for DevIssuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DevIssuer")
            .field("issuer", &self.inner.issuer)
            .field("kids", &self.kids())
            .finish_non_exhaustive()
    }
}

fn random_id() -> Result<String, DevIssuerError> {
    let bytes: [u8; 16] = random::bytes().map_err(|_| DevIssuerError::Randomness)?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}
