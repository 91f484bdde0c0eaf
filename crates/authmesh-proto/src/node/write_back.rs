//! Keeps a starting node from trusting tables in Redis that still lack revocations.
//!
//! A table lacks revocations after Redis has lost data, and while its hash slot is open. Its digest does not show that.
//! A *writer*, which is a node that has such revocations, therefore sets a flag in Redis until it has written them. A
//! starting node counts its load as complete only once no writer is left, and it has then read the logs again.
//!
//! Waiting for every open slot instead would also block starts while no revocation is pending. Committing to an open
//! slot with two single-key scripts would let the table differ from the log's digest, which nodes treat as damage.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::calls::CallPurpose;
use super::io::{Call, Writer};
use super::{NodeMachine, SafetyRule, SafetyRules};
use crate::gossip::Gossip;
use crate::log_reader;
use crate::time::{Moment, Now};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A writer whose flag has not been renewed for this long is considered dead. The previous release may renew its flag
/// only every 10 s.
pub const WRITER_TIMEOUT: Duration = Duration::from_secs(25);
/// How often a writer renews its flag, which shows that it is alive, and restores a flag that Redis has lost.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Clears the flag if a repair goes on without writing, for example because a log entry cannot be applied. Longer than
/// the 10 s after which a failed write-back is retried.
const MAX_WRITE_PAUSE: Duration = Duration::from_secs(30);

/// This node's flag. Its timers use the clock of [`SharedState::elapsed`](super::SharedState::elapsed).
#[derive(Debug, Clone, Default)]
pub(super) struct WriterFlag {
    /// `None`: the flag is clear. Failed attempts count too, because the table then still lacks the revocation.
    last_write_at: Option<Moment>,
    /// Whether the last call that ended has tried to set the flag.
    is_announced: bool,
    in_flight: bool,
    /// When to check whether the flag is still needed. `None`: it is clear in Redis.
    next_check: Option<Moment>,
    next_renewal: Moment,
    /// Write-backs that wait for the first attempt to set the flag.
    held_calls: Vec<(Call, CallPurpose)>,
}

/// The progress of a starting node's check for writers.
#[derive(Debug, Clone, Default)]
pub(super) enum WriterCheck {
    /// The node has not read all tables yet.
    #[default]
    Loading,
    Polling {
        /// [`Moment::NEVER`] while a read is in flight.
        next_read: Moment,
        /// The flags of the last read, each with the time at which this node first saw it.
        writers: BTreeMap<Writer, Moment>,
    },
    /// No writer was left at this time. Only a later read of the logs includes the last writes.
    CatchingUp(Moment),
    Passed,
}

impl WriterCheck {
    pub(super) const fn has_passed(&self) -> bool {
        matches!(self, Self::Passed)
    }
}

// The writer's side.
impl<S: SafetyRules> NodeMachine<S> {
    /// The flag for [`Call::PublishFlag`]: whether this node has revocations that a table in Redis may lack.
    #[must_use]
    pub const fn is_writing_back(&self) -> bool {
        self.writer_flag.last_write_at.is_some()
    }

    /// Sets the flag, or keeps it set, because a table lacks a revocation.
    pub(super) fn raise_flag(&mut self, now: Now, rule: SafetyRule) {
        let flag = &mut self.writer_flag;
        if self.config.shares_log && self.rules.on(rule) && flag.last_write_at.replace(now.boot).is_none() {
            flag.next_check = Some(Moment::ORIGIN);
            flag.next_renewal = Moment::ORIGIN;
        }
    }

    /// Makes a call. If it is a write-back, the flag is set first. The call goes ahead even if that fails.
    pub(super) fn call_after_flag(&mut self, now: Now, call: Call, purpose: CallPurpose) {
        let Call::Commit { has_log_only_entry, .. } = call else {
            return self.call(now, call, purpose);
        };
        // Every kind of entry counts, because an old lifetime guarantee releases a node that waits for its cluster.
        let is_write_back = matches!(purpose, CallPurpose::Repair(..)) && self.log_reader.is_repairing();
        if has_log_only_entry {
            self.raise_flag(now, SafetyRule::FlagOpenSlots);
        } else if is_write_back {
            self.raise_flag(now, SafetyRule::FlagWriteBacks);
        }
        if is_write_back && self.is_writing_back() && !self.writer_flag.is_announced {
            self.writer_flag.held_calls.push((call, purpose));
        } else {
            self.call(now, call, purpose);
        }
    }

