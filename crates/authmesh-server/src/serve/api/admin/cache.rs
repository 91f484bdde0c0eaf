//! Manages the L1 cache: clears it, removes expired entries, and temporarily limits the age of verdicts.

use std::time::Duration;

use authmesh_core::{AgeLimit, CleanupCounts};
use axum::Json;
use axum::extract::State;
use axum::response::NoContent;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::AdminState;
use crate::serve::api::rest::handler_types::JsonBody;
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::api::rest::responses::ChangeResult;

const MAX_LIMIT_SECONDS: u64 = 24 * 3600;

pub(super) async fn clear(State(app): State<AdminState>) -> Result<Json<ChangeResult>, Problem> {
    Ok(Json(ChangeResult::new(app.mesh.clear().await?)))
}

pub(super) async fn cleanup(State(app): State<AdminState>) -> Json<CleanupCounts> {
    Json(app.mesh.cleanup().await)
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

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct LimitResponse {
    #[serde(flatten)]
    limit: AgeLimit,
    /// Whether the limit is certain to reach the followers of the other nodes.
    followers: ChangeResult,
}

pub(super) async fn limit(
    State(app): State<AdminState>,
    JsonBody(limit): JsonBody<LimitRequest>,
) -> Result<Json<LimitResponse>, Problem> {
    if !(1..=MAX_LIMIT_SECONDS).contains(&limit.for_seconds) {
        return Err(Problem::new(
            problem::BODY,
            "`for_seconds` must be between 1 and 86,400",
        ));
    }
    let max_age = Duration::from_secs(limit.max_age_seconds);
    let duration = Duration::from_secs(limit.for_seconds);
    let mesh = &app.mesh;
    let commit = mesh.limit_follower_caches(max_age, duration)?;
    mesh.limit_verdict_age(max_age, duration);
    Ok(Json(LimitResponse {
        limit: mesh
            .verdict_age_limit()
            .ok_or_else(|| Problem::new(problem::INTERNAL, "a concurrent request has removed the limit"))?,
        followers: ChangeResult::new(commit.await),
    }))
}

pub(super) async fn remove_limit(State(app): State<AdminState>) -> Result<NoContent, Problem> {
    // A limit that lasts for no time replaces the current one.
    let commit = app.mesh.limit_follower_caches(Duration::ZERO, Duration::ZERO)?;
    app.mesh.limit_verdict_age(Duration::ZERO, Duration::ZERO);
    // Without a commit, other nodes' followers only stay stricter, until it succeeds or the limit expires.
    commit.await;
    Ok(NoContent)
}
