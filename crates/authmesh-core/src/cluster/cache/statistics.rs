//! Shares the counters of a node's namespaces through L2. The loaders run in services, but the status page in a server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use tokio::task::JoinSet;

use super::l2::L2Lookup;
use super::{CacheState, CacheValue, Caches, Namespace};
use crate::base::telemetry::NamespaceStats;
use crate::cluster::node::Node;

/// Its keys are the hexadecimal IDs of the members.
const NAMESPACE: &str = "authmesh/namespaces";
const PUBLISH_INTERVAL: Duration = Duration::from_secs(10);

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
            node.call_l2("store", name, Box::pin(shared.overwrite(&name, &value)))
                .await;
        }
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
