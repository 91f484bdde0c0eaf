//! Searches for the current slot map, by querying the known servers.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_core::ports::PortError;
use redis::Value;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Link;
use super::map::SlotMap;
use super::server::RedisServer;
use super::slot::SlotId;
use crate::address::Address;
use crate::check;
use crate::error::CallError;
use crate::reply::unreadable;

/// The shortest time between two searches.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
/// How many servers one search queries, unless more seed addresses are configured.
const MAX_CANDIDATES: usize = 16;
/// How long to wait for one server before also querying the next.
const STAGGER_DELAY: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct LastSearch {
    ended_at: Option<Instant>,
    error: Option<PortError>,
}

impl Link {
    /// The known map, or the result of a search if there is none.
    pub(crate) async fn map(&self) -> Result<Arc<SlotMap>, PortError> {
        if let Some(map) = self.known_map() {
            return Ok(map);
        }
        // In its own task, so that a caller that gives up does not cancel the search.
        let link = self.clone();
        let result = tokio::spawn(async move { link.search(None).await }).await;
        result.unwrap_or_else(|_| Err(PortError::Unavailable("the process is shutting down".into())))
    }

    /// Starts a search in the background, unless one is running.
    pub(crate) fn spawn_slot_map_refresh(&self) {
        if self.known_map().is_none_or(|map| map.is_single) || self.0.is_searching.swap(true, Ordering::AcqRel) {
            return;
        }
        let link = self.clone();
        tokio::spawn(async move {
            let stale_map = link.known_map();
            let _ = link.search(stale_map.as_ref()).await;
            link.0.is_searching.store(false, Ordering::Release);
        });
    }

    /// Queries servers until one reports the map. `stale_map` is the map that turned out to be stale; if a newer map is
    /// already known, this returns it. Searches are at least [`MIN_INTERVAL`] apart. A call within that interval waits,
    /// or returns the last error if no map was ever found.
    pub(crate) async fn search(&self, stale_map: Option<&Arc<SlotMap>>) -> Result<Arc<SlotMap>, PortError> {
        let mut search = self.0.search.lock().await;
        let known_map = self.known_map();
        if let Some(known_map) = &known_map
            && (known_map.is_single || stale_map.is_none_or(|stale_map| !Arc::ptr_eq(stale_map, known_map)))
        {
            return Ok(Arc::clone(known_map));
        }
        if let Some(delay) = search
            .ended_at
            .and_then(|last| MIN_INTERVAL.checked_sub(last.elapsed()))
        {
            match (&known_map, &search.error) {
                (None, Some(error)) => return Err(error.clone()),
                _ => tokio::time::sleep(delay).await,
            }
        }
        let result = self.query_candidates(known_map.as_deref()).await;
        search.ended_at = Some(Instant::now());
        search.error = result.as_ref().err().cloned();
        result.map(|map| self.set_map(map))
    }

    pub(crate) fn handle_moved(&self, slot: SlotId, address: &Address) {
        if let Some(map) = self.known_map()
            && !map.is_single
            && map.primary(slot) != Some(address)
        {
            self.set_map(map.with_primary(slot, address));
        }
        self.spawn_slot_map_refresh();
    }

    async fn query_candidates(&self, known_map: Option<&SlotMap>) -> Result<SlotMap, PortError> {
        let mut candidates = self.candidates(known_map).into_iter();
        let mut queries = JoinSet::new();
        let mut best_error = None;
        let mut unhealthy_map = None;
        let mut has_more = true;
        loop {
            match candidates.next() {
                Some(server) => {
                    let link = self.clone();
                    queries.spawn(async move { link.query_map(&server).await });
                }
                None => has_more = false,
            }
            if queries.is_empty() && !has_more {
                let no_address = || PortError::Unavailable("no address is known".into());
                return unhealthy_map.ok_or_else(|| best_error.unwrap_or_else(no_address));
            }
            tokio::select! {
                Some(result) = queries.join_next() => match result {
                    Ok(Ok((map, true))) => return Ok(map),
                    // A server that reports an unhealthy cluster may be partitioned, and its map may be outdated.
                    Ok(Ok((map, false))) => unhealthy_map = Some(map),
                    // A rejection is more informative than an unavailable server.
                    Ok(Err(error)) if best_error.is_none() || matches!(error, PortError::Refused(_)) => best_error = Some(error),
                    Ok(Err(_)) | Err(_) => {}
                },
                () = tokio::time::sleep(STAGGER_DELAY), if has_more => {}
            }
        }
    }

    /// Orders the servers to query: connected servers, other known servers, then the configured seeds.
    fn candidates(&self, known_map: Option<&SlotMap>) -> Vec<RedisServer> {
        let addresses = known_map.into_iter().flat_map(|map| map.servers.iter());
        let mut servers: Vec<RedisServer> = addresses.map(|address| self.server(address)).collect();
        servers.sort_by_key(|server| !server.is_connected());
        for address in &self.config().seeds {
            if !servers.iter().any(|server| server.address() == address) {
                servers.push(self.server(address));
            }
        }
        let connected_count = servers.partition_point(RedisServer::is_connected);
        // Start at a different unconnected server each time, because one search may not query all of them.
        let other_count = servers.len() - connected_count;
        if other_count > 0 {
            let rotation = self.0.search_offset.fetch_add(1, Ordering::Relaxed) % other_count;
            if known_map.is_some() {
                servers[connected_count..].rotate_left(rotation);
            }
        }
        servers.truncate(MAX_CANDIDATES.max(self.config().seeds.len()));
        servers
    }

    /// The server's map, and whether the server considers its cluster healthy.
    async fn query_map(&self, server: &RedisServer) -> Result<(SlotMap, bool), PortError> {
        if !server.facts().await?.is_cluster {
            return match (self.known_map(), &self.config().seeds[..]) {
                (None, [_]) => Ok((SlotMap::single(server.address()), true)),
                _ => Err(PortError::Refused(check::single_server_error(server.peer()))),
            };
        }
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
        Ok((map.ok_or_else(|| unreadable(server.peer()))?, is_healthy))
    }
}
