//! Writes this node's registration, and tracks those of the other members.
//!
//! Only registered nodes can get a lease from reading Redis. A node that lists the members after a commit therefore
//! knows every node that may still lack the commit, unless registrations were lost. After any sign of such a loss, the
//! node assumes for one lease that unlisted nodes may be coherent.

mod old_runs;
mod roster;

use alloc::vec::Vec;
use core::time::Duration;

use super::clock::Elapsed;
use super::config::NodeConfig;
use super::io::{Action, Call, Members};
use super::outbox::Outbox;
use super::purpose::CallPurpose;
use super::rules::{SafetyRule, SafetyRules};
use crate::gossip::{self, Registered};
use crate::ident::Origin;
use crate::log_reader::{self, LogReader};
use crate::member::MAX_VIEW;
use crate::notice::Notice;
use crate::time::{Moment, Now};

use old_runs::{Liveness, OldRuns};
pub(super) use roster::Roster;
pub use roster::STALE_AFTER;

/// The shortest time between two registrations, however often members change, and the pause after a failed one.
const MIN_REGISTER_INTERVAL: Duration = Duration::from_secs(1);
/// A record is valid for this many `register_period`s. That is less than [`STALE_AFTER`]: stale members have no lease.
const VALID_PERIODS: u32 = 3;

#[derive(Debug, Clone, Copy)]
struct OwnRecord {
    /// Since when the record has been in Redis without a gap.
    since: Moment,
    /// When the last read was sent that found the record.
    found_at: Moment,
    written_at: Moment,
}

#[derive(Debug, Clone)]
pub(super) struct Membership {
    origin: Origin,
    shares_log: bool,
    lease: Duration,
    register_period: Duration,
    /// Counts the writes of this node's record.
    sequence: u64,
    is_writing: bool,
    has_left: bool,
    next_write: Elapsed,
    last_attempt: Elapsed,
    /// `None`: this node is not known to be registered.
    own_record: Option<OwnRecord>,
    /// Whether the first attempt to register has ended, successfully or not.
    has_tried: bool,
    needs_read: bool,
    is_reading: bool,
    roster: Roster,
    old_runs: OldRuns,
}

// This node's registration.
impl Membership {
    pub(super) fn new(config: &NodeConfig, origin: Origin, now: Moment) -> Self {
        Self {
            origin,
            shares_log: config.shares_log,
            lease: config.log_reader.lease,
            register_period: config.register_period,
            sequence: 0,
            is_writing: false,
            has_left: false,
            next_write: Elapsed::ORIGIN,
            last_attempt: Elapsed::ORIGIN,
            own_record: None,
            has_tried: false,
            needs_read: false,
            is_reading: false,
            roster: Roster::new(origin, config.log_reader.lease),
            old_runs: OldRuns::new(config, now),
        }
    }

    /// When the next write is due.
    pub(super) const fn poll_timeout(&self) -> Elapsed {
        if self.is_writing || self.has_left {
            Elapsed::NEVER
        } else {
            self.next_write
        }
    }

    pub(super) const fn has_tried_to_register(&self) -> bool {
        self.has_tried
    }

    /// Whether a renewal is in flight. It could bring the registration back after the node has removed it.
    pub(super) const fn is_renewing(&self) -> bool {
        self.is_writing && self.own_record.is_some()
    }

    /// Ends the writes, because a registration that remains looks like that of a crashed node.
    pub(super) const fn leave(&mut self) {
        self.has_left = true;
    }

    /// Registers soon, because something has changed that other members need.
    pub(super) fn register_soon(&mut self) {
        self.next_write = self.next_write.min(self.last_attempt.plus(MIN_REGISTER_INTERVAL));
    }

