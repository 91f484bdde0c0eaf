//! Issuers whose tokens the application signs itself.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use authmesh_proto::keys::KeyPolicy;

use super::Builder;
use crate::base::error::BuildError;
use crate::ports::KeySource;
use crate::setup::key_files::KeyFiles;
use crate::setup::secrets::{SecretEncoding, parse_secret, secret_warning};
use crate::verify::issuer::LocalKey;
use crate::verify::policy::{OwnRules, Rules};

/// The keys of an application that signs its own tokens, and how those tokens differ from a provider's. See
/// [`Builder::own_tokens`].
///
/// Secrets and key files stay on their node. A node that has a secret could sign tokens, so prefer a key pair.
///
/// Other nodes see only a keyed digest of these keys. A secret verifies only HS256, HS384 and HS512. No other key, DPoP
/// proof or logout token uses those algorithms.
#[derive(Debug, Clone)]
#[must_use]
pub struct OwnTokens {
    keys: OwnKeys,
    secret_encoding: SecretEncoding,
    omits_issuer: bool,
    omits_audience: bool,
    signs_only_access_tokens: bool,
    refresh_rules: BTreeSet<String>,
}

#[derive(Clone)]
enum OwnKeys {
    Secret(Vec<u8>),
    SecretFiles(Vec<PathBuf>),
    PublicKeyFiles(Vec<PathBuf>),
    Jwks(Arc<dyn KeySource>, Box<KeyPolicy>),
}

impl std::fmt::Debug for OwnKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OwnKeys(..)")
    }
}

impl OwnTokens {
    /// Tokens that are signed with HS256, HS384 or HS512. The secret must have at least 16 bytes, and should have 32.
    pub fn secret(secret: impl Into<Vec<u8>>) -> Self {
        Self::new(OwnKeys::Secret(secret.into()))
    }

    /// Like [`OwnTokens::secret`], with up to four secrets, one in each file. One final line break is not part of a
    /// secret. The files are reloaded as with [`Builder::public_key_file`].
    pub fn secret_files<P: Into<PathBuf>>(paths: impl IntoIterator<Item = P>) -> Self {
        Self::new(OwnKeys::SecretFiles(paths.into_iter().map(Into::into).collect()))
    }

    /// Tokens that are signed with a private key. The files have up to four public keys in all, as with
    /// [`Builder::public_key_file`].
    pub fn public_key_files<P: Into<PathBuf>>(paths: impl IntoIterator<Item = P>) -> Self {
        Self::new(OwnKeys::PublicKeyFiles(paths.into_iter().map(Into::into).collect()))
    }

    /// Tokens of an application that publishes its public keys, as with [`Builder::issuer_with`].
    pub fn jwks(source: Arc<dyn KeySource>, policy: KeyPolicy) -> Self {
        Self::new(OwnKeys::Jwks(source, Box::new(policy)))
    }

    fn new(keys: OwnKeys) -> Self {
        Self {
            keys,
            secret_encoding: SecretEncoding::default(),
            omits_issuer: false,
            omits_audience: false,
            signs_only_access_tokens: false,
            refresh_rules: BTreeSet::new(),
        }
    }

    /// How the secrets are written. Default: [`SecretEncoding::Text`].
    pub fn secret_encoding(mut self, encoding: SecretEncoding) -> Self {
        self.secret_encoding = encoding;
        self
    }

    /// The tokens have no `iss`, and one that has it is rejected. Only one issuer can do this. Default: `iss` must be
    /// the issuer's name.
    pub fn omits_issuer(mut self) -> Self {
        self.omits_issuer = true;
        self
    }

    /// The tokens have no `aud`, and one that has it is rejected. They count as tokens for the audiences of the
    /// issuer's rules. Default: `aud` must have one of those audiences.
    pub fn omits_audience(mut self) -> Self {
        self.omits_audience = true;
        self
    }

    /// Declares that the keys sign no refresh, password reset or other tokens. Default: the issuer needs a
    /// [claim rule](Rules::claim_rule) that only access tokens meet.
    pub fn signs_only_access_tokens(mut self) -> Self {
        self.signs_only_access_tokens = true;
        self
    }

    /// Adds a rule that every refresh token must meet, in the syntax of [`Rules::claim_rule`]. These rules replace the
    /// claim rules in [`Verifier::verify_refresh_token`](crate::Verifier::verify_refresh_token). A token that meets them
    /// is never an access token. Default: no token is a refresh token.
    pub fn refresh_rule(mut self, rule: impl Into<String>) -> Self {
        self.refresh_rules.insert(rule.into());
        self
    }
}

impl Builder {
    /// Adds an issuer whose tokens your application signs itself. `name` is their `iss`, or any name if they have none.
    /// Revocations are stored under the name, so use the same one on every node, and never change it.
    ///
    /// ```
    /// # use authmesh_core as authmesh;
    /// use authmesh::{AuthMesh, OwnTokens, Rules};
    ///
    /// let tokens = OwnTokens::secret_files(["jwt-secret"]).omits_issuer().omits_audience();
    /// let rules = Rules::for_audiences(["orders-api"])
    ///     .named_claim("subject", "/user_id")
    ///     .claim_rule("/token_type=access");
    /// let builder = AuthMesh::builder().own_tokens("orders", tokens, rules);
    /// ```
    ///
    /// Every token needs a user and a time of issue. IDs may be integers. A [`Verdict`](crate::Verdict) has the
    /// completed claims: `iss`, `aud` and `iat` are filled in, and `sub` and `sid` are the IDs of the user and the
    /// session, as strings. See `docs/sign-out/own-tokens.md`.
    ///
    /// If another claim replaces `sub` or `sid`, the node does not start with a name for the replaced claim, such as
    /// `username=/sub`.
    pub fn own_tokens(self, name: impl Into<String>, tokens: OwnTokens, mut rules: Rules) -> Self {
        let name: String = name.into();
        let audiences = rules.audiences().unwrap_or_default();
        rules.set_own(OwnRules {
            has_secret: matches!(tokens.keys, OwnKeys::Secret(_) | OwnKeys::SecretFiles(_)),
            implied_issuer: tokens.omits_issuer.then(|| name.clone()),
            implied_audiences: tokens.omits_audience.then(|| audiences.to_vec()),
            signs_only_access_tokens: tokens.signs_only_access_tokens,
            refresh_rules: tokens.refresh_rules,
        });
        let encoding = tokens.secret_encoding;
        let files = |paths, secret_encoding| KeyFiles { paths, secret_encoding };
        self.at_start(move |builder| match tokens.keys {
            OwnKeys::Secret(secret) => {
                let secret = parse_secret(&secret, encoding)
                    .map_err(|error| BuildError::new("secret", format!("{name}: the setting {error}")))?;
                if let Some(warning) = secret_warning(&secret) {
                    tracing::warn!(target: "authmesh::issuer", issuer = name, "the issuer {warning}");
                }
                Ok(builder.with_local_keys(&name, vec![LocalKey::Secret(secret)], rules))
            }
            OwnKeys::SecretFiles(paths) => {
                builder.with_key_files("secret_files", name, files(paths, Some(encoding)), rules)
            }
            OwnKeys::PublicKeyFiles(paths) => {
                builder.with_key_files("public_key_files", name, files(paths, None), rules)
            }
            OwnKeys::Jwks(source, policy) => Ok(builder.issuer_with(name, source, *policy, rules)),
        })
    }
}