    /// Sets, renews or clears the flag in Redis, if that is due.
    pub(super) fn update_flag(&mut self, now: Now, at: Moment) {
        let flag = &mut self.writer_flag;
        if flag.in_flight || flag.next_check.is_none_or(|due| at < due) {
            return;
        }
        let has_work = !flag.held_calls.is_empty() || self.log_reader.is_repairing() || self.commits.has_log_only();
        flag.last_write_at = flag
            .last_write_at
            .filter(|last| has_work && now.boot.since(*last) < MAX_WRITE_PAUSE);
        flag.next_check = Some(at.plus(POLL_INTERVAL));
        let is_set = flag.last_write_at.is_some();
        if is_set != flag.is_announced || at >= flag.next_renewal {
            flag.in_flight = true;
            flag.is_announced &= is_set;
            self.call(now, Call::PublishFlag, CallPurpose::PublishFlag { is_set });
        }
    }

    pub(super) fn on_flag_published(&mut self, at: Moment, is_set: bool, has_succeeded: bool) {
        let flag = &mut self.writer_flag;
        flag.in_flight = false;
        flag.is_announced = is_set;
        flag.next_renewal = at.plus(RENEWAL_INTERVAL);
        if has_succeeded && flag.last_write_at.is_none() {
            flag.next_check = None;
        }
        self.calls.queue.extend(core::mem::take(&mut flag.held_calls));
    }

    pub(super) fn write_back_timeout(&self) -> Moment {
        let next_check = self
            .writer_flag
            .next_check
            .filter(|_| !self.writer_flag.in_flight)
            .unwrap_or(Moment::NEVER);
        match self.writer_check {
            WriterCheck::Polling { next_read, .. } => next_read.min(next_check),
            _ => next_check,
        }
    }
}

// The starting node's side.
impl<S: SafetyRules> NodeMachine<S> {
    /// The writers whose flags keep this node from starting.
    pub fn awaited_writers(&self) -> impl Iterator<Item = &Writer> {
        let writers = match &self.writer_check {
            WriterCheck::Polling { writers, .. } => Some(writers),
            _ => None,
        };
        writers.into_iter().flat_map(BTreeMap::keys)
    }

    pub(super) fn check_writers(&mut self, now: Now, at: Moment) {
        if self.writer_check.has_passed() {
            return;
        }
        // Gossip gets no Redis proof before the check has passed, so it has loaded from a coherent member.
        let has_loaded_from_member = self.gossip.as_ref().is_some_and(Gossip::loaded);
        let has_caught_up =
            matches!(self.writer_check, WriterCheck::CatchingUp(since) if self.log_reader.proven() >= Some(since));
        if has_caught_up
            || has_loaded_from_member
            || !self.config.shares_log
            || !self.rules.on(SafetyRule::AwaitWriters)
        {
            self.writer_check = WriterCheck::Passed;
            return self.forward_proof(now);
        }
        if matches!(self.writer_check, WriterCheck::Loading) && self.log_reader.loaded() && !self.wait.is_pending() {
            self.writer_check = WriterCheck::Polling {
                next_read: at,
                writers: BTreeMap::new(),
            };
        }
        if let WriterCheck::Polling { next_read, .. } = &mut self.writer_check
            && at >= *next_read
        {
            *next_read = Moment::NEVER;
            self.call(now, Call::Writers, CallPurpose::Writers);
        }
    }

    /// `flags` is `None` if the read failed.
    pub(super) fn on_writers(&mut self, now: Now, at: Moment, sent_at: Moment, flags: Option<Vec<Writer>>) {
        let WriterCheck::Polling { next_read, writers } = &mut self.writer_check else {
            return;
        };
        *next_read = at.plus(POLL_INTERVAL);
        // A failed read restarts the timeouts, because writers cannot renew their flags during an outage.
        let earlier = core::mem::take(writers);
        let Some(flags) = flags else { return };
        let others = flags.into_iter().filter(|writer| writer.origin != self.origin);
        writers.extend(others.map(|writer| (writer, earlier.get(&writer).copied().unwrap_or(now.boot))));
        if writers
            .values()
            .all(|seen_at| sent_at.since(*seen_at) >= WRITER_TIMEOUT)
        {
            self.writer_check = WriterCheck::CatchingUp(now.boot);
            // This input makes the log reader read the heads at once.
            self.notify_log_reader(log_reader::Input::Disconnected);
        }
    }

    /// Reads the heads again if the read that was sent at `sent_at` is too old to complete the check.
    pub(super) fn catch_up_after_writers(&mut self, sent_at: Moment) {
        if matches!(self.writer_check, WriterCheck::CatchingUp(since) if sent_at < since) {
            self.notify_log_reader(log_reader::Input::Disconnected);
        }
    }
}
