//! Describes a token to create, and validates it.

use std::time::Duration;

use authmesh_core::jose::json::{self, JsonError, MAX_DEPTH};
use authmesh_proto::time::Unix;
use serde_json::Value as Json;

use crate::access::Access;
use crate::error::Error;
use crate::record::{API_KEY, CODE, LINK, RowData, SESSION, SIGNING_KEY};
use crate::store::{MAX_OWNER_BYTES, NEVER, Row};
use crate::value::TokenId;

pub(crate) const HOUR: Duration = Duration::from_secs(3600);
pub(crate) const DAY: Duration = Duration::from_secs(86_400);
/// A session expires after this long without a refresh.
pub(crate) const SESSION_IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 86_400);
/// How long an expired row is kept, so that the token's holder learns why it is rejected.
const EXPIRED_RETENTION: Duration = DAY;
pub(crate) const MAX_DATA_BYTES: usize = 4096;
const MAX_SCOPES: usize = 64;
const MAX_LABEL_BYTES: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenType {
    ApiKey,
    Link,
    Code,
    Session,
}

impl TokenType {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::ApiKey => API_KEY,
            Self::Link => LINK,
            Self::Code => CODE,
            Self::Session => SESSION,
        }
    }
}

/// An API key, single-use link, one-time code or session to pass to [`Tokens::create`](crate::Tokens::create).
#[derive(Debug, Clone)]
#[must_use = "pass it to `Tokens::create`"]
pub struct NewToken {
    pub(crate) token_type: TokenType,
    pub(crate) owner: String,
    /// The `kind` column: `api-key`, `session`, or the purpose of a link or code.
    pub(crate) kind: String,
    /// `None` means that the token never expires.
    pub(crate) lifetime: Option<Duration>,
    pub(crate) retry_for: Option<Duration>,
    pub(crate) row_data: RowData,
}

impl NewToken {
    fn with_type(
        token_type: TokenType,
        kind: impl Into<String>,
        owner: impl Into<String>,
        lifetime: Option<Duration>,
    ) -> Self {
        Self {
            token_type,
            owner: owner.into(),
            kind: kind.into(),
            lifetime,
            retry_for: None,
            row_data: RowData::default(),
        }
    }

    /// An API key of this user. By default it never expires.
    pub fn api_key(owner: impl Into<String>) -> Self {
        Self::with_type(TokenType::ApiKey, API_KEY, owner, None)
    }

    /// A secret for a single-use link. The purpose, such as `reset` or `confirm-email`, has up to 32 lower-case
    /// letters, digits, hyphens and underscores. The link is valid for an hour by default, and for at most 30 days.
    pub fn link(purpose: impl Into<String>, owner: impl Into<String>) -> Self {
        Self::with_type(TokenType::Link, purpose, owner, Some(HOUR))
    }

    /// A single-use code of six digits, for a user to type. It is valid for 10 min by default, and for at most an hour.
    pub fn code(purpose: impl Into<String>, owner: impl Into<String>) -> Self {
        Self::with_type(TokenType::Code, purpose, owner, Some(HOUR / 6))
    }

    /// A session, whose value is a refresh token. It expires after 30 days without a refresh, or 90 days after its
    /// creation.
    pub fn session(owner: impl Into<String>) -> Self {
        Self::with_type(TokenType::Session, SESSION, owner, Some(90 * DAY))
    }

    /// The token's scopes, at most 64 (RFC 6749 section 3.3). Default: none.
    pub fn scopes<S: Into<String>>(mut self, scopes: impl IntoIterator<Item = S>) -> Self {
        // One more than the limit, so that `check_scopes` still notices too many.
        self.row_data.scopes = scopes.into_iter().take(MAX_SCOPES + 1).map(Into::into).collect();
        self
    }

