//! The authenticated user or client of a request, for extractors of any framework.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{Verdict, Verification};
use serde::de::DeserializeOwned;

use crate::claims::NoClaims;
use crate::head::RequestHead;
use crate::rejection::Rejection;
use crate::scope::RequestScope;
use crate::scopes::ScopeSet;

/// The caller. Derefs to the [`Verdict`]: `auth.subject()`, `auth.scopes()`.
///
/// As an extractor, it rejects with 401 if there is no valid token, or if the claims cannot be read into `C`
/// (`unfit-claims`).
pub struct Auth<C = NoClaims> {
    verification: Verification,
    claims: Arc<C>,
}

impl<C> Auth<C> {
    /// The claims.
    #[must_use]
    pub fn claims(&self) -> &C {
        &self.claims
    }

    /// The claims, shared within the request.
    #[must_use]
    pub fn shared_claims(&self) -> Arc<C> {
        Arc::clone(&self.claims)
    }

    /// The verdict and how it was reached.
    #[must_use]
    pub const fn verification(&self) -> &Verification {
        &self.verification
    }

    /// Checks that the token has every scope of a set.
    ///
    /// # Errors
    /// [`Rejection::insufficient_scope`] with the missing scopes.
    pub fn require_scopes<S: ScopeSet>(&self) -> Result<(), Rejection> {
        if S::all(&|scope| self.has_scope(scope)) {
            return Ok(());
        }
        let mut missing = Vec::new();
        S::each(&mut |scope| {
            if !self.has_scope(scope) {
                missing.push(scope);
            }
        });
        Err(Rejection::insufficient_scope(missing))
    }
}

impl<C> Clone for Auth<C> {
    fn clone(&self) -> Self {
        Self {
            verification: self.verification.clone(),
            claims: Arc::clone(&self.claims),
        }
    }
}

impl<C> fmt::Debug for Auth<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Auth")
            .field("answer", &self.verification)
            .finish_non_exhaustive()
    }
}

impl<C> Deref for Auth<C> {
    type Target = Verdict;

    fn deref(&self) -> &Verdict {
        &self.verification.verdict
    }
}

impl<C> Auth<C>
where
    C: DeserializeOwned + Send + Sync + 'static,
{
    /// The caller of a request that a guard (an authmesh layer) has admitted; `None` if the request has no token. With
    /// `max_age`, the last verification must be at most that old, and the node must prove that it has every revocation.
    ///
    /// Cancel safety: dropping the future loses nothing.
    ///
    /// # Errors
    /// If the request is rejected. Without a guard, returns [`Rejection::not_protected`] and logs an error.
    pub async fn find(head: &RequestHead<'_>, max_age: Option<Duration>) -> Result<Option<Self>, Rejection> {
        let scope = RequestScope::require(head)?;
        let verification = scope.authenticate(head, max_age).await?;
        verification
            .map(|verification| Self::from_verification(&scope, verification))
            .transpose()
    }

    /// Returns the caller from the request's earlier verification, which `scope` holds, and checks that it is still
    /// valid. Reads no headers. On `None`, call [`Auth::find`].
    pub fn from_scope(scope: &RequestScope) -> Option<Result<Self, Rejection>> {
        let result = scope.verification()?;
        Some(result.and_then(|verification| Self::from_verification(scope, verification)))
    }

    fn from_verification(scope: &RequestScope, verification: Verification) -> Result<Self, Rejection> {
        Ok(Self {
            claims: scope.claims(&verification)?,
            verification,
        })
    }

    /// As [`Auth::find`], but requires a token.
    ///
    /// # Errors
    /// As [`Auth::find`], and [`Rejection::no_credential`].
    pub async fn require(head: &RequestHead<'_>, max_age: Option<Duration>) -> Result<Self, Rejection> {
        Self::find(head, max_age).await?.ok_or_else(Rejection::no_credential)
    }
}
