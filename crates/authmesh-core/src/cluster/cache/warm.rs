//! Cache warming: reads many entries from L2 into L1. Either the caller lists the keys, or another member lists the
//! names of its most used entries. The values are read from L2 like any other, so wrong names only cost some reads.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::hot::{HotEntriesRequest, HotEntriesResponse};
use authmesh_proto::ident::{EntryName, ScopeId};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::caches::MAX_TRACKED_NAMESPACES;
use super::{Cache, Caches};
use crate::cluster::node::Node;
use crate::ports::{GossipPeer, GossipRequest};

const MAX_CONCURRENT_READS: usize = 32;
const MAX_KEYS: usize = 100_000;
/// More than one, because a member may be busy or have a cold cache too.
const MAX_QUERIED_MEMBERS: usize = 3;
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a joining node waits until it is coherent and knows a member.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How many times a missing entry is read. A node that has just joined treats the L2 value of a recently invalidated
/// key as a miss, until it has seen the invalidation in the revocation log.
const MAX_ROUNDS: u32 = 4;
/// Doubles after each round.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct WarmupState {
    /// How many names to request. 0 disables warming from members.
    max_names: u16,
    /// The namespaces whose warming has started, each identified by the cache tag that all its entries carry.
    namespaces: Mutex<HashSet<ScopeId>>,
    /// Lets this node serve one request from a member at a time.
    request_permits: Arc<Semaphore>,
}

impl WarmupState {
    pub(crate) fn new(max_names: usize) -> Self {
        Self {
            max_names: u16::try_from(max_names).unwrap_or(u16::MAX),
            namespaces: Mutex::default(),
            request_permits: Arc::new(Semaphore::new(1)),
        }
    }

    /// Returns `false` if warming is disabled, or has already started for this namespace or for too many.
    fn start_warming(&self, namespace_tag: ScopeId) -> bool {
        let mut namespaces = self.namespaces.lock();
        self.max_names > 0 && namespaces.len() < MAX_TRACKED_NAMESPACES && namespaces.insert(namespace_tag)
    }
}

impl<V: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<V> {
    /// Reads up to 100,000 keys from Redis into L1, 32 at a time. Returns how many are in L1 afterwards. Loaders do not
    /// run, and a Redis failure is not an error.
    ///
    /// Cancel safety: the remaining entries are not read.
    pub async fn warm<K: AsRef<[u8]>>(&self, keys: impl IntoIterator<Item = K>) -> usize {
        let names: Vec<_> = keys
            .into_iter()
            .take(MAX_KEYS)
            .map(|key| self.name(key.as_ref()))
            .collect();
        let (warm_count, _missing_names) = self.warm_names(names).await;
        warm_count
    }

    /// Returns the number of entries that are in L1 now, and the names of the others.
    async fn warm_names(&self, names: Vec<EntryName>) -> (usize, Vec<EntryName>) {
        let mut names = names.into_iter();
        let mut reads = JoinSet::new();
        let mut warm_count = 0;
        let mut missing_names = Vec::new();
        loop {
            while reads.len() < MAX_CONCURRENT_READS
                && let Some(name) = names.next()
            {
                let cache = self.clone();
                reads.spawn(async move {
                    // `find` reads L2 and fills L1. `holds` checks L1, because an entry that was invalidated meanwhile
                    // is not stored there.
                    let is_cached = cache.find(&name).await.is_some() && cache.holds(&name);
                    (name, is_cached)
                });
            }
            match reads.join_next().await {
                Some(Ok((_, true))) => warm_count += 1,
                Some(Ok((name, false))) => missing_names.push(name),
                // Decoding panicked. The entry is not retried.
                Some(Err(_)) => {}
                None => return (warm_count, missing_names),
            }
        }
    }

    /// Asks a member for the names of hot entries and reads them, in its own task. Runs at most once per namespace.
    pub(crate) fn warm_from_a_member(&self) {
        let node = &self.shared.node;
        let warmup = &self.shared.caches.warmup;
        // Warming needs L2, and therefore Redis, for the values, and gossip for the names.
        if !self.shared.namespace.l2
            || !node.ports.has_log
            || node.gossip().is_none()
            || !warmup.start_warming(self.shared.namespace_tag)
        {
            return;
        }
        let cache = self.clone();
        let shutdown = node.tasks.shutdown.clone();
        node.tasks.spawn(async move {
            tokio::select! {
                () = cache.query_members() => {}
                () = shutdown.cancelled() => {}
            }
        });
    }

