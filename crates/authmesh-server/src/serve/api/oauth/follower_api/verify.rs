//! `POST /follow/verify` and the paths below it: verifies a token for a follower, and tells it how to cache the result.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::internal::{CacheTerms, FollowerCall};
use authmesh_core::{Fault, Verification, VerifyError};
use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tracing::{Instrument as _, Span};

use super::bad_request;
use crate::serve::api::oauth::{OAuthState, VerifyResult, claims, log_rejection, timed_out, verify_unavailable};
use crate::serve::api::rest::lists::capped;
use crate::serve::base::replies::with_retry_after;
use crate::serve::observe::telemetry::requests;

pub(crate) const PATH: &str = "/follow/verify";
/// For calls that wait for a provider. A proxy can give this path a longer timeout.
pub(crate) const SLOW_PATH: &str = "/follow/verify/slow";
pub(crate) const REFRESH_PATH: &str = "/follow/verify/refresh";
const MAX_CLAIM_POINTERS: usize = 1024;
const TYPICAL_RESPONSE_BYTES: usize = 1024;

/// Unknown fields are ignored, so that newer packages can add some. Not `Debug`, because it contains a token.
#[derive(Deserialize)]
struct VerifyRequest {
    token: String,
    #[serde(default, deserialize_with = "capped::<MAX_CLAIM_POINTERS, _, _>")]
    claim_pointers: Vec<String>,
    max_age_ms: Option<u64>,
    max_blind_ms: Option<u64>,
    timeout_ms: Option<u64>,
}

#[derive(Serialize)]
struct ActiveResponse {
    active: bool,
    claims: Map<String, Value>,
    #[serde(skip_serializing_if = "Map::is_empty")]
    named: Map<String, Value>,
    #[serde(flatten)]
    terms: CacheTerms,
}

pub(in crate::serve::api::oauth) async fn handle(State(app): State<Arc<OAuthState>>, request: Request) -> Response {
    let is_slow = request.uri().path() == SLOW_PATH;
    let is_refresh = request.uri().path() == REFRESH_PATH;
    let request = match app.read_follower_request::<VerifyRequest>(PATH, request).await {
        Ok(request) => request,
        Err(response) => return response,
    };
    let body = &request.body;
    if body.claim_pointers.len() > MAX_CLAIM_POINTERS {
        return bad_request("`claim_pointers` has more than 1,024 entries");
    }

    let token = body.token.as_bytes();
    // A refresh token is never cached, and never accepted by a blind node.
    let to_limit = |millis: Option<u64>| is_refresh.then_some(0).or(millis).map(Duration::from_millis);
    let call = FollowerCall::new(
        &request.rules,
        token,
        to_limit(body.max_age_ms),
        to_limit(body.max_blind_ms),
    );

    let timeout_ms = body.timeout_ms.filter(|_| !is_refresh);
    let may_defer = timeout_ms.is_some() && !is_slow;
    if may_defer && call.always_waits() {
        return pending_response(&call);
    }

    let (result, span) = if is_refresh {
        Box::pin(verify_refresh_token(&app, &call, token, &request.headers)).await
    } else {
        let max_wait = timeout_ms.map_or(Duration::MAX, Duration::from_millis);
        app.verify_traced(call.verifier(), token, PATH, &request.headers, max_wait)
            .await
    };

    let response = match result {
        Ok(Ok(verification)) => body.active_response(&call, &verification),
        Ok(Err(error)) if error.fault() == Fault::Token => {
            log_rejection(call.verifier(), &error, token, PATH, &request.follower.name);
            let services = &app.endpoint_metrics.services;
            services.count_rejection_by_node(&request.follower.name, error.code());
            inactive_response(&error)
        }
        // This node has not loaded the revocations yet, which is no decision about the request.
        Ok(Err(error @ VerifyError::Blind { blind_for: None })) => verify_unavailable(&error),
        Ok(Err(error)) => undecided_response(error.code(), error.retry_after()),
        // The request has timed out, which only waiting for a provider can cause.
        Err(_) if may_defer => pending_response(&call),
        Err(_) => undecided_response("could_not_ask", None),
    };
    requests::record_status(&span, response.status());
    response
}

async fn verify_refresh_token(
    app: &OAuthState,
    call: &FollowerCall<'_>,
    token: &[u8],
    headers: &HeaderMap,
) -> (VerifyResult, Span) {
    let span = requests::span(&Method::POST, REFRESH_PATH, headers);
    let verification = call.verifier().verify_refresh_token_detailed(token);
    let result = tokio::time::timeout(app.limits.request_timeout, verification.instrument(span.clone())).await;
    (result.map_err(|_| timed_out()), span)
}

impl VerifyRequest {
    fn active_response(&self, call: &FollowerCall<'_>, verification: &Verification) -> Response {
        let pointers: Vec<&str> = self.claim_pointers.iter().map(String::as_str).collect();
        let (claims, named) = claims::normalize(&verification.verdict);
        let response = ActiveResponse {
            active: true,
            claims,
            named,
            terms: call.cache_terms(verification, &pointers),
        };
        // `Json` starts with a buffer that would have to grow several times.
        let mut body = Vec::with_capacity(TYPICAL_RESPONSE_BYTES);
        match serde_json::to_writer(&mut body, &response) {
            Ok(()) => (
                [(CONTENT_TYPE, HeaderValue::from_static("application/json"))],
                Body::from(body),
            )
                .into_response(),
            Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        }
    }
}

/// Frees the follower's connection for other tokens. The call to the provider continues, and the repeat joins it.
fn pending_response(call: &FollowerCall<'_>) -> Response {
    (
        StatusCode::ACCEPTED,
        Json(json!({ "pending": true, "waits_for": call.waits_for() })),
    )
        .into_response()
}

fn inactive_response(error: &VerifyError) -> Response {
    let description = match error {
        VerifyError::Bound => {
            "the token is bound to a key or certificate, and only forward auth can check the proof of possession".into()
        }
        _ => error.to_string(),
    };
    Json(json!({ "active": false, "reason": error.code(), "description": description })).into_response()
}

/// `reason` tells the follower that a node has responded, so that it does not serve from its cache instead.
fn undecided_response(reason: &str, retry_after: Option<Duration>) -> Response {
    let body = json!({
        "error": "temporarily_unavailable",
        "error_description": "the token cannot be verified at the moment: try again later",
        "reason": reason,
    });
    let response = (StatusCode::SERVICE_UNAVAILABLE, Json(body)).into_response();
    with_retry_after(retry_after.unwrap_or_default(), response)
}
