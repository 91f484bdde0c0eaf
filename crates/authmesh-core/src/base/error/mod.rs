//! Errors, one type per operation.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

mod proof;
pub(crate) mod upstream;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::time::Unix;

use crate::jose::JwsError;
use crate::ports::PortError;

pub use proof::ProofError;

/// Why a token was not accepted.
///
/// [`VerifyError::fault`] distinguishes an invalid token from a service failure. Errors contain neither the token, nor
/// the value of a claim, nor key material.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum VerifyError {
    /// The token is longer than the policy allows.
    #[error("the token has {bytes} bytes; at most {limit} are accepted")]
    TooLarge {
        /// The token's length in bytes.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The token is not a JWT (RFC 7515, RFC 7519).
    #[error("the token is malformed: {0}")]
    Malformed(&'static str),
    /// The verifier does not support the JWS, or the policy does not allow it: `alg`, `crit`, `b64`.
    #[error("the token is not supported: {0}")]
    Unsupported(&'static str),
    /// The signature does not match.
    #[error("the signature does not match")]
    BadSignature,
    /// The issuer's current JWKS has no key with this `kid` for this algorithm.
    #[error("no key of the issuer matches the token's header")]
    UnknownKey,
    /// `exp` has passed.
    #[error("the token expired {ago:?} ago")]
    Expired {
        /// How long ago, without leeway.
        ago: Duration,
    },
    /// `nbf` or `iat` is in the future.
    #[error("the token is not valid yet: its {claim} is {ahead:?} in the future")]
    NotYetValid {
        /// The claim.
        claim: &'static str,
        /// How far in the future the claim is.
        ahead: Duration,
    },
    /// The policy does not accept the issuer (`iss`).
    #[error("the token's issuer is not accepted here")]
    WrongIssuer,
    /// `aud`, or the claim that replaces it, names none of the accepted audiences.
    #[error("the token is meant for another audience")]
    WrongAudience,
    /// The policy does not accept the `typ`, or the token is a logout token or another security event (`events`, RFC
    /// 8417).
    #[error("the token's type is not accepted here")]
    WrongType,
    /// A required claim is missing.
    #[error("the claim {name} is missing{}", missing_claim_suffix(.0), name = .0)]
    MissingClaim(String),
    /// A claim has the wrong JSON type or an impossible value.
    #[error("the claim {0} has an invalid value (RFC 7519)")]
    InvalidClaim(&'static str),
    /// The token's subject, session, client or `jti` exceeds 1,024 bytes, so no revocation could name it.
    #[error("the token's ID ({0}) is longer than 1,024 bytes, so it could not be revoked")]
    IdTooLong(ScopeKind),
    /// The policy requires a different value for this claim ([`Rules::claim_equals`](crate::Rules::claim_equals)).
    #[error("the claim {0} has a value that is not accepted here")]
    WrongClaim(String),
    /// The token is bound to a key (`cnf`, RFC 7800), but came as a bearer token, or DPoP is off.
    #[error("the token is bound to a key (cnf) and cannot be used as a bearer token")]
    Bound,
    /// The token is bound in a way that is not supported or contradicts itself, so no proof can be checked.
    #[error("the token's binding is not supported: {0}")]
    UnsupportedBinding(&'static str),
    /// The token is not bound to a key, but came with the scheme DPoP, or the policy only accepts bound tokens
    /// ([`Rules::require_bound`](crate::Rules::require_bound)).
    #[error("only a token that is bound to a key (DPoP or mTLS) is accepted here")]
    NotBound,
    /// The token is bound to a client certificate (RFC 8705), and the connection has another one or none.
    #[error("the token is bound to a client certificate, and {0}")]
    CertificateMismatch(&'static str),
    /// There is no valid DPoP proof for this request (RFC 9449 section 4.3).
    #[error("the DPoP proof is not valid: {0}")]
    InvalidDpopProof(#[from] ProofError),
    /// The client must repeat the request with this nonce in its DPoP proof (RFC 9449 section 9).
    #[error("the DPoP proof must contain the nonce from the DPoP-Nonce header")]
    UseDpopNonce {
        /// The nonce.
        nonce: Box<str>,
    },
    /// The replay cache for DPoP proofs is full, for this client's DPoP key or for all clients
    /// ([`ProofMemory`](crate::possession::ProofMemory)). The token may still be valid.
    #[error("too many DPoP proofs; try again later")]
    TooManyProofs {
        /// When there may be room again.
        retry_after: Duration,
    },
    /// The token's lifetime exceeds `max_token_lifetime`. Revocations are kept only that long, so it could outlive one.
    #[error("the token's lifetime exceeds {limit:?}")]
    LifetimeTooLong {
        /// The limit.
        limit: Duration,
    },
    /// The token was revoked. Holds what the revocation named, such as a subject or a session.
    #[error("the token is revoked ({0})")]
    Revoked(ScopeKind),
    /// The provider says that the token is not active (RFC 7662 section 2.2).
    #[error("the identity provider reports that the token is not active")]
    Inactive,
    /// The node needed the issuer's keys or called it about the token, but the issuer was unavailable or its response
    /// was invalid ([`VerifyError::is_invalid_response`]). The token may still be valid, so try again.
    #[error("{}", upstream::full_message(what))]
    CouldNotAsk {
        /// What happened, for the operator. If the issuer responded, it begins with a [summary](VerifyError::headline).
        what: String,
        /// When to try again.
        retry_after: Duration,
    },
    /// The node is blind, meaning that it cannot prove that it has every revocation, and the policy does not allow
    /// serving. The token may still be valid.
    #[error("the node cannot prove that it has every revocation{}", blind_suffix(.blind_for))]
    Blind {
        /// For how long; `None` if it was never coherent since its start.
        blind_for: Option<Duration>,
    },
    /// The token is expired or not valid yet by the node's clock, but may be valid by the clock of the issuer or the
    /// cluster, and no other clock shows which is right.
    #[error("the node cannot tell whether the token is valid now, because its clock and another clock disagree")]
    ClocksDisagree,
}

fn missing_claim_suffix(name: &str) -> &'static str {
    match name {
        "iat" => ": let the issuer add it, because a sign-out depends on it",
        "aud" => {
            ": let the issuer add it. To accept access tokens without it, set upstream.require_audience = false for \
             introspection, or else audience_optional = true (in Rust, Rules::danger_without_audience)"
        }
        _ => "",
    }
}

fn blind_suffix(blind_for: &Option<Duration>) -> String {
    blind_for.map_or_else(
        || " (blind since startup)".into(),
        |d| format!(" (blind for {} s)", d.as_secs()),
    )
}

/// Who can fix an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Fault {
    /// The caller: the token is invalid. HTTP 401.
    Token,
    /// The operator: the node or an issuer has a problem. HTTP 503; says nothing about the token.
    Service,
}

impl VerifyError {
    pub(crate) fn expired(now: Unix, expires_at: Unix) -> Self {
        let ago = Duration::from_secs(now.saturating_sub(expires_at));
        Self::Expired { ago }
    }

    /// Whether the token or the service has a problem.
    #[must_use]
    pub const fn fault(&self) -> Fault {
        match self {
            Self::CouldNotAsk { .. } | Self::Blind { .. } | Self::TooManyProofs { .. } | Self::ClocksDisagree => {
                Fault::Service
            }
            _ => Fault::Token,
        }
    }

    /// A stable code, for metrics and responses.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::TooLarge { .. } => "too_large",
            Self::Malformed(_) => "malformed",
            Self::Unsupported(_) => "unsupported",
            Self::BadSignature => "bad_signature",
            Self::UnknownKey => "unknown_key",
            Self::Expired { .. } => "expired",
            Self::NotYetValid { .. } => "not_yet_valid",
            Self::WrongIssuer => "wrong_issuer",
            Self::WrongAudience => "wrong_audience",
            Self::WrongType => "wrong_type",
            Self::MissingClaim(_) => "missing_claim",
            Self::InvalidClaim(_) | Self::IdTooLong(_) => "invalid_claim",
            Self::WrongClaim(_) => "wrong_claim",
            Self::Bound => "bound",
            Self::UnsupportedBinding(_) => "unsupported_binding",
            Self::NotBound => "not_bound",
            Self::CertificateMismatch(_) => "certificate_mismatch",
            Self::InvalidDpopProof(_) => "invalid_dpop_proof",
            Self::UseDpopNonce { .. } => "use_dpop_nonce",
            Self::TooManyProofs { .. } => "too_many_proofs",
            Self::LifetimeTooLong { .. } => "lifetime_too_long",
            Self::Revoked(_) => "revoked",
            Self::Inactive => "inactive",
            Self::CouldNotAsk { .. } => "could_not_ask",
            Self::Blind { .. } => "blind",
            Self::ClocksDisagree => "clocks_disagree",
        }
    }

    /// A short message without the cause, for the client. `None`: the client may see the whole error.
    #[must_use]
    pub fn headline(&self) -> Option<&'static str> {
        match self {
            Self::CouldNotAsk { what, .. } => Some(upstream::headline(what)),
            _ => None,
        }
    }

    /// Whether the issuer sent an invalid response. Waiting does not help: fix the issuer or the configuration.
    #[must_use]
    pub fn is_invalid_response(&self) -> bool {
        matches!(self, Self::CouldNotAsk { what, .. } if upstream::is_invalid_response(what))
    }

    /// When to try again, if the service has a problem.
    #[must_use]
    pub const fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::CouldNotAsk { retry_after, .. } | Self::TooManyProofs { retry_after } => Some(*retry_after),
            Self::Blind { .. } | Self::ClocksDisagree => Some(Duration::from_secs(1)),
            _ => None,
        }
    }
}

