//! Tracks the wall clock of Redis, which a node reads whenever it renews its registration there. Every node compares
//! its own clock with it.

use std::time::Duration;

use authmesh_proto::time::{Moment, Now, Unix};
use parking_lot::Mutex;

/// The smallest difference between the clocks that is reported, in seconds. Smaller ones can come from rounding.
const MIN_REPORTED_OFFSET: u64 = 5;

/// The last reading of the shared clock, extrapolated with this node's monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct SharedClock(Mutex<ClockState>);

#[derive(Debug, Default)]
struct ClockState {
    reading: Option<Reading>,
    /// The offset at the last reading, if it was large.
    skew: Option<i64>,
}

/// The time that the shared clock showed at some point between the request and the response.
#[derive(Debug, Clone, Copy)]
struct Reading {
    /// Since the Unix epoch.
    server_time: Duration,
    sent_at: Moment,
    received_at: Moment,
}

impl Reading {
    /// A lower bound for the shared clock at `now`.
    fn earliest(&self, now: Moment) -> Unix {
        self.server_time.saturating_add(now.since(self.received_at)).as_secs()
    }

    /// An upper bound for the shared clock at `now`.
    fn latest(&self, now: Moment) -> Unix {
        self.server_time.saturating_add(now.since(self.sent_at)).as_secs()
    }

    fn offset(&self, now: Now) -> i64 {
        let our_time = i64::try_from(now.wall).unwrap_or(i64::MAX);
        our_time.saturating_sub_unsigned(self.earliest(now.boot))
    }
}

impl SharedClock {
    /// Records a reading that arrived `now`.
    pub(super) fn record(&self, server_time: Duration, sent_at: Moment, now: Now) {
        let reading = Reading {
            server_time,
            sent_at,
            received_at: now.boot,
        };
        let offset = reading.offset(now);
        let mut state = self.0.lock();
        state.reading = Some(reading);
        state.skew = is_large_offset(offset).then_some(offset);
    }

    /// The offset at the last reading, if it was large. It does not change between readings.
    pub(super) fn skew(&self) -> Option<i64> {
        self.0.lock().skew
    }

    /// How many seconds our wall clock is ahead, or negative if it is behind. `None` before the first reading.
    pub(crate) fn offset(&self, now: Now) -> Option<i64> {
        self.0.lock().reading.map(|reading| reading.offset(now))
    }

    /// A lower bound for the shared clock. `None` before the first reading.
    pub(crate) fn earliest(&self, now: Now) -> Option<Unix> {
        self.0.lock().reading.map(|reading| reading.earliest(now.boot))
    }

    /// A time that both our wall clock and the shared clock have reached. `None` before the first reading.
    pub(super) fn confirmed_time(&self, now: Now) -> Option<Unix> {
        self.earliest(now).map(|server_time| server_time.min(now.wall))
    }

    /// The latest possible wall-clock time: our clock, or the shared clock if it proves that ours is behind. A reading
    /// after `max_time` is implausible, and is ignored.
    pub(crate) fn latest_wall_time(&self, now: Now, max_time: Unix) -> Unix {
        let later_reading = self.0.lock().reading.filter(|reading| {
            let lower_bound = reading.earliest(now.boot);
            now.wall < lower_bound && lower_bound <= max_time
        });
        // Err on the late side, by the round-trip time of the reading.
        later_reading.map_or(now.wall, |reading| reading.latest(now.boot).min(max_time))
    }
}

pub(super) const fn is_large_offset(offset: i64) -> bool {
    offset.unsigned_abs() >= MIN_REPORTED_OFFSET
}

#[cfg(test)]
mod tests {
    use super::*;

    const WALL: Unix = 1_800_000_000;
    const LATEST: Unix = WALL + 300;

    fn at(millis: u64, wall: Unix) -> Now {
        Now {
            boot: Moment::ORIGIN.plus(Duration::from_millis(millis)),
            wall,
        }
    }

    /// Sent at 1.0 s, received at 1.2 s. The clock is `ahead` of our `WALL`.
    fn read(ahead: Duration) -> SharedClock {
        let clock = SharedClock::default();
        clock.record(Duration::from_secs(WALL) + ahead, at(1000, 0).boot, at(1200, WALL));
        clock
    }

    #[test]
    fn a_clock_that_agrees_changes_nothing() {
        assert_eq!(SharedClock::default().latest_wall_time(at(0, WALL), LATEST), WALL);
        for millis in 0..1000 {
            let clock = read(Duration::from_millis(millis));
            assert_eq!(clock.latest_wall_time(at(1200, WALL), LATEST), WALL);
        }
        // Ours is ahead.
        assert_eq!(
            read(Duration::ZERO).latest_wall_time(at(1200, WALL + 60), LATEST),
            WALL + 60
        );
    }

    #[test]
    fn latest_redis_time_is_used_if_the_local_clock_is_behind() {
        let clock = read(Duration::from_millis(60_900));
        assert_eq!(
            clock.latest_wall_time(at(1200, WALL), LATEST),
            WALL + 61,
            "0.9 s and the 0.2 s of the answer"
        );
        assert_eq!(clock.latest_wall_time(at(11_200, WALL + 10), LATEST), WALL + 71);
        assert_eq!(
            clock.latest_wall_time(at(11_200, WALL - 200), LATEST),
            WALL + 71,
            "whatever ours does meanwhile"
        );
    }

    #[test]
    fn an_implausible_reading_is_not_trusted() {
        let latest = |ahead| read(ahead).latest_wall_time(at(1200, WALL), LATEST);
        assert_eq!(latest(Duration::from_secs(300)), LATEST);
        assert_eq!(latest(Duration::from_secs(301)), WALL);
        assert_eq!(latest(Duration::MAX - Duration::from_secs(WALL)), WALL);
    }

    #[test]
    fn only_a_large_difference_is_a_skew() {
        let clock = SharedClock::default();
        let record = |wall| {
            clock.record(Duration::from_secs(WALL), at(1000, 0).boot, at(1000, wall));
            clock.skew()
        };
        assert_eq!(
            [record(WALL), record(WALL + 4), record(WALL - 5), record(WALL - 60)],
            [None, None, Some(-5), Some(-60)]
        );
        assert_eq!(
            [record(WALL + 7), record(WALL + 1), record(WALL)],
            [Some(7), None, None]
        );
        assert_eq!(clock.offset(at(1000, WALL - 9)), Some(-9));
    }
}
