//! Checks the winners and the outcomes of writes against what Redis has done, and records what writes promise.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use authmesh_proto::ident::{ChannelId, Nonce, StatementId};
use authmesh_proto::write::insert::InsertOutcome;
use authmesh_proto::write::insert_if_absent::Outcome;

use super::World;
use crate::checker::{
    Excuse, HELD_LEAVES_NOTHING, KeyHistory, L2Effect, L2Write, ONE_WINNER, Promise, STORED_REPLACES, TRUE_OUTCOMES,
};
use crate::node::{CacheKey, WriteEvent};
use crate::redis::{Answer, Entry, Op, Payload};

/// Counts the outcomes of writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteCounts {
    /// Inserts that Redis stored.
    pub stored: u64,
    pub superseded: u64,
    /// Callers of `insert_if_absent` that won their key.
    pub won: u64,
    pub lost: u64,
    /// Writes whose keys were on hold throughout their change.
    pub held: u64,
    /// Changes that only their holds protected, because the writer had died.
    pub orphaned: u64,
}

impl WriteCounts {
    pub(super) const fn add(&mut self, other: &Self) {
        self.stored += other.stored;
        self.superseded += other.superseded;
        self.won += other.won;
        self.lost += other.lost;
        self.held += other.held;
        self.orphaned += other.orphaned;
    }
}

#[derive(Debug, Default)]
pub(super) struct WriteHistory {
    keys: Vec<KeyHistory>,
    /// By write and key: the version of an insert, or of a change that the source has executed.
    versions: BTreeMap<(Nonce, usize), u64>,
    ended: BTreeSet<Nonce>,
    /// The statements that any log has had since the first write.
    logged: BTreeSet<StatementId>,
    /// The channels whose log has lost entries in a failover, until the next epoch or flush.
    pub(super) rolled_back: BTreeSet<ChannelId>,
    /// The node, key and version of each value that a node has cached although it could not see the key's holds.
    pub(super) cached_without_l2: BTreeSet<(usize, usize, u64)>,
}

impl WriteHistory {
    pub(super) fn of(&self, write: Nonce) -> impl Iterator<Item = &KeyHistory> {
        self.keys.iter().filter(move |history| history.write == write)
    }

    fn of_mut(&mut self, write: Nonce) -> impl Iterator<Item = &mut KeyHistory> {
        self.keys.iter_mut().filter(move |history| history.write == write)
    }

    pub(super) fn on_loss(&mut self, cause: Excuse, is_affected: impl Fn(ChannelId) -> bool) {
        for history in &mut self.keys {
            if is_affected(history.key.name.slot().channel) {
                history.on_loss(cause);
            }
        }
    }

    pub(super) fn on_deposed_response(&mut self, channel: ChannelId) {
        self.on_loss(Excuse::WinnerAfterFailover, |other| other == channel);
        for history in self.keys.iter_mut().filter(|history| history.stored_at.is_none()) {
            if history.key.tags.iter().any(|tag| tag.slot().channel == channel) {
                history.freed_by.get_or_insert(Excuse::WinnerAfterFailover);
            }
        }
    }

    pub(super) fn on_append(&mut self, entry: &Entry) {
        if matches!(entry.payload, Payload::NewEpoch | Payload::Flush) {
            self.rolled_back.remove(&entry.channel);
        }
        let is_repeat = !self.keys.is_empty()
            && matches!(&entry.payload, Payload::Statement { statement, .. }
                if statement.id.counter == StatementId::RESTATED || !self.logged.insert(statement.id));
        self.keys
            .iter_mut()
            .for_each(|history| history.on_append(entry, is_repeat));
    }
}

impl World {
    pub(super) fn record_write(&mut self, write: Nonce, keys: Vec<Rc<CacheKey>>) {
        for key in keys {
            // The head of such a log can be older than a tag invalidation that other nodes know.
            let rolled_back = &self.write_history.rolled_back;
            let is_in_failover = key.tags.iter().any(|tag| rolled_back.contains(&tag.slot().channel));
            let mut history = KeyHistory::new(write, key, self.now);
            history.freed_by = is_in_failover.then_some(Excuse::WinnerAfterFailover);
            self.write_history.keys.push(history);
        }
    }

    pub(super) fn index_of(&self, key: &CacheKey) -> Option<usize> {
        self.keys.iter().position(|other| other.name == key.name)
    }

    fn keys_of_write(&self, write: Nonce) -> Vec<usize> {
        self.write_history
            .of(write)
            .filter_map(|history| self.index_of(&history.key))
            .collect()
    }

