//! Shares the counters of a node's namespaces through L2. The loaders run in services, but the status page in a server.
//!
//! These records also show whether Redis keeps values at all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::fill::Place;
use authmesh_proto::ident::{EntryName, ScopeId};
use authmesh_proto::write::StoreReply;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::records::L2Lookup;
use super::{CacheState, CacheValue, Caches, Namespace, PreparedValue};
use crate::base::problems::kinds;
use crate::base::telemetry::NamespaceStats;
use crate::cluster::node::Node;

/// Its keys are the hexadecimal IDs of the members.
const NAMESPACE: &str = "authmesh/namespaces";
const PUBLISH_INTERVAL: Duration = Duration::from_secs(10);
/// A failover can lose one record.
const LOSSES_THAT_SHOW_EVICTION: usize = 2;

fn shared_stats(node: &Arc<Node>, caches: &Arc<Caches>) -> CacheState {
    let tag = node.codec.namer.scope(ScopeKind::Tag, NAMESPACE, b"");
    CacheState::new(
        node,
        caches,
        Namespace::new(NAMESPACE).lifetime(3 * PUBLISH_INTERVAL),
        tag,
    )
}

pub(crate) async fn keep_publishing_namespaces(node: Arc<Node>, caches: Arc<Caches>) {
    let shared = shared_stats(&node, &caches);
    let name = shared.name(hex::encode(node.origin.0).as_bytes());
    let mut publisher = Publisher::default();
    loop {
        tokio::select! {
            () = node.tasks.shutdown.cancelled() => return,
            () = tokio::time::sleep(PUBLISH_INTERVAL) => {}
        }

        let stats = node.counters.namespaces.stats(node.monotonic_now());
        if !stats.is_empty()
            && node.log_error().is_none()
            && let Ok(value) = shared.prepare(CacheValue::new(stats))
        {
            publisher.publish(&shared, name, &value).await;
        }
    }
}

#[derive(Default)]
struct Publisher {
    /// Where and when the last record was stored, if it was.
    stored: Option<(Place, Instant)>,
    /// How many records in a row have vanished before they expired.
    losses: usize,
}

impl Publisher {
    /// The key has one writer, and no node keeps it in L1, so it needs no invalidation.
    async fn publish(&mut self, shared: &CacheState, name: EntryName, value: &PreparedValue) {
        let node = &shared.node;
        let last = self.stored.take();
        let Some(old) = node.l2.read(name).await else { return };
        let Some(place) = old.head.map(|head| head.place()) else {
            return;
        };

        let is_expected = last.is_some_and(|(last, at)| last == place && at.elapsed() < 2 * PUBLISH_INTERVAL);
        self.losses = if is_expected && old.value.is_none() {
            self.losses + 1
        } else {
            0
        };
        if self.losses >= LOSSES_THAT_SHOW_EVICTION && node.ports.has_log {
            let cause = format!(
                "values are gone {} s after they were stored",
                PUBLISH_INTERVAL.as_secs()
            );
            node.problems.set(node.now(), kinds::REDIS_EVICTING, None, Some(&cause));
        }

        let applied = |tag: ScopeId| node.machine().applied(tag.slot().channel);
        let record = shared.seal(&name, place, applied, value);
        let reply = node.l2.overwrite(name, old.value, record).await;
        self.stored = (reply == StoreReply::Stored).then(|| (place, Instant::now()));
    }
}

/// Adds up the counters of this node, and those of other members that it can read.
pub(crate) async fn cluster_namespaces(node: &Arc<Node>, caches: &Arc<Caches>) -> Vec<NamespaceStats> {
    let shared = Arc::new(shared_stats(node, caches));
    let members = node.list_members().await.unwrap_or_default();
    let mut reads = JoinSet::new();
    for member in members.iter().filter(|member| !member.is_this_node) {
        let shared = Arc::clone(&shared);
        let name = shared.name(member.incarnation.as_bytes());
        reads.spawn(async move { shared.read_l2::<Vec<NamespaceStats>>(&name).await });
    }

    let mut totals = BTreeMap::<String, NamespaceStats>::new();
    add_to_totals(&mut totals, &node.counters.namespaces.stats(node.monotonic_now()));
    while let Some(read) = reads.join_next().await {
        if let Ok(L2Lookup::Valid(published, _)) = read
            && let Some(namespaces) = published.value.downcast_ref::<Vec<NamespaceStats>>()
        {
            add_to_totals(&mut totals, namespaces);
        }
    }
    totals.into_values().collect()
}

fn add_to_totals(totals: &mut BTreeMap<String, NamespaceStats>, namespaces: &[NamespaceStats]) {
    for stats in namespaces {
        totals
            .entry(stats.name.clone())
            .and_modify(|total| total.add(stats))
            .or_insert_with(|| stats.clone());
    }
}
