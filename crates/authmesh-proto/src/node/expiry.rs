//! Decides when revocations have expired. Expired ones are removed, and never applied again.

use core::time::Duration;

use super::rules::{SafetyRule, SafetyRules};
use super::shared::SharedState;
use crate::ident::{CHANNELS, ChannelId};
use crate::revocations::GRACE;
use crate::statement::{Statement, StatementBody};
use crate::time::{Moment, Now, Unix};

/// How often expired revocations are removed: from one channel at a time, so that no request waits long for the table.
const SWEEP_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub(super) struct Expiry {
    confirmed_time: ConfirmedTime,
    /// How many channels may still have revocations that were applied without a second clock, as in a Redis outage.
    unchecked_channels: usize,
    next_sweep: Moment,
    /// Selects the next channel.
    swept_channels: usize,
}

impl Expiry {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            confirmed_time: ConfirmedTime::default(),
            unchecked_channels: 0,
            next_sweep: now.plus(SWEEP_PERIOD),
            swept_channels: 0,
        }
    }

    /// When to call [`Expiry::sweep`].
    pub(super) const fn poll_timeout(&self) -> Moment {
        self.next_sweep
    }

    /// `other_time` is the wall-clock time of Redis or of the members, if it is known.
    pub(super) fn record_second_clock(&mut self, now: Now, other_time: Option<Unix>, rules: &impl SafetyRules) {
        if let Some(other_time) = other_time.filter(|_| rules.on(SafetyRule::ExpiredIsPast)) {
            self.confirmed_time.record(now.boot, now.wall.min(other_time));
        }
    }

    /// The confirmed time: a revocation with an earlier expiry has certainly expired. 0: not known.
    pub(super) fn expired_by(&self, now: Now) -> Unix {
        self.confirmed_time.at(now.boot)
    }

    /// Revocations that expired before this time are never applied. It lags an hour, for clock skew.
    pub(super) fn cutoff(&self, now: Now) -> Unix {
        self.expired_by(now).saturating_sub(GRACE.as_secs())
    }

    /// Call before applying revocations. Without a second clock, the node cannot tell which of them have expired, so
    /// this schedules a later check of every channel.
    pub(super) const fn note_unchecked_revocations(&mut self) {
        if !self.confirmed_time.is_known() {
            self.unchecked_channels = CHANNELS;
        }
    }

    /// Whether the statement is an expired revocation. Without a second clock, this also schedules a later check.
    pub(super) fn is_expired(&mut self, now: Now, statement: &Statement) -> bool {
        self.note_unchecked_revocations();
        matches!(&statement.body, StatementBody::Revocation(revocation) if revocation.expires < self.cutoff(now))
    }

    /// Removes expired revocations from the channels whose turn it is.
    pub(super) fn sweep(&mut self, now: Now, shared: &impl SharedState) {
        // Catches up on missed periods, for example after a suspend.
        let missed_periods = now.boot.since(self.next_sweep).as_secs().min(CHANNELS as u64);
        self.next_sweep = now.boot.plus(SWEEP_PERIOD);

        let stable_cutoff = self.confirmed_time.stable_at(now.boot).saturating_sub(GRACE.as_secs());
        for _ in 0..=missed_periods {
            let cutoff = if self.confirmed_time.is_known() && self.unchecked_channels > 0 {
                // Removes revocations that would not have been applied if the second clock had been known.
                self.unchecked_channels -= 1;
                self.cutoff(now)
            } else {
                stable_cutoff
            };
            if let Some(channel) = ChannelId::all().nth(self.swept_channels % CHANNELS) {
                self.swept_channels = self.swept_channels.wrapping_add(1);
                shared.change(|revocations| revocations.remove_expired_in(channel, now, cutoff, shared.namer()));
            }
        }
    }
}

/// The wall-clock time that two clocks confirm: this node's own, and that of Redis or else of most members.
///
/// Both clocks can be wrong for the same reason, for instance if Redis and the node run on a machine that has just
/// booted. So this uses the lowest reading of the last one to two hours, advanced by the monotonic clock.
#[derive(Debug, Clone, Copy, Default)]
struct ConfirmedTime {
    readings: Option<Readings>,
}

/// What the two clocks have said since the first reading at `since`.
#[derive(Debug, Clone, Copy)]
struct Readings {
    since: Moment,
    hour_start: Moment,
    /// The smallest offset of the wall clock from the monotonic clock, in seconds, in this and the previous hour.
    min_offset: i64,
    previous_min_offset: i64,
}

