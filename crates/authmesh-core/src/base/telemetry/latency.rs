//! Latency histograms for the node's statistics. Every node has them, even without OpenTelemetry.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::Serialize;

/// With this resolution, a quantile is at most 13 % off.
const BUCKETS_PER_DOUBLING: u32 = 4;
/// From 4 ns to more than a minute.
const BUCKETS: usize = 35 * BUCKETS_PER_DOUBLING as usize;

#[derive(Debug)]
pub(crate) struct Histogram([AtomicU64; BUCKETS]);

impl Default for Histogram {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl Histogram {
    pub(crate) fn add(&self, duration: Duration) {
        if let Some(bucket) = self.0.get(bucket_index(duration)) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn read(&self) -> LatencyHistogram {
        LatencyHistogram(self.0.iter().map(|bucket| bucket.load(Ordering::Relaxed)).collect())
    }
}

fn bucket_index(duration: Duration) -> usize {
    let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX).max(4);
    let doubling = nanos.ilog2() - 2;
    // The two bits after the highest set bit select one of the four buckets of this doubling.
    let step = (nanos >> doubling) & 3;
    ((doubling * BUCKETS_PER_DOUBLING) as usize + step as usize).min(BUCKETS - 1)
}

fn bucket_midpoint(bucket: usize) -> Duration {
    let doubling = bucket / BUCKETS_PER_DOUBLING as usize;
    let step = bucket as u64 % u64::from(BUCKETS_PER_DOUBLING);
    let width = 1 << doubling;
    Duration::from_nanos((4 + step) * width + width / 2)
}

/// A histogram of response times since the node started. Serialized as `timed`, `p50_microseconds` and
/// `p99_microseconds`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "Durations"))]
#[serde(into = "Quantiles")]
pub struct LatencyHistogram(Box<[u64]>);

impl LatencyHistogram {
    /// How many token checks were timed.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The quantile for `share`, from 0 to 1, within 13 %. Returns `None` if nothing was timed.
    #[must_use]
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let timed = self.count();
        let rank = ((timed as f64 * share).ceil() as u64).clamp(1, timed.max(1));
        let mut cumulative = 0;
        let bucket = self.0.iter().position(|count| {
            cumulative += count;
            cumulative >= rank
        });
        bucket.map(bucket_midpoint)
    }

    /// The durations that were added after `earlier`.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let old_counts = earlier.0.iter().copied().chain(std::iter::repeat(0));
        let pairs = self.0.iter().zip(old_counts);
        Self(pairs.map(|(count, old)| count.saturating_sub(old)).collect())
    }
}

/// [`LatencyHistogram`] as JSON.
#[derive(Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
struct Quantiles {
    /// Number of token checks that were timed.
    timed: u64,
    /// Median duration. `None` if no check was timed.
    p50_microseconds: Option<f64>,
    /// 99th percentile of the durations. `None` if no check was timed.
    p99_microseconds: Option<f64>,
}

impl From<LatencyHistogram> for Quantiles {
    fn from(durations: LatencyHistogram) -> Self {
        let micros = |share| durations.quantile(share).map(|time| time.as_nanos() as f64 / 1000.0);
        Self {
            timed: durations.count(),
            p50_microseconds: micros(0.5),
            p99_microseconds: micros(0.99),
        }
    }
}

/// The latency of token checks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Latency {
    /// Checks that were served from L1 (the in-process cache). One in 64 is timed.
    pub hits: LatencyHistogram,
    /// All other checks, including rejections.
    pub misses: LatencyHistogram,
}

#[derive(Debug, Default)]
pub(crate) struct Latencies {
    pub(crate) hits: Histogram,
    pub(crate) misses: Histogram,
}

impl Latencies {
    pub(crate) fn read(&self) -> Latency {
        Latency {
            hits: self.hits.read(),
            misses: self.misses.read(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_within_13_percent() {
        let histogram = Histogram::default();
        assert_eq!(histogram.read().quantile(0.5), None);
        (1..=1000).for_each(|micros| histogram.add(Duration::from_micros(micros)));
        let earlier = histogram.read();
        assert_eq!(earlier.count(), 1000);
        for (share, micros) in [(0.0, 1.0), (0.5, 500.0), (0.99, 990.0), (1.0, 1000.0)] {
            let found = earlier.quantile(share).unwrap().as_secs_f64() * 1e6;
            assert!((found / micros - 1.0).abs() < 0.13, "{share}: {found}");
        }
        histogram.add(Duration::MAX);
        histogram.add(Duration::ZERO);
        let new = histogram.read().since(&earlier);
        assert_eq!(new.count(), 2);
        assert!(new.quantile(1.0).unwrap() > Duration::from_secs(60));
        assert_eq!(histogram.read().since(&LatencyHistogram::default()).count(), 1002);
    }
}
