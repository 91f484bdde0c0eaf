//! In-memory implementations of all [`ports`](crate::ports) except `TokenSource`.
//!
//! [`Cluster`] replaces Redis for the nodes of one process: it has the log, notifications, L2 and registrations of
//! members. It stores the same encrypted bytes, and can simulate the failures of Redis. [`Hub`] is the network between
//! the nodes.

mod channel;
mod fixed;
mod hub;
mod keys;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::ident::{
    CHANNELS, ChannelId, EntryName, Epoch, Nonce, Origin, Position, ScopeId, ServerId, StreamId,
};
use authmesh_proto::log::{LogEntry, MAX_PAYLOAD, Payload};
use authmesh_proto::revocations::Digests;
use authmesh_proto::time::Moment;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{broadcast, watch};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::BroadcastStream;

use self::channel::Channel;
use self::values::Values;
use crate::clock::SystemClock;
use crate::ports::{
    BoxFuture, Bus, BusEvent, BusStream, Clock, Commit, CommitResponse, CounterAccess, CounterKey, HoldOutcome,
    LeaseOutcome, Log, LogHeads, LogSlice, LogStamp, MAX_STATS_BYTES, MemberEntry, Members, PortError, Store,
    StoreRead, StoredRevocation, StoredTable,
};

pub use fixed::FixedKeys;
pub use hub::{Hub, HubGossip};
pub use keys::MemoryKeys;

/// A subscriber that falls behind by more notifications than this loses the oldest ones.
const NOTIFICATION_QUEUE_LEN: usize = 4096;

const MAX_MEMBER_ID_BYTES: usize = 32;
const STATISTICS_TTL: Duration = Duration::from_secs(90);
/// A short log is enough for a single node, which reads its own statements at once.
const SINGLE_NODE_LOG_LEN: usize = 256;

/// Limits of an in-memory [`Cluster`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The length of a channel's log. Older entries are trimmed. Default: 4,096.
    pub log_entries: usize,
    /// The maximum number of L2 values and counters in all channels. At the limit, values are evicted before counters,
    /// locks and holds, in order of expiry. Default: 262,144.
    pub values: usize,
    /// The maximum number of members. Default: 1,024.
    pub members: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            log_entries: 4096,
            values: 262_144,
            members: 1024,
        }
    }
}

/// An in-memory cluster. Clones share it.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

struct Inner {
    limits: Limits,
    /// Returns how many bytes the L2 values may currently use.
    max_value_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
    clock: Arc<dyn Clock>,
    state: Mutex<ClusterState>,
    /// Pub/sub messages with their recipient: `None` for a log entry, `Some` for a notice to one member.
    notifications: broadcast::Sender<(Option<Origin>, Vec<u8>)>,
    /// Incremented when a fill lock may have ended, to wake the callers of [`Store::gone`].
    lock_changes: watch::Sender<u64>,
}

struct ClusterState {
    is_up: bool,
    accepts_commits: bool,
    channels: Vec<Channel>,
    /// The encrypted registrations, by member ID.
    members: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Each member's statistics, with their expiry.
    statistics: BTreeMap<Vec<u8>, (Vec<u8>, Moment)>,
    /// The time part of the last log entry's ID, which imitates a Redis stream ID. It rises by one for each log entry.
    last_id_millis: u64,
}

impl Cluster {
    /// An empty cluster with the default limits and the machine's clock.
    #[must_use]
    pub fn new() -> Self {
        Self::with(Limits::default(), Arc::new(SystemClock))
    }

    /// An empty cluster.
    #[must_use]
    pub fn with(limits: Limits, clock: Arc<dyn Clock>) -> Self {
        Self::build(limits, clock, Box::new(|| u64::MAX), false)
    }

    /// The backend for a single node without a cluster. Its L2 values may use as many bytes as `value_bytes` currently
    /// returns; those that expire first are evicted. It stores no revocations, because the node already has them.
    /// [`Cluster::lose_newest`] only drops log entries, without undoing their effects.
    #[must_use]
    pub fn single_node(clock: Arc<dyn Clock>, value_bytes: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        let limits = Limits {
            log_entries: SINGLE_NODE_LOG_LEN,
            ..Limits::default()
        };
        Self::build(limits, clock, Box::new(value_bytes), true)
    }

