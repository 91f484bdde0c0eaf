//! One channel of the in-memory cluster: its log, revocation table, L2 values and counters.
//!
//! A log-only entry and a new epoch both increment the L2 generation. An L2 value is valid only while it has the head's
//! epoch and L2 generation.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use authmesh_proto::fill::HoldOutcome;
use authmesh_proto::ident::{ChannelId, Digest, EntryName, Epoch, Nonce, Position, ServerId};
use authmesh_proto::log::{Head, LogEntry, Payload};
use authmesh_proto::record::{Content, Holder, MAX_HOLDERS, Stored};
use authmesh_proto::revocations::{BUCKETS, Buckets, Digests, bucket_of_hour};
use authmesh_proto::time::Moment;

use super::values::Values;
use crate::ports::{Effect, LeaseOutcome, LogSlice, StoredRevocation, StoredTable};

/// A revocation's expiry hour, and the encoding of what it revokes.
type ElementId = (u64, [u8; 33]);

fn encode_value(head: Head, content: Content) -> Vec<u8> {
    Stored {
        epoch: head.epoch(),
        generation: head.generation,
        content,
    }
    .encode()
}

const fn millis(at: Moment) -> u64 {
    at.as_nanos() / 1_000_000
}

/// What a simulated failover restores when it drops a log entry.
#[derive(Clone)]
enum Undo {
    Nothing,
    /// The revocation that the entry replaced; `None` if it added a new one.
    Revocation(ElementId, Option<StoredRevocation>),
    /// The L2 value that the entry deleted, with its expiry.
    Value(EntryName, Vec<u8>, Moment),
}

#[derive(Default)]
pub(super) struct Channel {
    log: VecDeque<LogEntry>,
    revocations: BTreeMap<ElementId, StoredRevocation>,
    /// One element for each entry of `log`.
    undo: VecDeque<Undo>,
    /// The XOR of the digests of all `revocations`. Nodes compare it with their own to detect losses.
    root: Digest,
    pub(super) values: Values,
    /// Whether the channel belongs to a node without a cluster. There is no failover to simulate, and the node already
    /// has all revocations, so the table stays empty.
    pub(super) is_single_node: bool,
    /// Changes with each simulated failover.
    pub(super) server: ServerId,
    pub(super) stamp: ServerId,
}

impl Channel {
    pub(super) fn new(is_single_node: bool) -> Self {
        Self {
            is_single_node,
            server: ServerId(1),
            ..Self::default()
        }
    }

    pub(super) fn head(&self) -> Option<Head> {
        self.log.back().map(|entry| entry.head)
    }

    /// Applies the effect of a commit. Revocations whose expiry hour is before `expired_before` may be removed.
    pub(super) fn apply_effect(&mut self, effect: Effect, expired_before: u64) {
        let undo = match effect {
            // Invalidating a cache entry does not remove a hold on it.
            Effect::Drop(name) if self.holders(&name).is_some() => Undo::Nothing,
            Effect::Drop(name) => match self.values.remove(&name) {
                Some((value, until)) if !self.is_single_node => Undo::Value(name, value, until),
                _ => Undo::Nothing,
            },
            Effect::Mark(_) if self.is_single_node => Undo::Nothing,
            Effect::Mark(revocation) => {
                let hour = revocation.hour;
                let undo = self.merge(revocation);
                self.remove_expired(hour, expired_before);
                undo
            }
        };
        self.undo.push_back(undo);
    }

    /// Adds a revocation, unless the table has one with the same [`ElementId`] and an equal or later cutoff time.
    fn merge(&mut self, revocation: StoredRevocation) -> Undo {
        let id = (revocation.hour, revocation.field);
        let previous = self.revocations.get(&id).cloned();
        if previous
            .as_ref()
            .is_some_and(|existing| existing.not_before() >= revocation.not_before())
        {
            return Undo::Nothing;
        }
        if let Some(existing) = &previous {
            self.root = self.root.toggled(existing.digest);
        }
        self.root = self.root.toggled(revocation.digest);
        self.revocations.insert(id, revocation);
        Undo::Revocation(id, previous)
    }