/// Why a node did not start, or a policy was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {problem}")]
pub struct BuildError {
    /// The setting.
    pub setting: &'static str,
    /// What is wrong with it, and how to fix it.
    pub problem: String,
}

impl BuildError {
    /// An error for a start-up hook to return; see [`Builder::at_start`](crate::Builder::at_start).
    #[must_use]
    pub fn new(setting: &'static str, problem: impl Into<String>) -> Self {
        Self {
            setting,
            problem: problem.into(),
        }
    }
}

/// Why a revocation was rejected. Nothing was revoked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RevokeError {
    /// This node is not configured with the issuer.
    #[error("the issuer is not configured here, so there is nothing to revoke")]
    UnknownIssuer,
    /// An argument is invalid: for example, an ID is empty or exceeds 1,024 bytes, or the reason exceeds 256 bytes.
    #[error("{0}")]
    BadValue(&'static str),
    /// The issuer's current JWKS has no key with this `kid`, or several.
    #[error("{0}")]
    UnknownKey(&'static str),
    /// The token to revoke, or to exempt from the revocation, is not valid.
    #[error("only a valid token can be revoked or excluded: {0}")]
    Token(#[from] VerifyError),
    /// The revocation table is full. No revocation is dropped to make room. A client, a signing key or a whole issuer
    /// can still be revoked.
    #[error(
        "the limit of {cap} revocations is reached: wait until some expire, or revoke a client, a signing key or the \
         whole issuer"
    )]
    Full {
        /// The maximum number of revocations.
        cap: usize,
    },
    /// Too many revocations and invalidations are waiting to be committed.
    #[error("too many revocations and invalidations are waiting to be committed; try again")]
    Busy,
    /// The time up to which tokens are to be revoked (`not_before`) is more than `max_skew` in the future.
    #[error(
        "the issuer's clock is more than {max_skew:?} ahead, so a revocation at the issuer's time would also cover future tokens"
    )]
    AbsurdTime {
        /// The limit.
        max_skew: Duration,
    },
    /// The node is shutting down.
    #[error("the node is shutting down")]
    ShutDown,
}

