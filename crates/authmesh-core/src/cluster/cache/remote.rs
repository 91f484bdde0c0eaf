//! What the cache API needs beyond a [`Cache`]. Its clients load values themselves, so they must be able to tell a miss
//! from a failure, and to fill a key with a later request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use authmesh_proto::commit::InvalidationTarget;
use authmesh_proto::ident::{ChannelId, EntryName, Nonce, ScopeId};
use authmesh_proto::log::Head;
use authmesh_proto::write::ticket::{Ticket, is_undisturbed};
use authmesh_proto::write::{Delivery, LockReply, StoreReply};
use futures_util::future::try_join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::invalidate::Pacing;
use super::lock_guard::LockGuard;
use super::records::L2Lookup;
use super::{Cache, CacheState, CacheValue, PreparedValue};
use crate::cluster::l2::RedisState;
use crate::cluster::node::CatchUp;

/// What a key has.
#[derive(Debug)]
pub enum Lookup<V> {
    /// A value.
    Value(Arc<V>),
    /// A counter.
    Counter(i64),
    /// Neither. Contains the ticket for [`fill_with_ticket`].
    Absent(Vec<u8>),
    /// This node cannot tell, although Redis is not known to be down.
    Unknown,
}

/// Why [`fill_with_ticket`] has stored nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FillError {
    /// The bytes are not the ticket of a miss of this key.
    InvalidTicket,
    /// The key is held, has a value or a counter, or may have been invalidated since the miss.
    Refused,
    /// Redis has failed, so the value may also be stored. Another try may succeed.
    Failed,
}

/// Which nodes have a filled value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FillOutcome {
    /// All that share this node's L2.
    Stored,
    /// Only this node, because Redis is known to be down.
    Local,
}

/// A handle whose writes start at once, for a caller that takes a turn for each of them.
#[must_use]
pub fn without_pacing<V>(cache: Cache<V>) -> Cache<V> {
    let pacing = Pacing::Immediate;
    Cache { pacing, ..cache }
}

/// Counts a write that the server has refused.
pub fn count_refusal<V>(cache: &Cache<V>) {
    cache.shared.counters.refusals.add();
    cache.shared.node.pace.record_overload();
}

/// Gets the value or the counter of a key.
pub async fn look_up<V>(cache: &Cache<V>, key: &[u8]) -> Lookup<V>
where
    V: Serialize + DeserializeOwned + Send + Sync + 'static,
{
    let shared = &cache.shared;
    let name = match shared.lookup_l1(key, |entry, _| entry.value()) {
        Ok(value) => return Lookup::Value(value),
        Err(name) => name,
    };

    let captured = shared.capture();
    let ticket = Ticket::local(&name, shared.node.origin, captured.version);
    let ticket = match shared.find_in_l2::<V>(&name).await {
        Ok(value) => return Lookup::Value(value),
        Err(L2Lookup::OnHold) => Ticket::void(&name),
        Err(L2Lookup::Unknown | L2Lookup::Unavailable) if shared.has_only_l1(name.slot().channel) => {
            return Lookup::Absent(ticket.to_bytes());
        }
        Err(L2Lookup::Unknown | L2Lookup::Unavailable) => return Lookup::Unknown,
        Err(_) => ticket.with_positions(&captured.applied),
    };
    match shared.node.l2.read_counter(shared.counter_key(name)).await {
        Ok(Some(count)) => Lookup::Counter(count),
        Err(_) if !shared.has_only_l1(name.slot().channel) => Lookup::Unknown,
        Ok(None) | Err(_) => Lookup::Absent(ticket.to_bytes()),
    }
}

/// Whether [`look_up`] would return a value.
pub async fn has_value<V>(cache: &Cache<V>, key: &[u8]) -> bool
where
    V: Serialize + DeserializeOwned + Send + Sync + 'static,
{
    let name = cache.name(key);
    cache.cached(&name).is_some() || cache.shared.read_record(&name).await.has_fresh_record()
}

/// Stores a value that a client has loaded after the miss that returned `ticket`. It invalidates nothing.
///
/// # Errors
/// [`FillError`].
pub async fn fill_with_ticket<V>(
    cache: &Cache<V>,
    key: &[u8],
    ticket: &[u8],
    value: CacheValue<V>,
) -> Result<FillOutcome, FillError>
where
    V: Serialize + DeserializeOwned + Send + Sync + 'static,
{
    let shared = &cache.shared;
    let name = shared.name(key);
    let ticket = Ticket::from_bytes(ticket, &name).ok_or(FillError::InvalidTicket)?;
    let value = shared.prepare(value).map_err(|_| FillError::Failed)?;
    shared.count_write();
    if cache.cached(&name).is_some() {
        return Err(FillError::Refused);
    }
    shared.fill_with_ticket(name, &ticket, &value).await
}

impl CacheState {
    /// Whether no other node can get a value of this channel.
    fn has_only_l1(&self, channel: ChannelId) -> bool {
        !self.node.ports.has_log || self.node.l2.state(channel) == RedisState::Down
    }

