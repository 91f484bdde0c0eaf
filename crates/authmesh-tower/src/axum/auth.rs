//! Extractors that give a handler its authenticated caller.

use std::ops::Deref;
use std::time::Duration;

use axum_core::extract::{FromRequestParts, OptionalFromRequestParts};
use http::request::Parts;
use serde::de::DeserializeOwned;

use super::{AuthRejection, NoClaims, Watch};
pub use crate::caller::Auth;
use crate::head::RequestHead;

/// Returns the caller, or rejects the request. `max_age` limits the age of a cached verdict.
pub(super) async fn require_auth<C>(parts: &Parts, max_age: Option<Duration>) -> Result<Auth<C>, AuthRejection>
where
    C: DeserializeOwned + Send + Sync + 'static,
{
    Auth::require(&RequestHead::from(parts), max_age)
        .await
        .map_err(|rejection| AuthRejection::new(rejection, parts))
}

impl<S, C> FromRequestParts<S> for Auth<C>
where
    S: Send + Sync,
    C: DeserializeOwned + Send + Sync + 'static,
{
    type Rejection = AuthRejection;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        require_auth(parts, None).await
    }
}

impl<S, C> OptionalFromRequestParts<S> for Auth<C>
where
    S: Send + Sync,
    C: DeserializeOwned + Send + Sync + 'static,
{
    type Rejection = AuthRejection;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Option<Self>, Self::Rejection> {
        Self::find(&RequestHead::from(&*parts), None)
            .await
            .map_err(|rejection| AuthRejection::new(rejection, parts))
    }
}

/// The caller, if the request has a token. For routes whose layer is [`optional`](crate::AuthLayer::optional) or
/// public.
///
/// Rejects an invalid token.
#[derive(Debug)]
pub struct OptionalAuth<C = NoClaims>(pub Option<Auth<C>>);

impl<C> Deref for OptionalAuth<C> {
    type Target = Option<Auth<C>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<S, C> FromRequestParts<S> for OptionalAuth<C>
where
    S: Send + Sync,
    C: DeserializeOwned + Send + Sync + 'static,
{
    type Rejection = AuthRejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Self::Rejection> {
        <Auth<C> as OptionalFromRequestParts<S>>::from_request_parts(parts, state)
            .await
            .map(Self)
    }
}

/// The caller, verified for this request and not from the cache. Rejects with 503 while the node is blind. Derefs to
/// [`Auth`].
///
/// All `Fresh` extractors of a request share one verification. After a cache miss, they reuse the layer's result.
pub type Fresh<C = NoClaims> = FreshWithin<0, C>;

/// The caller, verified at most `SECS` seconds ago. Rejects with 503 while the node is blind. Derefs to [`Auth`].
#[derive(Debug)]
pub struct FreshWithin<const SECS: u64, C = NoClaims>(pub Auth<C>);

impl<const SECS: u64, C> Deref for FreshWithin<SECS, C> {
    type Target = Auth<C>;

    fn deref(&self) -> &Auth<C> {
        &self.0
    }
}

impl<S, const SECS: u64, C> FromRequestParts<S> for FreshWithin<SECS, C>
where
    S: Send + Sync,
    C: DeserializeOwned + Send + Sync + 'static,
{
    type Rejection = AuthRejection;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        require_auth(parts, Some(Duration::from_secs(SECS))).await.map(Self)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Watch {
    type Rejection = AuthRejection;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        Self::require(&RequestHead::from(&*parts))
            .await
            .map_err(|rejection| AuthRejection::new(rejection, parts))
    }
}