impl RevokeError {
    /// A stable code, for traces.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::UnknownIssuer => "unknown_issuer",
            Self::BadValue(_) => "bad_value",
            Self::UnknownKey(_) => "unknown_key",
            Self::Token(error) => error.code(),
            Self::Full { .. } => "full",
            Self::Busy => "busy",
            Self::AbsurdTime { .. } => "absurd_time",
            Self::ShutDown => "shut_down",
        }
    }
}

/// Why a batch of revocations was rejected. Nothing was revoked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{error}", batch_prefix(.at))]
pub struct BatchError {
    /// The index of the rejected revocation; `None` if the whole batch was rejected.
    pub at: Option<usize>,
    /// Why the revocation or the batch was rejected.
    pub error: RevokeError,
}

fn batch_prefix(at: &Option<usize>) -> String {
    at.map_or_else(String::new, |at| format!("revocation {} of the batch: ", at + 1))
}

/// Why a cache operation failed. `E` is the error of its loader, if it has one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CacheError<E = Infallible> {
    /// The loader failed. All waiting callers share this error. Nothing was cached.
    #[error("the loader failed: {0}")]
    Load(Arc<E>),
    /// The load has no result: the loader panicked, the runtime is shutting down, or the load of another caller failed
    /// with another type of error. Nothing was cached.
    #[error("the load was aborted without a result")]
    NoAnswer,
    /// The value could not be encoded. Nothing was cached.
    #[error("the value cannot be encoded: {0}")]
    Encode(String),
    /// Redis failed. Only counters and insert-if-absent return this error.
    #[error("the shared store failed: {0}")]
    Store(#[from] PortError),
    /// The node is shutting down. Nothing has changed.
    #[error("the node is shutting down")]
    ShutDown,
    /// The loader was dropped after this [`load_timeout`](crate::Namespace::load_timeout). Nothing was cached.
    #[error("the loader did not finish within {0:?}")]
    Timeout(Duration),
    /// [`Cache::insert_if_absent`](crate::Cache::insert_if_absent) has found a value, and cannot tell whether it is
    /// older than an invalidation of its tags or its namespace. Nothing was stored.
    #[error("the key has a value that may or may not have been invalidated; remove the key or wait until it expires")]
    Undecided,
}

