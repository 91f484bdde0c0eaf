//! Replaces a key's value on every node, and finds out whether the other nodes have got the new one.

use std::time::Duration;

use authmesh_proto::fill::FillConfig;
use authmesh_proto::ident::{ChannelId, EntryName, Epoch, Nonce};
use authmesh_proto::statement::StatementBody;
use serde::Serialize;
use tokio::time::Instant;

use super::lock_guard::LockGuard;
use super::{Cache, CacheState, CacheValue, FillCapture, PreparedValue};
use crate::base::error::{CacheError, RevokeError};
use crate::cluster::node::{COMMIT_WAIT, CatchUp, any_name_in};
use crate::ports::{BoxFuture, LeaseOutcome, PortError};

const LOCK_TTL: Duration = FillConfig::DEFAULT.lock_ttl;

/// What became of an inserted value. The old value is invalidated in every case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InsertOutcome {
    /// The value is stored for all nodes that share this node's L2.
    Stored,
    /// A concurrent write has replaced the value, or holds its key.
    Superseded,
    /// Only this node has the value, because Redis is known to be down, fails for a tag, or takes no such value.
    Local,
    /// The other nodes may lack the value, although Redis is not known to be down. Another try may succeed.
    Failed,
}

/// Like [`Cache::insert`], and also says what became of the value.
///
/// # Errors
/// As [`Cache::insert`].
pub async fn insert_with_outcome<V: Serialize + Send + Sync + 'static>(
    cache: &Cache<V>,
    key: &[u8],
    value: CacheValue<V>,
) -> Result<InsertOutcome, CacheError<()>> {
    let shared = &cache.shared;
    let value = shared.prepare(value).map_err(CacheError::Encode)?;
    shared.count_write();
    let outcome = shared.insert(shared.name(key), &value).await;
    outcome.map_err(CacheError::Statement)
}

/// What an insert has achieved in L2.
#[derive(Clone, Copy, PartialEq, Eq)]
enum L2Write {
    Stored,
    /// L2 has another value, or another writer has the lock or has removed ours.
    Taken,
    /// The key's source is being written, so this value may be outdated.
    OnHold,
    Failed,
}

impl FillCapture {
    fn epoch_of(&self, name: &EntryName) -> Option<Epoch> {
        self.applied[name.slot().channel.index()].map(|(epoch, _)| epoch)
    }
}

impl CacheState {
    async fn insert(&self, name: EntryName, value: &PreparedValue) -> Result<InsertOutcome, RevokeError> {
        let node = &self.node;
        let deadline = Instant::now() + COMMIT_WAIT;
        let is_in_log = self.invalidate_through_log(name, deadline).await?;
        // Another node's earlier invalidation must not delete the new value either.
        let mut catch_up = CatchUp::begin(node).with_search_deadline(deadline);
        let lagging_channel = catch_up.find_lagging_channel(&name, &value.tags).await;

        let captured = self.capture();
        let written = self.write_to_l2(name, &captured, value, is_in_log).await;
        // Before the invalidation is in the log, L2 may still have the old value or the lock of its load.
        if written == L2Write::OnHold || (written == L2Write::Taken && is_in_log) {
            return Ok(InsertOutcome::Superseded);
        }
        self.keep_in_l1(&name, captured.version, value);

        let is_stored = written == L2Write::Stored && is_in_log;
        if !node.ports.has_log || (is_stored && lagging_channel.is_none()) {
            return Ok(InsertOutcome::Stored);
        }
        if !self.namespace.l2 || (is_in_log && !value.fits_l2()) {
            return Ok(InsertOutcome::Local);
        }

        self.counters.unshared.add();
        let is_outage = match lagging_channel {
            // The key's shard has done its part, but no other node can use the value while a tag's shard fails.
            Some(channel) if is_stored => !self.has_readable_log(channel).await,
            _ => node.is_redis_down(name.slot().channel),
        };
        Ok(if is_outage {
            InsertOutcome::Local
        } else {
            InsertOutcome::Failed
        })
    }