    /// Appends an entry. `first_epoch` is used only if the log is empty.
    pub(super) fn append(
        &mut self,
        channel: ChannelId,
        position: Position,
        first_epoch: Epoch,
        payload: Payload,
        cap: usize,
    ) -> LogEntry {
        let previous = self.head();
        let head = Head {
            incarnation: previous.map_or(first_epoch, |head| head.epoch()),
            generation: previous.map_or(0, |head| {
                head.generation + u64::from(matches!(payload, Payload::Bare(_)))
            }),
            position,
            previous: previous.map(|head| head.position),
            root: self.root,
        };
        self.push(channel, head, payload, cap)
    }

    pub(super) fn start_epoch(&mut self, channel: ChannelId, position: Position, epoch: Epoch, cap: usize) -> LogEntry {
        let previous = self.head();
        let digests = self.revocations.values().map(|revocation| revocation.digest);
        self.root = digests.fold(Digest::EMPTY, Digest::toggled);
        let head = Head {
            incarnation: epoch,
            generation: previous.map_or(0, |head| head.generation + 1),
            position,
            previous: previous.map(|head| head.position),
            root: self.root,
        };
        self.push(channel, head, Payload::Mint, cap)
    }

    fn push(&mut self, channel: ChannelId, head: Head, payload: Payload, cap: usize) -> LogEntry {
        let entry = LogEntry { channel, head, payload };
        self.log.push_back(entry.clone());
        self.undo.resize(self.log.len(), Undo::Nothing);
        self.trim(cap);
        entry
    }

    pub(super) fn trim(&mut self, keep: usize) {
        while self.log.len() > keep {
            self.log.pop_front();
            self.undo.pop_front();
        }
    }

    /// Simulates a failover to a replica that lacks the newest `entries` of the log.
    pub(super) fn lose_newest(&mut self, entries: usize) {
        self.server.0 += 1;
        for _ in 0..entries {
            let (Some(_), Some(undo)) = (self.log.pop_back(), self.undo.pop_back()) else {
                break;
            };
            match undo {
                Undo::Nothing => {}
                Undo::Value(name, value, until) => {
                    self.values.insert(name, (value, until));
                }
                Undo::Revocation(id, previous) => {
                    if let Some(lost) = self.revocations.remove(&id) {
                        self.root = self.root.toggled(lost.digest);
                    }
                    if let Some(previous) = previous {
                        self.root = self.root.toggled(previous.digest);
                        self.revocations.insert(id, previous);
                    }
                }
            }
        }
    }

    /// Reads up to `limit` log entries, from `from` on (inclusive).
    pub(super) fn slice(&self, from: Position, limit: usize) -> LogSlice {
        let entries = self.log.iter().filter(|entry| entry.head.position.id >= from.id);
        LogSlice {
            head: self.head(),
            first: self.log.front().map(|entry| entry.head.position),
            entries: entries.take(limit).cloned().collect(),
            server: self.server,
        }
    }

    pub(super) fn entries_until(&self, until: Position, limit: usize) -> Vec<LogEntry> {
        let end = self.log.partition_point(|entry| entry.head.position.id <= until.id);
        self.log.range(end.saturating_sub(limit)..end).cloned().collect()
    }

    /// Reports that every bucket has the digest that the caller has, so that a single node loads nothing.
    fn single_node_table(&self, known: Option<&Digests>) -> StoredTable {
        let mut same_buckets = Buckets::NONE;
        (0..BUCKETS).for_each(|bucket| same_buckets.add(bucket));
        let root = known
            .into_iter()
            .flatten()
            .fold(Digest::EMPTY, |root, digest| root.toggled(*digest));
        StoredTable {
            head: self.head().map(|head| Head { root, ..head }),
            marks: Vec::new(),
            equal_buckets: same_buckets,
            bare: Vec::new(),
            server: self.server,
        }
    }

