//! The errors of the JSON APIs, as problem details (RFC 9457).

use authmesh_core::{BatchError, Fault, RevokeError};
use authmesh_tower::rejection;
use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, StatusCode};
use schemars::JsonSchema;
use serde_json::{Map, Value, json};

use crate::config::Role;

/// A kind of problem. Its name is the last part of the type URI, and never changes its meaning.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProblemKind {
    pub(crate) name: &'static str,
    pub(crate) status: StatusCode,
    pub(crate) meaning: &'static str,
}

macro_rules! kinds {
    ($($constant:ident: $name:literal, $status:ident, $meaning:literal;)*) => {
        $(pub(crate) const $constant: ProblemKind = ProblemKind {
            name: $name,
            status: StatusCode::$status,
            meaning: $meaning,
        };)*

        /// All kinds with their meaning, for the documentation.
        #[cfg(test)]
        pub(crate) const NAMES: &[(&str, u16, &str)] = &[$(($name, StatusCode::$status.as_u16(), $meaning)),*];
    };
}

kinds! {
    ADMIN_CREDENTIAL: "admin-credential", UNAUTHORIZED,
        "The admin credential is missing or invalid.";
    ROLE: "role", FORBIDDEN,
        "The operator's role does not allow this request. The field `needed` contains the required role.";
    CACHE_CREDENTIAL: "cache-credential", UNAUTHORIZED,
        "The cache API's credential is missing or invalid.";
    NOT_FOUND: "not-found", NOT_FOUND,
        "The path does not exist, or the cache has no value for the key.";
    METHOD_NOT_ALLOWED: "method-not-allowed", METHOD_NOT_ALLOWED,
        "The path does not support this HTTP method.";
    BODY: "body", BAD_REQUEST,
        "The request body is not valid JSON, or does not match the endpoint's schema.";
    BODY_TOO_LARGE: "body-too-large", PAYLOAD_TOO_LARGE,
        "The request body is larger than 2 MiB, or a cache value is larger than 256 KiB.";
    QUERY: "query", BAD_REQUEST,
        "A query parameter is missing, unknown, repeated or invalid.";
    INVALID_REVOCATION: "revocation", BAD_REQUEST,
        "The revocation is invalid: for example, it has no target, or two targets that cannot be combined. A batch of \
         more than 1,000 revocations is also invalid. In a batch, the field `at` contains the index of the invalid \
         revocation.";
    BAD_VALUE: "bad-value", BAD_REQUEST,
        "A value is empty, too long or malformed, or two values are mutually exclusive.";
    CUTOFF_IN_FUTURE: "absurd-time", BAD_REQUEST,
        "`not_before` is more than 5 minutes in the future.";
    CONFIRMATION_REQUIRED: "confirmation", CONFLICT,
        "Revoking a client, a claim, a signing key or a whole issuer requires confirmation. Repeat the request with \
         the `confirm` value from the response. The field `verdicts` contains the number of tokens that would be \
         evicted from this node's L1 cache.";
    MEMBER_NOT_FOUND: "member-not-found", NOT_FOUND,
        "No member has this incarnation ID.";
    MEMBER_LIVE: "member-live", CONFLICT,
        "You asked to remove a member that is live, or that is the node that received the request. Nothing changed.";
    NOT_A_COUNTER: "not-a-counter", CONFLICT,
        "A request to the cache API increments a key that has a value. Nothing changed.";
    UNKNOWN_ISSUER: "unknown-issuer", UNPROCESSABLE_ENTITY,
        "The issuer is not configured on this node.";
    KEY_NOT_FOUND: "key-not-found", UNPROCESSABLE_ENTITY,
        "The issuer's current JWKS has no key with this `kid`, or has several. To revoke the key, identify it by its \
         thumbprint.";
    TOKEN_REFUSED: "token-refused", UNPROCESSABLE_ENTITY,
        "The token is invalid. For a token record, the field `reason` contains the cause.";
    TOKENS_OFF: "tokens-off", UNPROCESSABLE_ENTITY,
        "Token records are disabled on this node, because `tokens.database` is not set.";
    TOKEN_CREDENTIAL: "token-credential", UNAUTHORIZED,
        "The service's API key is missing or was rejected.";
    TOKEN_SCOPE: "token-scope", FORBIDDEN,
        "The service's API key lacks a required scope, or the request grants a scope that only operators can grant.";
    TOKEN_NOT_FOUND: "token-not-found", NOT_FOUND,
        "No token record has this ID.";
    TOO_MANY_TOKENS: "too-many-tokens", TOO_MANY_REQUESTS,
        "Token records allow 5 one-time links or codes per hour for the same user and purpose. Retry after the time \
         in `Retry-After`.";
    CANNOT_VERIFY: "could-not-ask", SERVICE_UNAVAILABLE,
        "The node cannot verify a token or return signing keys at the moment, for example because the provider is \
         unavailable.";
    REVOCATIONS_FULL: "marks-full", INSUFFICIENT_STORAGE,
        "The revocation table is full. Existing revocations are never evicted to make room for new ones.";
    BUSY: "busy", SERVICE_UNAVAILABLE,
        "The node is busy, and the request had no effect: too many revocations are waiting to be committed, the cache \
         API gets too many writes, or a consistency check is already running. Retry after the time in `Retry-After`.";
    SHUTTING_DOWN: "shutting-down", SERVICE_UNAVAILABLE,
        "The node is shutting down.";
    STORE_UNAVAILABLE: "store", SERVICE_UNAVAILABLE,
        "Redis or the token records database is unavailable.";
    TIMED_OUT: "timed-out", SERVICE_UNAVAILABLE,
        "The request timed out. The operation may still complete in the background.";
    INTERNAL: "internal", INTERNAL_SERVER_ERROR,
        "An internal error, which indicates a bug. See the node's log for details.";
}

