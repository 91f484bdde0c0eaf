//! Remembers used DPoP proofs, to detect replays on this node.
//!
//! The cache contains only valid proofs, and never drops a proof that could still be accepted. When it is full, it
//! rejects new proofs. If the clock is set back, dropped proofs could pass again, so it also rejects every proof that
//! is no newer than the newest dropped one.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use authmesh_proto::time::{Moment, Now, Unix};
use parking_lot::Mutex;

use crate::verify::policy::ProofMemory;

const SHARDS: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplayError {
    /// The proof was used before, or is too old to rule that out.
    Replayed,
    /// The per-key limit or the total limit is reached.
    Full {
        /// When there may be room again.
        retry_after: Duration,
    },
}

/// The used DPoP proofs, sharded by the client's key. Each shard has its own lock.
#[derive(Debug)]
pub(crate) struct ReplayCache {
    limits: ProofMemory,
    /// How long to remember a proof, in nanoseconds: as long as it could be accepted.
    retention: AtomicU64,
    /// The number of proofs in all shards.
    total: AtomicUsize,
    shards: [Mutex<ProofShard>; SHARDS],
}

/// Two batches of proofs. The older one is dropped when all of its proofs have been there for at least `retention`.
#[derive(Debug, Default)]
struct ProofShard {
    young: Batch,
    old: Batch,
    /// When `young` began, by the monotonic clock.
    young_since: Moment,
    /// The highest `iat` of the dropped proofs.
    newest_dropped: Option<Unix>,
}

#[derive(Debug, Default)]
struct Batch {
    /// The IDs of the proofs, by the first 16 bytes of the thumbprint of the client's public key.
    by_key: HashMap<[u8; 16], HashSet<[u8; 16]>>,
    proof_count: usize,
    newest_iat: Option<Unix>,
}

impl ReplayCache {
    pub(crate) fn new(limits: ProofMemory) -> Self {
        Self {
            limits,
            retention: AtomicU64::new(0),
            total: AtomicUsize::new(0),
            shards: std::array::from_fn(|_| Mutex::default()),
        }
    }

    /// Remembers proofs for at least this time.
    pub(crate) fn keep_for(&self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.retention.fetch_max(nanos, Ordering::AcqRel);
    }

    /// Records the proof with the ID `proof`, or fails if it was already used.
    pub(super) fn add(&self, jkt: &[u8; 32], proof: [u8; 16], issued_at: Unix, now: Now) -> Result<(), ReplayError> {
        let retention = Duration::from_nanos(self.retention.load(Ordering::Acquire));
        let mut client_key = [0; 16];
        client_key.copy_from_slice(&jkt[..16]);
        if self.total.load(Ordering::Acquire) >= self.limits.proofs {
            // A shard rotates only when it is used, so idle shards may still count expired proofs.
            for shard in &self.shards {
                self.rotate(&mut shard.lock(), retention, now.boot);
            }
        }
        let mut shard = self.shards[usize::from(jkt[31]) % SHARDS].lock();
        self.rotate(&mut shard, retention, now.boot);
        let is_too_old = shard.newest_dropped.is_some_and(|dropped| issued_at <= dropped);
        if is_too_old || shard.contains(&client_key, &proof) {
            return Err(ReplayError::Replayed);
        }
        let time_left = retention.saturating_sub(now.boot.since(shard.young_since));
        let retry_after = time_left.max(Duration::from_secs(1));
        let full_error = ReplayError::Full { retry_after };
        if shard.count_for_key(&client_key) >= self.limits.of_one_key {
            return Err(full_error);
        }
        // Counted first, so that the shards together never exceed the limit.
        self.total
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |count| {
                (count < self.limits.proofs).then_some(count + 1)
            })
            .map_err(|_| full_error)?;
        let young = &mut shard.young;
        young.by_key.entry(client_key).or_default().insert(proof);
        young.proof_count += 1;
        young.newest_iat = young.newest_iat.max(Some(issued_at));
        Ok(())
    }

    /// Once per `retention`, drops the old batch and makes the young one the old one.
    fn rotate(&self, shard: &mut ProofShard, retention: Duration, now: Moment) {
        let age = now.since(shard.young_since);
        if age < retention {
            return;
        }
        shard.young_since = now;
        let young = std::mem::take(&mut shard.young);
        self.drop_all(std::mem::replace(&mut shard.old, young), &mut shard.newest_dropped);
        // The shard was idle, or it would have rotated earlier. So the proofs of the former young batch were all
        // added in its first `retention`, and have expired too.
        if age >= retention.saturating_mul(2) {
            self.drop_all(std::mem::take(&mut shard.old), &mut shard.newest_dropped);
        }
    }

    fn drop_all(&self, batch: Batch, newest_dropped: &mut Option<Unix>) {
        *newest_dropped = (*newest_dropped).max(batch.newest_iat);
        self.total.fetch_sub(batch.proof_count, Ordering::AcqRel);
    }

    #[cfg(test)]
    pub(super) fn proof_count(&self) -> usize {
        self.total.load(Ordering::Acquire)
    }
}

impl ProofShard {
    fn contains(&self, key: &[u8; 16], proof: &[u8; 16]) -> bool {
        let is_in = |batch: &Batch| batch.by_key.get(key).is_some_and(|proofs| proofs.contains(proof));
        is_in(&self.young) || is_in(&self.old)
    }

    fn count_for_key(&self, key: &[u8; 16]) -> usize {
        let count = |batch: &Batch| batch.by_key.get(key).map_or(0, HashSet::len);
        count(&self.young) + count(&self.old)
    }
}