    fn build(
        limits: Limits,
        clock: Arc<dyn Clock>,
        max_value_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
        is_single_node: bool,
    ) -> Self {
        Self(Arc::new(Inner {
            limits,
            max_value_bytes,
            clock,
            state: Mutex::new(ClusterState {
                is_up: true,
                accepts_commits: true,
                channels: (0..CHANNELS).map(|_| Channel::new(is_single_node)).collect(),
                members: BTreeMap::new(),
                statistics: BTreeMap::new(),
                last_id_millis: 0,
            }),
            notifications: broadcast::Sender::new(NOTIFICATION_QUEUE_LEN),
            lock_changes: watch::Sender::new(0),
        }))
    }

    /// Sets whether the cluster is up: `false` starts an outage, and `true` ends it. During an outage, all calls fail
    /// with [`PortError::Unavailable`], and there are no notifications. The data is kept.
    pub fn set_available(&self, up: bool) {
        self.state().is_up = up;
    }

    /// Sets whether the cluster accepts commits. If not, it is like a primary without its replicas or with a full disk:
    /// L2 still works, but the reads that prove a node coherent fail, because the log may lack revocations.
    pub fn set_accepts_commits(&self, takes: bool) {
        self.state().accepts_commits = takes;
    }

    /// Removes all data, like `FLUSHALL`.
    pub fn wipe(&self) {
        let mut state = self.state();
        for channel in &mut state.channels {
            *channel = Channel::new(channel.is_single_node);
        }
        state.members.clear();
        state.statistics.clear();
        drop(state);
        self.wake_lock_waiters();
    }

    /// Undoes the newest `entries` log entries of a channel, like a failover to a lagging replica: their revocations
    /// are lost, and the L2 values that they invalidated are back.
    pub fn lose_newest(&self, channel: ChannelId, entries: usize) {
        self.state().channels[channel.index()].lose_newest(entries);
        self.wake_lock_waiters();
    }

    /// Trims a channel's log to its newest `keep` entries.
    pub fn trim(&self, channel: ChannelId, keep: usize) {
        self.state().channels[channel.index()].trim(keep.max(1));
    }

    /// Overwrites the L2 value under a name, like an attacker with access to Redis.
    pub fn tamper(&self, name: EntryName, bytes: Vec<u8>) {
        let until = self.now().plus(Duration::from_secs(3600));
        self.state().channel_mut(&name).values.insert(name, (bytes, until));
    }

    /// Inserts an element into a channel's revocation table, like an attacker with access to Redis.
    pub fn insert_revocation(&self, channel: ChannelId, element: StoredRevocation) {
        self.state().channels[channel.index()].insert_unchecked(element);
    }

    /// Removes elements from a channel's revocation table, like an attacker with access to Redis.
    pub fn remove_revocations(&self, channel: ChannelId, elements: &[StoredRevocation]) {
        self.state().channels[channel.index()].purge(elements);
    }

    /// Appends a statement with these bytes to a channel's log, like an attacker with access to Redis.
    pub fn forge(&self, channel: ChannelId, statement: Vec<u8>) {
        self.append_raw(channel, Payload::Statement(statement));
    }

    /// Like [`Cluster::forge`], but appends a log-only entry, whose revocation is not in the table. A commit leaves
    /// such an entry while a hash slot of Redis Cluster migrates.
    pub fn forge_log_only(&self, channel: ChannelId, statement: Vec<u8>) {
        self.append_raw(channel, Payload::Bare(statement));
    }

    fn append_raw(&self, channel: ChannelId, payload: Payload) {
        let mut state = self.state();
        let position = Position {
            id: state.next_id(),
            nonce: Nonce([0xf0; 16]),
        };
        let epoch = Epoch([0xf0; 16]);
        let max_len = self.0.limits.log_entries;
        let entry = state.channels[channel.index()].append(channel, position, epoch, payload, max_len);
        drop(state);
        self.publish(&entry);
    }

