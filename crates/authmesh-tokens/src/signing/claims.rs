//! The claims of the access tokens that this crate signs.

use std::time::Duration;

use authmesh_core::internal::check_unsigned_payload;
use authmesh_proto::time::Unix;
use serde_json::{Map, Value as Json, json};

use crate::error::{Error, Refusal};
use crate::new::{DAY, MAX_DATA_BYTES, check_owner, check_scopes};
use crate::value::{TokenId, random};

const DEFAULT_LIFETIME: Duration = Duration::from_secs(600);
const MAX_AUDIENCE_BYTES: usize = 1024;
/// Claims that have their own setter, or that the issuer sets.
const RESERVED_CLAIMS: [&str; 10] = ["iss", "sub", "aud", "exp", "iat", "nbf", "jti", "sid", "scope", "cnf"];

/// The claims of an access token (RFC 9068). `iss`, `iat`, `exp` and `jti` are added.
#[derive(Clone)]
#[must_use = "pass them to `Tokens::sign`"]
pub struct Claims {
    subject: String,
    audience: String,
    session: Option<TokenId>,
    client: Option<String>,
    scopes: Vec<String>,
    /// The `iat` claim. `None` means the time of signing.
    issued_at: Option<Unix>,
    lifetime: Duration,
    /// When the record that the token derives from expires.
    parent_expires_at: Unix,
    custom: Map<String, Json>,
}

impl std::fmt::Debug for Claims {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Claims")
            .field("audience", &self.audience)
            .finish_non_exhaustive()
    }
}

impl Claims {
    /// The claims of a subject, for one service.
    pub fn new(subject: impl Into<String>, audience: impl Into<String>) -> Self {
        Self {
            subject: subject.into(),
            audience: audience.into(),
            session: None,
            client: None,
            scopes: Vec::new(),
            issued_at: None,
            lifetime: DEFAULT_LIFETIME,
            parent_expires_at: Unix::MAX,
            custom: Map::new(),
        }
    }

    /// Adds a claim of your own.
    pub fn with(mut self, name: impl Into<String>, value: impl Into<Json>) -> Self {
        self.custom.insert(name.into(), value.into());
        self
    }

    /// The `scope` claim. Default: omitted.
    pub fn scopes<S: Into<String>>(mut self, scopes: impl IntoIterator<Item = S>) -> Self {
        self.scopes = scopes.into_iter().map(Into::into).collect();
        self
    }

    /// The client that asked for the token (`client_id`), which RFC 9068 requires. At most 1,024 bytes. Default: the
    /// issuer.
    pub fn client(mut self, id: impl Into<String>) -> Self {
        self.client = Some(id.into());
        self
    }

    /// How long the token is valid: at most 24 h, and no longer than its session. Default: 10 min.
    pub fn lifetime(mut self, lifetime: Duration) -> Self {
        self.lifetime = lifetime;
        self
    }

    /// The lifetime that the token gets: [`Claims::lifetime`], or less if its session expires earlier.
    #[must_use]
    pub fn expires_in(&self) -> Duration {
        self.issued_at
            .map_or(Duration::MAX, |at| {
                Duration::from_secs(self.parent_expires_at.saturating_sub(at))
            })
            .min(self.lifetime)
    }

    pub(crate) fn expiring_by(mut self, parent_expires_at: Option<Unix>) -> Self {
        self.parent_expires_at = parent_expires_at.unwrap_or(Unix::MAX);
        self
    }

    /// Sets `sid`, so that the token is revoked with its session.
    pub(crate) fn for_session(mut self, session: TokenId) -> Self {
        self.session = Some(session);
        self
    }

    /// Sets `iat`, which revocations are compared with.
    pub(crate) fn dated(mut self, issued_at: Unix) -> Self {
        self.issued_at = Some(issued_at);
        self
    }

    pub(crate) const fn issued_at(&self) -> Option<Unix> {
        self.issued_at
    }

    /// Checks the claims, as [`Tokens::sign`](crate::Tokens::sign) does, without signing. Only that call knows whether
    /// the whole token is too large.
    ///
    /// # Errors
    /// [`Error::Invalid`] names what is wrong.
    pub fn check(&self) -> Result<(), Error> {
        self.check_limits()?;
        // The caller chooses neither the issuer nor the times, so these are placeholders.
        self.verifiable_payload("issuer", 0, 1).map(drop)
    }

    fn check_limits(&self) -> Result<(), Error> {
        // The subject has the same limits as the owner of a token record.
        check_owner(&self.subject)?;
        check_scopes(&self.scopes)?;
        if self.audience.is_empty() || self.audience.len() > MAX_AUDIENCE_BYTES {
            let problem = format!("the audience of a signed token must have 1 to {MAX_AUDIENCE_BYTES} bytes");
            return Err(Error::Invalid(problem));
        }
        if let Some(name) = self.custom.keys().find(|name| RESERVED_CLAIMS.contains(&&***name)) {
            return Err(Error::Invalid(format!(
                "the claim {name} is set by authmesh: use another name"
            )));
        }
        if self.lifetime > DAY || self.lifetime < Duration::from_secs(1) {
            return Err(Error::Invalid(
                "the lifetime of a signed token must be 1 s to 24 h".into(),
            ));
        }
        if !self.custom.is_empty() && json!(self.custom).to_string().len() > MAX_DATA_BYTES {
            let problem = format!("the claims of a signed token may have at most {MAX_DATA_BYTES} bytes of JSON");
            return Err(Error::Invalid(problem));
        }
        Ok(())
    }

    pub(super) fn to_payload(&self, issuer: &str, now: Unix) -> Result<String, Error> {
        self.check_limits()?;
        let issued_at = self.issued_at.unwrap_or(now);
        let expires_at = (issued_at + self.lifetime.as_secs()).min(self.parent_expires_at);
        if expires_at <= issued_at {
            return Err(Error::Refused(Refusal::Expired));
        }
        self.verifiable_payload(issuer, issued_at, expires_at)
    }

    /// Builds the payload, and runs the verifier's own checks on it, so that the two cannot disagree.
    fn verifiable_payload(&self, issuer: &str, issued_at: Unix, expires_at: Unix) -> Result<String, Error> {
        // A `TokenId` consists of the token's expiry and random bytes.
        let id = TokenId::new(Some(expires_at), random()?);
        let mut claims = self.constant_claims(issuer);
        claims.extend([
            ("iat".to_owned(), issued_at.into()),
            ("exp".to_owned(), expires_at.into()),
            ("jti".to_owned(), json!(id)),
        ]);
        let payload = Json::from(claims).to_string();
        check_unsigned_payload(payload.as_bytes(), issued_at)
            .map_err(|error| Error::Invalid(format!("nodes would reject a token with these claims: {error}")))?;
        Ok(payload)
    }

    /// The claims that stay the same from one token to the next.
    pub(crate) fn constant_claims(&self, issuer: &str) -> Map<String, Json> {
        let mut claims = self.custom.clone();
        claims.extend([
            ("iss".to_owned(), issuer.into()),
            ("sub".to_owned(), self.subject.as_str().into()),
            ("aud".to_owned(), self.audience.as_str().into()),
        ]);

        // A `client_id` among the custom claims takes precedence.
        claims
            .entry("client_id")
            .or_insert_with(|| self.client.as_deref().unwrap_or(issuer).into());
        if let Some(session) = self.session {
            claims.insert("sid".into(), json!(session));
        }
        if !self.scopes.is_empty() {
            claims.insert("scope".into(), self.scopes.join(" ").into());
        }
        claims
    }
}