    /// Records a call that Redis has executed.
    pub(super) fn check_l2_call(&mut self, op: &Op, answer: &Answer) {
        let Some(write) = L2Write::of(op, answer) else { return };
        let histories = self.write_history.keys.iter();
        let winners = histories.filter(|history| history.key.name == write.name && history.is_winner(self.now));
        // A winner without an excuse comes first, and then the latest one.
        if matches!(op, Op::InsertIfAbsent { .. })
            && let Some(winner) = winners.max_by_key(|winner| (winner.freed_by.is_none(), winner.stored_at))
        {
            let message = format!("write {:?} wins the key of write {:?}", write.by, winner.write);
            match winner.freed_by {
                Some(excuse) => self.excuse(excuse),
                None => self.fail(ONE_WINNER, self.topics_of_write(write.by), message),
            }
        }

        for history in &mut self.write_history.keys {
            history.on_write(&write, self.now);
        }
        if write.effect == L2Effect::Stored
            && let Some(history) = self.write_history.of(write.by).next()
            && let Some(key) = self.index_of(&history.key)
        {
            self.checker.withdraw_held_promises(key, history.began_at);
        }
    }

    pub(super) fn check_write_event(&mut self, write: Nonce, event: WriteEvent) {
        let has_redis = self.has_redis();
        let all = &self.write_history.keys;
        let is_true = self.write_history.of(write).all(|history| match event {
            WriteEvent::InsertEnded(outcome) => history.allows_insert(outcome, all),
            WriteEvent::InsertIfAbsentEnded(outcome) => history.allows_insert_if_absent(outcome, all),
            WriteEvent::Responded { held } => !held || history.held_until.is_some(),
            _ => true,
        });
        // Without Redis, each node has its own L2, about which an outcome promises nothing to the others.
        let is_superseded = matches!(event, WriteEvent::InsertEnded(InsertOutcome::Superseded));
        if has_redis && !is_true && is_superseded && self.write_history.of(write).all(|history| history.is_lost) {
            self.excuse(Excuse::SupersededByFault);
        } else if has_redis && !is_true {
            let message = format!("write {write:?} reports {event:?}");
            self.fail(TRUE_OUTCOMES, self.topics_of_write(write), message);
        }

        let counts = &mut self.tally.writes;
        match event {
            WriteEvent::Invalidates(id, key) => {
                let name = self.keys[key].name;
                let histories = self
                    .write_history
                    .of_mut(write)
                    .filter(|history| history.key.name == name);
                histories.for_each(|history| history.invalidations.push(id));
            }
            WriteEvent::HoldFailed => self
                .write_history
                .of_mut(write)
                .for_each(|history| history.has_hold_gap = true),
            WriteEvent::HeldWriteEnded => {
                self.write_history.ended.insert(write);
                self.promise_after_end(write);
            }
            _ if !has_redis => {}
            WriteEvent::InsertEnded(InsertOutcome::Stored) => {
                counts.stored += 1;
                self.promise(write, STORED_REPLACES, false, |history| {
                    history.invalidations.first().filter(|_| history.is_logged).copied()
                });
            }
            WriteEvent::InsertEnded(InsertOutcome::Superseded) => counts.superseded += 1,
            WriteEvent::InsertIfAbsentEnded(Outcome::Won) => counts.won += 1,
            WriteEvent::InsertIfAbsentEnded(Outcome::Lost) => counts.lost += 1,
            WriteEvent::Responded { held } => counts.held += u64::from(held),
            _ => {}
        }
    }

    /// Gives each key of a write its next version.
    pub(super) fn bump_versions(&mut self, write: Nonce) {
        for key in self.keys_of_write(write) {
            self.source[key] += 1;
            self.write_history.versions.insert((write, key), self.source[key]);
        }
    }

    /// Called when the source has executed a change. Returns whether its holds alone must keep old values away.
    pub(super) fn promise_change(&mut self, write: Nonce) -> bool {
        let is_protected =
            self.has_redis() && !self.write_history.of(write).any(|history| history.is_exposed(self.now));
        if self.has_redis() {
            self.promise(write, HELD_LEAVES_NOTHING, !is_protected, |history| {
                history.invalidations.first().copied()
            });
        }
        self.promise_after_end(write);
        is_protected
    }

    /// A writer that has lived to the end leaves no old value, whatever has happened to its holds.
    fn promise_after_end(&mut self, write: Nonce) {
        if self.write_history.ended.contains(&write) {
            self.promise(write, HELD_LEAVES_NOTHING, false, |history| {
                history.invalidations.last().copied()
            });
        }
    }

    fn promise(
        &mut self,
        write: Nonce,
        invariant: &'static str,
        is_void: bool,
        relies_on: impl Fn(&KeyHistory) -> Option<StatementId>,
    ) {
        for history in self.write_history.of(write) {
            if let Some(key) = self.index_of(&history.key)
                && let Some(&version) = self.write_history.versions.get(&(write, key))
            {
                let (at, relies_on) = (self.now, relies_on(history));
                self.checker.on_promise(Promise {
                    invariant,
                    key,
                    version,
                    at,
                    relies_on,
                    is_void,
                });
            }
        }
    }
}
