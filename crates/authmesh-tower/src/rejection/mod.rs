//! Maps errors to HTTP.
//!
//! Status and challenge follow RFC 6750 section 3, the body is a problem detail (RFC 9457). None of them contains the
//! token or the value of a claim.
//!
//! | reason | status | `WWW-Authenticate: Bearer` |
//! | --- | --- | --- |
//! | no token | 401 | only `realm` |
//! | several tokens, or a malformed one | 400 | `error="invalid_request"` |
//! | the token is rejected ([`Fault::Token`]) | 401 | `error="invalid_token"` |
//! | the token lacks scopes | 403 | `error="insufficient_scope"`, `scope` |
//! | the token lacks a role | 403 | `error="insufficient_scope"` |
//! | a handler needs the caller's identity, but its route has no authmesh layer | 500 | none: a misconfiguration |
//! | the token is bound to a key, and its proof is missing or invalid | 401 | `DPoP`: `error="invalid_dpop_proof"`, `invalid_token` or `use_dpop_nonce` with `DPoP-Nonce`; `algs` (RFC 9449 section 7.1) |
//! | the token cannot be verified now ([`Fault::Service`], a timeout) | 503, `Retry-After` | none, because the token is not at fault |
//!
//! All responses have `Cache-Control: no-store`, so that no intermediary keeps them.

mod problems;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::time::Duration;

use authmesh_core::jose::{Algorithm, AlgorithmSet, ED25519};
use authmesh_core::possession::ProofError;
use authmesh_core::{Fault, VerifyError};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, Response, StatusCode};
use serde_json::json;

pub use self::problems::{PREFIX, ProblemType, problem_types};
use crate::bearer::CredentialError;
use crate::possession::DPOP_NONCE;
use crate::scopes::is_scope;

/// The maximum length of a problem's `detail` message, in bytes. Longer ones are truncated.
pub const MAX_DETAIL_BYTES: usize = 512;

/// The maximum length of the scopes in a challenge, in bytes. Scopes beyond it are omitted.
pub const MAX_SCOPES_BYTES: usize = 2048;

/// The maximum `Retry-After`: one hour. Longer ones are reduced to it.
pub const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// The HTTP error for a request that is not let through. Contains neither the token nor the value of a claim.
///
/// [`Rejection::into_response`] builds the complete response. To build your own, use the accessors.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {detail}", problem.title)]
pub struct Rejection {
    problem: &'static ProblemType,
    detail: Box<str>,
    /// `None` means the default realm, `authmesh`.
    realm: Option<Box<str>>,
    challenge: Challenge,
    /// `algs` of a DPoP challenge; `None` for a Bearer challenge.
    dpop_algs: Option<AlgorithmSet>,
    /// The nonce for the client's next DPoP proofs.
    nonce: Option<Box<str>>,
    /// The URL of the resource's metadata (RFC 9728).
    resource_metadata: Option<Box<str>>,
    /// In seconds.
    retry_after: Option<u64>,
}

/// What the header `WWW-Authenticate` says, if there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Challenge {
    None,
    /// Without an error code, because the request had no credentials (RFC 6750 section 3.1).
    Plain,
    /// With this error code, such as `invalid_token`.
    Error(&'static str),
    /// The required scopes, separated by spaces. May be empty.
    InsufficientScope(String),
    /// `insufficient_scope` without a list of scopes, for a missing role or claim.
    Forbidden(OperatorNote),
}

/// What the route requires, for the log. May be empty. Clients never see it, so `PartialEq` ignores it.
#[derive(Debug, Clone, Default, Eq)]
struct OperatorNote(Box<str>);

impl PartialEq for OperatorNote {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Rejection {
    fn new(problem: &'static ProblemType, detail: &str, challenge: Challenge) -> Self {
        Self {
            problem,
            detail: truncate(detail, MAX_DETAIL_BYTES).into(),
            realm: None,
            challenge,
            dpop_algs: None,
            nonce: None,
            resource_metadata: None,
            retry_after: None,
        }
    }

    fn retryable(problem: &'static ProblemType, detail: &str, delay: Duration) -> Self {
        let rounded_up = delay.as_secs().saturating_add(u64::from(delay.subsec_nanos() > 0));
        let mut rejection = Self::new(problem, detail, Challenge::None);
        rejection.retry_after = Some(rounded_up.clamp(1, MAX_RETRY_AFTER.as_secs()));
        rejection
    }

