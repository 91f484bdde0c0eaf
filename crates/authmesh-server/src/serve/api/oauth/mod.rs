//! OAuth endpoints for services: introspection (RFC 7662), revocation (RFC 7009) and the followers' `/follow`.
//!
//! Callers authenticate with a client secret. An outage is 503 with `Retry-After`, never a result about the token.

mod claims;
mod clients;
mod follow;
mod follower_api;
mod introspect;
mod request;
mod revoke;

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::internal::Refusal;
use authmesh_core::{AuthMesh, Verification, Verifier, VerifyError};
use authmesh_tower::rejection::Rejection;
use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use http::{HeaderMap, Method, StatusCode};
use tokio::sync::watch;
use tracing::{Instrument as _, Span};

use self::follower_api::{report, sign_out};
use crate::serve::Limits;
use crate::serve::base::replies::{oauth_error, oauth_no_store, respond, unavailable};
use crate::serve::node::sign_out::SignOutService;
use crate::serve::observe::telemetry::endpoints::{EndpointLabel, EndpointMetrics};
use crate::serve::observe::telemetry::requests::{self, traced};

pub(crate) use clients::Clients;
pub(crate) use follower_api::verify::PATH as VERIFY_PATH;

const BODY_LIMIT: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct OAuthState {
    mesh: AuthMesh,
    sign_outs: SignOutService,
    /// They change when the configuration is reloaded.
    clients: watch::Receiver<Arc<Clients>>,
    endpoint_metrics: Arc<EndpointMetrics>,
    limits: Limits,
}

/// The followers' endpoints return 404 while there are no followers, and the others while there are no OAuth clients.
pub(crate) fn router(app: Arc<OAuthState>) -> Router {
    report::track_configured_followers(&app);
    let revoke = post(revoke::handle).layer(from_fn(|request, next| traced("/revoke", request, next)));
    let verify = post(follower_api::verify::handle);
    let sign_out_route = |path: &'static str, method: MethodRouter<_>| {
        let method: MethodRouter<_> = method.layer(from_fn(move |request, next| traced(path, request, next)));
        (path, EndpointLabel::FollowSignOut, method)
    };
    let mut router = Router::new();
    for (path, label, method) in [
        ("/introspect", EndpointLabel::Introspect, post(introspect::handle)),
        ("/revoke", EndpointLabel::Revoke, revoke),
        (follow::PATH, EndpointLabel::Follow, get(follow::handle)),
        (follower_api::verify::PATH, EndpointLabel::FollowVerify, verify.clone()),
        (
            follower_api::verify::REFRESH_PATH,
            EndpointLabel::FollowVerify,
            verify.clone(),
        ),
        (follower_api::verify::SLOW_PATH, EndpointLabel::FollowVerify, verify),
        sign_out_route(sign_out::PATH, post(sign_out::by_id)),
        sign_out_route(sign_out::USER_PATH, post(sign_out::user)),
        sign_out_route(sign_out::SESSION_PATH, post(sign_out::session)),
        (report::PATH, EndpointLabel::FollowReport, post(report::handle)),
    ] {
        let hint = match label {
            EndpointLabel::Follow => "use GET",
            _ => "use POST",
        };
        let wrong_method = move || async move { oauth_error(StatusCode::METHOD_NOT_ALLOWED, "invalid_request", hint) };
        let middleware = from_fn_with_state((Arc::clone(&app), label), serve_if_enabled);
        router = router.route(path, method.fallback(wrong_method).layer(middleware));
    }
    router.layer(DefaultBodyLimit::max(BODY_LIMIT)).with_state(app)
}

async fn serve_if_enabled(
    State((app, endpoint)): State<(Arc<OAuthState>, EndpointLabel)>,
    request: Request,
    next: Next,
) -> Response {
    app.serve_if_enabled(endpoint, || next.run(request)).await
}

/// The result of verifying a token, or the error response if the request has timed out.
type VerifyResult = Result<Result<Verification, VerifyError>, Response>;

impl OAuthState {
    pub(crate) fn new(
        sign_outs: SignOutService,
        clients: watch::Receiver<Arc<Clients>>,
        endpoint_metrics: Arc<EndpointMetrics>,
        limits: Limits,
    ) -> Arc<Self> {
        Arc::new(Self {
            mesh: sign_outs.mesh.clone(),
            sign_outs,
            clients,
            endpoint_metrics,
            limits,
        })
    }

    /// Serves [`VERIFY_PATH`] without the router.
    pub(crate) fn verify_for_follower(self: &Arc<Self>, request: Request) -> impl Future<Output = Response> {
        self.serve_if_enabled(EndpointLabel::FollowVerify, || {
            follower_api::verify::handle(State(Arc::clone(self)), request)
        })
    }

    /// Also counts the responses of an enabled endpoint.
    async fn serve_if_enabled<F: Future<Output = Response>>(
        &self,
        endpoint: EndpointLabel,
        handler: impl FnOnce() -> F,
    ) -> Response {
        let is_for_clients = matches!(endpoint, EndpointLabel::Introspect | EndpointLabel::Revoke);
        if is_for_clients && !self.clients.borrow().has_clients() {
            return respond(Rejection::not_found().into_response());
        }
        if !is_for_clients && !self.clients.borrow().has_followers() {
            return follow::not_configured();
        }
        let response = oauth_no_store(handler().await).await;
        self.endpoint_metrics.count(endpoint, response.status());
        response
    }

    /// Also returns the request's span. Only requests that need more than a cache hit get one. `max_wait` can only
    /// shorten the request timeout.
    async fn verify_traced(
        &self,
        verifier: &Verifier,
        token: &[u8],
        path: &'static str,
        headers: &HeaderMap,
        max_wait: Duration,
    ) -> (VerifyResult, Span) {
        if let Some(hit) = verifier.try_hit(token) {
            return (Ok(hit), Span::none());
        }
        let span = requests::span(&Method::POST, path, headers);
        // Boxed, so that the future stays small for hits.
        let verification = Box::pin(tokio::time::timeout(max_wait, self.verify(verifier, token)));
        let result = verification.instrument(span.clone()).await;
        match result {
            Ok(verdict) => (verdict, span),
            Err(_) => (Err(timed_out()), span),
        }
    }

    async fn verify(&self, verifier: &Verifier, token: &[u8]) -> VerifyResult {
        tokio::time::timeout(self.limits.request_timeout, verifier.verify_detailed(token))
            .await
            .map_err(|_| timed_out())
    }
}

fn log_rejection(verifier: &Verifier, error: &VerifyError, token: &[u8], path: &str, service: &str) {
    verifier.log_refusal(&Refusal {
        reason: error.code(),
        what: &format!("{error} (service {service})"),
        token: Some(token),
        method: None,
        host: None,
        path: Some(path),
    });
}

/// The response if a token could not be verified. The details go to the log, not to the caller.
fn verify_unavailable(error: &VerifyError) -> Response {
    let delay = error.retry_after().unwrap_or(Duration::from_secs(1));
    unavailable(delay, "the token cannot be verified at the moment: try again later")
}

fn table_full() -> Response {
    let description = "the revocation table is almost full, and the remaining room is left for operators";
    unavailable(Duration::from_secs(60), description)
}

fn timed_out() -> Response {
    unavailable(Duration::from_secs(1), "the request timed out: try again")
}