    fn state(&self) -> MutexGuard<'_, ClusterState> {
        self.0.state.lock()
    }

    /// Locks the state, or fails during an outage.
    fn available(&self) -> Result<MutexGuard<'_, ClusterState>, PortError> {
        let state = self.state();
        if state.is_up {
            Ok(state)
        } else {
            Err(PortError::Unavailable("the in-memory cluster is down".into()))
        }
    }

    /// Locks the state for a write, or for a read that proves a node coherent. Fails unless commits are accepted.
    fn writable(&self) -> Result<MutexGuard<'_, ClusterState>, PortError> {
        let state = self.available()?;
        if state.accepts_commits {
            Ok(state)
        } else {
            Err(PortError::Unavailable(
                "the in-memory cluster accepts no commits".into(),
            ))
        }
    }

    fn now(&self) -> Moment {
        self.0.clock.boot()
    }

    fn publish(&self, entry: &LogEntry) {
        // `Err`: there is no subscriber.
        let _ = self.0.notifications.send((None, entry.encode()));
    }

    /// Subscribes to notifications, and to the notices for `me`.
    fn listen(&self, me: Option<Origin>) -> Result<BusStream, PortError> {
        let guard = self.available()?;
        let messages = BroadcastStream::new(self.0.notifications.subscribe());
        drop(guard);
        let events = messages.filter_map(move |notification| match notification {
            Ok((to, _)) if to.is_some() && to != me => None,
            Ok((_, message)) => Some(BusEvent::Bell(message)),
            Err(_) => Some(BusEvent::Broken),
        });
        Ok(Box::pin(events))
    }

    fn wake_lock_waiters(&self) {
        self.0.lock_changes.send_modify(|n| *n += 1);
    }

    fn apply_commit(&self, commit: Commit) -> Result<CommitResponse, PortError> {
        if commit.statement.is_empty() || commit.statement.len() > MAX_PAYLOAD {
            let length = commit.statement.len();
            let problem = format!("a statement must have 1 to {MAX_PAYLOAD} bytes, but this one has {length}");
            return Err(PortError::Refused(problem));
        }
        let mut state = self.writable()?;
        let id = state.next_id();
        let channel = &mut state.channels[commit.channel.index()];
        // A revocation is removed only an hour after it has expired by both clocks, this one and the caller's.
        let hour = self.0.clock.now().wall.min(commit.now) / 3600;
        channel.apply_effect(commit.effect, hour.saturating_sub(1));
        let nonce = commit.nonce;
        let max_len = self.0.limits.log_entries;
        let payload = Payload::Statement(commit.statement);
        let first_epoch = commit.birth;
        let entry = channel.append(commit.channel, Position { id, nonce }, first_epoch, payload, max_len);
        self.publish(&entry);
        drop(state);
        self.wake_lock_waiters();
        Ok(CommitResponse { entry, replicas: 0 })
    }

    fn apply_flush(&self, channel: ChannelId, nonce: Nonce) -> Result<(), PortError> {
        let mut state = self.writable()?;
        let position = Position {
            id: state.next_id(),
            nonce,
        };
        let log = &mut state.channels[channel.index()];
        let head = log
            .head()
            .ok_or_else(|| PortError::Unavailable(format!("channel {channel} has no log")))?;

        let entry = log.append(
            channel,
            position,
            head.epoch(),
            Payload::Bare(Vec::new()),
            self.0.limits.log_entries,
        );
        self.publish(&entry);
        drop(state);
        self.wake_lock_waiters();
        Ok(())
    }

    fn evict_to_limits(&self, state: &mut ClusterState) {
        let max_count = self.0.limits.values;
        let max_bytes = (self.0.max_value_bytes)();
        let bytes =
            |state: &ClusterState| -> u64 { state.channels.iter().map(|channel| channel.values.cached_bytes()).sum() };
        let count = |state: &ClusterState| -> usize { state.channels.iter().map(|channel| channel.values.len()).sum() };
        if bytes(state) < max_bytes && count(state) < max_count {
            return;
        }

        let now = self.now();
        state.channels.iter_mut().for_each(|channel| channel.values.expire(now));
        while bytes(state) >= max_bytes && state.largest(Values::cached_bytes).is_some_and(Values::evict_cached) {}
        while count(state) >= max_count && state.largest(Values::len).is_some_and(Values::evict) {}
    }
}

