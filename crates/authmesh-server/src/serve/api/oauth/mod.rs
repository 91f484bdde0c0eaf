//! OAuth endpoints for services: introspection (RFC 7662), revocation (RFC 7009) and a revocation stream (`/follow`).
//!
//! Callers authenticate with a client secret. An outage is 503 with `Retry-After`, never a result about the token.

mod claims;
mod clients;
mod follow;
mod introspect;
mod request;
mod revoke;

use std::sync::Arc;
use std::time::Duration;

use authmesh::VerifyError;
use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use http::StatusCode;

use crate::serve::Limits;
use crate::serve::base::replies::{oauth_error, oauth_no_store, unavailable};
use crate::serve::node::sign_out::SignOutService;
use crate::serve::observe::telemetry::endpoints::{EndpointLabel, EndpointMetrics};
use crate::serve::observe::telemetry::requests::traced;

pub(crate) use clients::Clients;

const BODY_LIMIT: usize = 64 << 10;

#[derive(Debug)]
struct OAuthState {
    /// The node, with its token records and the means to sign users out at their providers.
    node: SignOutService,
    clients: Clients,
    endpoint_metrics: Arc<EndpointMetrics>,
    limits: Limits,
}

/// Serves `/follow` to *followers*: services that verify tokens themselves, and subscribe to the revocations. Also
/// serves `/introspect` and `/revoke` if OAuth clients are configured.
pub(crate) fn router(
    node: SignOutService,
    clients: Clients,
    endpoint_metrics: Arc<EndpointMetrics>,
    limits: Limits,
) -> Router {
    let (has_clients, has_followers) = (clients.has_clients(), clients.has_followers());
    let app = Arc::new(OAuthState {
        node,
        clients,
        endpoint_metrics: Arc::clone(&endpoint_metrics),
        limits,
    });
    let with_metrics = |endpoint, method: MethodRouter<Arc<OAuthState>>| {
        let endpoint_metrics = Arc::clone(&endpoint_metrics);
        let hint = match endpoint {
            EndpointLabel::Follow => "use GET",
            _ => "use POST",
        };
        let method = method
            .fallback(move || async move { oauth_error(StatusCode::METHOD_NOT_ALLOWED, "invalid_request", hint) });
        method.layer(from_fn(move |request, next: Next| {
            let endpoint_metrics = Arc::clone(&endpoint_metrics);
            async move {
                let response = oauth_no_store(next.run(request).await).await;
                endpoint_metrics.count(endpoint, response.status());
                response
            }
        }))
    };
    let revoke = post(revoke::handle).layer(from_fn(|request, next| traced("/revoke", request, next)));
    let mut router = Router::new();
    if has_clients {
        router = router
            .route(
                "/introspect",
                with_metrics(EndpointLabel::Introspect, post(introspect::handle)),
            )
            .route("/revoke", with_metrics(EndpointLabel::Revoke, revoke));
    }
    let follow = match has_followers {
        true => with_metrics(EndpointLabel::Follow, get(follow::handle)),
        false => get(follow::not_configured),
    };
    let router = router.route(follow::PATH, follow);
    router.layer(DefaultBodyLimit::max(BODY_LIMIT)).with_state(app)
}

/// The response if a token could not be verified. The details go to the log, not to the caller.
fn verify_unavailable(error: &VerifyError) -> Response {
    let delay = error.retry_after().unwrap_or(Duration::from_secs(1));
    unavailable(delay, "the token cannot be verified at the moment: try again later")
}

fn timed_out() -> Response {
    unavailable(Duration::from_secs(1), "the request timed out: try again")
}
