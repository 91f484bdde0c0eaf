//! Queries Redis servers for the slot map.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::PortError;
use redis::Value;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::map::SlotMap;
use super::server::{RedisServer, SharedConnection};
use crate::check;
use crate::error::CallError;
use crate::reply::unreadable;

/// How long to wait for one server before also querying the next.
const STAGGER_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(super) struct MapReport {
    pub(super) map: SlotMap,
    /// A server that reports an unhealthy cluster may be partitioned, and its map may be outdated.
    pub(super) is_healthy: bool,
    /// When the queried address was last seen to lead to the server that replied.
    pub(super) confirmed_at: Instant,
    /// The map is of another Redis, but an address that has not replied may still lead to the known one.
    pub(super) is_uncertain_move: bool,
}

pub(super) struct QueryError {
    pub(super) error: PortError,
    /// Each queried address leads to a server that this node cannot use, as with a wrong password.
    pub(super) is_rejection: bool,
}

impl QueryError {
    pub(super) fn merge(errors: Vec<Self>) -> Self {
        let is_rejection = !errors.is_empty() && errors.iter().all(|error| error.is_rejection);
        // A refusal is more informative than an unavailable server.
        let errors = errors.into_iter().map(|error| error.error);
        let error = errors.min_by_key(|error| !matches!(error, PortError::Refused(_)));
        Self {
            error: error.unwrap_or_else(|| PortError::Unavailable("no address is known".into())),
            is_rejection,
        }
    }
}

impl From<PortError> for QueryError {
    fn from(error: PortError) -> Self {
        Self {
            is_rejection: matches!(error, PortError::Refused(_)),
            error,
        }
    }
}

/// Starts the queries in order, and returns the first healthy report of the known cluster. Even an unhealthy one beats
/// that of another cluster, which may have taken over the address of a retired server.
pub(super) async fn best_report<F>(queries: Vec<F>, known_map: Option<Arc<SlotMap>>) -> Result<MapReport, QueryError>
where
    F: Future<Output = Result<MapReport, QueryError>> + Send + 'static,
{
    let mut waiting = queries.into_iter();
    let mut running = JoinSet::new();
    let mut errors = Vec::new();
    let mut reports = Vec::new();
    let is_foreign = |report: &MapReport| {
        known_map
            .as_ref()
            .is_some_and(|known| !report.map.has_primary_of(known))
    };
    loop {
        if let Some(query) = waiting.next() {
            running.spawn(query);
        }
        let has_more = !waiting.as_slice().is_empty();
        tokio::select! {
            result = running.join_next() => match result {
                Some(Ok(Ok(report))) if report.is_healthy && !is_foreign(&report) => return Ok(report),
                Some(Ok(Ok(report))) => reports.push(report),
                Some(Ok(Err(error))) => errors.push(error),
                Some(Err(_)) => {}
                None => break,
            },
            () = tokio::time::sleep(STAGGER_DELAY), if has_more => {}
        }
    }
    let best = reports
        .into_iter()
        .min_by_key(|report| (is_foreign(report), !report.is_healthy));
    let Some(mut best) = best else {
        return Err(QueryError::merge(errors));
    };
    best.is_uncertain_move = is_foreign(&best) && !errors.is_empty();
    Ok(best)
}

/// Queries a configured address, which may lead to a single server or to a Redis Cluster.
pub(super) async fn configured_server(server: RedisServer) -> Result<MapReport, QueryError> {
    let shared = server.renewed_connection().await?;
    if !shared.facts.is_cluster && server.config().seeds.len() == 1 {
        return Ok(MapReport {
            map: SlotMap::single(server.address()),
            is_healthy: true,
            confirmed_at: shared.confirmed_at,
            is_uncertain_move: false,
        });
    }
    cluster_server(&server, &shared).await
}

/// Queries an address that a Redis Cluster has announced.
pub(super) async fn known_server(server: RedisServer) -> Result<MapReport, QueryError> {
    let shared = server.shared_connection().await?;
    cluster_server(&server, &shared).await
}

async fn cluster_server(server: &RedisServer, shared: &SharedConnection) -> Result<MapReport, QueryError> {
    if !shared.facts.is_cluster {
        return Err(PortError::Refused(check::single_server_error(server.peer())).into());
    }
    let report = read_slots(server, shared.confirmed_at).await;
    // The server has accepted the node, and may only be loading its data.
    report.map_err(|error| QueryError {
        error,
        is_rejection: false,
    })
}

async fn read_slots(server: &RedisServer, confirmed_at: Instant) -> Result<MapReport, PortError> {
    let commands = ["SLOTS", "INFO"].map(|subcommand| {
        let mut command = redis::cmd("CLUSTER");
        command.arg(subcommand);
        command
    });
    // Only commands for a slot that is migrating to this server need `ASKING`.
    let is_importing_slot = false;
    let replies = server.commands(&commands, is_importing_slot).await;
    let mut replies = replies.map_err(|failure| failure.error)?.into_iter();
    let map = match replies.next() {
        Some(Ok(Value::Array(ranges))) if ranges.is_empty() => {
            return Err(PortError::Unavailable(check::no_slots_error(server.peer())));
        }
        Some(Ok(slots)) => SlotMap::parse(server.address(), slots),
        Some(Err(CallError::Failed(failure))) => return Err(failure.error),
        Some(Err(_)) | None => None,
    };
    let state = match replies.next() {
        Some(Ok(info)) => redis::from_redis_value::<String>(info).ok(),
        // The ACL may forbid CLUSTER INFO: assume that the cluster is healthy.
        Some(Err(_)) | None => None,
    };
    let is_healthy = state.is_none_or(|state| !state.contains("cluster_state:fail"));
    let map = map.ok_or_else(|| unreadable(server.peer()))?;
    Ok(MapReport {
        map,
        is_healthy,
        confirmed_at,
        is_uncertain_move: false,
    })
}