    async fn has_readable_log(&self, channel: ChannelId) -> bool {
        let node = &self.node;
        let name = any_name_in(channel);
        let read = node.ports.store.read(name);
        !node.is_redis_down(channel) && node.call_l2_unless_down("read", name, read).await.is_some()
    }

    /// Returns whether the invalidation has reached the log in time. Its commit deletes the value that L2 has then.
    async fn invalidate_through_log(&self, name: EntryName, deadline: Instant) -> Result<bool, RevokeError> {
        let node = &self.node;
        let mut invalidation = node.submit_data_invalidation(StatementBody::KeyInvalidation(name))?;
        if node.await_commit(&mut invalidation, deadline).await {
            node.await_log_entry(&mut invalidation, deadline).await;
        }
        Ok(invalidation.is_in_log())
    }

    async fn write_to_l2(
        &self,
        name: EntryName,
        captured: &FillCapture,
        value: &PreparedValue,
        is_in_log: bool,
    ) -> L2Write {
        let node = &self.node;
        if !self.namespace.l2 {
            return L2Write::Failed;
        }

        let nonce = Nonce(node.random());
        let guard = LockGuard::new(node, name, nonce);
        let lock_expiry = Instant::now() + LOCK_TTL;
        let request = self.store_or_lock(name, nonce, captured, value);
        // The commit has shown that this shard responds, whichever call has timed out meanwhile.
        let response = if is_in_log {
            node.call_l2("lease", name, request).await
        } else {
            node.call_l2_if_responsive("lease", name, request).await
        };

        let written = match response {
            Some(None) => L2Write::Stored,
            // The value records log positions, which are only comparable within one epoch. It is also bound to the L2
            // generation, whose change outdates all L2 values of the channel.
            Some(Some(LeaseOutcome::Taken(epoch, l2_generation))) if captured.epoch_of(&name) == Some(epoch) => {
                let record = self.seal_loaded(&name, (epoch, l2_generation), captured, value);
                match self.store(name, nonce, record, value.lifespan.usable_for).await {
                    Some(true) => L2Write::Stored,
                    // On a node without CPU time, the lock can expire although no other writer exists.
                    Some(false) if Instant::now() < lock_expiry => L2Write::Taken,
                    Some(false) | None => L2Write::Failed,
                }
            }
            // L2 is in another epoch than this node. Fills must not wait for the lock.
            Some(Some(LeaseOutcome::Taken(..))) => {
                node.release_lock(name, nonce).await;
                L2Write::Failed
            }
            Some(Some(LeaseOutcome::Present | LeaseOutcome::Held(_))) => L2Write::Taken,
            Some(Some(LeaseOutcome::OnHold)) => L2Write::OnHold,
            Some(Some(LeaseOutcome::NoLog)) | None => L2Write::Failed,
        };
        guard.dismiss();
        written
    }

    /// Requests the lock. The result is `None` if L2 has stored the value at once.
    fn store_or_lock(
        &self,
        name: EntryName,
        nonce: Nonce,
        captured: &FillCapture,
        value: &PreparedValue,
    ) -> BoxFuture<'_, Result<Option<LeaseOutcome>, PortError>> {
        let store = &self.node.ports.store;
        let head = self.node.machine().log_reader().watermark(name.slot().channel);
        let head = head.filter(|head| captured.epoch_of(&name) == Some(head.epoch()));
        let record = head.and_then(|head| self.seal_loaded(&name, head.place(), captured, value));

        match head.zip(record) {
            Some((head, record)) => {
                store.store_or_lease(name, head, record, value.lifespan.usable_for, nonce, LOCK_TTL)
            }
            None => Box::pin(async move { store.lease(name, nonce, None, LOCK_TTL).await.map(Some) }),
        }
    }
}