impl ClusterState {
    fn next_id(&mut self) -> StreamId {
        self.last_id_millis += 1;
        StreamId {
            millis: self.last_id_millis,
            sequence: 0,
        }
    }

    /// The L2 values of the channel for which `by` is largest.
    fn largest<K: Ord>(&mut self, by: impl Fn(&Values) -> K) -> Option<&mut Values> {
        let values = self.channels.iter_mut().map(|channel| &mut channel.values);
        values.max_by_key(|values| by(values))
    }

    fn channel_mut(&mut self, name: &EntryName) -> &mut Channel {
        &mut self.channels[name.slot().channel.index()]
    }
}

impl Default for Cluster {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("memory::Cluster").finish_non_exhaustive()
    }
}

fn ready<'a, T: Send + 'a>(result: T) -> BoxFuture<'a, T> {
    Box::pin(std::future::ready(result))
}

impl Log for Cluster {
    fn is_in_memory(&self) -> bool {
        true
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<CommitResponse, PortError>> {
        ready(self.apply_commit(commit))
    }

    fn heads(&self) -> BoxFuture<'_, Result<LogHeads, PortError>> {
        ready(self.writable().map(|state| LogHeads {
            heads: state.channels.iter().map(Channel::head).collect(),
            servers: state.channels.iter().map(|channel| channel.server).collect(),
        }))
    }

    fn read(&self, channel: ChannelId, from: Position, limit: usize) -> BoxFuture<'_, Result<LogSlice, PortError>> {
        let state = self.writable();
        ready(state.map(|state| state.channels[channel.index()].slice(from, limit)))
    }

    fn read_until(
        &self,
        channel: ChannelId,
        until: Position,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<LogEntry>, PortError>> {
        let state = self.available();
        ready(state.map(|state| state.channels[channel.index()].entries_until(until, limit)))
    }

    /// Omits the parts of the table that the caller already has, according to the hashes in `cached`.
    fn load(&self, channel: ChannelId, cached: Option<Digests>) -> BoxFuture<'_, Result<StoredTable, PortError>> {
        let state = self.writable();
        ready(state.map(|state| state.channels[channel.index()].table(cached.as_ref())))
    }

    /// Like `load`, but also works while commits are rejected. The flag says whether the table is known to be current.
    fn load_unproven(
        &self,
        channel: ChannelId,
        cached: Option<Digests>,
    ) -> BoxFuture<'_, Result<(StoredTable, bool), PortError>> {
        ready(self.available().map(|state| {
            let table = state.channels[channel.index()].table(cached.as_ref());
            (table, state.accepts_commits)
        }))
    }

    fn mint(
        &self,
        channel: ChannelId,
        expected: Option<Epoch>,
        epoch: Epoch,
        nonce: Nonce,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        ready(self.writable().map(|mut state| {
            let id = state.next_id();
            let log = &mut state.channels[channel.index()];
            if log.head().map(|head| head.epoch()) != expected {
                return false;
            }
            let entry = log.start_epoch(channel, Position { id, nonce }, epoch, self.0.limits.log_entries);
            self.publish(&entry);
            true
        }))
    }

    fn flush_l2(&self, channel: ChannelId, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        ready(self.apply_flush(channel, nonce))
    }

    fn read_stamp(&self, channel: ChannelId) -> BoxFuture<'_, Result<LogStamp, PortError>> {
        ready(self.writable().map(|state| {
            let Channel { stamp, server, .. } = state.channels[channel.index()];
            LogStamp { stamp, server }
        }))
    }

    fn write_stamp(&self, channel: ChannelId, server: ServerId) -> BoxFuture<'_, Result<(), PortError>> {
        let state = self.writable();
        ready(state.map(|mut state| state.channels[channel.index()].stamp = server))
    }

    fn purge(&self, channel: ChannelId, elements: Vec<StoredRevocation>) -> BoxFuture<'_, Result<(), PortError>> {
        let state = self.writable();
        ready(state.map(|mut state| state.channels[channel.index()].purge(&elements)))
    }

    fn reseal(
        &self,
        channel: ChannelId,
        elements: Vec<(StoredRevocation, Vec<u8>)>,
    ) -> BoxFuture<'_, Result<(), PortError>> {
        let state = self.writable();
        ready(state.map(|mut state| state.channels[channel.index()].reseal(elements)))
    }
}

