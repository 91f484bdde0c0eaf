//! The extractor that requires OAuth scopes.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use axum_core::extract::FromRequestParts;
use http::request::Parts;
use serde::de::DeserializeOwned;

use super::auth::require_auth;
use super::{Auth, AuthRejection, NoClaims};
use crate::scopes::ScopeSet;

/// The caller, whose token has every scope of `S`. Derefs to [`Auth`].
///
/// Define `S` with [`scope!`](crate::scope!), or combine several in a tuple. If scopes are missing, the response is 403
/// `insufficient_scope` and lists them. `C` is the type into which the token's claims are deserialized.
pub struct RequireScope<S, C = NoClaims> {
    auth: Auth<C>,
    scopes: PhantomData<fn() -> S>,
}

impl<S, C> RequireScope<S, C> {
    /// The caller.
    #[must_use]
    pub fn into_auth(self) -> Auth<C> {
        self.auth
    }
}

impl<S, C> Deref for RequireScope<S, C> {
    type Target = Auth<C>;

    fn deref(&self) -> &Auth<C> {
        &self.auth
    }
}

impl<S, C> fmt::Debug for RequireScope<S, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RequireScope").field(&self.auth).finish()
    }
}

impl<T, S, C> FromRequestParts<T> for RequireScope<S, C>
where
    T: Send + Sync,
    S: ScopeSet,
    C: DeserializeOwned + Send + Sync + 'static,
{
    type Rejection = AuthRejection;

    async fn from_request_parts(parts: &mut Parts, _: &T) -> Result<Self, Self::Rejection> {
        let max_age = None;
        let auth = require_auth::<C>(parts, max_age).await?;
        match auth.require_scopes::<S>() {
            Ok(()) => Ok(Self {
                auth,
                scopes: PhantomData,
            }),
            Err(rejection) => Err(AuthRejection::new(rejection, parts)),
        }
    }
}
