//! Decides how often a node polls.
//!
//! Evidence from polls renews a lease only when Redis does not. So while Redis proofs arrive on time and the membership
//! is stable, a node polls slowly: one member with each proof. Otherwise it polls several members in every round. Fewer
//! polls only yield less evidence, which is always safe.

use core::time::Duration;

use crate::gossip::Gossip;
use crate::time::Moment;

/// With fewer rounds per lease, a node never polls slowly: after a missed proof, it could not collect evidence in time.
const MIN_ROUNDS_PER_LEASE: u32 = 10;
/// A log that still lacks a pushed invalidation after this time is not the log to which the origin writes.
const MAX_COMMIT_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::gossip) enum Pace {
    Slow {
        /// The first Redis proof at or after this time triggers the next routine poll.
        next_poll: Moment,
    },
    FullSpeed {
        /// The node stays at full speed at least until then.
        until: Moment,
        /// The node polled slowly in its last round, so its next round makes up for the polls that it skipped.
        was_slow: bool,
    },
}

impl Gossip {
    pub(in crate::gossip) const fn is_polling_slowly(&self) -> bool {
        matches!(self.pace, Pace::Slow { .. })
    }

    /// Polls at full speed for the duration of one lease. A node that polled slowly starts at once.
    pub(crate) fn speed_up(&mut self, now: Moment) {
        let was_slow = match self.pace {
            Pace::Slow { .. } => {
                self.next_round = now;
                true
            }
            Pace::FullSpeed { was_slow, .. } => was_slow,
        };
        let until = now.plus(self.config.lease);
        self.pace = Pace::FullSpeed { until, was_slow };
    }

    /// When the next Redis proof counts as missed: by default 1.2 s after the last one, as one is due every second.
    pub(in crate::gossip) fn proof_deadline(&self) -> Moment {
        let max_age = self.config.lease / 5 * 2;
        self.view.own_proof.map_or(Moment::ORIGIN, |at| at.plus(max_age))
    }

    /// Whether Redis renews this node's lease, and carries its invalidations to the members. This needs a recent proof,
    /// and a registration that all members know. The node must not be forgotten, and no channel may be dirty.
    pub(in crate::gossip) fn relies_on_redis(&self, now: Moment) -> bool {
        now < self.proof_deadline() && self.vouched(now) && !self.view.forgotten && self.unlogged.dirty.is_empty()
    }

    /// Polls when a Redis proof arrives, so that slow polling needs no wake-up of its own.
    pub(in crate::gossip) fn poll_with_proof(&mut self, now: Moment) {
        if matches!(self.pace, Pace::Slow { next_poll } if now >= next_poll) {
            self.next_round = now;
        }
    }

    /// Makes the members return to full speed whose invalidations were not in the logs at the time of a Redis proof.
    /// Such a member may write to a deposed primary, and would lose its batch in a crash.
    pub(in crate::gossip) fn alert_undelivered_origins(&mut self, now: Moment, proven: Moment) {
        for origin in self.recent.store.pending_origins(proven.minus(MAX_COMMIT_TIME)) {
            if self.is_up(&origin) {
                let should_speed_up = true;
                self.send_poll(now, origin, &[], should_speed_up);
            }
        }
    }

    /// The shortest time between two slow polls. It is a bit less than the time between two proofs.
    pub(super) fn slow_poll_interval(&self) -> Duration {
        self.config.lease / 4
    }

    pub(super) fn update_pace(&mut self, now: Moment) {
        if !self.may_poll_slowly(now) {
            self.speed_up(now);
        } else if matches!(self.pace, Pace::FullSpeed { until, .. } if now >= until) {
            self.pace = Pace::Slow { next_poll: now };
        }
    }

    /// Whether no reachable member needs an early poll, and the counters of received statements have no gaps.
    fn may_poll_slowly(&self, now: Moment) -> bool {
        let needs_polls = self
            .view
            .iter()
            .any(|(id, member)| member.is_up && self.needs_early_poll(id, member));
        let has_enough_rounds = self.config.lease / MIN_ROUNDS_PER_LEASE >= self.config.period;
        has_enough_rounds && !needs_polls && self.recent.gaps(now).is_empty()
    }
}
