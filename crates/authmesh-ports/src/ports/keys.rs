//! The key source: where an issuer's public keys come from.

use std::fmt;
use std::time::Duration;

use super::BoxFuture;

/// Fetches the JSON Web Key Set (RFC 7517 section 5) of **one** issuer.
///
/// A source only fetches. The node decides when to fetch, how long to trust the result, and who waits for it.
///
/// Cancel safety: dropping the future abandons the request and changes nothing.
pub trait KeySource: fmt::Debug + Send + Sync {
    /// Fetches the JWKS once. Does not retry, because the node counts attempts.
    ///
    /// # Errors
    /// [`UpstreamError`] when no usable response arrived; nothing has changed in that case.
    fn fetch(&self, request: KeyFetch) -> BoxFuture<'_, Result<FetchedJwks, UpstreamError>>;

    /// Like [`fetch`](Self::fetch), and also returns how long the response has been in an HTTP cache (`Age`).
    /// [`FetchedJwks::date`] may then be that much behind the issuer's clock. Default: calls `fetch`, with an age of
    /// zero.
    ///
    /// # Errors
    /// As [`fetch`](Self::fetch).
    fn fetch_with_age(&self, request: KeyFetch) -> BoxFuture<'_, Result<(FetchedJwks, Duration), UpstreamError>> {
        let fetch = self.fetch(request);
        Box::pin(async move { Ok((fetch.await?, Duration::ZERO)) })
    }

    /// The issuer's name in the provider's discovery document, if the source has read a name that differs from the
    /// configured one. The node reports that as a problem until it has accepted a token. Default: `None`.
    fn other_issuer_name(&self) -> Option<String> {
        None
    }

    /// Whether the keys belong to this node's own configuration, and not to a provider that all nodes can call. A node
    /// never shares local keys, and never replaces them with another node's. A local key without a `kid` also verifies
    /// tokens that have one. Default: `false`.
    fn is_local(&self) -> bool {
        false
    }
}

/// A request to a [`KeySource`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyFetch {
    /// Send `Cache-Control: no-cache`, to bypass a stale edge cache. Set when a `kid` is unknown.
    pub no_cache: bool,
    /// The entity tag of the caller's JWKS, for `If-None-Match`. `None` makes the request unconditional.
    pub etag: Option<String>,
}

/// A fetched JWKS, not yet parsed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedJwks {
    /// The document, or "not modified".
    pub body: FetchedBody,
    /// Entity tag of the document, to be sent back in [`KeyFetch::etag`].
    pub etag: Option<String>,
    /// `max-age` of `Cache-Control`, as the provider sent it. The node clamps it.
    pub max_age: Option<Duration>,
    /// The provider's `Date` header in seconds since the Unix epoch (UTC): the issuer's own clock.
    pub date: Option<u64>,
}

/// The body of a [`FetchedJwks`] response.
#[derive(Clone, PartialEq, Eq)]
pub enum FetchedBody {
    /// The bytes of a JWK set document, at most as long as the source's body limit.
    Document(Vec<u8>),
    /// HTTP 304: the document behind [`KeyFetch::etag`] is still the current one.
    NotModified,
}

impl fmt::Debug for FetchedBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Document(bytes) => write!(f, "Document({} bytes)", bytes.len()),
            Self::NotModified => f.write_str("NotModified"),
        }
    }
}

/// The kind of failure of a call to the upstream (the identity provider).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum UpstreamFault {
    /// Name resolution, the connection or the TLS handshake failed, or the connection was lost.
    Unreachable,
    /// Connecting, or the whole call, timed out.
    Timeout,
    /// The response is invalid: a wrong status, content type, size or issuer, or a redirect.
    InvalidResponse,
    /// The local configuration is wrong: a URL that policy forbids, or credentials that the upstream rejects. Retrying
    /// does not help.
    Configuration,
    /// Like [`Self::InvalidResponse`], for a token that the upstream has denied before without saying why. This is
    /// no new sign of an outage, so it does not open the circuit breaker.
    RepeatedDenial,
    /// Like [`Self::InvalidResponse`], for a failure that concerns only the token in question: HTTP 400, or an
    /// oversized response. It does not count toward the circuit breaker.
    TokenSpecific,
    /// Like [`Self::InvalidResponse`], for a response which says that the upstream cannot check tokens now: HTTP 429
    /// or 502 to 504. Each one counts toward the circuit breaker, as a timeout does.
    Unavailable,
}

impl UpstreamFault {
    /// A stable label for metrics and traces.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Timeout => "timeout",
            Self::InvalidResponse | Self::RepeatedDenial | Self::TokenSpecific | Self::Unavailable => "answer",
            Self::Configuration => "configuration",
        }
    }
}

/// An upstream (the identity provider) gave no usable response. Never a verdict about a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct UpstreamError {
    /// The kind of failure.
    pub fault: UpstreamFault,
    /// What happened, in words an operator can act on. Holds no secret and no token.
    pub what: String,
    /// The upstream's `Retry-After`, if it sent one.
    pub retry_after: Option<Duration>,
}

impl UpstreamError {
    /// Creates an error with this fault and message.
    #[must_use]
    pub fn new(fault: UpstreamFault, what: impl Into<String>) -> Self {
        Self {
            fault,
            what: what.into(),
            retry_after: None,
        }
    }
}