    /// Writes the registration if it is due. `view` lists the members that this node vouches for.
    pub(super) fn register_if_due(
        &mut self,
        now: Now,
        at: Elapsed,
        is_calling_roll: bool,
        view: impl FnOnce() -> Vec<Origin>,
        outbox: &mut Outbox,
    ) {
        // The write is overdue, as after a suspend of the host, so other members may have removed the record.
        let is_overdue = self
            .own_record
            .is_some_and(|record| now.boot.since(record.written_at) > self.register_period);
        if !self.is_writing && (is_overdue || is_calling_roll) {
            self.register_soon();
        }
        if at < self.poll_timeout() {
            return;
        }

        self.is_writing = true;
        self.last_attempt = at;
        self.next_write = at.plus(self.register_period);
        self.sequence += 1;

        let call = Call::Register {
            sequence: self.sequence,
            view: view().into_iter().take(MAX_VIEW).collect(),
        };
        outbox.call(now, call, CallPurpose::Register);
    }

    pub(super) fn on_write_failed(&mut self, at: Elapsed) {
        self.end_write();
        // The write may still happen, after other members have noticed that the registration is missing.
        self.own_record = None;
        self.next_write = at.plus(MIN_REGISTER_INTERVAL);
    }

    /// `existed`: whether the previous record still existed.
    pub(super) fn on_written(
        &mut self,
        now: Now,
        sent_at: Moment,
        existed: bool,
        are_logs_loaded: bool,
        rules: &impl SafetyRules,
        outbox: &mut Outbox,
    ) {
        self.end_write();
        let was_unsure = self.own_record.is_none();
        if existed && let Some(record) = &mut self.own_record {
            record.written_at = sent_at;
        } else {
            self.own_record = Some(OwnRecord {
                since: now.boot,
                found_at: sent_at,
                written_at: sent_at,
            });
            self.roster.suspect_lost_records(now, rules);
            if are_logs_loaded {
                // Reads from before the registration give no lease.
                outbox.tell_log_reader(log_reader::Input::ProofWanted);
            }
        }

        // After a failed write, no member has dropped this node if its record still existed.
        if !existed || (was_unsure && !rules.on(SafetyRule::RegisteredNodesGoOn)) {
            self.report_unregistered(rules, outbox);
        }
        if self.shares_log {
            // Gossip must learn of this write before the members are read. Then, if two nodes register at the
            // same time, one of them sees the other.
            outbox.tell_gossip(gossip::Input::RegistrationWritten(sent_at));
        }
    }

    const fn end_write(&mut self) {
        self.is_writing = false;
        self.has_tried = true;
        self.request_read();
    }

    /// Handles the check of whether this node's record exists, which is part of each read of the heads.
    pub(super) fn on_record_checked(
        &mut self,
        now: Now,
        sent_at: Moment,
        exists: bool,
        rules: &impl SafetyRules,
        outbox: &mut Outbox,
    ) {
        match &mut self.own_record {
            Some(record) if exists => record.found_at = record.found_at.max(sent_at),
            // A lookup that was sent before the record was written proves nothing.
            Some(record) if sent_at >= record.since => self.on_record_lost(now, rules, outbox),
            _ => {}
        }
    }

    fn on_record_lost(&mut self, now: Now, rules: &impl SafetyRules, outbox: &mut Outbox) {
        self.own_record = None;
        self.next_write = Elapsed::ORIGIN;
        self.roster.set_listed_at(None);
        self.roster.suspect_lost_records(now, rules);
        self.report_unregistered(rules, outbox);
    }

    /// This node's registration was missing, so other members may have removed the node.
    fn report_unregistered(&self, rules: &impl SafetyRules, outbox: &mut Outbox) {
        if self.shares_log && rules.on(SafetyRule::RemovedNodesAsk) {
            outbox.tell_gossip(gossip::Input::Unregistered);
        }
    }

