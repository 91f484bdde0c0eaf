//! Errors of token records.

use std::time::Duration;

use authmesh_core::jose::pair::RefusedKey;
use authmesh_core::{BuildError, RevokeError, WriteError};

use crate::store::StoreError;

/// Why a call failed. Never contains a token value, an owner or user data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The presented token is rejected.
    #[error("the token is rejected: {0}")]
    Refused(Refusal),
    /// Too many single-use links or one-time codes were created for this owner (the user) and purpose (such as
    /// `reset`). Respond to the user as if another had been sent.
    #[error("too many links or codes were made for this owner and purpose; try again in {} s", .retry_after.as_secs())]
    TooMany {
        /// How long to wait before creating another.
        retry_after: Duration,
    },
    /// An argument or setting is invalid. Nothing has changed.
    #[error("{0}")]
    Invalid(String),
    /// The database or the cluster failed.
    #[error("{what}{}", .done.message_suffix())]
    Unavailable {
        /// What is wrong.
        what: String,
        /// What has already taken effect. Repeat the call to complete it.
        done: PartialEffect,
    },
}

/// Why a token is rejected. Only the holder of a genuine token gets a reason other than [`Refusal::Unknown`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The token is not from this table or has another purpose, or the code is wrong.
    #[error("unknown")]
    Unknown,
    /// The token was consumed or revoked.
    #[error("ended")]
    Ended,
    /// The token has expired.
    #[error("expired")]
    Expired,
    /// An old refresh token was reused, so someone else may have a copy. The session was revoked.
    #[error("copied")]
    Copied,
}

impl Refusal {
    /// The lower-case name, for APIs and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Ended => "ended",
            Self::Expired => "expired",
            Self::Copied => "copied",
        }
    }
}

/// What has taken effect when a call fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PartialEffect {
    /// Nothing, except perhaps a row whose token value was never returned.
    Nothing,
    /// The tokens were revoked in the cluster, so every node rejects them for a day. The table may not be updated yet.
    RevokedInCluster,
}

impl PartialEffect {
    const fn message_suffix(self) -> &'static str {
        match self {
            Self::Nothing => "",
            Self::RevokedInCluster => "; the tokens are already rejected; repeat the call to complete it",
        }
    }
}

impl Error {
    pub(crate) fn unavailable(what: impl Into<String>) -> Self {
        Self::Unavailable {
            what: what.into(),
            done: PartialEffect::Nothing,
        }
    }

    /// Adds to the error that the cluster already rejects the tokens.
    pub(crate) fn with_revocation_in_effect(mut self) -> Self {
        if let Self::Unavailable { done, .. } = &mut self {
            *done = PartialEffect::RevokedInCluster;
        }
        self
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        Self::unavailable(error.to_string())
    }
}

impl From<RefusedKey> for Error {
    fn from(error: RefusedKey) -> Self {
        Self::unavailable(error.to_string())
    }
}

impl From<getrandom::Error> for Error {
    fn from(error: getrandom::Error) -> Self {
        Self::unavailable(format!("the system's random number generator failed: {error}"))
    }
}

impl From<RevokeError> for Error {
    fn from(error: RevokeError) -> Self {
        Self::unavailable(error.to_string())
    }
}

impl From<WriteError> for Error {
    fn from(error: WriteError) -> Self {
        Self::unavailable(error.to_string())
    }
}

impl From<BuildError> for Error {
    fn from(error: BuildError) -> Self {
        Self::Invalid(error.to_string())
    }
}
