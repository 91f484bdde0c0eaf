//! Logs database errors, and keeps the latest for the health report until a probe succeeds.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::store::{Store, StoreError};

/// Each distinct error is logged at most once in this interval.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const MAX_LOGS_PER_INTERVAL: usize = 10;
/// How long a health report waits for a probe. After that, it shows the latest error.
const PROBE_WAIT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Failures {
    /// The latest error of a call that requests depend on. Only a successful probe clears it, because the success of
    /// one SQL statement says nothing about the others.
    latest: Mutex<Option<StoreError>>,
    /// The errors that were logged within [`LOG_INTERVAL`].
    logged: Mutex<Vec<(StoreError, Instant)>>,
    /// Locked while a probe runs.
    probe_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Failures {
    /// Logs an error without affecting the node's health. For calls that no request depends on, such as cleanup.
    pub(crate) fn log(&self, operation: &'static str, error: &StoreError) {
        if self.try_reserve_log(error) {
            tracing::warn!(target: "authmesh::tokens", operation, %error, "a call to the token records database failed");
        }
    }

    /// Logs and remembers the error of a call that requests depend on.
    pub(crate) fn record(&self, operation: &'static str, error: &StoreError) {
        self.log(operation, error);
        *self.latest.lock() = Some(error.clone());
    }

    fn try_reserve_log(&self, error: &StoreError) -> bool {
        let mut logged = self.logged.lock();
        logged.retain(|(_, at)| at.elapsed() < LOG_INTERVAL);
        let is_allowed = logged.len() < MAX_LOGS_PER_INTERVAL && logged.iter().all(|(other, _)| other != error);
        if is_allowed {
            logged.push((error.clone(), Instant::now()));
        }
        is_allowed
    }

    /// If a call has failed, probes the store, and returns the error unless the store works again.
    pub(crate) async fn probe_if_failed(self: &Arc<Self>, store: &Arc<dyn Store>) -> Option<StoreError> {
        self.latest.lock().as_ref()?;
        let this = Arc::clone(self);
        let store = Arc::clone(store);
        let probe = async {
            let guard = Arc::clone(&self.probe_lock).lock_owned().await;
            // In its own task, so that a slow probe still records its result.
            let task = tokio::spawn(async move {
                let result = store.probe().await;
                if let Err(error) = &result {
                    this.log("probe", error);
                }
                *this.latest.lock() = result.err();
                drop(guard);
            });
            task.await
        };
        drop(timeout(PROBE_WAIT, probe).await);
        self.latest.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_log_is_limited_for_each_interval() {
        let failures = Failures::default();
        let error = |n: usize| StoreError::Refused(n.to_string());
        for _ in 0..2 {
            assert!(failures.try_reserve_log(&error(0)));
            assert!(!failures.try_reserve_log(&error(0)));
            let others = (1..100).filter(|n| failures.try_reserve_log(&error(*n)));
            assert_eq!(others.count(), MAX_LOGS_PER_INTERVAL - 1);
            tokio::time::advance(LOG_INTERVAL).await;
        }
    }
}
