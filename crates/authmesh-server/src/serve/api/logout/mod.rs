//! OpenID Connect Back-Channel Logout 1.0: receives logout tokens from issuers, on a separate listener.
//!
//! Requests have no credential besides the logout token, so anyone who can reach the listener can make the node check
//! signatures. A [`Budget`] limits the rate and the concurrency of requests.

mod budget;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{AuthMesh, CommitState, Fault, LogoutError};
use axum::Router;
use axum::extract::rejection::FormRejection;
use axum::extract::{DefaultBodyLimit, Form, FromRequest as _, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use http::StatusCode;
use serde::Deserialize;

use self::budget::Limiter;
use crate::serve::Limits;
use crate::serve::base::peer::PeerAddr;
use crate::serve::base::replies::{oauth_error, oauth_no_store, unavailable, with_retry_after};
use crate::serve::observe::telemetry::requests::traced;
use crate::serve::observe::trail::with_client_address;

pub(crate) use self::budget::Budget;

/// The `backchannel_logout_uri` at the issuer ends with this path.
const PATH: &str = "/backchannel-logout";
/// Logout tokens have only a few hundred bytes.
const BODY_LIMIT: usize = 64 << 10;
/// While the body arrives, the request counts towards [`Budget::concurrent`].
const BODY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct LogoutState {
    mesh: AuthMesh,
    /// Enforces the [`Budget`].
    limiter: Limiter,
    /// The server's general limits, such as the request timeout.
    limits: Limits,
}

/// The body of a logout request (section 2.5). Other parameters are ignored. Not `Debug`, because it contains a token.
#[derive(Deserialize)]
struct LogoutForm {
    logout_token: String,
}

pub(crate) fn router(mesh: AuthMesh, budget: Budget, limits: Limits) -> Router {
    let app = LogoutState {
        mesh,
        limiter: Limiter::new(budget),
        limits,
    };
    Router::new()
        .route(PATH, post(log_out))
        .fallback(|| async { oauth_error(StatusCode::NOT_FOUND, "invalid_request", "unknown path") })
        .method_not_allowed_fallback(|| async {
            let description = "logout tokens must be sent with POST";
            oauth_error(StatusCode::METHOD_NOT_ALLOWED, "invalid_request", description)
        })
        .layer(axum::middleware::from_fn(|request, next| {
            traced("logout", request, next)
        }))
        .layer(DefaultBodyLimit::max(BODY_LIMIT))
        .layer(axum::middleware::map_response(oauth_no_store))
        .with_state(Arc::new(app))
}

async fn log_out(State(app): State<Arc<LogoutState>>, request: Request) -> Response {
    let Some(_permit) = app.limiter.acquire() else {
        let response = oauth_error(
            StatusCode::TOO_MANY_REQUESTS,
            "temporarily_unavailable",
            "too many logout requests: try again later",
        );
        return with_retry_after(Duration::from_secs(1), response);
    };
    let address = PeerAddr::for_audit(&request);
    let body = match tokio::time::timeout(BODY_TIMEOUT, Form::<LogoutForm>::from_request(request, &())).await {
        Ok(Ok(Form(body))) => body,
        Ok(Err(error)) => return bad_body(&error),
        Err(_) => {
            let description = "timed out while reading the request body";
            return oauth_error(StatusCode::REQUEST_TIMEOUT, "invalid_request", description);
        }
    };
    // The provider has terminated the session itself, so only the tokens remain to be revoked.
    // `with_client_address` adds the caller's address to the audit trail.
    let logout = app.mesh.back_channel_logout(body.logout_token.as_bytes());
    match tokio::time::timeout(app.limits.request_timeout, with_client_address(address, logout)).await {
        Ok(Ok(receipt)) if receipt.state == CommitState::Committed => StatusCode::OK.into_response(),
        Ok(Ok(_)) => unavailable(
            Duration::from_secs(1),
            "the logout is in effect on this node, but the cluster has not confirmed it yet",
        ),
        Ok(Err(error)) => error_response(&error),
        Err(_) => unavailable(Duration::from_secs(1), "the logout timed out"),
    }
}

fn error_response(error: &LogoutError) -> Response {
    match error.fault() {
        Fault::Token => oauth_error(StatusCode::BAD_REQUEST, "invalid_request", &error.to_string()),
        // The log has the details. They are not for the caller.
        Fault::Service => unavailable(
            error.retry_after().unwrap_or(Duration::from_secs(1)),
            "the logout token cannot be verified or applied at the moment: try again later",
        ),
    }
}

fn bad_body(error: &FormRejection) -> Response {
    let status = error.status();
    if status == StatusCode::PAYLOAD_TOO_LARGE {
        return oauth_error(status, "invalid_request", "the body is larger than 64 KiB");
    }
    let description = "the body must be application/x-www-form-urlencoded with exactly one logout_token";
    oauth_error(StatusCode::BAD_REQUEST, "invalid_request", description)
}
