//! The extractors that give a handler the authenticated caller.

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::ops::Deref;
use std::pin::Pin;
use std::time::Duration;

use actix_web::dev::Payload;
use actix_web::http::StatusCode;
use actix_web::{FromRequest, HttpMessage as _, HttpRequest, HttpResponse, ResponseError};
use authmesh_core::EndReason;
use authmesh_tower::scopes::ScopeSet;
use authmesh_tower::watch::WatchedStream;
use authmesh_tower::{MapRejection as _, NoClaims, Rejection, RequestScope};
use bytes::Bytes;
use futures_core::Stream;
use serde::de::DeserializeOwned;

use crate::head::Head;
use crate::respond;

/// The rejection of an extractor, with the response that the innermost middleware's
/// [`MapRejection`](crate::MapRejection) built.
#[derive(Debug, thiserror::Error)]
#[error("{rejection}")]
pub struct AuthError {
    rejection: Box<Rejection>,
    response: Box<http::Response<Bytes>>,
}

impl AuthError {
    fn new(rejection: Rejection, head: &Head) -> Self {
        let head = head.as_ref();
        let response = match RequestScope::of(&head).and_then(RequestScope::innermost_guard) {
            Some(guard) => guard.respond(&rejection, &head),
            None => authmesh_tower::respond::Standard.respond(&rejection, &head),
        };
        Self {
            rejection: Box::new(rejection),
            response: Box::new(response),
        }
    }

    /// For a request that [`Head::convert`] rejected, so that no middleware can build the response.
    fn without_head(rejection: Rejection) -> Self {
        Self {
            response: Box::new(rejection.clone().into_response().map(Bytes::from)),
            rejection: Box::new(rejection),
        }
    }

    /// The underlying rejection.
    #[must_use]
    pub const fn rejection(&self) -> &Rejection {
        &self.rejection
    }
}

impl ResponseError for AuthError {
    fn status_code(&self) -> StatusCode {
        respond::to_actix(&self.response).status()
    }

    fn error_response(&self) -> HttpResponse {
        respond::to_actix(&self.response)
    }
}

type ExtractorFuture<T> = Pin<Box<dyn Future<Output = Result<T, AuthError>>>>;

/// Builds the error for a rejection. The request's innermost middleware decides what the response looks like.
fn reject(request: &HttpRequest, rejection: Rejection) -> AuthError {
    // Convert all headers, because a custom `MapRejection` may read any of them.
    match Head::convert(request, None) {
        Ok(head) => AuthError::new(rejection, &head),
        Err(rejection) => AuthError::without_head(rejection),
    }
}

/// The caller of a request; `None` if the request has no token. `max_age` limits the age of a cached verdict.
async fn find_auth<C>(request: &HttpRequest, max_age: Option<Duration>) -> Result<Option<Auth<C>>, AuthError>
where
    C: DeserializeOwned + Send + Sync + 'static,
{
    // The middleware has stored the caller in the `RequestScope`, so usually no header is read.
    let scope = request.extensions().get::<RequestScope>().cloned();
    if let (None, Some(scope)) = (max_age, scope)
        && let Some(cached_auth) = authmesh_tower::Auth::from_scope(&scope)
    {
        return cached_auth
            .map(|auth| Some(Auth(auth)))
            .map_err(|rejection| reject(request, rejection));
    }

    // Convert all headers, because nested middlewares may read different ones.
    let head = Head::convert(request, None).map_err(AuthError::without_head)?;
    match authmesh_tower::Auth::find(&head.as_ref(), max_age).await {
        Ok(auth) => Ok(auth.map(Auth)),
        Err(rejection) => Err(AuthError::new(rejection, &head)),
    }
}

/// As [`find_auth`], but requires a token that passes `check`.
fn require_auth<C, T>(
    request: &HttpRequest,
    max_age: Option<Duration>,
    check: impl FnOnce(Auth<C>) -> Result<T, Rejection> + 'static,
) -> ExtractorFuture<T>
where
    C: DeserializeOwned + Send + Sync + 'static,
    T: 'static,
{
    let request = request.clone();
    Box::pin(async move {
        let result = match find_auth(&request, max_age).await? {
            Some(auth) => check(auth),
            None => Err(Rejection::no_credential()),
        };
        result.map_err(|rejection| reject(&request, rejection))
    })
}

