//! The node's activity in the last hour, for the charts of the status page.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::clock::SystemClock;
use authmesh_core::ports::Clock as _;
use authmesh_core::{AuthMesh, Latency, LatencyHistogram, Stats};
use authmesh_tower::rejection::problem_types;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use crate::serve::observe::services::Services;
use crate::serve::observe::telemetry::endpoints::EndpointMetrics;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const MAX_SAMPLES: usize = 360;
/// The [`Totals`] are too large to keep with every sample, so only checkpoints have them. The statistics for the last
/// hour are the latest totals minus the oldest checkpoint.
const SAMPLES_PER_CHECKPOINT: u64 = 60;
const MAX_CHECKPOINTS: usize = 6;

/// The node's counters at one point in time, in the units of `GET /v1/stats`.
#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Sample {
    /// Seconds since the Unix epoch.
    at: u64,
    // Token checks by outcome, in this order: L1 hits of the node and its followers, full verifications, L2 hits,
    // stale-serve, rejections, and 503 responses.
    hits: u64,
    verified: u64,
    l2: u64,
    stale: u64,
    refused: u64,
    could_not_answer: u64,
    /// Unlike `refused`, this includes requests without a token, and those whose token does not satisfy the route.
    /// It also includes the rejections that services have reported.
    rejected_requests: u64,
    key_fetches: u64,
    /// Calls to introspection and userinfo endpoints.
    provider_calls: u64,
    // The current sizes of L1 (verdicts, and entries of general caches) and of the revocation table (`marks`).
    verdict_bytes: u64,
    entry_bytes: u64,
    marks: usize,
    /// The 99th percentile latency of L1 hits in the preceding 10 s, in microseconds. `None` if there were no hits.
    hit_p99: Option<f64>,
    // The same for L1 misses.
    miss_p99: Option<f64>,
}

/// The node's activity in the last hour.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct LastHour {
    /// The samples, oldest first.
    samples: Vec<Sample>,
    /// The latency of cache hits and misses.
    latency: HitMissLatency,
    /// Number of requests that the node or its services have rejected, by reason.
    refusals: Vec<RejectionCount>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct HitMissLatency {
    hits: LatencyHistogram,
    misses: LatencyHistogram,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct RejectionCount {
    reason: String,
    title: String,
    count: u64,
}

/// The latency histograms and rejection counts since the node started.
#[derive(Debug, Clone, Default)]
struct Totals {
    latency: Latency,
    refusals: BTreeMap<String, u64>,
}

#[derive(Debug, Default)]
struct HistoryState {
    samples: VecDeque<Sample>,
    sample_count: u64,
    latest: Totals,
    checkpoints: VecDeque<Totals>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct History(Arc<Mutex<HistoryState>>);

impl History {
    pub(crate) async fn record(self, mesh: AuthMesh, endpoints: Option<Arc<EndpointMetrics>>, stop: CancellationToken) {
        let services = endpoints.as_ref().map(|endpoints| &endpoints.services);
        let mut timer = tokio::time::interval(SAMPLE_INTERVAL);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = timer.tick() => self.0.lock().take_sample(mesh.stats(), services),
            }
        }
    }

    /// Returns the last hour, with only the samples taken after the Unix time `after`.
    pub(crate) fn last_hour(&self, after: u64) -> LastHour {
        let state = self.0.lock();
        let baseline = state.checkpoints.front().cloned().unwrap_or_default();
        let refusals = state.latest.refusals.iter().filter_map(|(reason, count)| {
            // A count falls when a service is removed.
            let count = count.saturating_sub(baseline.refusals.get(reason).copied().unwrap_or(0));
            // The endpoints for services write a reason with underscores.
            let name = reason.replace('_', "-");
            let problem_type = problem_types().iter().find(|problem| problem.name == name);
            let title = problem_type.map_or(reason.as_str(), |problem| problem.title).to_owned();
            let reason = reason.clone();
            (count > 0).then_some(RejectionCount { reason, title, count })
        });
        let samples = state.samples.iter().filter(|sample| sample.at > after);
        LastHour {
            samples: samples.copied().collect(),
            latency: HitMissLatency {
                hits: state.latest.latency.hits.since(&baseline.latency.hits),
                misses: state.latest.latency.misses.since(&baseline.latency.misses),
            },
            refusals: refusals.collect(),
        }
    }
}

