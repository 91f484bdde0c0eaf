//! Queries Redis servers for the slot map.

use std::fmt;
use std::time::Duration;

use authmesh_core::ports::PortError;
use redis::{Cmd, Value};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::identity::setup_error;
use super::map::SlotMap;
use super::server::{RedisServer, Replies, SharedConnection, exchange, pipeline};
use crate::check::{self, RunId};
use crate::config::RedisConfig;
use crate::connect::{self, CertificateName, Connection, Connector, Endpoint};
use crate::error::CallError;
use crate::reply::unreadable;

/// How long to wait for one server before also querying the next.
const STAGGER_DELAY: Duration = Duration::from_millis(100);

/// The Redis that one server or Sentinel names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct MapReport {
    /// When the queried address was last seen to lead to the server that replied. This field comes first, so that
    /// newer reports sort higher.
    pub(super) confirmed_at: Instant,
    pub(crate) source: Endpoint,
    pub(super) server_id: Option<RunId>,
    pub(crate) map: SlotMap,
    /// A server that reports an unhealthy cluster may be partitioned, and its map may be outdated.
    pub(super) is_healthy: bool,
    /// A Sentinel's configuration epoch, which rises with each failover. 0 for other servers.
    pub(super) epoch: u64,
    /// How many Sentinels a Sentinel knows, including itself. 0 for other servers.
    pub(crate) known_sentinels: usize,
}

impl MapReport {
    pub(super) fn new(source: Endpoint, map: SlotMap, confirmed_at: Instant) -> Self {
        Self {
            confirmed_at,
            source,
            server_id: None,
            map,
            is_healthy: true,
            epoch: 0,
            known_sentinels: 0,
        }
    }

    /// Whether the same server says the same again.
    pub(super) fn repeats(&self, earlier: &Self) -> bool {
        self.server_id == earlier.server_id && self.epoch == earlier.epoch && self.map == earlier.map
    }
}

impl fmt::Display for MapReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source, map, epoch, .. } = self;
        if self.known_sentinels > 0 {
            write!(f, "Sentinel at {source} names {map} in epoch {epoch}")
        } else if map.is_single {
            write!(f, "Redis at {source} is a single server")
        } else if self.is_healthy {
            write!(f, "Redis at {source} names {map}")
        } else {
            write!(f, "Redis at {source} names {map}, which is down")
        }
    }
}

#[derive(Clone)]
pub(crate) struct QueryError {
    pub(crate) source: Endpoint,
    pub(crate) error: PortError,
    /// The server has completed the handshake, or has rejected the node.
    pub(crate) has_replied: bool,
}

impl QueryError {
    pub(super) fn new(source: Endpoint, error: PortError) -> Self {
        Self {
            source,
            has_replied: matches!(error, PortError::Refused(_)),
            error,
        }
    }

    pub(super) fn after_handshake(source: Endpoint, error: PortError) -> Self {
        Self {
            source,
            error,
            has_replied: true,
        }
    }

    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self.error, PortError::Refused(_))
    }

    /// A refusal says more than another error reply, and that says more than silence.
    pub(super) fn most_informative<'a>(errors: impl Iterator<Item = &'a Self>) -> Option<&'a Self> {
        errors.min_by_key(|&error| (!error.is_refusal(), !error.has_replied, &error.source))
    }
}

/// Starts the attempts in order, until one has a result that `is_enough`. Returns all results up to that one.
pub(super) async fn staggered<T, F>(attempts: Vec<F>, is_enough: fn(&T) -> bool) -> Vec<T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let mut waiting = attempts.into_iter();
    let mut running = JoinSet::new();
    let mut results = Vec::new();
    while !results.last().is_some_and(is_enough) {
        if let Some(attempt) = waiting.next() {
            running.spawn(attempt);
        }
        let has_more = !waiting.as_slice().is_empty();
        tokio::select! {
            result = running.join_next() => match result {
                Some(result) => results.extend(result.ok()),
                None => break,
            },
            () = tokio::time::sleep(STAGGER_DELAY), if has_more => {}
        }
    }
    results
}

/// Queries a configured address on its shared connection. It may lead to a single server or to a Redis Cluster.
pub(super) async fn configured_server(server: RedisServer) -> Result<MapReport, QueryError> {
    let report = async { query_shared(&server, &server.renewed_connection().await?).await };
    report
        .await
        .map_err(|error| QueryError::new(Endpoint::direct(server.address()), error))
}

