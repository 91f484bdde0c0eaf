//! Re-encrypts the revocation tables with the first key of the key ring when the ring changes, so that the other keys
//! can be removed.
//!
//! A running node has every revocation, so it can re-encrypt even elements whose key was removed. Committing them again
//! would push other entries out of the log. An element's digest alone is not trusted, because it needs only the naming
//! key, which a thief of an old key ring still has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::{KeyRing, Kind, RetiredKeys, SealKeyId, key_of};
use authmesh_proto::ident::ChannelId;
use authmesh_proto::lifetimes;
use authmesh_proto::log::{LogEntry, Payload};
use authmesh_proto::log_reader::OpenedPayload;
use authmesh_proto::revocations::element_digest;
use authmesh_proto::statement::{Revocation, RevocationKey};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Node;
use super::codec::UnreadableRevocation;
use super::redis_call::call_redis;
use crate::ports::StoredRevocation;

const RESEAL_BATCH_SIZE: usize = 128;
/// The size of one channel's table at the default limit of 1,000,000 revocations in total. After re-encrypting such a
/// table, the node pauses for a whole audit period.
const FULL_TABLE_LEN: u32 = 16_000;
/// The pause after a small table is the audit period divided by this.
const MIN_PAUSE_DIVISOR: u32 = 100;

/// A node that loads a table also reads the log-only entries from up to ten minutes before the log's current epoch
/// began. One minute is added for clock skew.
const LOG_ONLY_READ_WINDOW: Duration = Duration::from_secs(11 * 60);

#[derive(Debug, Default)]
pub(super) struct Rotation {
    state: Mutex<RotationState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct RotationState {
    retired_keys: RetiredKeys<SealKeyId>,
    /// Channels whose tables have elements to encrypt again.
    outdated: BTreeSet<ChannelId>,
    /// Channels whose tables this node cannot read, with the key that it lacks. `None`: a newer version wrote them.
    unreadable: BTreeMap<ChannelId, Option<SealKeyId>>,
}

impl RotationState {
    /// Removes and returns the next outdated channel after `last`, wrapping around.
    fn take_next_outdated(&mut self, last: ChannelId) -> Option<ChannelId> {
        let after_last = self.outdated.iter().find(|channel| **channel > last);
        let next = after_last.or(self.outdated.first()).copied()?;
        self.outdated.remove(&next);
        Some(next)
    }
}

impl Node {
    /// Switches to the encryption keys of `ring`. Returns `false` and changes nothing if the naming key differs.
    pub(crate) fn set_key_ring(&self, ring: &KeyRing) -> bool {
        let mut state = self.rotation.state.lock();
        let old_keys: Vec<SealKeyId> = self.codec.sealer().key_ids().collect();
        if !self.codec.set_ring(ring) {
            return false;
        }

        let new_keys: Vec<SealKeyId> = ring.key_ids().collect();
        if state.retired_keys.on_ring_changed(&old_keys, &new_keys) {
            state.outdated.extend(ChannelId::all());
            self.rotation.changed.notify_one();
        }
        true
    }

    /// Whether this key was removed from the ring since the node started.
    pub(crate) fn has_removed(&self, key: SealKeyId) -> bool {
        self.rotation.state.lock().retired_keys.contains(&key) && !self.codec.sealer().key_ids().any(|id| id == key)
    }

    /// Queues the table for re-encryption if needed. `other_keys` are its elements' keys, except the ring's first key.
    pub(super) fn on_table_read(&self, channel: ChannelId, other_keys: &BTreeSet<SealKeyId>) {
        let mut state = self.rotation.state.lock();
        state.unreadable.remove(&channel);

        let ring_keys: Vec<SealKeyId> = self.codec.sealer().key_ids().collect();
        let has_old_key = other_keys
            .iter()
            .any(|key| state.retired_keys.is_old(key, &ring_keys, self.was_coherent()));
        if has_old_key && state.outdated.insert(channel) {
            self.rotation.changed.notify_one();
        }
    }