/// The caller. Derefs to [`authmesh_tower::Auth`], and from there to the [`Verdict`](authmesh_core::Verdict):
/// `auth.claims()`, `auth.subject()`, `auth.verification()`.
///
/// Rejects with 401 if there is no valid token, or if the claims cannot be read into `C` (`unfit-claims`).
pub struct Auth<C = NoClaims>(pub authmesh_tower::Auth<C>);

impl<C> fmt::Debug for Auth<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<C> Clone for Auth<C> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<C> Deref for Auth<C> {
    type Target = authmesh_tower::Auth<C>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<C> FromRequest for Auth<C>
where
    C: DeserializeOwned + Send + Sync + 'static,
{
    type Error = AuthError;
    type Future = ExtractorFuture<Self>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        require_auth(request, None, Ok)
    }
}

/// The caller, if the request has a token. For routes that are public, or whose middleware makes the token
/// [`optional`](authmesh_tower::Guard::optional).
///
/// Rejects an invalid token. Do not use `Option<Auth<C>>` instead: actix-web turns **every** rejection into `None`
/// there.
#[derive(Debug)]
pub struct OptionalAuth<C = NoClaims>(pub Option<Auth<C>>);

impl<C> Deref for OptionalAuth<C> {
    type Target = Option<Auth<C>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<C> FromRequest for OptionalAuth<C>
where
    C: DeserializeOwned + Send + Sync + 'static,
{
    type Error = AuthError;
    type Future = ExtractorFuture<Self>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let request = request.clone();
        Box::pin(async move { find_auth(&request, None).await.map(Self) })
    }
}

/// The caller, verified for this request and not from the cache. Rejects with 503 while the node is blind. Derefs to
/// [`Auth`].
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

impl<const SECS: u64, C> FromRequest for FreshWithin<SECS, C>
where
    C: DeserializeOwned + Send + Sync + 'static,
{
    type Error = AuthError;
    type Future = ExtractorFuture<Self>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        require_auth(request, Some(Duration::from_secs(SECS)), |auth| Ok(Self(auth)))
    }
}

/// The caller, whose token has every scope of `S`. Derefs to [`Auth`].
///
/// Define `S` with [`scope!`](crate::scope!), or combine several in a tuple. If scopes are missing, the response is 403
/// `insufficient_scope` and lists them.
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

impl<S, C> FromRequest for RequireScope<S, C>
where
    S: ScopeSet,
    C: DeserializeOwned + Send + Sync + 'static,
{
    type Error = AuthError;
    type Future = ExtractorFuture<Self>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        require_auth(request, None, |auth: Auth<C>| {
            auth.require_scopes::<S>()?;
            Ok(Self {
                auth,
                scopes: PhantomData,
            })
        })
    }
}

/// Watches the token of a request whose response is a stream or a socket. Rejects with 401 if there is no valid token.
#[derive(Debug, Clone)]
#[must_use = "call `stream` or `ended`"]
pub struct Watch(authmesh_tower::Watch);

impl Watch {
    /// Sets the grace period of [`Watch::stream`]. It has no effect on GET and HEAD. Default: 5 minutes.
    pub fn grace(self, period: Duration) -> Self {
        Self(self.0.grace(period))
    }

    /// Passes the items of a response on, and aborts the response when the token becomes invalid. See
    /// [`authmesh_tower::Watch::stream`].
    pub fn stream<S, T, E>(self, items: S) -> WatchedStream<S>
    where
        S: Stream<Item = Result<T, E>>,
    {
        self.0.stream(items)
    }

    /// Resolves when a WebSocket must close. See [`authmesh_tower::Watch::ended`].
    pub async fn ended(self) -> EndReason {
        self.0.ended().await
    }
}

impl FromRequest for Watch {
    type Error = AuthError;
    type Future = ExtractorFuture<Self>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let head = Head::convert(request, None);
        Box::pin(async move {
            let head = head.map_err(AuthError::without_head)?;
            authmesh_tower::Watch::require(&head.as_ref())
                .await
                .map(Self)
                .map_err(|rejection| AuthError::new(rejection, &head))
        })
    }
}
