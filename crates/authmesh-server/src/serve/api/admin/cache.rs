//! Manages the L1 cache: clears it, removes expired entries, and temporarily limits the age of verdicts.

use std::time::Duration;

use authmesh_core::{AgeLimit, Cleaned};
use axum::Json;
use axum::extract::State;
use axum::response::NoContent;
use schemars::JsonSchema;
use serde::Deserialize;

use super::AdminState;
use crate::serve::api::rest::handler_types::JsonBody;
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::api::rest::responses::ChangeResult;

const MAX_LIMIT_SECONDS: u64 = 24 * 3600;

pub(super) async fn clear(State(app): State<AdminState>) -> Result<Json<ChangeResult>, Problem> {
    Ok(Json(ChangeResult::new(app.node.mesh.clear().await?)))
}

pub(super) async fn cleanup(State(app): State<AdminState>) -> Json<Cleaned> {
    Json(app.node.mesh.cleanup().await)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct LimitRequest {
    /// Maximum age of a verdict, in seconds. The node verifies a token again when its verdict reaches this age. With 0,
    /// the node verifies the token on every request.
    max_age_seconds: u64,
    /// How long the limit applies, in seconds. At most 86,400 (one day).
    #[schemars(range(min = 1, max = MAX_LIMIT_SECONDS))]
    for_seconds: u64,
}

pub(super) async fn limit(
    State(app): State<AdminState>,
    JsonBody(limit): JsonBody<LimitRequest>,
) -> Result<Json<AgeLimit>, Problem> {
    if !(1..=MAX_LIMIT_SECONDS).contains(&limit.for_seconds) {
        return Err(Problem::new(
            problem::BODY,
            "`for_seconds` must be between 1 and 86,400",
        ));
    }
    let max_age = Duration::from_secs(limit.max_age_seconds);
    let duration = Duration::from_secs(limit.for_seconds);
    app.node.mesh.limit_verdict_age(max_age, duration);
    let limit = app.node.mesh.verdict_age_limit();
    limit
        .map(Json)
        .ok_or_else(|| Problem::new(problem::INTERNAL, "a concurrent request has removed the limit"))
}

pub(super) async fn remove_limit(State(app): State<AdminState>) -> NoContent {
    // A limit that lasts for no time replaces the current one.
    app.node.mesh.limit_verdict_age(Duration::ZERO, Duration::ZERO);
    NoContent
}