    /// Records that a table has an element that this node can neither decrypt nor match to a revocation that it has.
    pub(super) fn on_table_unreadable(&self, channel: ChannelId, key: Option<SealKeyId>) {
        self.rotation.state.lock().unreadable.insert(channel, key);
        // The element proves that revocations exist, so the node must not start to serve without them.
        self.machine().expect_revocations();
    }

    /// Why this node cannot decrypt the revocations in Redis, and how to fix that.
    pub(crate) fn decryption_error(&self) -> Option<String> {
        let state = self.rotation.state.lock();
        let key = state.unreadable.values().max()?;
        Some(match key {
            Some(key) => format!(
                "revocations in Redis are encrypted with the key {key}, which is not in this node's key ring: give \
                 this node the key ring of the other nodes, or put the key back until `authmesh keyring status` \
                 reports it as removable"
            ),
            None => "revocations in Redis were written by a newer version of authmesh: upgrade this node".to_owned(),
        })
    }

    /// Decrypts an element of a channel's table.
    pub(super) fn read_revocation(
        &self,
        channel: ChannelId,
        stored: &StoredRevocation,
    ) -> Result<Revocation, UnreadableRevocation> {
        let opened = self.codec.open_revocation(channel, stored);
        opened.or_else(|error| match error {
            UnreadableRevocation::Foreign(_) => self.reconstruct_revocation(channel, stored).ok_or(error),
            UnreadableRevocation::Garbage => Err(error),
        })
    }