    /// The end of the lease that this node gets from reading the logs in Redis.
    ///
    /// Other members rely on a commit as soon as every registered member has applied it. This node's reads of the logs
    /// therefore count only if it was registered before them, and only while no member can have removed its record.
    pub(super) fn redis_lease_end(&self, log_reader: &LogReader, rules: &impl SafetyRules) -> Moment {
        let until = log_reader.coherent_until();
        if !self.shares_log || !rules.on(SafetyRule::ProofsOfMembers) {
            return until;
        }
        match self.own_record {
            Some(record) if log_reader.proven() >= Some(record.since) => {
                let record_lifetime = self.register_period.saturating_mul(VALID_PERIODS);
                let found_until = record.found_at.plus(self.lease);
                until.min(found_until).min(record.written_at.plus(record_lifetime))
            }
            _ => Moment::ORIGIN,
        }
    }
}

// The registrations of the others.
impl Membership {
    pub(super) const fn roster(&self) -> &Roster {
        &self.roster
    }

    pub(super) const fn request_read(&mut self) {
        self.needs_read = true;
    }

    /// Reads the registrations if that was requested, with one read at a time. Returns whether it has begun a read.
    pub(super) fn read_if_requested(&mut self, now: Now, outbox: &mut Outbox) -> bool {
        if self.is_reading || !self.needs_read {
            return false;
        }
        (self.is_reading, self.needs_read) = (true, false);
        outbox.call(now, Call::Members, CallPurpose::Members);
        true
    }

    pub(super) const fn on_read_failed(&mut self) {
        self.is_reading = false;
    }

    /// Returns whether the registrations include this node's.
    pub(super) fn on_read(
        &mut self,
        now: Now,
        sent_at: Moment,
        mut members: Members,
        gossip: Option<&impl Liveness>,
        rules: &impl SafetyRules,
        outbox: &mut Outbox,
    ) -> bool {
        self.is_reading = false;
        self.roster.see_server(now, core::mem::take(&mut members.server), rules);
        let is_listed = members.origins().any(|origin| origin == self.origin);
        if !is_listed && self.own_record.is_some_and(|own| sent_at >= own.since) {
            self.on_record_lost(now, rules, outbox);
        }

        let registered = self.see_members(now, sent_at, members, rules);
        if self.shares_log {
            let lapsed = self
                .old_runs
                .registrations_to_remove(sent_at, &registered, gossip, &self.roster);
            for origin in lapsed.filter(|origin| *origin != self.origin) {
                outbox.queue_call(Call::Forget(origin), CallPurpose::RemoveRegistration);
            }
        }
        if self.shares_log && gossip.is_some() {
            outbox.tell_gossip(gossip::Input::Registered(sent_at, registered));
        }

        // This node's earlier runs are removed only once it is listed. An earlier run that is still alive then finds
        // this run's record when it registers again.
        self.roster.set_listed_at(is_listed.then_some(sent_at));
        is_listed
    }

    pub(super) fn see_members(
        &mut self,
        now: Now,
        sent_at: Moment,
        members: Members,
        rules: &impl SafetyRules,
    ) -> Vec<Registered> {
        self.roster.see(now, sent_at, members, rules)
    }

    /// Handles a member's notice that it is shutting down. It may stay coherent until `lease_end`.
    pub(super) fn on_left(&mut self, origin: Origin, lease_end: Moment) {
        self.roster.on_left(origin, lease_end);
    }

    pub(super) fn notify_members(&self, notice: &Notice, outbox: &mut Outbox) {
        for member in self.roster.members().filter(|origin| *origin != self.origin) {
            outbox.tell_driver(Action::Notify(member, notice.clone()));
        }
    }

    pub(super) fn remove_old_runs(&mut self, now: Now, gossip: &impl Liveness, outbox: &mut Outbox) {
        let needs_read = self.old_runs.remove_silent(now, gossip, &self.roster, outbox);
        self.needs_read |= needs_read && !self.is_reading;
    }

    pub(super) fn on_old_run_removed(&mut self, now: Now, origin: Origin, is_removed: bool, outbox: &mut Outbox) {
        self.old_runs.on_removal_ended(now, origin, is_removed, outbox);
    }
}

#[cfg(test)]
mod tests;
