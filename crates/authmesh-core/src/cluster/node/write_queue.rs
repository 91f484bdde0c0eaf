//! The revocations that wait to be written to the snapshot file. Without Redis, a call that revokes waits for that
//! write.

use std::sync::atomic::{AtomicBool, Ordering};

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::statement::{Revocation, StatementBody};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

/// The queue between the callers that revoke and the task that writes the snapshot.
#[derive(Debug, Default)]
pub(crate) struct WriteQueue {
    is_enabled: AtomicBool,
    queue: Mutex<Batch>,
    added: Notify,
    /// The number of the last batch that the writer has finished, with or without success.
    last_finished: watch::Sender<u64>,
}

/// Revocations that share one write.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) revocations: Vec<Revocation>,
    /// The number of additions to the queue so far. A finished batch covers all batches with lower numbers.
    number: u64,
}

/// Waits for the write of the revocations that were queued before its creation.
#[derive(Debug)]
pub(crate) struct PendingWrite {
    /// The number of the batch to wait for.
    number: u64,
    last_finished: watch::Receiver<u64>,
}

/// A `Revocation` can also invalidate a cache tag. Those are left out, since the caches do not survive a restart.
pub(crate) fn belongs_in_snapshot(revocation: &Revocation) -> bool {
    revocation.kind != ScopeKind::Tag
}

impl WriteQueue {
    /// Queues revocations from now on. The caller must run the task that writes them.
    pub(crate) fn enable(&self) {
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    /// Copies the revocations that belong in the snapshot out of a list of revocations and cache invalidations. Returns
    /// an empty list unless the queue is enabled.
    pub(super) fn select(&self, bodies: &[StatementBody]) -> Vec<Revocation> {
        if !self.is_enabled.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let revocations = bodies.iter().filter_map(|body| match body {
            StatementBody::Revocation(revocation) if belongs_in_snapshot(revocation) => Some(revocation.clone()),
            _ => None,
        });
        revocations.collect()
    }

    /// Queues revocations that this node has applied. Returns the batch number to wait for. `None` if there are none.
    pub(super) fn add(&self, revocations: Vec<Revocation>) -> Option<u64> {
        if revocations.is_empty() {
            return None;
        }
        let mut queue = self.queue.lock();
        queue.revocations.extend(revocations);
        queue.number += 1;
        self.added.notify_one();
        Some(queue.number)
    }

    pub(super) fn pending_write(&self, number: u64) -> PendingWrite {
        let last_finished = self.last_finished.subscribe();
        PendingWrite { number, last_finished }
    }

    /// A handle to wait until everything that is queued now has been written.
    pub(crate) fn last_write(&self) -> PendingWrite {
        self.pending_write(self.queue.lock().number)
    }

    /// Resolves when revocations were queued. Cancel safe.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }

    pub(crate) fn take(&self) -> Batch {
        let mut queue = self.queue.lock();
        Batch {
            revocations: std::mem::take(&mut queue.revocations),
            number: queue.number,
        }
    }

    pub(crate) fn finish(&self, batch: &Batch) {
        self.last_finished.send_replace(batch.number);
    }
}

impl PendingWrite {
    /// `false`: the write has not ended by the deadline. Cancel safe.
    pub(crate) async fn wait(&mut self, deadline: Instant) -> bool {
        let write = self.last_finished.wait_for(|number| *number >= self.number);
        matches!(timeout_at(deadline, write).await, Ok(Ok(_)))
    }
}
