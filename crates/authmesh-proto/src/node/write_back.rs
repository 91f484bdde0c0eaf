//! Tells starting nodes that a table in Redis still lacks revocations that this node has.
//!
//! A table lacks revocations after Redis has lost data, and while its hash slot is open. Its digest does not show that.
//! A *writer*, which is a node that has such revocations, therefore sets a marker in Redis until it has written them. A
//! starting node counts its load as complete only once no writer is left, and it has then read the logs again.
//!
//! Waiting for every open slot instead would also block starts while no revocation is pending. Committing to an open
//! slot with two single-key scripts would let the table differ from the log's digest, which nodes treat as damage.

use alloc::vec::Vec;
use core::time::Duration;

use super::clock::Elapsed;
use super::io::Call;
use super::outbox::Outbox;
use super::purpose::CallPurpose;
use super::rules::{SafetyRule, SafetyRules};
use crate::time::{Moment, Now};

/// How often a writer checks whether it is done.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often a writer renews its marker, which shows that it is alive, and restores a marker that Redis has lost.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Clears the marker if a repair goes on without writing, for example because a log entry cannot be applied. Longer
/// than the 10 s after which a failed write-back is retried.
const MAX_WRITE_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Default)]
pub(super) struct WriterMarker {
    shares_log: bool,
    /// `None`: the marker is clear. Failed attempts count too, because the table then still lacks the revocation.
    last_write_at: Option<Moment>,
    /// Whether the last call that ended has tried to set the marker.
    is_announced: bool,
    in_flight: bool,
    /// When to check whether the marker is still needed. `None`: it is clear in Redis.
    next_check: Option<Elapsed>,
    next_renewal: Elapsed,
    /// Write-backs that wait for the first attempt to set the marker.
    held_calls: Vec<(Call, CallPurpose)>,
}

impl WriterMarker {
    pub(super) fn new(shares_log: bool) -> Self {
        Self {
            shares_log,
            ..Self::default()
        }
    }

    pub(super) const fn is_set(&self) -> bool {
        self.last_write_at.is_some()
    }

    /// When to call [`WriterMarker::update`].
    pub(super) fn poll_timeout(&self) -> Elapsed {
        self.next_check.filter(|_| !self.in_flight).unwrap_or(Elapsed::NEVER)
    }

    /// A commit has reached only the log, because the table's hash slot is open.
    pub(super) fn on_log_only(&mut self, now: Now, rules: &impl SafetyRules) {
        if rules.on(SafetyRule::MarkerForOpenSlots) {
            self.set(now);
        }
    }

    /// Sets the marker, or keeps it set, because a table lacks a revocation.
    fn set(&mut self, now: Now) {
        if self.shares_log && self.last_write_at.replace(now.boot).is_none() {
            self.next_check = Some(Elapsed::ORIGIN);
            self.next_renewal = Elapsed::ORIGIN;
        }
    }

    /// Makes a call. If it is a write-back, the marker is set first. The call goes ahead even if that fails.
    /// `is_repairing` says whether the log reader is repairing a channel.
    pub(super) fn call_after_marker(
        &mut self,
        now: Now,
        call: Call,
        purpose: CallPurpose,
        is_repairing: impl FnOnce() -> bool,
        rules: &impl SafetyRules,
        outbox: &mut Outbox,
    ) {
        let Call::Commit { has_log_only_entry, .. } = call else {
            return outbox.call(now, call, purpose);
        };

        // Every kind of entry counts, because an old lifetime guarantee releases a node that waits for its cluster.
        let is_write_back = matches!(purpose, CallPurpose::Repair(..)) && is_repairing();
        if has_log_only_entry {
            self.on_log_only(now, rules);
        } else if is_write_back && rules.on(SafetyRule::MarkerForWriteBacks) {
            self.set(now);
        }

        if is_write_back && self.is_set() && !self.is_announced {
            self.held_calls.push((call, purpose));
        } else {
            outbox.call(now, call, purpose);
        }
    }