    /// The request has no token: 401 with a challenge without an error (RFC 6750 section 3.1).
    #[must_use]
    pub fn no_credential() -> Self {
        Self::new(
            problems::NO_CREDENTIAL,
            "the request has no bearer token; send it in the Authorization header",
            Challenge::Plain,
        )
    }

    /// As [`Rejection::no_credential`], for a client that needs other advice than the `Authorization` header.
    pub(crate) fn no_credential_with_detail(detail: &str) -> Self {
        Self::new(problems::NO_CREDENTIAL, detail, Challenge::Plain)
    }

    /// The request is ambiguous or malformed: 400. The client sees `reason`, so it must not quote the request.
    #[must_use]
    pub fn bad_request(reason: &str) -> Self {
        Self::new(problems::INVALID_REQUEST, reason, Challenge::Error("invalid_request"))
    }

    /// The token is valid, but lacks scopes: 403. The challenge lists `required_scopes`, except invalid ones (RFC 6749
    /// section 3.3).
    #[must_use]
    pub fn insufficient_scope<'a>(required_scopes: impl IntoIterator<Item = &'a str>) -> Self {
        let mut scopes = String::new();
        for scope in required_scopes.into_iter().filter(|scope| is_scope(scope)) {
            let space = if scopes.is_empty() { "" } else { " " };
            if scopes.len() + space.len() + scope.len() <= MAX_SCOPES_BYTES {
                scopes.push_str(space);
                scopes.push_str(scope);
            }
        }
        Self::new(
            problems::INSUFFICIENT_SCOPE,
            "the token does not have the required scopes",
            Challenge::InsufficientScope(scopes),
        )
    }

    /// The token is valid, but the caller lacks a role: 403. The response omits the role, as roles are internal.
    #[must_use]
    pub fn insufficient_role() -> Self {
        Self::new(
            problems::INSUFFICIENT_ROLE,
            "the token does not have a required role",
            Challenge::Forbidden(OperatorNote::default()),
        )
    }

    /// The token is valid, but a claim lacks the value that the route requires: 403. The response omits the claim.
    #[must_use]
    pub fn insufficient_claim() -> Self {
        Self::new(
            problems::INSUFFICIENT_CLAIM,
            "the token does not have a required claim value",
            Challenge::Forbidden(OperatorNote::default()),
        )
    }

    /// The token is valid, but the claims to forward are too long for headers: 403. No claim is forwarded, because a
    /// subset would misrepresent the caller.
    #[must_use]
    pub fn claims_too_long() -> Self {
        Self::new(
            problems::CLAIMS_TOO_LONG,
            "the claims are too long to forward in headers; configure the issuer to include fewer claims",
            Challenge::None,
        )
    }

    /// The token is valid, but its claims cannot be read into the handler's type: 401.
    #[must_use]
    pub fn invalid_claims() -> Self {
        Self::new(
            problems::UNFIT_CLAIMS,
            "the token's claims do not have the form that this service expects",
            Challenge::Error("invalid_token"),
        )
    }

    /// A handler needs the authenticated caller, but the route has no authmesh layer: 500, a misconfiguration.
    #[must_use]
    pub fn not_protected() -> Self {
        Self::new(
            problems::NOT_PROTECTED,
            "this route is not set up for authentication",
            Challenge::None,
        )
    }

    /// The token cannot be verified, because a dependency is unavailable: 503. The token may be valid.
    #[must_use]
    pub fn unavailable(retry_after: Duration) -> Self {
        Self::retryable(
            problems::UNAVAILABLE,
            "the token cannot be verified now; try again",
            retry_after,
        )
    }

    /// The verification took too long: 503, with a retry after one second. The token may be valid.
    #[must_use]
    pub fn timed_out() -> Self {
        Self::retryable(
            problems::TIMED_OUT,
            "the verification took too long; try again",
            Duration::from_secs(1),
        )
    }

    /// The server has too many connections to verify anything on this one: 503, with a retry after one second. The
    /// token may be valid.
    #[must_use]
    pub fn too_many_connections() -> Self {
        Self::retryable(
            problems::TOO_MANY_CONNECTIONS,
            "there are too many connections; try again",
            Duration::from_secs(1),
        )
    }

