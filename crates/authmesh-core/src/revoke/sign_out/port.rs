//! What a sign-out needs from an identity provider.
//!
//! The core takes the steps of a sign-out, so that the SDK, the API and the CLI agree on its success. Providers and
//! token records are traits, because their crates depend on the core.

use std::fmt;
use std::time::Duration;

use crate::ports::{BoxFuture, UpstreamError};

/// Terminates sessions and refresh tokens at an identity provider. `authmesh::oidc::SignOut` implements it over HTTP.
/// See [`Builder::sign_out`](crate::Builder::sign_out).
pub trait SignOutProvider: fmt::Debug + Send + Sync {
    /// Whether the provider can terminate exactly these sessions. If not, the sign-out fails without a call.
    fn supports(&self, sessions: ProviderSessions<'_>) -> bool;

    /// Terminates the sessions. The node cancels the call after 8 s.
    ///
    /// # Errors
    /// If the provider did not confirm the request. It may have terminated some of the sessions.
    fn terminate<'a>(
        &'a self,
        sessions: ProviderSessions<'a>,
    ) -> BoxFuture<'a, Result<ProviderResponse, UpstreamError>>;

    /// Tests the connection and the credentials, without signing anyone out.
    ///
    /// # Errors
    /// If a sign-out would fail.
    fn test(&self) -> BoxFuture<'_, Result<(), UpstreamError>>;

    /// How many users or sessions one node may sign out per second.
    fn rate_limit(&self) -> u32;
}

/// The sessions that a [`SignOutProvider`] is to terminate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProviderSessions<'a> {
    /// All sessions of this user.
    User(&'a str),
    /// All sessions of a user but one.
    Others {
        /// The user's ID.
        user: &'a str,
        /// The ID of the session that stays.
        kept: &'a str,
    },
    /// The session with this ID.
    Session(&'a str),
}

/// What a [`SignOutProvider`] has done. Each string is a reason for the receipt, and must not contain the ID.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProviderResponse {
    /// The sessions have ended. Only this counts as a success.
    Ended {
        /// How long the provider may still issue tokens. After this time, the cluster repeats the revocation.
        settles: Duration,
    },
    /// The sessions have ended, but their refresh tokens still work.
    PartlyEnded(String),
    /// The provider does not know the user, who may have been deleted.
    NotFound(String),
    /// The provider knows its users by another kind of ID, so the user may still have sessions.
    WrongId(String),
}