    async fn fill_with_ticket(
        &self,
        name: EntryName,
        ticket: &Ticket,
        value: &PreparedValue,
    ) -> Result<FillOutcome, FillError> {
        let node = &self.node;
        let version = self.history().version();
        let (lookup, counter) = tokio::join!(self.read_record(&name), node.l2.read_counter(self.counter_key(name)));
        if lookup.has_fresh_record() || matches!(lookup, L2Lookup::OnHold) || matches!(counter, Ok(Some(_))) {
            return Err(FillError::Refused);
        }

        let channels = value.tags.iter().map(|tag| tag.slot().channel);
        let channels: BTreeSet<ChannelId> = channels.chain([name.slot().channel]).collect();
        if channels.iter().any(|channel| self.has_only_l1(*channel)) {
            let version = ticket.version_at(node.origin).ok_or(FillError::Refused)?;
            let is_kept = self.keep_in_l1(&name, version, value).is_current(&node.validity);
            let filled = if node.ports.has_log {
                FillOutcome::Local
            } else {
                FillOutcome::Stored
            };
            return is_kept.then_some(filled).ok_or(FillError::Refused);
        }

        // Otherwise the logs may lack an invalidation.
        if CatchUp::begin(node)
            .find_lagging_channel(&name, &value.tags)
            .await
            .is_some()
        {
            return Err(FillError::Refused);
        }
        let is_readable =
            |channel: &ChannelId| node.l2.state(*channel) < RedisState::Failing && node.machine().trusts_log(*channel);
        if counter.is_err() || !node.coherence().is_coherent() || !channels.iter().all(is_readable) {
            return Err(FillError::Failed);
        }

        let fill = TicketFill {
            shared: self,
            name,
            ticket,
            value,
        };
        match fill.store(lookup, channels).await? {
            StoreReply::Stored => {
                self.keep_in_l1(&name, version, value);
                Ok(FillOutcome::Stored)
            }
            StoreReply::Refused => Err(FillError::Refused),
            StoreReply::Failed => Err(FillError::Failed),
        }
    }
}

struct TicketFill<'a> {
    shared: &'a CacheState,
    name: EntryName,
    ticket: &'a Ticket,
    value: &'a PreparedValue,
}

impl TicketFill<'_> {
    /// Each way to store depends on something that a later invalidation of the key would change: the old record, the
    /// head or the lock. Readers check the tags.
    async fn store<T>(&self, lookup: L2Lookup<T>, channels: BTreeSet<ChannelId>) -> Result<StoreReply, FillError> {
        let Self { shared, name, .. } = *self;
        let old_record = match lookup {
            L2Lookup::Valid(_, bytes) | L2Lookup::Void(bytes) | L2Lookup::Unproven(bytes) => Some(bytes),
            L2Lookup::Unknown | L2Lookup::Unavailable => return Err(FillError::Failed),
            L2Lookup::Ending(..) | L2Lookup::OnHold | L2Lookup::Nothing => None,
        };

        let heads = try_join_all(channels.iter().map(|channel| self.undisturbed_head(*channel))).await?;
        let heads: BTreeMap<ChannelId, Head> = channels.into_iter().zip(heads).collect();
        let head = heads[&name.slot().channel];
        let position_of = |tag: ScopeId| heads.get(&tag.slot().channel).map(|head| (head.epoch(), head.position));
        let seal = || shared.seal(&name, head.place(), position_of, self.value);

        let l2 = &shared.node.l2;
        if let Some(old_record) = old_record {
            return Ok(l2.replace(name, old_record, seal()).await);
        }
        let nonce = Nonce(shared.node.random());
        let lock = LockGuard::new(&shared.node, name, nonce);
        let reply = match l2
            .store_or_lock(name, nonce, Some((head, seal())), Delivery::InLog)
            .await
        {
            LockReply::Stored => StoreReply::Stored,
            LockReply::Locked(_) => {
                self.undisturbed_head(name.slot().channel).await?;
                l2.store(name, nonce, seal()).await
            }
            LockReply::Busy | LockReply::OnHold => StoreReply::Refused,
            LockReply::Failed => StoreReply::Failed,
        };
        lock.dismiss();
        Ok(reply)
    }

    /// The head of a channel's log, if nothing since the miss can have invalidated the value.
    async fn undisturbed_head(&self, channel: ChannelId) -> Result<Head, FillError> {
        let start = self.ticket.start(channel).ok_or(FillError::Refused)?;
        let slice = self
            .shared
            .node
            .read_log(channel, start)
            .await
            .ok_or(FillError::Failed)?;

        let tags = self.value.tags.iter().copied().map(InvalidationTarget::Tag);
        let targets = Vec::from_iter(tags.chain([InvalidationTarget::Entry(self.name)]));
        let head = slice
            .head
            .filter(|head| is_undisturbed(start, &slice.entries, head, &targets));
        head.ok_or(FillError::Refused)
    }
}
