//! Counts the limits that nodes reach, and checks that a busy cache harms neither sign-outs nor the recovery.

use std::fmt;

use authmesh_proto::ident::ChannelId;
use authmesh_proto::node::Rejected;

use super::World;
use crate::clock::SECOND;
use crate::node::Overflow;
use crate::scenario::EPOCHS_END_WITHIN;
use crate::trace::Topic;

/// How often each limit was reached.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct OverflowCounts([u64; Overflow::ALL.len()]);

impl OverflowCounts {
    #[must_use]
    pub const fn get(&self, overflow: Overflow) -> u64 {
        self.0[overflow as usize]
    }

    pub(super) const fn record(&mut self, overflow: Overflow) {
        self.0[overflow as usize] += 1;
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (sum, count) in self.0.iter_mut().zip(other.0) {
            *sum += count;
        }
    }
}

impl fmt::Debug for OverflowCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(Overflow::ALL.iter().zip(self.0)).finish()
    }
}

impl World {
    /// Checks that a node has rejected a revocation only because of other revocations, and of a limit that was shrunk.
    pub(super) fn check_rejected_revocation(&mut self, host: usize, rejected: Rejected) {
        let Some(node) = &self.hosts[host].node else { return };
        let (overflow, is_full_of_revocations) = match rejected {
            Rejected::Full(_) => (Overflow::RevocationTable, node.is_table_full_of_revocations()),
            Rejected::Busy => (Overflow::RevocationQueue, node.is_queue_full_of_revocations()),
        };
        self.tally.overflows.record(overflow);

        let topics = vec![Topic::Node(host)];
        let message = format!("node {host} cannot revoke: {rejected:?}");
        if !is_full_of_revocations {
            self.fail("availability: invalidations never cost a revocation", topics, message);
        } else if self.scenario.bounds.queues.is_none() {
            self.fail("availability: there is room for revocations", topics, message);
        }
    }

    /// Checks that a new epoch has a recent cause. A node notices a lost statement only after it has dropped its origin.
    pub(super) fn check_epoch_has_cause(&mut self, host: usize, channel: ChannelId) {
        let last_cause = self
            .scenario
            .faults_end
            .max(self.departures.statement_lost_at.unwrap_or(0));
        if !self.month.is_active && self.now > last_cause + EPOCHS_END_WITHIN {
            let secs = (self.now - last_cause) / SECOND;
            let message = format!("node {host} starts an epoch in {channel:?}, {secs} s after the last fault");
            self.fail(
                "liveness: epochs stop once the faults have",
                vec![Topic::Repair(channel)],
                message,
            );
        }
    }
}
