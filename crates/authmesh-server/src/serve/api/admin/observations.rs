//! `POST /v1/observations`: checks, without changing anything, that this node is consistent with L2, Redis and the
//! other members.

use std::time::Duration;

use authmesh_core::{ConsistencyReport, ObserveError, ObserveOptions};
use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use super::AdminState;
use crate::serve::api::rest::handler_types::JsonBody;
use crate::serve::api::rest::problem::{self, Problem};

/// An observation needs additional time, because it waits to see whether differences persist.
pub(super) const EXTRA_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct ObserveRequest {
    /// Number of randomly chosen verdicts and cache entries to check.
    #[schemars(range(max = 1000), extend("default" = ObserveOptions::default().sample))]
    sample: Option<usize>,
    /// Number of other members to compare with.
    #[schemars(range(max = 16), extend("default" = ObserveOptions::default().peers))]
    peers: Option<usize>,
    /// Number of channels whose revocations are compared with those in Redis.
    #[schemars(range(max = 64), extend("default" = ObserveOptions::default().channels))]
    channels: Option<usize>,
}

pub(super) async fn observe(
    State(app): State<AdminState>,
    JsonBody(body): JsonBody<ObserveRequest>,
) -> Result<Json<ConsistencyReport>, Problem> {
    let limits = [
        (body.sample, 1000, "`sample` must be at most 1,000"),
        (body.peers, 16, "`peers` must be at most 16"),
        (body.channels, 64, "`channels` must be at most 64"),
    ];
    if let Some((.., detail)) = limits
        .into_iter()
        .find(|(value, max, _)| value.is_some_and(|value| value > *max))
    {
        return Err(Problem::new(problem::BODY, detail));
    }
    let mut observation = ObserveOptions::default();
    observation.sample = body.sample.unwrap_or(observation.sample);
    observation.peers = body.peers.unwrap_or(observation.peers);
    observation.channels = body.channels.unwrap_or(observation.channels);
    let report = app.mesh.observe(observation).await.map_err(|error| {
        let kind = match error {
            ObserveError::Busy => problem::BUSY,
            _ => problem::SHUTTING_DOWN,
        };
        Problem::new(kind, error.to_string())
    })?;
    Ok(Json(report))
}
