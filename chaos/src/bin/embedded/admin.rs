//! The admin API of a test service that embeds the SDK (`AuthMesh`). It imitates the part of the server's admin API
//! that the chaos suite uses, and adds a route that shifts the node's clock.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use authmesh_chaos::shift::Shift;
use authmesh_core::ports::Clock as _;
use authmesh_core::{AuthMesh, Fault, RevocationRequest, RevokeError, Session, Subject, Token};
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::http::header::AUTHORIZATION;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::clock::ShiftedClock;

/// The same limit as in the server.
const MAX_BODY_BYTES: usize = 2 << 20;

pub(crate) fn router(mesh: AuthMesh, clock: Arc<ShiftedClock>, credential: &str) -> Router {
    let expected = format!("Bearer {credential}");
    let guard = move |request: Request, next: Next| {
        let credential = request.headers().get(AUTHORIZATION);
        let is_authorized = credential.is_some_and(|credential| credential.as_bytes() == expected.as_bytes());
        async move {
            if is_authorized {
                next.run(request).await
            } else {
                StatusCode::UNAUTHORIZED.into_response()
            }
        }
    };
    let set_clock = move |Path(shift): Path<String>| ready(shift_clock(&clock, &shift));
    Router::new()
        .route("/v1/health", get(async |State(mesh): MeshState| Json(mesh.health())))
        .route("/v1/stats", get(async |State(mesh): MeshState| Json(mesh.stats())))
        .route("/v1/members", get(members))
        .route("/v1/members/{origin}", delete(forget_member))
        .route("/v1/revocations", post(revoke))
        .route("/v1/keys/refresh", post(refresh_keys))
        .route("/v1/clock/{shift}", post(set_clock))
        .layer(axum::extract::DefaultBodyLimit::max(MAX_BODY_BYTES))
        .layer(middleware::from_fn(guard))
        .with_state(mesh)
}

type MeshState = State<AuthMesh>;

async fn members(State(mesh): MeshState) -> Result<Json<Value>, StatusCode> {
    let members = mesh.members().await.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(Json(json!({ "members": members })))
}

/// Removes a dead member.
async fn forget_member(State(mesh): MeshState, Path(origin): Path<String>) -> StatusCode {
    match mesh.forget_member(&origin).await {
        Ok(true) => StatusCode::OK,
        Ok(false) => StatusCode::NOT_FOUND,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Sets how far the node's clock is off. The field `shows` of the response is the resulting Unix time.
fn shift_clock(clock: &ShiftedClock, shift: &str) -> Result<Json<Value>, StatusCode> {
    clock.set(shift.parse::<Shift>().map_err(|_| StatusCode::BAD_REQUEST)?);
    Ok(Json(json!({ "shows": clock.now().wall })))
}

async fn refresh_keys(State(mesh): MeshState) -> StatusCode {
    let issuers: Vec<String> = mesh.issuers().map(str::to_owned).collect();
    let mut status = StatusCode::OK;
    for issuer in issuers {
        if let Some(Err(_)) = mesh.refresh_keys(&issuer).await {
            status = StatusCode::SERVICE_UNAVAILABLE;
        }
    }
    status
}

/// A request to revoke a subject or session of an issuer, or a token.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RevokeRequest {
    issuer: Option<String>,
    subject: Option<String>,
    session: Option<String>,
    token: Option<String>,
    /// The reason, for the audit log.
    why: Option<String>,
    /// Who requested the revocation.
    by: Option<String>,
    /// How long to wait for the other nodes to confirm it.
    deadline_seconds: Option<u64>,
    /// Ignored, because the SDK's `revoke` never waits.
    #[serde(rename = "wait_for_next_second")]
    _wait_for_next_second: Option<bool>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum RevokeBody {
    Several(Vec<RevokeRequest>),
    One(Box<RevokeRequest>),
}

async fn revoke(State(mesh): MeshState, Json(body): Json<RevokeBody>) -> Response {
    let (requests, is_single) = match body {
        RevokeBody::Several(requests) => (requests, false),
        RevokeBody::One(request) => (vec![*request], true),
    };
    let deadline = requests.iter().filter_map(|request| request.deadline_seconds).max();
    let orders: Option<Vec<_>> = requests.into_iter().map(RevokeRequest::into_order).collect();
    let Some(orders) = orders else {
        return StatusCode::BAD_REQUEST.into_response();
    };
    let mut batch = mesh.revoke_all(orders);
    if let Some(seconds) = deadline {
        batch = batch.deadline(Duration::from_secs(seconds));
    }
    match batch.await {
        Ok(mut receipts) if is_single => Json(receipts.pop()).into_response(),
        Ok(receipts) => Json(json!({ "receipts": receipts })).into_response(),
        Err(error) => {
            let problem = json!({ "type": format!("/{}", error.error.code()), "detail": error.to_string() });
            (error_status(&error.error), Json(problem)).into_response()
        }
    }
}

impl RevokeRequest {
    /// `None` unless the request names exactly one subject, session or token.
    fn into_order(self) -> Option<RevocationRequest> {
        let mut order = match (self.issuer, self.subject, self.session, self.token) {
            (Some(issuer), Some(subject), None, None) => RevocationRequest::new(Subject::new(issuer, subject)),
            (Some(issuer), None, Some(session), None) => RevocationRequest::new(Session::new(issuer, session)),
            (None, None, None, Some(token)) => RevocationRequest::new(Token::new(token)),
            _ => return None,
        };
        order = order.by(self.by.unwrap_or_else(|| "admin".into()));
        Some(match self.why {
            Some(why) => order.why(why),
            None => order,
        })
    }
}

/// 400 for errors that the caller can correct, 503 for those that a retry may solve.
fn error_status(error: &RevokeError) -> StatusCode {
    match error {
        RevokeError::Token(error) if error.fault() == Fault::Service => StatusCode::SERVICE_UNAVAILABLE,
        RevokeError::Busy | RevokeError::Full { .. } | RevokeError::ShutDown => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}
