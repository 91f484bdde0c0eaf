//! Why a back-channel logout was rejected.

use std::time::Duration;

use crate::base::error::{Fault, RevokeError, VerifyError};

/// Why a logout token was rejected. Nothing was revoked.
///
/// [`LogoutError::fault`] distinguishes an invalid token from a service failure. Errors contain neither the token nor
/// the value of a claim.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LogoutError {
    /// The token is invalid, or the node could not get the issuer's keys.
    #[error(transparent)]
    Token(#[from] VerifyError),
    /// The claim `events` lacks `http://schemas.openid.net/event/backchannel-logout`, so this is no logout token.
    #[error("its events claim does not contain a back-channel logout event")]
    NoLogoutEvent,
    /// The token has a `nonce`, like an ID token.
    #[error("it has a nonce, which a logout token must not have")]
    HasNonce,
    /// The token has neither `sid` nor `sub`.
    #[error("it has neither a session (sid) nor a subject (sub)")]
    NobodyNamed,
    /// The token is valid, but the node could not accept the revocation.
    #[error("the revocation was rejected: {0}")]
    Mark(#[from] RevokeError),
}

impl LogoutError {
    /// Whether the token (HTTP 400) or the service (HTTP 503, the issuer may retry) has a problem.
    #[must_use]
    pub const fn fault(&self) -> Fault {
        match self {
            Self::Token(error) => error.fault(),
            Self::NoLogoutEvent | Self::HasNonce | Self::NobodyNamed => Fault::Token,
            Self::Mark(_) => Fault::Service,
        }
    }

    /// A stable code, for metrics and logs.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Token(error) => error.code(),
            Self::NoLogoutEvent => "no_logout_event",
            Self::HasNonce => "has_nonce",
            Self::NobodyNamed => "nobody_named",
            Self::Mark(_) => "mark_not_accepted",
        }
    }

    /// When to try again, if the service has a problem.
    #[must_use]
    pub const fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Token(error) => error.retry_after(),
            Self::Mark(_) => Some(Duration::from_secs(1)),
            _ => None,
        }
    }
}