// Unlike the derived one, it does not require `E: Clone`.
impl<E> Clone for CacheError<E> {
    fn clone(&self) -> Self {
        match self {
            Self::Load(error) => Self::Load(Arc::clone(error)),
            Self::NoAnswer => Self::NoAnswer,
            Self::Encode(problem) => Self::Encode(problem.clone()),
            Self::Store(error) => Self::Store(error.clone()),
            Self::ShutDown => Self::ShutDown,
            Self::Timeout(timeout) => Self::Timeout(*timeout),
            Self::Undecided => Self::Undecided,
        }
    }
}

/// Why [`Cache::write`](crate::Cache::write) has no result. That call changes the database behind cached values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The call named no cache key, or too many. The write has not run.
    #[error("a write must have 1 to {most} keys")]
    Keys {
        /// The maximum number of keys.
        most: usize,
    },
    /// The node is shutting down. The write has not run.
    #[error("the node is shutting down; the write has not run")]
    ShutDown,
    /// The node shut down during the write, which continues as long as the runtime does. The write's cache keys were
    /// invalidated, and are not cached for the duration [`WriteOptions::hold`](crate::WriteOptions::hold).
    #[error("the node shut down before the write ended")]
    StillRunning,
    /// The write panicked, or the runtime is shutting down. It may still take effect, so it counts as a failed change.
    #[error("the write was aborted without a result")]
    NoAnswer,
    /// The call named too many tags. The write has not run.
    #[error("a write may have at most {most} tags")]
    Tags {
        /// The maximum number of tags.
        most: usize,
    },
    /// A tag is neither UTF-8 nor the 16 bytes of a UUID, so no value can have it. The write has not run.
    #[error("a tag must be the string that `CacheValue::tag` got, or the bytes of a UUID; the write has not run")]
    InvalidTag,
}

impl From<JwsError> for VerifyError {
    fn from(error: JwsError) -> Self {
        match error {
            JwsError::Malformed(reason) => Self::Malformed(reason),
            JwsError::Unsupported(reason) => Self::Unsupported(reason),
            JwsError::AlgorithmNotAllowed(_) => Self::Unsupported("its alg is not allowed by the policy"),
            JwsError::KeyMismatch => Self::Unsupported("the key with its kid does not match its alg"),
            JwsError::AmbiguousKey => Self::Unsupported("it has no kid, and too many keys could have signed it"),
            JwsError::BadSignature => Self::BadSignature,
            JwsError::UnknownKey => Self::UnknownKey,
            _ => Self::Unsupported("it violates a JOSE rule"),
        }
    }
}