    /// The revocations, without the buckets whose digests match those that the caller has.
    pub(super) fn table(&self, known: Option<&Digests>) -> StoredTable {
        if self.is_single_node {
            return self.single_node_table(known);
        }

        let mut digests = [Digest::EMPTY; BUCKETS];
        for revocation in self.revocations.values() {
            let digest = &mut digests[bucket_of_hour(revocation.hour)];
            *digest = digest.toggled(revocation.digest);
        }

        let mut same_buckets = Buckets::NONE;
        for (bucket, known) in known.into_iter().flatten().enumerate() {
            if *known == digests[bucket] {
                same_buckets.add(bucket);
            }
        }

        let revocations = self
            .revocations
            .values()
            .filter(|revocation| !same_buckets.contains(bucket_of_hour(revocation.hour)));
        StoredTable {
            head: self.head(),
            marks: revocations.cloned().collect(),
            equal_buckets: same_buckets,
            server: self.server,
            bare: self
                .log
                .iter()
                .filter(|entry| matches!(&entry.payload, Payload::Bare(statement) if !statement.is_empty()))
                .cloned()
                .collect(),
        }
    }

    /// Removes these revocations, except those that have changed since the caller read them. As in Redis, `root` is
    /// corrected only by the next epoch.
    pub(super) fn purge(&mut self, revocations: &[StoredRevocation]) {
        for revocation in revocations {
            let id = (revocation.hour, revocation.field);
            if self.revocations.get(&id) == Some(revocation) {
                self.revocations.remove(&id);
            }
        }
    }

    /// Replaces the ciphertext of these revocations, except those that have changed since the caller read them.
    pub(super) fn reseal(&mut self, revocations: Vec<(StoredRevocation, Vec<u8>)>) {
        for (revocation, sealed) in revocations {
            if let Some(existing) = self.revocations.get_mut(&(revocation.hour, revocation.field))
                && *existing == revocation
            {
                existing.sealed = sealed;
            }
        }
    }

    /// Inserts a revocation without a log entry, and without updating `root`.
    pub(super) fn insert_unchecked(&mut self, revocation: StoredRevocation) {
        self.revocations.insert((revocation.hour, revocation.field), revocation);
    }

    /// Removes the expired revocations in the bucket of `hour`.
    fn remove_expired(&mut self, hour: u64, expired_before: u64) {
        // The table is ordered by hour, so this does not scan the whole channel.
        let expired_ids: Vec<ElementId> = self
            .revocations
            .range(..(expired_before, [0; 33]))
            .map(|(id, _)| *id)
            .filter(|(expiry, _)| bucket_of_hour(*expiry) == bucket_of_hour(hour))
            .collect();
        for id in expired_ids {
            if let Some(revocation) = self.revocations.remove(&id) {
                self.root = self.root.toggled(revocation.digest);
            }
        }
    }

    pub(super) fn value(&self, name: &EntryName, now: Moment) -> Option<&Vec<u8>> {
        let (value, until) = self.values.get(name)?;
        (now < *until).then_some(value)
    }

    /// The value under a name, if it has not expired and has the current epoch and L2 generation.
    fn current_value(&self, name: &EntryName, now: Moment) -> Option<Stored> {
        let stored = Stored::decode(self.value(name, now)?).ok()?;
        let head = self.head()?;
        (stored.epoch == head.epoch() && stored.generation == head.generation).then_some(stored)
    }

    pub(super) fn has_fill_lock(&self, name: &EntryName, nonce: Nonce, now: Moment) -> bool {
        let stored = self.current_value(name, now);
        stored.is_some_and(|stored| stored.content == Content::Lock(nonce))
    }

    /// The lock may replace `invalid_value`, which the caller has read and rejected. `nonce` identifies the caller.
    pub(super) fn take_lock(
        &mut self,
        name: EntryName,
        nonce: Nonce,
        invalid_value: Option<&Vec<u8>>,
        now: Moment,
        ttl: Duration,
    ) -> LeaseOutcome {
        let Some(head) = self.head() else {
            return LeaseOutcome::NoLog;
        };
        let is_replaceable = invalid_value.is_some() && self.value(&name, now) == invalid_value;
        match self.current_value(&name, now).map(|stored| stored.content) {
            Some(Content::Hold(_)) => return LeaseOutcome::OnHold,
            Some(Content::Record { .. }) if !is_replaceable => return LeaseOutcome::Present,
            Some(Content::Lock(holder)) if holder != nonce => return LeaseOutcome::Held(holder),
            Some(_) | None => {}
        }
        let lock = encode_value(head, Content::Lock(nonce));
        self.values.insert(name, (lock, now.plus(ttl)));
        LeaseOutcome::Taken(head.epoch(), head.generation)
    }