/// Sent with status 503. One second is enough for a busy node to commit thousands of revocations.
const DEFAULT_RETRY_AFTER: HeaderValue = HeaderValue::from_static("1");

/// A response extension, from which the audit trail reads the problem's name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProblemName(pub(crate) &'static str);

// Describes the JSON of a `Problem` for the OpenAPI document.
/// An error (RFC 9457).
#[derive(JsonSchema)]
#[schemars(rename = "Problem")]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct ProblemSchema {
    /// Identifies the type of the problem. The meaning of a type never changes.
    #[schemars(extend("format" = "uri"))]
    r#type: String,
    /// A short summary.
    title: String,
    /// The HTTP status.
    status: u64,
    /// What went wrong, for people.
    detail: String,
    /// For `confirmation` problems: the value to send as `confirm`.
    confirm: Option<String>,
    /// For `confirmation` problems: the minimum number of tokens that the revocation would evict from this node's L1
    /// cache.
    verdicts: Option<u64>,
    /// The zero-based index of the invalid element in a batch.
    at: Option<u64>,
    /// For `role` problems: the role that the request requires.
    needed: Option<Role>,
    /// For `token-refused` problems about a token record: why the token was rejected.
    #[schemars(extend("enum" = ["unknown", "ended", "expired", "copied"]))]
    reason: Option<String>,
    /// Number of seconds to wait before retrying.
    retry_after_seconds: Option<u64>,
    /// Present if revoking a token record failed in the database. If true, every node already rejects the token, but
    /// only for a day, so send the request again.
    refused_already: Option<bool>,
    /// True if a token record cannot be read, but is known to belong to `owner`. The token can still be revoked.
    owner_matches: Option<bool>,
}

#[derive(Debug)]
pub(crate) struct Problem {
    kind: ProblemKind,
    detail: String,
    /// Extension members (RFC 9457 section 3.2).
    extensions: Map<String, Value>,
}

impl Problem {
    pub(crate) fn new(kind: ProblemKind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            detail: detail.into(),
            extensions: Map::new(),
        }
    }

    pub(crate) fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.extensions.insert(name.to_owned(), value.into());
        self
    }

    pub(crate) const fn status(&self) -> StatusCode {
        self.kind.status
    }

    pub(crate) fn detail(&self) -> &str {
        &self.detail
    }

    /// Adds the zero-based index of the revocation in a batch. The message counts from 1.
    pub(crate) fn at(mut self, at: usize) -> Self {
        self.detail = format!("revocation {} of the batch: {}", at + 1, self.detail);
        self.with("at", at)
    }

    /// Returns a response that can be cloned.
    pub(crate) fn render(self) -> http::Response<Bytes> {
        let ProblemKind { name, status, .. } = self.kind;
        let mut body = json!({
            "type": format!("{}{name}", rejection::PREFIX),
            "title": status.canonical_reason().unwrap_or("Problem"),
            "status": status.as_u16(),
            "detail": self.detail,
        });
        let retry_after = self.extensions.get("retry_after_seconds").and_then(Value::as_u64);
        if let Some(body) = body.as_object_mut() {
            body.extend(self.extensions);
        }

        let mut response = http::Response::new(Bytes::from(body.to_string()));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if let Some(seconds) = retry_after {
            headers.insert(RETRY_AFTER, seconds.into());
        } else if status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(RETRY_AFTER, DEFAULT_RETRY_AFTER);
        }
        response
    }
}

impl From<RevokeError> for Problem {
    fn from(error: RevokeError) -> Self {
        let kind = match &error {
            RevokeError::UnknownIssuer => UNKNOWN_ISSUER,
            RevokeError::BadValue(_) => BAD_VALUE,
            RevokeError::UnknownKey(_) => KEY_NOT_FOUND,
            RevokeError::Token(error) if error.fault() == Fault::Service => CANNOT_VERIFY,
            RevokeError::Token(_) => TOKEN_REFUSED,
            RevokeError::Full { .. } => REVOCATIONS_FULL,
            RevokeError::Busy => BUSY,
            RevokeError::AbsurdTime { .. } => CUTOFF_IN_FUTURE,
            RevokeError::ShutDown => SHUTTING_DOWN,
            _ => INTERNAL,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<BatchError> for Problem {
    fn from(BatchError { at, error }: BatchError) -> Self {
        let problem = Self::from(error);
        match at {
            Some(at) => problem.at(at),
            None => problem,
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let name = ProblemName(self.kind.name);
        let mut response = self.render().map(Body::from);
        response.extensions_mut().insert(name);
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_node_says_when_to_try_again() {
        let busy = Problem::from(RevokeError::Busy).into_response();
        assert_eq!(
            (busy.status().as_u16(), &busy.headers()[RETRY_AFTER]),
            (503, &DEFAULT_RETRY_AFTER)
        );
        let full = Problem::from(RevokeError::Full { cap: 1 }).into_response();
        assert!(full.headers().get(RETRY_AFTER).is_none(), "waiting does not help");
    }
}