impl HistoryState {
    fn take_sample(&mut self, stats: Stats, services: Option<&Services>) {
        let revocations = stats.revocations();
        let mut refusals: BTreeMap<_, _> = stats
            .refusals
            .into_iter()
            .map(|(reason, count)| (reason.to_owned(), count))
            .collect();
        if let Some(services) = services {
            services.add_rejections(&mut refusals);
        }

        let counts = &stats.counts;
        let sample = Sample {
            at: SystemClock.exactly().wall,
            hits: counts.hits + counts.blind_hits + counts.follower_hits,
            verified: counts.verified + counts.blind_verified,
            l2: counts.l2,
            stale: counts.stale,
            refused: counts.refused + counts.revoked,
            could_not_answer: counts.upstream_unavailable() + counts.blind_denied,
            rejected_requests: refusals.values().copied().fold(0, u64::saturating_add),
            key_fetches: counts.key_fetches_ok + counts.key_fetches_failed,
            provider_calls: counts.upstream_active + counts.upstream_inactive + counts.upstream_failed,
            verdict_bytes: stats.verdict_bytes,
            entry_bytes: stats.entry_bytes,
            marks: revocations,
            hit_p99: p99_micros(&stats.latency.hits, &self.latest.latency.hits),
            miss_p99: p99_micros(&stats.latency.misses, &self.latest.latency.misses),
        };
        push_bounded(&mut self.samples, MAX_SAMPLES, sample);

        let totals = Totals {
            latency: stats.latency,
            refusals,
        };
        let previous = std::mem::replace(&mut self.latest, totals);
        if self.sample_count.is_multiple_of(SAMPLES_PER_CHECKPOINT) {
            // The totals from before this sample, so that the first checkpoint is zero.
            push_bounded(&mut self.checkpoints, MAX_CHECKPOINTS, previous);
        }
        self.sample_count += 1;
    }
}

/// The 99th percentile of the latencies that were recorded since `previous`.
fn p99_micros(current: &LatencyHistogram, previous: &LatencyHistogram) -> Option<f64> {
    let latency = current.since(previous).quantile(0.99)?;
    Some(latency.as_nanos() as f64 / 1000.0)
}

fn push_bounded<T>(queue: &mut VecDeque<T>, capacity: usize, item: T) {
    if queue.len() == capacity {
        queue.pop_front();
    }
    queue.push_back(item);
}

#[cfg(test)]
mod tests {
    use authmesh_core::memory::FixedKeys;
    use authmesh_core::{KeyRing, Rules};

    use super::*;

    #[tokio::test]
    async fn a_sample_counts_stale_serve_and_every_rejected_request() {
        let keys = FixedKeys::new(r#"{"keys":[]}"#);
        let rules = Rules::for_audiences(["orders-api"]);
        let builder = AuthMesh::builder().key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap());
        let builder = builder.issuer("https://issuer.test", Arc::new(keys), rules);
        let mut stats = builder.start().await.unwrap().stats();
        (stats.counts.stale, stats.counts.revoked, stats.counts.upstream_failed) = (50, 4, 2);
        stats.refusals = [("revoked", 4), ("no-credential", 3)].into();
        let history = History::default();
        let report = serde_json::json!({
            "process": "a", "sequence": 1, "package": "go", "version": "1", "cached": 0, "coherent": true,
            "counts": { "rejections": { "revoked": 3, "insufficient_claims": 10 } }, "acknowledged": {},
        });
        let report = serde_json::from_value(report).unwrap();
        let services = Services::default();
        services.record("orders", report, tokio::time::Instant::now(), 1);
        services.count_rejection_by_node("orders", "revoked");
        history.0.lock().take_sample(stats, Some(&services));
        let LastHour { samples, refusals, .. } = history.last_hour(0);
        assert_eq!((samples[0].stale, samples[0].provider_calls), (50, 2));
        assert_eq!(samples[0].rejected_requests, 19);
        assert_eq!(refusals.iter().map(|refusal| refusal.count).sum::<u64>(), 19);
    }
}