    /// Reconstructs an undecryptable element from a local revocation that covers it. The element's digest, which only
    /// needs the naming key, confirms everything but the note of who revoked and why.
    fn reconstruct_revocation(&self, channel: ChannelId, stored: &StoredRevocation) -> Option<Revocation> {
        // The revocation's key, cutoff and hour of expiry are not encrypted.
        let id = RevocationKey::from_field(&stored.field).filter(|id| id.scope.slot().channel == channel)?;
        let expires = stored.hour.checked_mul(3600)?;
        let local_revocation = self
            .revocations()
            .of_scope(id.scope)
            .find(|revocation| revocation.key == id)?;

        let covers = local_revocation.not_before >= stored.not_before() && local_revocation.expires >= expires;
        let revocation = Revocation {
            not_before: stored.not_before(),
            expires,
            ..local_revocation
        };
        (covers && element_digest(&self.codec.namer, &revocation) == stored.digest).then_some(revocation)
    }
}

/// Re-encrypts the tables whenever the key ring changes, until the node shuts down.
pub(crate) async fn reencrypt_on_key_change(node: Arc<Node>) {
    tokio::select! {
        () = node.tasks.shutdown.cancelled() => {}
        () = reencrypt_tables(&node) => {}
    }
}

async fn reencrypt_tables(node: &Node) {
    let period = node.machine().config().log_reader.audit_period;
    // Each node starts with a different channel, to share the work.
    let mut last_channel = ChannelId::all().nth(usize::from(node.origin.0[0]) % 64);
    loop {
        node.rotation.changed.notified().await;
        // Give the other nodes time to load the same key ring.
        tokio::time::sleep(period).await;

        while let Some(channel) = last_channel.and_then(|last| node.rotation.state.lock().take_next_outdated(last)) {
            last_channel = Some(channel);
            let pause = match reencrypt_table(node, channel).await {
                Some(table_len) => pause_after(table_len, period),
                None => {
                    node.rotation.state.lock().outdated.insert(channel);
                    period
                }
            };
            tokio::time::sleep(pause).await;
        }
    }
}

/// Limits the load on Redis, which grows with the size of a table. The duration of the read is no measure of that load,
/// because it includes the network's latency and this node's wait for a CPU.
fn pause_after(table_len: usize, audit_period: Duration) -> Duration {
    let table_len = u32::try_from(table_len).unwrap_or(u32::MAX);
    let pause = (audit_period / FULL_TABLE_LEN).saturating_mul(table_len);
    pause.clamp(audit_period / MIN_PAUSE_DIVISOR, audit_period)
}

/// Re-encrypts a table's elements with the ring's first key. Returns the number of elements in the table, or `None` if
/// a call failed or an element has to be retried later.
async fn reencrypt_table(node: &Node, channel: ChannelId) -> Option<usize> {
    // Unlike `load`, `load_unproven` also works while Redis rejects writes.
    let (table, _) = call_redis(node, "load", node.ports.log.load_unproven(channel, None)).await?;
    let table_len = table.marks.len();
    let current_key = node.codec.sealer().key_ids().next();
    let mut outdated = table.marks;
    outdated.retain(|stored| key_of(Kind::Revocation, &stored.sealed).ok() != current_key);

    // If a lifetime guarantee cannot be read, the table is retried later. Other unreadable elements are skipped.
    let guarantee_scope = lifetimes::scope(&node.codec.namer);
    let needs_retry = outdated.iter().any(|stored| {
        stored.field.starts_with(guarantee_scope.as_bytes()) && node.read_revocation(channel, stored).is_err()
    });

    reencrypt_elements(node, channel, outdated).await?;

    let log_only = table.bare;
    let has_old_key = log_only
        .iter()
        .any(|entry| key_of_log_only(entry).is_some_and(|key| Some(key) != current_key));
    if has_old_key {
        retire_log_only_entries(node, channel, log_only);
    }
    (!needs_retry).then_some(table_len)
}

/// Replaces the readable elements of `outdated` in Redis, in batches. Returns `None` if a call failed.
async fn reencrypt_elements(node: &Node, channel: ChannelId, mut outdated: Vec<StoredRevocation>) -> Option<()> {
    let mut count = 0;
    while !outdated.is_empty() {
        let rest = outdated.split_off(outdated.len().min(RESEAL_BATCH_SIZE));
        let elements: Vec<_> = outdated
            .into_iter()
            .filter_map(|stored| {
                let sealed = node
                    .codec
                    .seal_revocation(&node.read_revocation(channel, &stored).ok()?)
                    .sealed;
                Some((stored, sealed))
            })
            .collect();
        if !elements.is_empty() {
            count += elements.len();
            call_redis(node, "reseal", node.ports.log.reseal(channel, elements)).await?;
        }
        outdated = rest;
    }

    if count > 0 {
        tracing::debug!(target: "authmesh::node::rotation", %channel, count, "re-encrypted revocations with the current key");
    }
    Some(())
}

/// The encryption key of a log-only entry. Such an entry is written while the channel's hash slot migrates.
pub(super) fn key_of_log_only(entry: &LogEntry) -> Option<SealKeyId> {
    match &entry.payload {
        Payload::Bare(sealed) => key_of(Kind::Statement, sealed).ok(),
        _ => None,
    }
}

/// Makes the old key of log-only entries unnecessary, since a log cannot be re-encrypted. Invalidating the channel
/// starts a new epoch, after which no node reads these entries. If they are too recent, the next audit retries.
fn retire_log_only_entries(node: &Node, channel: ChannelId, entries: Vec<LogEntry>) {
    let newest = entries.iter().map(|entry| entry.head.position.id.millis).max();
    let age = newest.map(|at| Duration::from_secs(node.now().wall).saturating_sub(Duration::from_millis(at)));
    // A new epoch would hide an entry that this node cannot decrypt, and so could lose a revocation.
    let is_readable = |entry| !matches!(node.codec.open_entry(entry).payload, OpenedPayload::Refused(_));
    if age > Some(LOG_ONLY_READ_WINDOW) && entries.into_iter().all(is_readable) {
        node.invalidate_channel(channel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_table() {
        let pauses = [0, 1_600, 16_000, usize::MAX].map(|len| pause_after(len, Duration::from_secs(5)).as_millis());
        assert_eq!(pauses, [50, 500, 5_000, 5_000]);
    }
}