    /// The request's headers exceed one of the server's limits: 431 (RFC 6585 section 5).
    #[must_use]
    pub fn headers_too_large(max_bytes: usize, max_fields: usize) -> Self {
        let detail =
            format!("the request's headers have more than {max_bytes} bytes, or more than {max_fields} fields");
        Self::new(problems::HEADERS_TOO_LARGE, &detail, Challenge::None)
    }

    /// There is nothing at the path: 404.
    #[must_use]
    pub fn not_found() -> Self {
        Self::new(problems::NOT_FOUND, "there is nothing at this path", Challenge::None)
    }

    /// Adds the unmet requirement to a rejection for a missing role or claim.
    pub(crate) fn with_requirement(mut self, requirement: &str) -> Self {
        self.challenge = Challenge::Forbidden(OperatorNote(truncate(requirement, MAX_DETAIL_BYTES).into()));
        self
    }

    /// Sets the realm (RFC 9110 section 11.5). Default: `authmesh`. Quotes, backslashes and everything except printable
    /// ASCII are omitted.
    #[must_use]
    pub fn with_realm(mut self, realm: &str) -> Self {
        self.realm = Some(sanitize(truncate(realm, MAX_DETAIL_BYTES)).into());
        self
    }

    /// Sets the algorithms that a DPoP challenge lists. Other rejections are unchanged. Default: all supported ones.
    #[must_use]
    pub fn with_dpop_algorithms(mut self, algorithms: AlgorithmSet) -> Self {
        self.dpop_algs = self.dpop_algs.map(|_| algorithms);
        self
    }

    /// Adds the URL of the resource's metadata to the challenge, from which clients learn the issuers (RFC 9728 section
    /// 5.1). Default: none. Quotes, backslashes and everything except printable ASCII are omitted.
    #[must_use]
    pub fn with_resource_metadata(mut self, url: &str) -> Self {
        self.resource_metadata = Some(sanitize(url).into());
        self
    }

    /// The nonce for the client's next proofs: the value of `DPoP-Nonce` (RFC 9449 section 9).
    #[must_use]
    pub fn dpop_nonce(&self) -> Option<&str> {
        self.nonce.as_deref()
    }

    /// The HTTP status.
    #[must_use]
    pub const fn status(&self) -> StatusCode {
        self.problem.status
    }

    /// The problem type's name: the last part of its URI.
    #[must_use]
    pub const fn problem(&self) -> &'static str {
        self.problem.name
    }

    /// The problem type: one of [`problem_types`].
    #[must_use]
    pub const fn problem_type(&self) -> &ProblemType {
        self.problem
    }

    /// What is wrong with this request, in at most [`MAX_DETAIL_BYTES`] bytes.
    #[must_use]
    pub fn detail(&self) -> &str {
        &self.detail
    }

    /// The [detail](Self::detail), followed by the scopes, roles or claim that the route requires. Log it, but do not
    /// send it to the client, because roles are internal.
    #[must_use]
    pub fn operator_detail(&self) -> Cow<'_, str> {
        match &self.challenge {
            Challenge::InsufficientScope(note) if !note.is_empty() => format!("{}: {note}", self.detail).into(),
            Challenge::Forbidden(OperatorNote(note)) if !note.is_empty() => format!("{}: {note}", self.detail).into(),
            _ => self.detail().into(),
        }
    }

    /// The value of `WWW-Authenticate` (RFC 6750 section 3, RFC 9449 section 7.1).
    #[must_use]
    pub fn challenge(&self) -> Option<String> {
        let realm = self.realm.as_deref().unwrap_or("authmesh");
        let metadata = self
            .resource_metadata
            .as_deref()
            .map_or(String::new(), |url| format!(", resource_metadata=\"{url}\""));

        let (error, scopes) = match &self.challenge {
            Challenge::None => return None,
            Challenge::Plain => return Some(format!("Bearer realm=\"{realm}\"{metadata}")),
            Challenge::Error(error) => (*error, ""),
            Challenge::InsufficientScope(scopes) => ("insufficient_scope", scopes.as_str()),
            Challenge::Forbidden(_) => ("insufficient_scope", ""),
        };

        let description = sanitize(&self.detail);
        let mut text = format!(
            "{} realm=\"{realm}\", error=\"{error}\", error_description=\"{description}\"",
            if self.dpop_algs.is_some() { "DPoP" } else { "Bearer" }
        );
        if let Some(algorithms) = self.dpop_algs {
            // EdDSA is also called `Ed25519`. List both names, because a client may know only one of them.
            let alias = algorithms.contains(Algorithm::EdDSA).then_some(ED25519);
            let names: Vec<_> = algorithms.iter().map(Algorithm::name).chain(alias).collect();
            text.push_str(&format!(", algs=\"{}\"", names.join(" ")));
        }
        // The `scope` attribute must not be empty (RFC 6749 section 3.3).
        if !scopes.is_empty() {
            text.push_str(&format!(", scope=\"{scopes}\""));
        }
        text.push_str(&metadata);
        Some(text)
    }

    /// The value of `Retry-After`: whole seconds, rounded up, 1 to [`MAX_RETRY_AFTER`] (RFC 9110 section 10.2.3).
    #[must_use]
    pub const fn retry_after(&self) -> Option<u64> {
        self.retry_after
    }

    /// The body: a problem detail of media type `application/problem+json` (RFC 9457 section 3).
    #[must_use]
    pub fn body(&self) -> String {
        json!({
            "type": self.problem.uri(),
            "title": self.problem.title,
            "status": self.status().as_u16(),
            "detail": self.detail,
        })
        .to_string()
    }

    /// The complete response.
    #[must_use]
    pub fn into_response(self) -> Response<String> {
        let mut response = Response::new(self.body());
        *response.status_mut() = self.status();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        // Only printable ASCII, so always a valid header value.
        if let Some(challenge) = self
            .challenge()
            .and_then(|text| HeaderValue::try_from(text.into_bytes()).ok())
        {
            headers.insert(WWW_AUTHENTICATE, challenge);
        }
        if let Some(nonce) = self.nonce.and_then(|nonce| HeaderValue::try_from(&*nonce).ok()) {
            headers.insert(DPOP_NONCE, nonce);
        }
        if let Some(seconds) = self.retry_after {
            headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
        }
        response
    }
}