impl Bus for Cluster {
    fn subscribe(&self) -> BoxFuture<'_, Result<BusStream, PortError>> {
        ready(self.listen(None))
    }

    fn subscribe_as(&self, me: Origin) -> BoxFuture<'_, Result<BusStream, PortError>> {
        ready(self.listen(Some(me)))
    }

    fn tell(&self, member: Origin, message: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>> {
        ready(self.available().map(|_guard| {
            // `Err`: there is no subscriber.
            let _ = self.0.notifications.send((Some(member), message));
        }))
    }
}

impl Store for Cluster {
    fn read(&self, name: EntryName) -> BoxFuture<'_, Result<StoreRead, PortError>> {
        let now = self.now();
        ready(self.available().map(|mut state| {
            let channel = state.channel_mut(&name);
            StoreRead {
                head: channel.head(),
                value: channel.value(&name, now).cloned(),
            }
        }))
    }

    fn lease(
        &self,
        name: EntryName,
        nonce: Nonce,
        stale_to_replace: Option<Vec<u8>>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseOutcome, PortError>> {
        let now = self.now();
        ready(self.available().map(|mut state| {
            self.evict_to_limits(&mut state);
            state
                .channel_mut(&name)
                .take_lock(name, nonce, stale_to_replace.as_ref(), now, ttl)
        }))
    }

    fn renew(&self, name: EntryName, nonce: Nonce, ttl: Duration) -> BoxFuture<'_, Result<bool, PortError>> {
        let now = self.now();
        ready(
            self.available()
                .map(|mut state| state.channel_mut(&name).renew_lock(&name, nonce, now, ttl)),
        )
    }

    fn store(
        &self,
        name: EntryName,
        nonce: Nonce,
        value: Vec<u8>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        let now = self.now();
        let stored = self.available().map(|mut state| {
            let channel = state.channel_mut(&name);
            let has_lock = channel.has_fill_lock(&name, nonce, now);
            if has_lock {
                channel.values.insert(name, (value, now.plus(ttl)));
            }
            has_lock
        });
        self.wake_lock_waiters();
        ready(stored)
    }

    fn hold(&self, name: EntryName, nonce: Nonce, ttl: Duration) -> BoxFuture<'_, Result<HoldOutcome, PortError>> {
        let now = self.now();
        let outcome = self.available().map(|mut state| {
            self.evict_to_limits(&mut state);
            state.channel_mut(&name).take_hold(name, nonce, now, ttl)
        });
        self.wake_lock_waiters();
        ready(outcome)
    }

    fn unhold(&self, name: EntryName, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        let now = self.now();
        ready(
            self.available()
                .map(|mut state| state.channel_mut(&name).release_hold(name, nonce, now)),
        )
    }

    fn release(&self, name: EntryName, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        let now = self.now();
        let released = self.available().map(|mut state| {
            let channel = state.channel_mut(&name);
            if channel.has_fill_lock(&name, nonce, now) {
                channel.values.remove(&name);
            }
        });
        self.wake_lock_waiters();
        ready(released)
    }

    /// Waits until the lock with this nonce has ended.
    fn gone(&self, name: EntryName, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            let mut lock_changes = self.0.lock_changes.subscribe();
            loop {
                let remaining = {
                    let now = self.now();
                    let mut state = self.available()?;
                    let channel = state.channel_mut(&name);
                    if !channel.has_fill_lock(&name, nonce, now) {
                        return Ok(());
                    }
                    channel.values.get(&name).map_or(now, |(_, until)| *until).since(now)
                };
                tokio::select! {
                    _ = lock_changes.changed() => {}
                    () = tokio::time::sleep(remaining.max(Duration::from_millis(1))) => {}
                }
            }
        })
    }

    fn insert_if_absent(
        &self,
        name: EntryName,
        value: Vec<u8>,
        stale_to_replace: Option<Vec<u8>>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        let now = self.now();
        let stored = self.available().and_then(|mut state| {
            self.evict_to_limits(&mut state);
            let stored = state
                .channel_mut(&name)
                .insert_if_absent(name, value, stale_to_replace.as_ref(), now, ttl);
            stored.ok_or_else(|| PortError::Refused("the channel has no log yet".into()))
        });
        self.wake_lock_waiters();
        ready(stored)
    }

    fn replace(
        &self,
        name: EntryName,
        old_record: Vec<u8>,
        value: Vec<u8>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        let now = self.now();
        ready(
            self.available()
                .map(|mut state| state.channel_mut(&name).replace(name, &old_record, value, now, ttl)),
        )
    }

    fn increment(&self, key: CounterKey, by: i64, ttl: Duration) -> BoxFuture<'_, Result<i64, PortError>> {
        let now = self.now();
        ready(self.available().map(|mut state| {
            self.evict_to_limits(&mut state);
            state.channel_mut(&key.name).values.increment(key, by, now, ttl)
        }))
    }

    fn counter(&self, key: CounterKey, access: CounterAccess) -> BoxFuture<'_, Result<Option<i64>, PortError>> {
        let now = self.now();
        ready(
            self.available()
                .map(|mut state| state.channel_mut(&key.name).values.counter(key.name, access, now)),
        )
    }

    fn clear_counters(&self, channel: ChannelId, group: ScopeId, _: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        let state = self.available();
        ready(state.map(|mut state| state.channels[channel.index()].values.clear_counters(group)))
    }

    /// Evicts the cached values, but only if they belong to a single node.
    fn free_memory(&self) {
        let mut state = self.state();
        let channels = state.channels.iter_mut().filter(|channel| channel.is_single_node);
        let evicted: Vec<_> = channels.map(|channel| channel.values.take_cached()).collect();
        drop(state);
        drop(evicted); // Frees the memory outside of the lock.
    }
}