    /// A display name of at most 200 bytes. Default: none.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.row_data.label = Some(label.into());
        self
    }

    /// Your own data, such as the address that a link confirms: at most 4 KiB of JSON, nested at most 31 levels deep.
    /// Default: none.
    pub fn data(mut self, data: impl Into<Json>) -> Self {
        self.row_data.data = data.into();
        self
    }

    /// How long the token is valid, in whole seconds.
    pub fn lifetime(mut self, lifetime: Duration) -> Self {
        self.lifetime = Some(lifetime);
        self
    }

    /// Consuming this link or code also revokes the owner's tokens of this kind, as
    /// [`Tokens::revoke_all`](crate::Tokens::revoke_all) does. Except with `consume_in`, API keys with `tokens:` scopes
    /// stay valid. Default: none.
    pub fn also_revokes(mut self, kind: impl Into<String>) -> Self {
        self.row_data.ends = Some(kind.into());
        self
    }

    /// How long a refresh token stays valid after it was first exchanged. A later use revokes the session, so a client
    /// that never received the successor must sign in again. Counts whole seconds, and at least one. Default: 60 s.
    pub fn retry_for(mut self, time: Duration) -> Self {
        self.retry_for = Some(time);
        self
    }

    /// The settings of the session's access tokens. Only the server's token API calls this.
    #[doc(hidden)]
    pub fn access(mut self, access: Access) -> Self {
        self.row_data.access = Some(access);
        self
    }

    /// Validates the token, and builds its row without the secret. `random` becomes part of the row's ID.
    pub(crate) fn to_row(&self, now: Unix, random: [u8; 10]) -> Result<Row, Error> {
        let reject = |problem: String| Err(Error::Invalid(problem));
        check_owner(&self.owner)?;
        if matches!(self.token_type, TokenType::Link | TokenType::Code) {
            check_purpose(&self.kind)?;
        }
        if let Some(revoked_kind) = &self.row_data.ends {
            check_kind(revoked_kind)?;
        }
        check_scopes(&self.row_data.scopes)?;
        if self.row_data.label.as_deref().map_or(0, str::len) > MAX_LABEL_BYTES {
            return reject(format!("a label may have at most {MAX_LABEL_BYTES} bytes"));
        }

        check_data(&self.row_data.data)?;
        let data = serde_json::to_string(&self.row_data).map_err(|error| Error::Invalid(error.to_string()))?;

        let max = match self.token_type {
            TokenType::ApiKey => None,
            TokenType::Link => Some(30 * DAY),
            TokenType::Code => Some(HOUR),
            TokenType::Session => Some(90 * DAY),
        };
        if let Some(lifetime) = self.lifetime
            && (lifetime < Duration::from_secs(1) || max.is_some_and(|max| lifetime > max))
        {
            let max = max.map_or(String::new(), |max| format!(" and at most {} h", max.as_secs() / 3600));
            return reject(format!("the lifetime must be at least 1 s{max}"));
        }

        let lifetime_secs = self.lifetime.map(|lifetime| lifetime.as_secs());
        // The deadline is the end of the lifetime. A session expires earlier, at its idle timeout, which refreshes can
        // extend up to the deadline.
        let deadline = lifetime_secs.map(|secs| now.saturating_add(secs).min(NEVER));
        let expires_at = match self.token_type {
            TokenType::Session => deadline.map(|at| at.min(now + SESSION_IDLE_TIMEOUT.as_secs())),
            _ => deadline,
        };
        let delete_after = deadline.map(|at| at.saturating_add(EXPIRED_RETENTION.as_secs()));

        Ok(Row {
            id: TokenId::new(delete_after, random),
            owner: self.owner.clone(),
            kind: self.kind.clone(),
            version: 1,
            created_at: now,
            expires_at: expires_at.unwrap_or(NEVER),
            used_at: 0,
            ended_at: None,
            secret: Vec::new(),
            data,
        })
    }
}

