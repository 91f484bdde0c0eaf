//! What a listener serves: a router, and optionally a fast path that bypasses it.

use std::sync::Arc;

use authmesh_tower::rejection::Rejection;
use axum::body::Body;
use axum::response::Response;
use axum::{Router, middleware};
use http::{Extensions, Request};
use hyper::body::Incoming;
use tower::ServiceExt as _;

use super::body::{self, RequestBody};
use super::startup::{Startup, while_starting};
use crate::serve::base::replies::respond;

/// Handles the most frequent requests directly, because the router would make them 10 % slower. The router must
/// serve these requests too.
pub(crate) trait FastPath: Send + Sync + 'static {
    fn accepts(&self, request: &Request<RequestBody>) -> bool;

    fn call(
        &self,
        request: Request<RequestBody>,
        add_extensions: impl FnOnce(&mut Extensions) + Send,
    ) -> impl Future<Output = Response> + Send;

    /// Builds the response for a request that the listener rejects, as HTTP or gRPC depending on its path.
    fn reject(_path: &str, rejection: Rejection) -> Response {
        respond(rejection.into_response())
    }
}

#[derive(Debug)]
pub(crate) enum NoFastPath {}

impl FastPath for NoFastPath {
    fn accepts(&self, _: &Request<RequestBody>) -> bool {
        false
    }

    async fn call(&self, _: Request<RequestBody>, _: impl FnOnce(&mut Extensions) + Send) -> Response {
        match *self {}
    }
}

#[derive(Debug)]
pub(crate) struct ListenerService<F = NoFastPath> {
    pub(crate) router: Router,
    fast_path: Option<Arc<F>>,
    /// Set for a connection that was opened during start-up. The fast path is off until the start-up ends.
    startup: Option<Startup>,
}

impl<F: FastPath> ListenerService<F> {
    pub(crate) const fn new(router: Router) -> Self {
        Self {
            router,
            fast_path: None,
            startup: None,
        }
    }

    pub(crate) fn with_fast_path(router: Router, fast_path: Arc<F>) -> Self {
        Self {
            fast_path: Some(fast_path),
            ..Self::new(router)
        }
    }

    pub(crate) fn fast_path(&self) -> Option<Arc<F>> {
        self.fast_path.clone()
    }

    /// Returns a copy whose requests wait for the start-up.
    pub(super) fn during_startup(&self, startup: Startup) -> Self {
        let wait = middleware::from_fn_with_state(startup.clone(), while_starting);
        Self {
            router: self.router.clone().layer(wait),
            fast_path: self.fast_path.clone(),
            startup: Some(startup),
        }
    }

    /// `add_extensions` attaches facts about the connection to the request. The fast path may skip that.
    pub(crate) async fn call(
        &self,
        request: Request<Incoming>,
        add_extensions: impl FnOnce(&mut Extensions) + Send,
    ) -> Response {
        let (request, unread_body) = body::track(request);
        let mut response = if let Some(fast_path) = &self.fast_path
            && self.startup.as_ref().is_none_or(Startup::has_ended)
            && fast_path.accepts(&request)
        {
            fast_path.call(request, add_extensions).await
        } else {
            let mut request = request.map(Body::new);
            add_extensions(request.extensions_mut());
            let Ok(response) = self.router.clone().oneshot(request).await;
            response
        };

        if let Some(unread_body) = unread_body {
            unread_body.discard(&mut response).await;
        }
        response
    }
}