/// Queries an address that a Redis Cluster has announced.
pub(super) async fn known_server(server: RedisServer) -> Option<MapReport> {
    let shared = server.shared_connection().await.ok()?;
    query_shared(&server, &shared).await.ok()
}

async fn query_shared(server: &RedisServer, shared: &SharedConnection) -> Result<MapReport, PortError> {
    let source = Endpoint::direct(server.address());
    let mut report = if shared.facts.is_cluster {
        // Only commands for a slot that is migrating to this server need `ASKING`.
        let is_importing_slot = false;
        let replies = server.commands(&cluster_commands(), is_importing_slot).await;
        cluster_report(source, replies.map_err(setup_error)?, shared.confirmed_at)?
    } else {
        single_report(server.config(), source, shared.confirmed_at)?
    };
    report.server_id = shared.facts.run_id;
    Ok(report)
}

/// Queries a configured address on a new connection, and closes that.
pub(super) async fn query_once(
    config: &RedisConfig,
    connector: &Connector,
    source: Endpoint,
) -> Result<MapReport, QueryError> {
    let name = CertificateName::default();
    match connector.open(config, &source, &name, &connect::timeouts(config)).await {
        Ok(connection) => read_report(config, source.clone(), connection)
            .await
            .map_err(|error| QueryError::after_handshake(source, error)),
        Err(error) => Err(QueryError::new(source, error)),
    }
}

async fn read_report(config: &RedisConfig, source: Endpoint, mut redis: Connection) -> Result<MapReport, PortError> {
    let confirmed_at = Instant::now();
    let peer = format!("Redis at {source}");
    let replies = exchange(&source.address, &mut redis, redis::pipe().cmd("INFO")).await;
    let info: String = match replies.map_err(setup_error)?.pop() {
        Some(Ok(info)) => redis::from_redis_value(info).map_err(|_| unreadable(&peer))?,
        Some(Err(CallError::Failed(failure))) => return Err(failure.error),
        Some(Err(_)) | None => return Err(unreadable(&peer)),
    };
    if let Some(error) = check::sentinel_error(&peer, &info) {
        return Err(PortError::Refused(error));
    }

    let mut report = if check::is_cluster(&info) {
        let is_importing_slot = false;
        let mut commands = pipeline(&cluster_commands(), is_importing_slot);
        let replies = exchange(&source.address, &mut redis, &mut commands).await;
        cluster_report(source, replies.map_err(setup_error)?, confirmed_at)?
    } else {
        single_report(config, source, confirmed_at)?
    };
    report.server_id = check::run_id(&info);
    Ok(report)
}

fn single_report(config: &RedisConfig, source: Endpoint, confirmed_at: Instant) -> Result<MapReport, PortError> {
    if config.seeds.len() > 1 {
        let peer = format!("Redis at {source}");
        return Err(PortError::Refused(check::single_server_error(&peer)));
    }
    let map = SlotMap::single(&source.address);
    Ok(MapReport::new(source, map, confirmed_at))
}

fn cluster_commands() -> [Cmd; 2] {
    ["SLOTS", "INFO"].map(|subcommand| redis::cmd("CLUSTER").arg(subcommand).clone())
}

/// Interprets the replies to [`cluster_commands`].
fn cluster_report(source: Endpoint, replies: Replies, confirmed_at: Instant) -> Result<MapReport, PortError> {
    let peer = format!("Redis at {source}");
    let mut replies = replies.into_iter();
    let map = match replies.next() {
        Some(Ok(Value::Array(ranges))) if ranges.is_empty() => {
            return Err(PortError::Unavailable(check::no_slots_error(&peer)));
        }
        Some(Ok(slots)) => SlotMap::parse(&source.address, slots),
        Some(Err(CallError::Failed(failure))) => return Err(failure.error),
        Some(Err(_)) | None => None,
    }
    .ok_or_else(|| unreadable(&peer))?;

    let state = match replies.next() {
        Some(Ok(info)) => redis::from_redis_value::<String>(info).ok(),
        // The ACL may forbid CLUSTER INFO: assume that the cluster is healthy.
        Some(Err(_)) | None => None,
    };
    Ok(MapReport {
        is_healthy: state.is_none_or(|state| !state.contains("cluster_state:fail")),
        ..MapReport::new(source, map, confirmed_at)
    })
}