impl Members for Cluster {
    fn announce(&self, id: Vec<u8>, sealed: Vec<u8>) -> BoxFuture<'_, Result<Duration, PortError>> {
        ready(self.writable().and_then(|mut state| {
            if id.len() > MAX_MEMBER_ID_BYTES {
                let problem = format!("a member's ID may have at most {MAX_MEMBER_ID_BYTES} bytes");
                return Err(PortError::Refused(problem));
            }
            let count = state.members.len();
            if count >= self.0.limits.members && !state.members.contains_key(&id) {
                return Err(PortError::Full(format!("{count} members are registered already")));
            }
            state.members.insert(id, sealed);
            Ok(Duration::from_secs(self.0.clock.exactly().wall))
        }))
    }

    fn publish_figures(&self, id: Vec<u8>, sealed: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>> {
        let now = self.now();
        ready(self.available().and_then(|mut state| {
            if id.len() > MAX_MEMBER_ID_BYTES || sealed.len() > MAX_STATS_BYTES {
                return Err(PortError::Refused(format!(
                    "statistics may have at most {MAX_STATS_BYTES} bytes"
                )));
            }
            state.statistics.retain(|_, (_, until)| *until > now);
            if state.statistics.len() >= self.0.limits.members && !state.statistics.contains_key(&id) {
                return Err(PortError::Full("too many members publish statistics".into()));
            }
            state.statistics.insert(id, (sealed, now.plus(STATISTICS_TTL)));
            Ok(())
        }))
    }

    fn figures(&self) -> BoxFuture<'_, Result<Vec<MemberEntry>, PortError>> {
        let now = self.now();
        ready(self.available().map(|state| {
            state
                .statistics
                .iter()
                .filter(|(_, (_, until))| *until > now)
                .map(|(id, (sealed, _))| MemberEntry {
                    id: id.clone(),
                    sealed: sealed.clone(),
                })
                .collect()
        }))
    }

    fn forget(&self, id: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>> {
        ready(self.available().map(|mut state| {
            state.members.remove(&id);
        }))
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<MemberEntry>, PortError>> {
        ready(self.available().map(|state| {
            state
                .members
                .iter()
                .map(|(id, sealed)| MemberEntry {
                    id: id.clone(),
                    sealed: sealed.clone(),
                })
                .collect()
        }))
    }
}
