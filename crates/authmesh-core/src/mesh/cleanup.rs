//! Frees the memory of expired and cleared entries. They are never served, but would otherwise stay until they are
//! evicted.
//!
//! A cleanup also renews the stamps of all other entries, so that they survive when the invalidation history forgets.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;

use crate::verify::verifier::{VerdictSource, VerifierState};

const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);
/// How often to check whether any node of the cluster has invalidated all verdicts (`AuthMesh::clear`).
const CLEAR_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What [`AuthMesh::cleanup`](crate::AuthMesh::cleanup) removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct CleanupCounts {
    /// Number of verdicts (cached results of token checks) that were removed.
    pub verdicts: usize,
    /// Number of entries that were removed from the generic cache.
    pub entries: usize,
}

/// Removes expired and invalidated entries from L1.
///
/// Invalidated verdicts and provider responses stay, because they show that a token was once valid: calls to the
/// provider for such tokens have reserved capacity, which a flood of invalid tokens cannot use up. With `is_cleared`
/// (after `AuthMesh::clear`), those verdicts are removed too.
pub(crate) async fn clean(shared: &Arc<VerifierState>, is_cleared: bool) -> CleanupCounts {
    let shared = Arc::clone(shared);
    // Scanning every entry would delay the requests on this thread.
    let work = tokio::task::spawn_blocking(move || {
        let clock = &shared.node.ports.clock;
        let now = clock.system().exactly();
        let verdicts = shared.verdicts.remove_if(|entry| {
            let is_current = entry.is_current(&shared);
            match &entry.source {
                _ if is_cleared && !is_current => true,
                VerdictSource::Provider(state) if !state.may_serve_stale(now.boot) => true,
                _ => entry.valid_until <= clock.correct_for(now, || entry.verdict.issuer()).wall,
            }
        });

        // Verdicts expire by the wall clock, but these entries by the monotonic clock.
        let entries = shared.caches.entries.remove_if(|entry| {
            let is_current = entry.is_current(&shared.node.validity);
            !entry.is_usable(now.boot) || !(is_current || entry.summary.holds_provider_responses)
        });
        CleanupCounts { verdicts, entries }
    });
    work.await.unwrap_or_default()
}

/// Cleans up every minute until the node stops, after many invalidations, and after all verdicts were cleared.
pub(crate) async fn keep_clean(shared: Arc<VerifierState>) {
    let invalidations = &shared.node.validity.invalidations;
    let mut clear_count = invalidations.clears();
    loop {
        let next_cleanup = Instant::now() + CLEANUP_INTERVAL;
        while Instant::now() < next_cleanup && invalidations.clears() == clear_count {
            tokio::select! {
                () = shared.node.tasks.shutdown.cancelled() => return,
                () = invalidations.renewal_due.notified() => break,
                () = tokio::time::sleep_until(next_cleanup.min(Instant::now() + CLEAR_POLL_INTERVAL)) => {}
            }
        }
        let previous_count = std::mem::replace(&mut clear_count, invalidations.clears());
        clean(&shared, clear_count != previous_count).await;
    }
}