impl From<CredentialError> for Rejection {
    fn from(error: CredentialError) -> Self {
        Self::bad_request(&error.to_string())
    }
}

impl From<VerifyError> for Rejection {
    fn from(error: VerifyError) -> Self {
        let problem = if error.is_invalid_response() {
            Some(problems::ISSUER_ANSWER_REFUSED)
        } else {
            ProblemType::from_code(error.code())
        };

        match error.fault() {
            Fault::Token => {
                let (code, is_dpop) = match &error {
                    VerifyError::UseDpopNonce { .. } => ("use_dpop_nonce", true),
                    // RFC 9449 section 7.1 uses this code if the proof's key is not the one the token is bound to.
                    VerifyError::InvalidDpopProof(ProofError::WrongKey) => ("invalid_token", true),
                    VerifyError::InvalidDpopProof(_) => ("invalid_dpop_proof", true),
                    // A key-bound token came without DPoP, or an unbound token where a bound one is required.
                    VerifyError::Bound | VerifyError::NotBound => ("invalid_token", true),
                    _ => ("invalid_token", false),
                };

                let problem = problem.unwrap_or(problems::INVALID_TOKEN);
                let mut rejection = Self::new(problem, &error.to_string(), Challenge::Error(code));
                rejection.dpop_algs = is_dpop.then_some(AlgorithmSet::ALL);
                if let VerifyError::UseDpopNonce { nonce } = error {
                    rejection.nonce = Some(nonce);
                }
                rejection
            }
            Fault::Service => {
                // Omits the error's cause, which is only for the operator's log.
                let detail = match error.headline() {
                    Some(headline) => format!("{headline}; try again"),
                    None => error.to_string(),
                };
                let delay = error.retry_after().unwrap_or(Duration::from_secs(1));
                Self::retryable(problem.unwrap_or(problems::UNAVAILABLE), &detail, delay)
            }
        }
    }
}

/// Truncates to at most `limit` bytes, between two characters.
fn truncate(text: &str, limit: usize) -> &str {
    (0..=limit.min(text.len()))
        .rev()
        .find_map(|end| text.get(..end))
        .unwrap_or_default()
}

/// `error_description` allows printable ASCII without `"` and `\` (RFC 6750 section 3).
fn sanitize(text: &str) -> String {
    text.chars().filter(|c| *c == ' ' || is_scope_char(*c)).collect()
}

/// `scope-token = 1*( %x21 / %x23-5B / %x5D-7E )` (RFC 6749 section 3.3)
const fn is_scope_char(c: char) -> bool {
    matches!(c, '\x21' | '\x23'..='\x5b' | '\x5d'..='\x7e')
}
