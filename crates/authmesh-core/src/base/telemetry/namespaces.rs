//! The counters of the generic cache, by namespace.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::time::Moment;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::refusals::RecentRefusals;
use super::{Counter, Counts, HotCounter};
use crate::base::error::CacheError;
use crate::base::limits;

/// The label of all namespaces beyond the limit.
const OTHER: &str = "(other)";
/// A source is failing after this many failed loads in a row, over at least [`MIN_FAILING_TIME`].
const MIN_FAILURES: u64 = 3;
const MIN_FAILING_TIME: Duration = Duration::from_secs(5);
/// Only loads reveal the state of a source, so its failures are forgotten after this long without one.
const FAILURE_MEMORY: Duration = Duration::from_secs(60);

/// What one namespace of the generic cache has done since its node started.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct NamespaceStats {
    /// The namespace's name, or `(other)` for all namespaces beyond the limit.
    pub name: String,
    /// Reads that got a fresh value from L1.
    pub hits: u64,
    /// Values that were read from L2.
    pub l2: u64,
    /// Reads without a loader that found no value in L1 or L2.
    #[serde(default)]
    pub misses: u64,
    /// Loads that returned a value.
    pub loads: u64,
    /// Loads that returned an error.
    pub failures: u64,
    /// Loads that exceeded `load_timeout`.
    pub timeouts: u64,
    /// Reads that got a stale value.
    pub stale: u64,
    /// Values that had too many tags, or were too large for L2.
    pub uncacheable: u64,
    /// Inserted values that other nodes may lack, because Redis failed or was slow.
    #[serde(default)]
    pub unshared: u64,
    /// Calls that store or invalidate values, whatever their result. Counters and refused requests do not count.
    #[serde(default)]
    pub writes: u64,
    /// Writes that the server's cache API refused as `busy`. The SDK refuses none.
    #[serde(default)]
    pub refusals: u64,
    /// Whether the loads keep failing.
    pub failing: bool,
}

impl NamespaceStats {
    pub(crate) const fn add(&mut self, other: &Self) {
        self.hits = self.hits.saturating_add(other.hits);
        self.l2 = self.l2.saturating_add(other.l2);
        self.misses = self.misses.saturating_add(other.misses);
        self.loads = self.loads.saturating_add(other.loads);
        self.failures = self.failures.saturating_add(other.failures);
        self.timeouts = self.timeouts.saturating_add(other.timeouts);
        self.stale = self.stale.saturating_add(other.stale);
        self.uncacheable = self.uncacheable.saturating_add(other.uncacheable);
        self.unshared = self.unshared.saturating_add(other.unshared);
        self.writes = self.writes.saturating_add(other.writes);
        self.refusals = self.refusals.saturating_add(other.refusals);
        self.failing |= other.failing;
    }
}

#[derive(Debug, Default)]
pub(crate) struct NamespaceCounters {
    pub(crate) hits: HotCounter,
    pub(crate) l2: Counter,
    pub(crate) misses: Counter,
    pub(crate) stale: Counter,
    pub(crate) uncacheable: Counter,
    pub(crate) unshared: Counter,
    pub(crate) writes: Counter,
    pub(crate) refusals: Counter,
    loads: Counter,
    failures: Counter,
    timeouts: Counter,
    streak: Mutex<Option<FailureStreak>>,
}

#[derive(Debug, Clone, Copy)]
struct FailureStreak {
    count: u64,
    first_at: Moment,
    last_at: Moment,
}

impl FailureStreak {
    fn is_recent(&self, now: Moment) -> bool {
        now.since(self.last_at) < FAILURE_MEMORY
    }

    fn is_long(&self) -> bool {
        self.count >= MIN_FAILURES && self.last_at.since(self.first_at) >= MIN_FAILING_TIME
    }
}

impl NamespaceCounters {
    pub(crate) fn count_load<E>(&self, now: Moment, error: Option<&CacheError<E>>) {
        match error {
            None => self.loads.add(),
            Some(CacheError::Timeout(_)) => self.timeouts.add(),
            Some(_) => self.failures.add(),
        }

        let mut streak = self.streak.lock();
        let earlier = streak.filter(|streak| streak.is_recent(now));
        *streak = error.map(|_| FailureStreak {
            count: earlier.map_or(0, |streak| streak.count) + 1,
            first_at: earlier.map_or(now, |streak| streak.first_at),
            last_at: now,
        });
    }

    fn stats(&self, name: &str, now: Moment) -> NamespaceStats {
        NamespaceStats {
            name: name.to_owned(),
            hits: self.hits.get(),
            l2: self.l2.get(),
            misses: self.misses.get(),
            loads: self.loads.get(),
            failures: self.failures.get(),
            timeouts: self.timeouts.get(),
            stale: self.stale.get(),
            uncacheable: self.uncacheable.get(),
            unshared: self.unshared.get(),
            writes: self.writes.get(),
            refusals: self.refusals.get(),
            failing: self
                .streak
                .lock()
                .is_some_and(|streak| streak.is_recent(now) && streak.is_long()),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Namespaces {
    by_name: Mutex<BTreeMap<String, Arc<NamespaceCounters>>>,
    /// For authmesh's own namespaces. They count only in the totals, because an unknown token fails a load there.
    pub(crate) internal: Arc<NamespaceCounters>,
    pub(crate) recent_refusals: RecentRefusals,
}

impl Namespaces {
    pub(crate) fn counters_for(&self, name: &str) -> Arc<NamespaceCounters> {
        let mut by_name = self.by_name.lock();
        let has_label = by_name.contains_key(name) || by_name.len() < limits::COUNTED_NAMESPACES;
        let label = if has_label { name } else { OTHER };
        Arc::clone(by_name.entry(label.to_owned()).or_default())
    }

    pub(crate) fn stats(&self, now: Moment) -> Vec<NamespaceStats> {
        let by_name = self.by_name.lock();
        by_name
            .iter()
            .map(|(name, counters)| counters.stats(name, now))
            .collect()
    }

    pub(super) fn add_totals(&self, mut counts: Counts) -> Counts {
        for counters in self.by_name.lock().values().chain([&self.internal]) {
            counts.cache_hits += counters.hits.get();
            counts.cache_l2 += counters.l2.get();
            counts.cache_loads += counters.loads.get();
            counts.cache_load_failures += counters.failures.get() + counters.timeouts.get();
        }
        counts
    }
}
