//! A temporary limit on the age of verdicts, for debugging.
//!
//! Hits do not check the limit, so it costs them nothing. Instead, a task evicts verdicts that are too old.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authmesh_proto::time::Moment;
use parking_lot::Mutex;
use serde::Serialize;

use super::VerifierState;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A temporary limit on the age of verdicts (cached results of token checks).
///
/// [`AuthMesh::limit_verdict_age`](crate::AuthMesh::limit_verdict_age) sets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct AgeLimit {
    /// The maximum age of a verdict, in seconds. With 0, every token is verified again.
    pub max_age_seconds: u64,
    /// Seconds until the limit expires.
    pub ends_in_seconds: u64,
}

#[derive(Debug, Default)]
pub(crate) struct TemporaryLimit {
    /// Lets readers skip the lock while no limit is set.
    is_set: AtomicBool,
    /// The maximum age, and when the limit ends.
    limit: Mutex<Option<(Duration, Moment)>>,
}

impl TemporaryLimit {
    pub(crate) fn max_age_at(&self, now: Moment) -> Option<Duration> {
        self.read(now).map(|(max_age, _)| max_age)
    }

    pub(crate) fn status(&self, now: Moment) -> Option<AgeLimit> {
        self.read(now).map(|(max_age, ends_at)| AgeLimit {
            max_age_seconds: max_age.as_secs(),
            ends_in_seconds: ends_at.since(now).as_secs().max(1),
        })
    }

    fn read(&self, now: Moment) -> Option<(Duration, Moment)> {
        if !self.is_set.load(Ordering::Acquire) {
            return None;
        }
        self.limit.lock().filter(|(_, ends_at)| now < *ends_at)
    }

    fn set(&self, limit: Option<(Duration, Moment)>) {
        *self.limit.lock() = limit;
        self.is_set.store(limit.is_some(), Ordering::Release);
    }
}

impl VerifierState {
    /// Whether new verdicts are cached. A maximum age of zero turns caching off.
    pub(super) fn keeps_verdicts(&self) -> bool {
        self.temporary_limit.max_age_at(self.now()) != Some(Duration::ZERO)
    }

    /// Sets the limit for `duration`. A zero duration removes the limit.
    pub(crate) fn limit_age(self: &Arc<Self>, max_age: Duration, duration: Duration) {
        if duration.is_zero() {
            return self.temporary_limit.set(None);
        }
        let ends_at = self.now().plus(duration);
        self.temporary_limit.set(Some((max_age, ends_at)));
        self.remove_older_than(max_age);
        let shared = Arc::clone(self);
        self.node.tasks.spawn(async move {
            // Runs until the limit ends or is replaced.
            while shared.temporary_limit.read(shared.now()) == Some((max_age, ends_at)) {
                tokio::select! {
                    () = shared.node.tasks.shutdown.cancelled() => return,
                    () = tokio::time::sleep(SWEEP_INTERVAL) => {}
                }
                let shared = Arc::clone(&shared);
                let _ = tokio::task::spawn_blocking(move || shared.remove_older_than(max_age)).await;
            }
        });
    }

    fn remove_older_than(&self, max_age: Duration) {
        let now = self.now();
        self.verdicts.remove_if(|entry| now.since(entry.verified_at) >= max_age);
    }
}
