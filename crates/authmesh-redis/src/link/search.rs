//! Searches for the current slot map after a request has failed or was redirected. The known servers of a Redis Cluster
//! are queried first, because they are already connected. If they cannot help, the map is [resolved](super::resolve)
//! from the configured addresses.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_core::ports::PortError;
use tokio::time::Instant;

use super::Link;
use super::map::SlotMap;
use super::query::{self, MapReport};
use super::server::RedisServer;
use super::slot::SlotId;
use crate::address::Address;

/// The shortest time between two searches.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
/// How many known servers one search queries.
const MAX_CANDIDATES: usize = 16;

#[derive(Default)]
pub(super) struct LastSearch {
    ended_at: Option<Instant>,
    error: Option<PortError>,
}

impl Link {
    /// The known map, or the result of a search if there is none.
    pub(crate) async fn map(&self) -> Result<Arc<SlotMap>, PortError> {
        self.follow_addresses().await;
        if let Some(map) = self.known_map() {
            return Ok(map);
        }
        let link = self.clone();
        self.config().runtime.run(async move { link.search(None).await }).await
    }

    /// Starts a search in the background, unless one is running.
    pub(crate) fn spawn_slot_map_refresh(&self) {
        if self.known_map().is_none() || self.0.is_searching.swap(true, Ordering::AcqRel) {
            return;
        }
        let link = self.clone();
        self.config().runtime.spawn(async move {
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
            && stale_map.is_none_or(|stale_map| !Arc::ptr_eq(stale_map, known_map))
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
        let result = self.find_map().await;
        search.ended_at = Some(Instant::now());
        search.error = result.as_ref().err().cloned();
        result
    }

    async fn find_map(&self) -> Result<Arc<SlotMap>, PortError> {
        let resolutions = self.0.schedule.lock().resolutions;
        let report = match self.query_known_servers().await {
            Some(report) if report.is_healthy => report,
            Some(unhealthy) => self.resolve().await.unwrap_or(unhealthy),
            None => self.resolve().await?,
        };
        // A late reply from a former cluster must not replace the map that the addresses have led to since.
        let schedule = self.0.schedule.lock();
        let resolved_map = self.known_map().filter(|_| schedule.resolutions != resolutions);
        Ok(resolved_map.unwrap_or_else(|| self.set_map(report.map)))
    }

    /// The first healthy report of the known Redis Cluster, or else an unhealthy one. This ignores the report of another
    /// cluster, which may have taken over the address of a retired server.
    pub(super) async fn query_known_servers(&self) -> Option<MapReport> {
        let known_map = self.known_map()?;
        let mut queries = Vec::new();
        for server in self.candidates() {
            let known_map = Arc::clone(&known_map);
            queries.push(async move {
                query::known_server(server)
                    .await
                    .filter(|report| report.map.continues(&known_map))
            });
        }
        let reports = query::staggered(queries, |report| {
            report.as_ref().is_some_and(|report| report.is_healthy)
        })
        .await;
        reports.into_iter().flatten().min_by_key(|report| !report.is_healthy)
    }

    /// Records that the server at `from` has redirected a request to `to`, unless it belongs to a former cluster.
    pub(crate) fn handle_moved(&self, slot: SlotId, from: &Address, to: &Address) {
        let schedule = self.0.schedule.lock();
        if let Some(map) = self.known_map()
            && !map.is_single
            && map.servers.contains(from)
            && map.primary(slot) != Some(to)
        {
            self.set_map(map.with_primary(slot, to));
        }
        drop(schedule);
        self.spawn_slot_map_refresh();
    }

    /// The known servers of a Redis Cluster, the connected ones first.
    fn candidates(&self) -> Vec<RedisServer> {
        let Some(map) = self.known_map().filter(|map| !map.is_single) else {
            return Vec::new();
        };
        let servers = map.servers.iter().map(|address| self.server(address));
        let (mut servers, mut unconnected): (Vec<_>, Vec<_>) = servers.partition(RedisServer::is_connected);
        // Start at a different unconnected server each time, because one search may not query all of them.
        let offset = self.0.search_offset.fetch_add(1, Ordering::Relaxed);
        let rotation = offset.checked_rem(unconnected.len()).unwrap_or(0);
        unconnected.rotate_left(rotation);
        servers.append(&mut unconnected);
        servers.truncate(MAX_CANDIDATES);
        servers
    }
}