    async fn query_members(&self) {
        let node = &self.shared.node;
        let query = HotEntriesRequest {
            namespace: self.shared.namespace_tag,
            limit: self.shared.caches.warmup.max_names,
        };
        let members = async {
            loop {
                let members = node.random_members(MAX_QUERIED_MEMBERS);
                if node.coherence().is_coherent() && !members.is_empty() {
                    return members;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };

        // The first node of a cluster finds no members.
        for member in tokio::time::timeout(JOIN_TIMEOUT, members).await.unwrap_or_default() {
            let Some(response) = request_hot_names(node, &member, &query)
                .await
                .filter(|response| !response.names.is_empty())
            else {
                continue;
            };

            let name_count = response.names.len();
            let (mut warm_count, mut missing_names) = self.warm_names(response.names).await;
            for round in 1..MAX_ROUNDS {
                if missing_names.is_empty() {
                    break;
                }
                tokio::time::sleep(FIRST_RETRY_DELAY * (1 << (round - 1))).await;
                let (added, still_missing) = self.warm_names(missing_names).await;
                warm_count += added;
                missing_names = still_missing;
            }
            tracing::info!(target: "authmesh::cache::warm", namespace = %self.shared.namespace.name, from = %member.name, named = name_count, warm = warm_count, "warmed the cache with the hot entries of another node");
            return;
        }
    }
}

/// Requests the names of a member's hottest entries. `None` if the member fails or responds with invalid data.
async fn request_hot_names(node: &Node, member: &GossipPeer, query: &HotEntriesRequest) -> Option<HotEntriesResponse> {
    // Uses TCP, because the response can be too large for a datagram.
    let pull = node.gossip()?.pull(member, query.encode());
    let response = tokio::time::timeout(MEMBER_TIMEOUT, pull).await.ok()?.ok()?;
    let response = HotEntriesResponse::decode(&response, query);
    if response.is_err() {
        node.counters.gossip_malformed.add();
    }
    response.ok()
}

/// Serves a member's request on a blocking thread, because scanning a million entries takes about 0.1 s. Requests that
/// arrive meanwhile are dropped, so that members cannot overload this node.
pub(super) fn respond(caches: Arc<Caches>, node: &Arc<Node>, incoming: GossipRequest) {
    let Ok(permit) = Arc::clone(&caches.warmup.request_permits).try_acquire_owned() else {
        return;
    };
    let Ok(query) = HotEntriesRequest::decode(&incoming.request) else {
        node.counters.gossip_malformed.add();
        tracing::warn!(target: "authmesh::cache::warm", from = hex::encode(incoming.from.origin.0), "another node sent an invalid request for hot entries");
        return;
    };
    let node = Arc::clone(node);
    let tasks = node.tasks.clone();
    tasks.spawn_blocking(move || {
        let bytes = find_hottest(&node, &caches, &query).encode();
        if bytes.len() <= incoming.limit {
            // The member may have given up.
            let _ = incoming.answer.send(bytes);
        }
        drop(permit);
    });
}

fn find_hottest(node: &Node, caches: &Caches, query: &HotEntriesRequest) -> HotEntriesResponse {
    let namespace_tag = query.namespace;
    let max_names = usize::from(query.limit);
    let now = node.monotonic_now();
    let mut heap = BinaryHeap::with_capacity(max_names + 1);
    for entry in caches.entries.rows() {
        let is_candidate =
            entry.summary.namespace_tag == namespace_tag && now < entry.until && entry.is_current(&node.validity);
        if is_candidate {
            let hits = entry.hits.load(std::sync::atomic::Ordering::Relaxed);
            heap.push(Reverse((hits, entry.name)));
            if heap.len() > max_names {
                heap.pop();
            }
        }
    }
    // Because of `Reverse`, the hottest come first.
    let names = heap.into_sorted_vec().into_iter().map(|Reverse((_, name))| name);
    HotEntriesResponse { names: names.collect() }
}
