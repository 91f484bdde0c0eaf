//! `private_key_jwt`: a JWT that authenticates the client (RFC 7523 section 2.2, OpenID Connect Core 1.0 section 9).

use std::fmt;

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::json;
use zeroize::Zeroizing;

use authmesh_core::proto::time::Unix;

use super::{CredentialError, SigningKey, validated};
use crate::discovery::Metadata;

/// Short, because each assertion is for a single request.
const LIFETIME_SECONDS: u64 = 60;

/// The value of `client_assertion_type` (RFC 7521 section 4.2).
const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";

/// The `aud` of a client assertion.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AssertionAudience {
    /// The issuer. This is the safest choice, because no other server accepts such an assertion.
    Issuer,
    /// The token endpoint from the discovery document, which RFC 7523 section 3 allows and older servers require.
    TokenEndpoint,
    /// The given string.
    Exactly(String),
}

/// A client that signs a JWT for every request. Each is valid for 60 s and has a random `jti`, so that none can be
/// reused.
///
/// Claims: `iss` and `sub` (the client ID), `aud` (see [`AssertionAudience`]), `iat`, `exp` and `jti`.
#[derive(Clone)]
pub struct PrivateKeyJwt {
    client_id: String,
    key: SigningKey,
    audience: AssertionAudience,
}

impl PrivateKeyJwt {
    /// A client and its key. The issuer must know the public key.
    ///
    /// # Errors
    /// [`CredentialError`] when the client ID is empty or contains a control character.
    pub fn new(client_id: impl Into<String>, key: SigningKey) -> Result<Self, CredentialError> {
        Ok(Self {
            client_id: validated("the client id", client_id.into())?,
            key,
            audience: AssertionAudience::Issuer,
        })
    }

    /// Sets the audience of the assertions.
    ///
    /// Default: [`AssertionAudience::Issuer`]. [`Introspection::at`](crate::Introspection::at) does not know the
    /// issuer, and rejects this default.
    #[must_use]
    pub fn audience(mut self, audience: AssertionAudience) -> Self {
        self.audience = audience;
        self
    }

    pub(super) fn client_id(&self) -> &str {
        &self.client_id
    }

    /// Whether the audience is the issuer or its token endpoint, which are known only with discovery.
    pub(super) fn needs_discovery(&self) -> bool {
        !matches!(self.audience, AssertionAudience::Exactly(_))
    }

    /// Signs a new assertion, and returns the form fields that carry it.
    pub(super) fn form_fields(
        &self,
        issuer: Option<&str>,
        metadata: Option<&Metadata>,
        now: Unix,
    ) -> Result<Vec<(&'static str, Zeroizing<String>)>, CredentialError> {
        let audience = match &self.audience {
            AssertionAudience::Exactly(audience) => Some(audience.as_str()),
            AssertionAudience::Issuer => issuer,
            AssertionAudience::TokenEndpoint => metadata.and_then(Metadata::token_endpoint),
        };
        let problem = "the client assertion has no audience, because the discovery document has no token_endpoint. Set \
            the audience of the private_key_jwt";
        let audience = audience.ok_or_else(|| CredentialError(problem.to_owned()))?;
        let mut jti = [0; 16];
        SystemRandom::new()
            .fill(&mut jti)
            .map_err(|_| CredentialError("the operating system's random number generator failed".to_owned()))?;
        let claims = json!({
            "iss": self.client_id,
            "sub": self.client_id,
            "aud": audience,
            "iat": now,
            "exp": now + LIFETIME_SECONDS,
            "jti": URL_SAFE_NO_PAD.encode(jti),
        });
        let assertion = self.key.sign(&claims)?;
        Ok(vec![
            ("client_id", Zeroizing::new(self.client_id.clone())),
            ("client_assertion_type", Zeroizing::new(ASSERTION_TYPE.to_owned())),
            ("client_assertion", assertion),
        ])
    }
}

impl fmt::Debug for PrivateKeyJwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PrivateKeyJwt")
            .field("client", &self.client_id)
            .field("key", &self.key)
            .field("audience", &self.audience)
            .finish()
    }
}
