//! `POST /introspect` (RFC 7662): tells a client whether a token is active, and returns its claims.
//!
//! With the parameter `wait`, the response is delayed until the token becomes invalid, for at most that many seconds.
//! By long polling, a service in any language can close a socket as soon as its token is revoked.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{Fault, Verification};
use axum::Json;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::claims::{self, MAX_RESPONSE_LIFETIME};
use super::clients::OAuthClient;
use super::{OAuthState, VerifyResult, log_rejection, verify_unavailable};
use crate::serve::base::replies::{oauth_error, unavailable};
use crate::serve::observe::telemetry::requests;

const PATH: &str = "/introspect";
const MAX_WAIT_SECS: u64 = 300;

pub(super) async fn handle(State(app): State<Arc<OAuthState>>, request: Request) -> Response {
    let request = match app.read_request(PATH, request).await {
        Ok(request) => request,
        Err(response) => return response,
    };
    let wait = match parse_wait(request.form.wait.as_deref()) {
        Ok(wait) => wait,
        Err(description) => return oauth_error(StatusCode::BAD_REQUEST, "invalid_request", description),
    };
    let client = &request.client;
    let token = request.token.as_bytes();
    let (result, span) = app
        .verify_traced(&client.verifier, token, PATH, &request.headers, Duration::MAX)
        .await;
    let result = match result {
        Ok(Ok(verification)) if wait > Duration::ZERO => app.long_poll(client, token, verification, wait).await,
        result => result,
    };

    let response = match result {
        Ok(Ok(verification)) => active_response(&verification, client.verifier.unix_time()),
        // The token is invalid. Any other fault means that the node cannot decide.
        Ok(Err(error)) if error.fault() == Fault::Token => {
            log_rejection(&client.verifier, &error, token, PATH, &client.name);
            inactive_response()
        }
        Ok(Err(error)) => verify_unavailable(&error),
        Err(response) => response,
    };
    requests::record_status(&span, response.status());
    response
}

impl OAuthState {
    /// Waits up to `wait` for the token to become invalid, and then verifies it again.
    async fn long_poll(
        &self,
        client: &OAuthClient,
        token: &[u8],
        mut verification: Verification,
        wait: Duration,
    ) -> VerifyResult {
        let Some(_permit) = self.endpoint_metrics.try_admit_long_request() else {
            return Err(unavailable(
                Duration::from_secs(1),
                "too many requests are waiting on this node: retry without `wait`, or use another node",
            ));
        };

        let deadline = Instant::now() + wait;
        loop {
            // Providers do not announce that they revoked an opaque token, so verify it periodically.
            let next_check = deadline.min(Instant::now() + MAX_RESPONSE_LIFETIME);
            let wait_result = timeout_at(next_check, verification.revoked()).await;
            let result = self.verify(&client.verifier, token).await?;
            match (wait_result, result) {
                (Err(_), Ok(renewed)) if next_check < deadline => verification = renewed,
                // `revoked` also returns when the node shuts down. The token is then active, so the client polls again.
                (_, result) => return Ok(result),
            }
        }
    }
}

fn parse_wait(text: Option<&str>) -> Result<Duration, &'static str> {
    let Some(text) = text else { return Ok(Duration::ZERO) };
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse()
        .ok()
        .filter(|secs| is_number && *secs <= MAX_WAIT_SECS)
        .map(Duration::from_secs)
        .ok_or("`wait` must be an integer number of seconds between 0 and 300")
}

fn active_response(verification: &Verification, now: u64) -> Response {
    // A token that is bound to a key or certificate needs a proof of possession, which this request does not have.
    if verification.verdict.binding().is_some() {
        return inactive_response();
    }
    Json(claims::for_response(&verification.verdict, now)).into_response()
}

/// Has no other fields, so that it reveals nothing about the token (RFC 7662 section 2.2).
fn inactive_response() -> Response {
    Json(json!({ "active": false })).into_response()
}
