//! The builder of a token.

use std::time::Duration;

use authmesh_core::proto::time::Unix;
use serde_json::{Value, json};

use super::{TestIssuer, merge_json};

/// Builds a token, see [`TestIssuer::mint`]. The defaults are those of [`TestIssuer::token`].
#[must_use = "call `sign` or `opaque` to get the token"]
#[derive(Debug, Clone)]
pub struct TokenBuilder<'a> {
    issuer: &'a TestIssuer,
    claims: Value,
    header: Value,
}

impl<'a> TokenBuilder<'a> {
    pub(super) fn new(issuer: &'a TestIssuer) -> Self {
        Self {
            issuer,
            claims: issuer.claims(json!({})),
            header: json!({}),
        }
    }

    /// `sub`. Default: `alice`.
    pub fn subject(self, subject: impl Into<String>) -> Self {
        self.claim("sub", subject.into())
    }

    /// `aud`. Default: [`TestIssuer::audience`].
    pub fn audience(self, audience: impl Into<String>) -> Self {
        self.claim("aud", audience.into())
    }

    /// Adds a scope, or several, separated by spaces. Default: none.
    pub fn scope(self, scope: &str) -> Self {
        let scopes = match self.claims["scope"].as_str() {
            Some(existing) => format!("{existing} {scope}"),
            None => scope.to_owned(),
        };
        self.claim("scope", scopes)
    }

    /// `client_id`. Default: none.
    pub fn client(self, client: impl Into<String>) -> Self {
        self.claim("client_id", client.into())
    }

    /// `sid`. Default: none.
    pub fn session(self, session: impl Into<String>) -> Self {
        self.claim("sid", session.into())
    }

    /// `jti`. Default: none.
    pub fn jwt_id(self, id: impl Into<String>) -> Self {
        self.claim("jti", id.into())
    }

    /// The time from `iat` to `exp`, in whole seconds. Default: 10 min.
    pub fn lifetime(self, lifetime: Duration) -> Self {
        let iat = self.claims["iat"].as_u64().unwrap_or_else(|| self.issuer.now());
        self.claim("exp", iat.saturating_add(lifetime.as_secs()))
    }

    /// `iat`. Also moves `exp`, so that the lifetime stays the same. Default: now.
    pub fn issued_at(self, at: Unix) -> Self {
        let time = |name: &str| self.claims[name].as_u64();
        let lifetime = match (time("iat"), time("exp")) {
            (Some(iat), Some(exp)) => exp.saturating_sub(iat),
            _ => 600,
        };
        self.claim("iat", at).claim("exp", at.saturating_add(lifetime))
    }

    /// `nbf`. Default: none.
    pub fn not_before(self, at: Unix) -> Self {
        self.claim("nbf", at)
    }

    /// Sets any claim; `null` removes it.
    pub fn claim(self, name: &str, value: impl Into<Value>) -> Self {
        self.claims(json!({ name: value.into() }))
    }

    /// Removes a claim.
    pub fn without(self, name: &str) -> Self {
        self.claim(name, Value::Null)
    }

    /// Sets several claims; `null` removes one.
    ///
    /// # Panics
    /// If `claims` is not a JSON object.
    pub fn claims(mut self, claims: Value) -> Self {
        merge_json(&mut self.claims, claims);
        self
    }

    /// Sets a member of the header, such as `alg`, `typ` or `kid`; `null` removes it.
    pub fn header(mut self, name: &str, value: impl Into<Value>) -> Self {
        // A `null` is stored too: it removes the default member when the token is signed.
        self.header[name] = value.into();
        self
    }

    /// The token, signed with the newest key.
    #[must_use]
    pub fn sign(self) -> String {
        self.issuer.sign(self.header, &self.claims)
    }

    /// An opaque token with these claims: a random string that only [`TestIssuer::introspection`] knows.
    #[must_use]
    pub fn opaque(self) -> String {
        self.issuer.opaque_tokens().issue(self.claims)
    }
}
