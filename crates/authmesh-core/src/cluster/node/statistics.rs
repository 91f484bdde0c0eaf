//! Statistics for operators ([`MemberStatistics`]). Each node publishes its own every 10 s, and can read those of the
//! others.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::{Context, Kind};
use authmesh_proto::ident::Origin;
use authmesh_proto::member::MemberStatistics;
use authmesh_proto::node::Writer;
use serde::{Serialize, Serializer};

use super::Node;
use super::members::envelope_tail;
use crate::base::telemetry::Counts;
use crate::ports::MemberEntry;

const PUBLISH_INTERVAL: Duration = Duration::from_secs(10);
const INTERVALS_PER_MINUTE: usize = 6;
/// Timeout for writing or reading the statistics in Redis.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn keep_publishing_stats(node: Arc<Node>) {
    let mut history = VecDeque::from([(node.monotonic_now(), node.counters.read())]);
    loop {
        tokio::select! {
            () = node.tasks.shutdown.cancelled() => return,
            () = tokio::time::sleep(PUBLISH_INTERVAL) => {}
        }

        let now = node.monotonic_now();
        let counts = node.counters.read();
        if let Some((old_time, old_counts)) = history.front() {
            let minutes = now.since(*old_time).as_secs_f64().max(1.0) / 60.0;
            let rate =
                |count: fn(&Counts) -> u64| ((count(&counts) - count(old_counts)) as f64 / minutes).round() as u64;
            *node.statistics.lock() = MemberStatistics {
                answers_per_minute: rate(Counts::answers),
                accepted_per_minute: rate(Counts::accepted),
                hits_per_minute: rate(Counts::l1_hits),
                ..MemberStatistics::default()
            };
        }

        history.push_back((now, counts));
        if history.len() > INTERVALS_PER_MINUTE {
            history.pop_front();
        }

        if node.ports.has_log {
            node.publish_stats().await;
        }
    }
}

impl Node {
    fn own_statistics(&self) -> MemberStatistics {
        let now = self.monotonic_now();
        let lease_end = self.validity.coherent_until();
        let writes = self.machine().is_writing_back();
        MemberStatistics {
            coherent: self.coherence_at(now).is_coherent(),
            // The last proof was one lease before `lease_end`. `u64::MAX`: a node without a cluster needs no proof.
            proof_age_ms: match lease_end.as_nanos() {
                u64::MAX => 0,
                _ => u64::try_from(now.plus(self.lease).since(lease_end).as_millis()).unwrap_or(u64::MAX),
            },
            writes,
            ..*self.statistics.lock()
        }
    }

    /// Returns whether Redis has stored the statistics.
    pub(super) async fn publish_stats(&self) -> bool {
        let id = self.origin.0.to_vec();
        let context = Context::new().name(&self.origin.0);
        let statistics = self.own_statistics().encode();
        let sealer = self.codec.sealer();
        let sealed = sealer.seal(Kind::Statistics, &context, self.codec.nonce(), &statistics);
        let published = self.ports.members.publish_figures(id, sealed);
        let result = tokio::time::timeout(CALL_TIMEOUT, published).await;
        // Debug level is enough: operators see the missing statistics, and Redis errors are logged elsewhere.
        if let Ok(Err(error)) = &result {
            tracing::debug!(target: "authmesh::node::members", %error, "this node could not publish its statistics");
        }
        matches!(result, Ok(Ok(())))
    }

    /// The statistics of this node, and of all members that publish theirs.
    pub(super) async fn all_statistics(&self) -> HashMap<Origin, MemberStatistics> {
        let mut by_origin = HashMap::from([(self.origin, self.own_statistics())]);
        for (entry, statistics) in self.published_stats().await.unwrap_or_default() {
            if let Ok(origin) = entry.id.as_slice().try_into().map(Origin) {
                by_origin.entry(origin).or_insert(statistics);
            }
        }
        by_origin
    }

    /// The nodes that have revocations that a table in Redis may lack. `None` if the statistics cannot be read.
    pub(super) async fn read_writers(&self) -> Option<Vec<Writer>> {
        let published = self.published_stats().await;
        let error = published.as_ref().err().map(String::as_str);
        self.reports.record_call(self.monotonic_now(), "statistics", error);
        let flagged = published.ok()?.into_iter().filter(|(_, statistics)| statistics.writes);
        let writers = flagged.filter_map(|(entry, _)| {
            Some(Writer {
                origin: Origin(entry.id.as_slice().try_into().ok()?),
                version: envelope_tail(&entry.sealed),
            })
        });
        Some(writers.collect())
    }

    /// The statistics that members have published.
    async fn published_stats(&self) -> Result<Vec<(MemberEntry, MemberStatistics)>, String> {
        let published = tokio::time::timeout(CALL_TIMEOUT, self.ports.members.figures())
            .await
            .map_err(|_| format!("no response within {CALL_TIMEOUT:?}"))?
            .map_err(|error| error.to_string())?;

        let opened = published.into_iter().filter_map(|entry| {
            let context = Context::new().name(&entry.id);
            let bytes = self
                .codec
                .sealer()
                .open(Kind::Statistics, &context, &entry.sealed)
                .ok()?;
            let statistics = MemberStatistics::decode(&bytes)?;
            Some((entry, statistics))
        });
        Ok(opened.collect())
    }
}

/// The statistics of a member.
#[derive(Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "Figures"))]
pub(super) struct FiguresJson {
    /// Number of token checks in the last minute.
    answers_per_minute: u64,
    /// Number of tokens accepted in the last minute.
    accepted_per_minute: u64,
    /// Number of tokens accepted from L1 (the in-process cache) in the last minute.
    hits_per_minute: u64,
    /// Whether the member is coherent: it can prove that it has every revocation.
    coherent: bool,
    /// Age of the member's newest proof of coherence, in milliseconds.
    proof_age_ms: u64,
}

pub(super) fn serialize<S: Serializer>(
    statistics: &Option<MemberStatistics>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let json = statistics.map(|statistics| FiguresJson {
        answers_per_minute: statistics.answers_per_minute,
        accepted_per_minute: statistics.accepted_per_minute,
        hits_per_minute: statistics.hits_per_minute,
        coherent: statistics.coherent,
        proof_age_ms: statistics.proof_age_ms,
    });
    json.serialize(serializer)
}
