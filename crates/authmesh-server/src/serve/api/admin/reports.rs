//! Read-only reports about a node: counters, health, and the recent events of its audit trail.

use authmesh_core::{Health, MissReport, NamespaceStats, Stats};
use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::AdminState;
use super::page::history::LastHour;
use crate::serve::api::rest::handler_types::Params;
use crate::serve::base::reload::FileStatus;
use crate::serve::observe::trail::{self, NumberedEntry};

pub(super) async fn stats(State(app): State<AdminState>) -> Json<Stats> {
    Json(app.mesh.stats())
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct Namespaces {
    /// The namespaces, ordered by name.
    namespaces: Vec<NamespaceStats>,
}

pub(super) async fn namespaces(State(app): State<AdminState>) -> Json<Namespaces> {
    let namespaces = app.mesh.cluster_namespaces().await;
    Json(Namespaces { namespaces })
}

pub(super) async fn misses(State(app): State<AdminState>) -> Json<MissReport> {
    Json(app.mesh.misses())
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct HealthQuery {
    /// Lists only the issuers and files that have a problem.
    // A node can have thousands of issuers.
    #[serde(default, rename = "troubled")]
    only_problems: bool,
}

/// The health of the node and of the files that it reloads.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Health")]
pub(super) struct NodeHealth {
    #[serde(flatten)]
    node: Health,
    /// The configured files that the node reloads when they change.
    files: Vec<FileStatus>,
    /// The error of the token records database. Present from a failed call until the database works again.
    #[serde(rename = "database_trouble", skip_serializing_if = "Option::is_none")]
    database_error: Option<String>,
}

pub(super) async fn health(
    State(app): State<AdminState>,
    Params(HealthQuery { only_problems }): Params<HealthQuery>,
) -> Json<NodeHealth> {
    let database_error = match &app.sign_outs.tokens {
        Some(tokens) => tokens.database_error().await.map(|error| error.to_string()),
        None => None,
    };
    let mut node = app.mesh.health();
    let mut files = app.files.status();
    if only_problems {
        node.issuers
            .retain(|issuer| !issuer.on_trial && (!issuer.trusted || issuer.last_error().is_some()));
        files.retain(|file| file.trouble.is_some());
    }
    Json(NodeHealth {
        node,
        files,
        database_error,
    })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct HistoryQuery {
    /// Returns only samples taken after this Unix time.
    #[serde(default)]
    after: u64,
}

pub(super) async fn history(
    State(app): State<AdminState>,
    Params(HistoryQuery { after }): Params<HistoryQuery>,
) -> Json<LastHour> {
    Json(app.history.last_hour(after))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TrailQuery {
    /// Returns only events with a higher sequence number than this one.
    #[serde(default)]
    after: u64,
}

/// The most recent events of this process.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct Events {
    /// The events, oldest first.
    events: Vec<NumberedEntry>,
}

pub(super) async fn trail(Params(TrailQuery { after }): Params<TrailQuery>) -> Json<Events> {
    let events = trail::entries_after(after);
    Json(Events { events })
}