/// The time at which a session expires even if it is refreshed. A row's ID encodes when the row may be deleted, which
/// is `EXPIRED_RETENTION` after this deadline.
pub(crate) fn session_deadline(row: &Row) -> Unix {
    row.id
        .delete_after()
        .map_or(row.expires_at, |at| at.saturating_sub(EXPIRED_RETENTION.as_secs()))
}

pub(crate) fn check_owner(owner: &str) -> Result<(), Error> {
    if owner.is_empty() || owner.len() > MAX_OWNER_BYTES || owner.contains('\0') {
        let problem = format!("an owner must have 1 to {MAX_OWNER_BYTES} bytes, and no NUL; use the ID of your user");
        return Err(Error::Invalid(problem));
    }
    Ok(())
}

/// For a string that is only looked up. PostgreSQL rejects a query with a NUL, which would look like its own failure.
pub(crate) fn reject_nul(what: &str, text: &str) -> Result<(), Error> {
    if text.contains('\0') {
        return Err(Error::Invalid(format!("{what} must have no NUL")));
    }
    Ok(())
}

fn check_data(data: &Json) -> Result<(), Error> {
    let data = data.to_string();
    if data.len() > MAX_DATA_BYTES {
        let problem = format!("the data of a token may have at most {MAX_DATA_BYTES} bytes of JSON");
        return Err(Error::Invalid(problem));
    }
    // The verifier parses the data as one of an API key's claims, which adds a level.
    match json::parse(format!("[{data}]").as_bytes()) {
        Ok(_) => Ok(()),
        Err(JsonError::TooDeep { .. }) => Err(Error::Invalid(format!(
            "the data of a token may be nested at most {} levels deep",
            MAX_DEPTH - 1
        ))),
        Err(error) => Err(Error::Invalid(format!("the data of a token is invalid: {error}"))),
    }
}

/// Checks the number of scopes, and their syntax (RFC 6749 section 3.3).
pub(crate) fn check_scopes(scopes: &[String]) -> Result<(), Error> {
    if scopes.len() > MAX_SCOPES || !scopes.iter().all(|scope| is_scope(scope)) {
        let problem = "a token may have at most 64 scopes of 1 to 128 characters, without spaces or quotes";
        return Err(Error::Invalid(problem.into()));
    }
    Ok(())
}

fn is_scope(scope: &str) -> bool {
    (1..=128).contains(&scope.len())
        && scope
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\\'))
}

/// Checks that `kind` is `api-key`, `session` or a valid purpose. The kind `signing-key` is rejected.
pub(crate) fn check_kind(kind: &str) -> Result<(), Error> {
    if [API_KEY, SESSION].contains(&kind) {
        Ok(())
    } else {
        check_purpose(kind)
    }
}

/// As a purpose, `sessions` would match no token, and its revocation would succeed.
pub(crate) fn reject_plural(kind: &str) -> Result<(), Error> {
    let normalized = kind.replace('_', "-");
    match normalized.strip_suffix('s') {
        Some(singular @ (API_KEY | SESSION | SIGNING_KEY | LINK | CODE)) => Err(Error::Invalid(format!(
            "`{kind}` is reserved: the kind of token is `{singular}`"
        ))),
        _ => Ok(()),
    }
}

pub(crate) fn check_purpose(purpose: &str) -> Result<(), Error> {
    reject_plural(purpose)?;
    let is_well_formed = (1..=32).contains(&purpose.len())
        && purpose
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'_'));
    // As a purpose, `api_key` would let a misspelled revocation of API keys succeed without revoking any.
    let is_reserved = [API_KEY, SESSION, SIGNING_KEY].contains(&&*purpose.replace('_', "-"));
    if !is_well_formed || is_reserved {
        let problem = "a purpose must have 1 to 32 lower-case letters, digits, hyphens and underscores, such as \
             confirm-email; api-key, session and signing-key are reserved, also with an underscore";
        return Err(Error::Invalid(problem.into()));
    }
    Ok(())
}
