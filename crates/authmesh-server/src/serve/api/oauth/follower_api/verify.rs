//! `POST /follow/verify`: verifies a token for a follower, and tells it how to cache the result.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{Answer, CacheTerms, Fault, Verifier, VerifyError, WhenBlind};
use axum::Json;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::bad_request;
use crate::serve::api::oauth::{OAuthState, claims, log_rejection, verify_unavailable};
use crate::serve::base::replies::with_retry_after;
use crate::serve::observe::telemetry::requests;

pub(crate) const PATH: &str = "/follow/verify";
const MAX_CLAIM_POINTERS: usize = 1024;

/// Unknown fields are ignored, so that newer packages can add some. Not `Debug`, because it contains a token.
#[derive(Deserialize)]
struct VerifyRequest {
    token: String,
    #[serde(default)]
    claim_pointers: Vec<String>,
    max_age_ms: Option<u64>,
    max_blind_ms: Option<u64>,
}

#[derive(Serialize)]
struct ActiveResponse {
    active: bool,
    claims: Map<String, Value>,
    #[serde(flatten)]
    terms: CacheTerms,
}

pub(in crate::serve::api::oauth) async fn handle(State(app): State<Arc<OAuthState>>, request: Request) -> Response {
    let request = match app.read_follower_request::<VerifyRequest>(PATH, request).await {
        Ok(request) => request,
        Err(response) => return response,
    };
    let body = &request.body;
    if body.claim_pointers.len() > MAX_CLAIM_POINTERS {
        return bad_request("`claim_pointers` has more than 1,024 entries");
    }
    let verifier = body.restrict(request.verifier);
    let (result, span) = app
        .verify_traced(&verifier, body.token.as_bytes(), PATH, &request.headers)
        .await;
    let response = match result {
        Ok(Ok(answer)) => body.active_response(&verifier, &answer),
        Ok(Err(error)) if error.fault() == Fault::Token => {
            log_rejection(&verifier, &error, body.token.as_bytes(), PATH);
            inactive_response(&error)
        }
        // This node has not loaded the revocations yet, which is no decision about the request.
        Ok(Err(error @ VerifyError::Blind { blind_for: None })) => verify_unavailable(&error),
        Ok(Err(error)) => undecided_response(error.code(), error.retry_after()),
        // The request has timed out, which only waiting for a provider can cause.
        Err(_) => undecided_response("could_not_ask", None),
    };
    requests::record_status(&span, response.status());
    response
}

impl VerifyRequest {
    /// A follower can make the node's rules stricter, but not weaker.
    fn restrict(&self, mut verifier: Verifier) -> Verifier {
        if let Some(max_age) = self.max_age_ms {
            verifier = verifier.max_age(Duration::from_millis(max_age));
        }
        match (
            self.max_blind_ms.map(Duration::from_millis),
            verifier.policy().when_blind,
        ) {
            (Some(Duration::ZERO), _) => verifier.sensitive(),
            (Some(limit), WhenBlind::Serve { at_most }) => verifier.when_blind(WhenBlind::Serve {
                at_most: at_most.min(limit),
            }),
            _ => verifier,
        }
    }

    fn active_response(&self, verifier: &Verifier, answer: &Answer) -> Response {
        let pointers: Vec<&str> = self.claim_pointers.iter().map(String::as_str).collect();
        let response = ActiveResponse {
            active: true,
            claims: claims::normalized(&answer.verdict),
            terms: verifier.cache_terms(self.token.as_bytes(), answer, &pointers),
        };
        Json(response).into_response()
    }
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