impl ConfirmedTime {
    const fn is_known(&self) -> bool {
        self.readings.is_some()
    }

    /// Records a reading. `wall_time` is the earlier of the two clocks.
    fn record(&mut self, now: Moment, wall_time: Unix) {
        let offset = signed(wall_time).saturating_sub(seconds(now));
        let readings = self.readings.get_or_insert(Readings {
            since: now,
            hour_start: now,
            min_offset: offset,
            previous_min_offset: offset,
        });
        if now.since(readings.hour_start) >= GRACE {
            (readings.hour_start, readings.previous_min_offset, readings.min_offset) =
                (now, readings.min_offset, offset);
        }
        readings.min_offset = readings.min_offset.min(offset);
    }

    /// The confirmed time now. 0: no second clock was read yet.
    fn at(&self, now: Moment) -> Unix {
        let Some(readings) = self.readings else { return 0 };
        let offset = readings.min_offset.min(readings.previous_min_offset);
        u64::try_from(seconds(now).saturating_add(offset)).unwrap_or(0)
    }

    /// The confirmed time, once there have been readings for an hour. Otherwise 0.
    fn stable_at(&self, now: Moment) -> Unix {
        match self.readings {
            Some(readings) if now.since(readings.since) >= GRACE => self.at(now),
            _ => 0,
        }
    }
}

fn signed(wall_time: Unix) -> i64 {
    i64::try_from(wall_time).unwrap_or(i64::MAX)
}

fn seconds(at: Moment) -> i64 {
    signed(at.since(Moment::ORIGIN).as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::fixtures::*;

    #[test]
    fn the_earlier_of_the_two_clocks_decides_what_has_expired() {
        for (other_time, expired_by) in [(None, 0), (Some(NOON - HOUR), NOON - HOUR), (Some(NOON + HOUR), NOON)] {
            let mut expiry = Expiry::new(at(0).boot);
            expiry.record_second_clock(at(0), other_time, &Rules);
            assert_eq!(expiry.expired_by(at(0)), expired_by, "{other_time:?}");
        }
    }

    #[test]
    fn a_revocation_is_still_applied_for_an_hour_after_its_expiry() {
        let mut expiry = Expiry::new(at(0).boot);
        expiry.record_second_clock(at(0), Some(NOON), &Rules);
        assert_eq!(expiry.cutoff(at(0)), NOON - HOUR);
    }

    #[test]
    fn expired_revocations_are_removed_once_a_second_clock_is_known() {
        let (mut expiry, shared) = (Expiry::new(at(0).boot), TestState::new());
        expiry.note_unchecked_revocations();
        shared.apply(at(0), revocation(1, NOON - 2 * HOUR), None);
        shared.apply(at(0), revocation(2, NOON + HOUR), None);

        expiry.sweep(at(70), &shared);
        assert_eq!(shared.len(), 2, "one clock alone decides nothing");

        expiry.record_second_clock(at(71), Some(NOON + 71), &Rules);
        expiry.sweep(at(140), &shared);
        assert_eq!(shared.len(), 1);
    }

    #[test]
    fn the_time_is_confirmed_only_after_an_hour_of_agreement() {
        let minutes = |minutes: u64| Moment::ORIGIN.plus(Duration::from_secs(9000 + minutes * 60));
        let mut time = ConfirmedTime::default();
        assert_eq!((time.at(minutes(0)), time.stable_at(minutes(0))), (0, 0));
        time.record(minutes(0), NOON);
        assert_eq!((time.at(minutes(0)), time.stable_at(minutes(59))), (NOON, 0));
        assert_eq!(time.stable_at(minutes(60)), NOON + HOUR);
        // Both jump ahead by a day, and back after half an hour.
        for minute in 60..90 {
            time.record(minutes(minute), NOON + 24 * HOUR + minute * 60);
            assert_eq!(time.at(minutes(minute)), NOON + minute * 60);
        }
        time.record(minutes(90), NOON + 90 * 60);
        for minute in 91..300 {
            time.record(minutes(minute), NOON + 24 * HOUR + minute * 60);
        }
        assert_eq!(time.at(minutes(300)), NOON + 24 * HOUR + 300 * 60, "they mean it");
        time.record(minutes(301), NOON + 301 * 60);
        assert_eq!(time.at(minutes(301)), NOON + 301 * 60, "back at once");
    }
}
