//! Counts the verifications of routes that introduce the cache gradually. The middleware decides what to count.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// What a rollout did with a verification.
#[derive(Debug, Clone, Copy)]
pub enum RolloutResult {
    /// It was allowed to use the cache.
    InShare,
    /// It bypassed the cache.
    Direct,
    /// A cache hit was compared with direct verification.
    Compared,
    /// The results differed.
    Differed,
    /// Only the cache accepted the token.
    WouldHavePassed,
}

/// The labels of the results, in the order of the variants.
pub(super) const RESULT_LABELS: [&str; 5] = ["in_share", "direct", "compared", "differed", "would_have_passed"];

/// A counter for each [`RolloutResult`].
#[derive(Debug, Default)]
pub struct RolloutCounters([AtomicU64; RESULT_LABELS.len()]);

impl RolloutCounters {
    /// Counts one verification.
    pub fn add(&self, result: RolloutResult) {
        self.0[result as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// The count so far.
    #[must_use]
    pub fn get(&self, result: RolloutResult) -> u64 {
        self.0[result as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn by_label(&self) -> impl Iterator<Item = (&'static str, u64)> {
        RESULT_LABELS
            .into_iter()
            .zip(self.0.iter().map(|count| count.load(Ordering::Relaxed)))
    }
}

/// A node's counters, by the path of their route. The SDK's guards know no path, so they share the entry `None`.
#[derive(Debug, Default)]
pub(crate) struct Rollouts(Mutex<BTreeMap<Option<String>, Arc<RolloutCounters>>>);

impl Rollouts {
    pub(crate) fn counters_for(&self, route: Option<&str>) -> Arc<RolloutCounters> {
        Arc::clone(self.0.lock().entry(route.map(str::to_owned)).or_default())
    }

    /// Lists the counters, and forgets those of routes that were removed.
    pub(crate) fn collect(&self) -> BTreeMap<Option<String>, Arc<RolloutCounters>> {
        let mut routes = self.0.lock();
        routes.retain(|route, counters| route.is_none() || Arc::strong_count(counters) > 1);
        routes.clone()
    }
}
