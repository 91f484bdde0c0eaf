//! Gossip metrics. `base::telemetry::catalog` describes each one.

use std::sync::Arc;

use opentelemetry::KeyValue;
use opentelemetry::metrics::Meter;

use super::{observe_node, with_description};
use crate::cluster::node::{GossipHealth, GossipStats, Node};
use crate::ports::GossipCounts;

/// A counter of the gossip adapter: the metric's name, the label's name, and one row per label value.
type AdapterCounter = (&'static str, &'static str, &'static [CounterRow]);
/// A label value, and the function that reads its count.
type CounterRow = (&'static str, fn(&GossipCounts) -> u64);

const COUNTERS: [AdapterCounter; 3] = [
    (
        "authmesh.gossip.datagrams",
        "result",
        &[
            ("sent", |counts| counts.datagrams_sent),
            ("taken", |counts| counts.datagrams_accepted),
            ("unopened", |counts| counts.decryption_failures),
            ("replayed", |counts| counts.replayed),
            ("limited", |counts| counts.limited),
            ("malformed", |counts| counts.malformed),
            ("challenged", |counts| counts.challenged),
            ("dropped", |counts| counts.dropped),
        ],
    ),
    (
        "authmesh.gossip.io",
        "direction",
        &[
            ("sent", |counts| counts.bytes_sent),
            ("received", |counts| counts.bytes_received),
        ],
    ),
    (
        "authmesh.gossip.streams",
        "direction",
        &[
            ("opened", |counts| counts.streams_opened),
            ("taken", |counts| counts.streams_accepted),
        ],
    ),
];

type ReadGauge = fn(&GossipStats, &GossipHealth) -> Option<f64>;

const GAUGES: [(&str, ReadGauge); 9] = [
    ("authmesh.gossip.members", |stats, _| Some(stats.members as f64)),
    ("authmesh.gossip.found", |stats, _| Some(stats.up as f64)),
    ("authmesh.gossip.waits_for", |_, health| {
        Some(health.waits_for.len() as f64)
    }),
    ("authmesh.gossip.evidence.age", |_, health| {
        health.evidence_age_ms.map(|age| age as f64 / 1000.0)
    }),
    ("authmesh.gossip.redis_proof.age", |_, health| {
        health.redis_proof_age_seconds.map(|age| age as f64)
    }),
    ("authmesh.gossip.ring", |stats, _| Some(stats.recent_statements as f64)),
    ("authmesh.gossip.unpositioned", |stats, _| {
        Some(stats.invalidations_ahead_of_log as f64)
    }),
    ("authmesh.gossip.lease_by_redis", |_, health| {
        Some(f64::from(health.coherent_by_redis))
    }),
    ("authmesh.gossip.lease_by_gossip", |_, health| {
        Some(f64::from(health.coherent_by_gossip))
    }),
];

/// Registers the metrics of a node's gossip. A node without gossip reports none of them.
pub(super) fn register(meter: &Meter, node: &Arc<Node>) {
    for (name, label, rows) in COUNTERS {
        let node = Arc::downgrade(node);
        with_description(meter.u64_observable_counter(name))
            .with_callback(move |observer| {
                let Some(node) = node.upgrade() else { return };
                let Some(gossip) = node.gossip() else { return };
                let counts = gossip.counts();
                for (value, read) in rows {
                    let labels = [KeyValue::new("node", node.name.clone()), KeyValue::new(label, *value)];
                    observer.observe(read(&counts), &labels);
                }
            })
            .build();
    }
    for (name, read) in GAUGES {
        let read = move |node: &Node| read(&node.gossip_stats()?, &node.gossip_health()?);
        observe_node(meter.f64_observable_gauge(name), node, read).build();
    }
}
