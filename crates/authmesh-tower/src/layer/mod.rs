//! The layer: all requests to the service behind it need a valid token.
//!
//! Works with every service of `http` requests: axum, tonic, hyper with `tower`.
//!
//! ```no_run
//! # use authmesh_core as authmesh;
//! use authmesh_tower::Protect as _;
//! use tower_layer::Layer as _;
//! # fn doc<S>(mesh: authmesh::AuthMesh, service: S) {
//! let protected = mesh.layer().layer(service);
//! # let _ = protected; }
//! ```
//!
//! A cache hit needs no allocation for the layer's future; only a miss does.
//!
//! Nested layers share the result in a request extension ([`RequestScope`](crate::scope::RequestScope)). The token is
//! verified once, and must meet the policies of all layers. Their order does not matter.

mod body;
mod future;

use std::task::{Context, Poll};

use authmesh_core::{AuthMesh, Verifier};
use http::{HeaderName, Request, Response};
use tower_layer::Layer;
use tower_service::Service;

pub use self::body::AuthBody;
pub use self::future::AuthFuture;
use crate::bearer::TokenSource;
use crate::guard::Guard;
use crate::head::RequestHead;
use crate::policy::{PolicyError, RoutePolicy};
use crate::respond::MapRejection;

/// Creates the layer: `mesh.layer()`.
pub trait Protect {
    /// A layer that admits only requests with a valid token.
    fn layer(&self) -> AuthLayer;
}

impl Protect for AuthMesh {
    fn layer(&self) -> AuthLayer {
        AuthLayer::new(self.verifier())
    }
}

impl Protect for Verifier {
    fn layer(&self) -> AuthLayer {
        AuthLayer::new(self.clone())
    }
}

/// Admits only requests with a valid token. By default, the token must be in the `Authorization` header.
///
/// Cheap to clone. Contradictory settings are errors when the layer is built, not when a request arrives.
#[derive(Debug, Clone)]
#[must_use]
pub struct AuthLayer {
    guard: Guard,
}

impl AuthLayer {
    /// A layer that uses this verifier. To use the verifier of an `AuthMesh`, call [`Protect::layer`].
    pub fn new(verifier: Verifier) -> Self {
        Guard::new(verifier).into()
    }

    /// The guard, which holds this layer's settings and admits or rejects its requests.
    #[must_use]
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Sets what a request needs; see [`Guard::policy`].
    ///
    /// # Errors
    /// If the policy contradicts itself or the layer's other settings.
    pub fn policy(self, policy: RoutePolicy) -> Result<Self, PolicyError> {
        self.guard.policy(policy).map(Self::from)
    }

    /// Also admits requests without a token; see [`Guard::optional`].
    ///
    /// # Errors
    /// If the policy requires more than a valid token, such as a scope.
    pub fn optional(self) -> Result<Self, PolicyError> {
        self.guard.optional().map(Self::from)
    }

    /// Sets where to look for tokens; see [`Guard::token_source`].
    pub fn token_source(self, source: TokenSource) -> Self {
        self.guard.token_source(source).into()
    }

    /// Customizes the responses for rejections; see [`Guard::map_rejection`].
    pub fn map_rejection(self, map: impl MapRejection) -> Self {
        self.guard.map_rejection(map).into()
    }

    /// Uses the cache for only this fraction of the requests; see [`Guard::cache_fraction`].
    ///
    /// # Errors
    /// If the share is not between 0 and 1.
    pub fn cache_fraction(self, share: f64) -> Result<Self, PolicyError> {
        self.guard.cache_fraction(share).map(Self::from)
    }

    /// Verifies tokens without the cache, and compares the results with the cached ones; see [`Guard::shadow`].
    pub fn shadow(self) -> Self {
        self.guard.shadow().into()
    }

    /// Sets the service's public URLs, which DPoP proofs must match; see [`Guard::origins`].
    ///
    /// # Errors
    /// If `urls` is empty, or if a URL is not `http` or `https` or has a user, a query or a fragment.
    pub fn origins<S: AsRef<str>>(self, urls: impl IntoIterator<Item = S>) -> Result<Self, PolicyError> {
        self.guard.origins(urls).map(Self::from)
    }

    /// Sets the header in which a proxy passes the client's certificate; see [`Guard::client_cert_header`].
    pub fn client_cert_header(self, name: HeaderName) -> Self {
        self.guard.client_cert_header(name).into()
    }

    /// Adds diagnostic headers to responses; see [`Guard::explain`].
    pub fn explain(self, explain: bool) -> Self {
        self.guard.explain(explain).into()
    }
}

impl From<Guard> for AuthLayer {
    fn from(guard: Guard) -> Self {
        Self { guard }
    }
}

impl<S> Layer<S> for AuthLayer {
    type Service = AuthService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        AuthService {
            inner,
            guard: self.guard.clone(),
        }
    }
}

/// A service behind an [`AuthLayer`].
#[derive(Debug, Clone)]
pub struct AuthService<S> {
    inner: S,
    guard: Guard,
}

impl<S, B, R> Service<Request<B>> for AuthService<S>
where
    S: Service<Request<B>, Response = Response<R>> + Clone,
{
    type Response = Response<AuthBody<R>>;
    type Error = S::Error;
    type Future = AuthFuture<S, B>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        // Keeps the token out of `Debug` output.
        self.guard.redact_tokens(request.headers_mut());
        let head = RequestHead::of(&request);
        match self.guard.try_admit(&head) {
            Some(Ok(admission)) => AuthFuture::admit(&mut self.inner, request, admission),
            Some(Err(rejection)) => AuthFuture::reject(self.guard.respond(&rejection, &head)),
            // An L1 miss: the future has to verify the token.
            None => {
                // Only this instance was polled ready, so it serves this request, and the clone serves the next.
                let clone = self.inner.clone();
                let ready_service = std::mem::replace(&mut self.inner, clone);
                AuthFuture::verify(self.guard.clone(), ready_service, request)
            }
        }
    }
}