    pub(super) fn renew_lock(&mut self, name: &EntryName, nonce: Nonce, now: Moment, ttl: Duration) -> bool {
        let has_lock = self.has_fill_lock(name, nonce, now);
        if has_lock {
            self.values.set_expiry(name, now.plus(ttl));
        }
        has_lock
    }

    /// The writers that have a hold on an entry in the current epoch and L2 generation, including expired holds.
    fn holders(&self, name: &EntryName) -> Option<Vec<Holder>> {
        let stored = Stored::decode(&self.values.get(name)?.0).ok()?;
        let head = self.head()?;
        match stored.content {
            Content::Hold(holders) if (stored.epoch, stored.generation) == (head.epoch(), head.generation) => {
                Some(holders)
            }
            _ => None,
        }
    }

    pub(super) fn take_hold(&mut self, name: EntryName, nonce: Nonce, now: Moment, ttl: Duration) -> HoldOutcome {
        if self.head().is_none() {
            return HoldOutcome::NoLog;
        }
        let mut holders = self.holders(&name).unwrap_or_default();
        holders.retain(|holder| millis(now) < holder.until);
        let until = millis(now.plus(ttl));
        let outcome = if let Some(holder) = holders.iter_mut().find(|holder| holder.nonce == nonce) {
            holder.until = until;
            HoldOutcome::Renewed
        } else if holders.len() == MAX_HOLDERS {
            return HoldOutcome::TooManyWriters;
        } else {
            holders.push(Holder { nonce, until });
            HoldOutcome::Taken
        };
        self.put_holders(name, holders);
        outcome
    }

    pub(super) fn release_hold(&mut self, name: EntryName, nonce: Nonce, now: Moment) {
        if let Some(mut holders) = self.holders(&name) {
            holders.retain(|holder| holder.nonce != nonce && millis(now) < holder.until);
            self.put_holders(name, holders);
        }
    }

    fn put_holders(&mut self, name: EntryName, holders: Vec<Holder>) {
        let latest_expiry = holders.iter().map(|holder| holder.until).max();
        let (Some(head), Some(latest_expiry)) = (self.head(), latest_expiry) else {
            self.values.remove(&name);
            return;
        };
        let until = Moment::from_nanos(latest_expiry.saturating_mul(1_000_000));
        self.values
            .insert(name, (encode_value(head, Content::Hold(holders)), until));
    }

    /// Returns whether the value was stored, or `None` if the channel has no log.
    pub(super) fn insert_if_absent(
        &mut self,
        name: EntryName,
        value: Vec<u8>,
        invalid_value: Option<&Vec<u8>>,
        now: Moment,
        ttl: Duration,
    ) -> Option<bool> {
        self.head()?;
        let is_replaceable = invalid_value.is_some() && self.value(&name, now) == invalid_value;
        let content = self.current_value(&name, now).map(|stored| stored.content);
        let may_insert = match content {
            // A hold is never overwritten.
            Some(Content::Hold(_)) => false,
            Some(Content::Record { .. }) => is_replaceable,
            _ => true,
        };
        if may_insert {
            self.values.insert(name, (value, now.plus(ttl)));
        }
        Some(may_insert)
    }

    pub(super) fn replace(
        &mut self,
        name: EntryName,
        old_record: &[u8],
        value: Vec<u8>,
        now: Moment,
        ttl: Duration,
    ) -> bool {
        let content = self.current_value(&name, now).map(|stored| stored.content);
        let is_unchanged = matches!(content, Some(Content::Record { .. }))
            && self.value(&name, now).is_some_and(|stored| stored == old_record);
        if is_unchanged {
            self.values.insert(name, (value, now.plus(ttl)));
        }
        is_unchanged
    }
}