    /// Sets, renews or clears the marker in Redis, if that is due. `is_writing` says whether a repair or a commit is
    /// still at work on a table.
    pub(super) fn update(&mut self, now: Now, at: Elapsed, is_writing: impl FnOnce() -> bool, outbox: &mut Outbox) {
        if self.in_flight || self.next_check.is_none_or(|due| at < due) {
            return;
        }

        let has_work = !self.held_calls.is_empty() || is_writing();
        self.last_write_at = self
            .last_write_at
            .filter(|last| has_work && now.boot.since(*last) < MAX_WRITE_PAUSE);
        self.next_check = Some(at.plus(CHECK_INTERVAL));

        let is_set = self.is_set();
        if is_set != self.is_announced || at >= self.next_renewal {
            self.in_flight = true;
            self.is_announced &= is_set;
            outbox.call(now, Call::PublishMarker, CallPurpose::PublishMarker { is_set });
        }
    }

    pub(super) fn on_published(&mut self, at: Elapsed, is_set: bool, has_succeeded: bool, outbox: &mut Outbox) {
        self.in_flight = false;
        self.is_announced = is_set;
        self.next_renewal = at.plus(RENEWAL_INTERVAL);
        if has_succeeded && !self.is_set() {
            self.next_check = None;
        }

        for (call, purpose) in core::mem::take(&mut self.held_calls) {
            outbox.queue_call(call, purpose);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ident::StatementId;
    use crate::node::purpose::Repair;
    use crate::node::tests::fixtures::*;
    use crate::statement::{Statement, StatementBody};

    fn write_back(marker: &mut WriterMarker, is_repairing: bool) -> Vec<Call> {
        let statement = Statement {
            id: StatementId::restatement(ME, CHANNEL),
            body: StatementBody::Revocation(revocation(1, NOON + HOUR)),
        };
        let call = Call::Commit {
            statement,
            has_log_only_entry: false,
        };
        let purpose = CallPurpose::Repair(CHANNEL, Repair::default());
        sent(|outbox| marker.call_after_marker(at(0), call, purpose, || is_repairing, &Rules, outbox)).calls
    }

    /// Returns what the marker publishes at this time, if anything. The call succeeds.
    fn publish(marker: &mut WriterMarker, secs: u64, is_writing: bool) -> Option<bool> {
        let purposes = sent(|outbox| marker.update(at(secs), elapsed(secs), || is_writing, outbox)).purposes;
        let [CallPurpose::PublishMarker { is_set }] = purposes[..] else {
            return None;
        };
        sent(|outbox| marker.on_published(elapsed(secs), is_set, true, outbox));
        Some(is_set)
    }

    fn set_marker() -> WriterMarker {
        let mut marker = WriterMarker::new(true);
        marker.on_log_only(at(0), &Rules);
        assert_eq!(publish(&mut marker, 0, true), Some(true));
        marker
    }

    #[test]
    fn a_write_back_waits_for_the_attempt_to_set_the_marker_even_if_that_fails() {
        let mut marker = WriterMarker::new(true);
        assert_eq!(write_back(&mut marker, true), []);
        assert_eq!(
            sent(|outbox| marker.update(at(0), elapsed(0), || true, outbox)).calls,
            [Call::PublishMarker]
        );

        let (is_set, has_succeeded) = (true, false);
        let released = sent(|outbox| marker.on_published(elapsed(0), is_set, has_succeeded, outbox));
        assert!(matches!(released.calls[..], [Call::Commit { .. }]));
    }

    #[test]
    fn a_commit_outside_of_a_repair_needs_no_marker() {
        let mut marker = WriterMarker::new(true);
        assert_eq!(write_back(&mut marker, false).len(), 1);
        assert!(!marker.is_set());
    }

    #[test]
    fn a_node_without_redis_needs_no_marker() {
        let shares_log = false;
        assert_eq!(write_back(&mut WriterMarker::new(shares_log), true).len(), 1);
    }

    #[test]
    fn the_marker_is_renewed_until_the_writes_are_done() {
        let mut marker = set_marker();
        assert_eq!(publish(&mut marker, 1, true), Some(true));
        assert_eq!(publish(&mut marker, 2, false), Some(false));
        assert_eq!(marker.poll_timeout(), Elapsed::NEVER);
    }

    #[test]
    fn a_repair_that_writes_nothing_for_30_s_loses_the_marker() {
        let mut marker = set_marker();
        assert_eq!(publish(&mut marker, 29, true), Some(true));
        assert_eq!(publish(&mut marker, 30, true), Some(false));
    }
}
