//! Measures how late rechecks are, for health reports and a metric.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_proto::time::Moment;

/// The gauge covers the current period and the one before it.
const PERIOD: Duration = Duration::from_secs(60);

/// The longest recent delay of a recheck. It takes no lock, because every request updates it in a provider outage.
#[derive(Debug, Default)]
pub(crate) struct LagGauge {
    /// For even and odd periods: the period's number (upper 32 bits) and its longest delay in seconds (lower 32 bits).
    periods: [AtomicU64; 2],
}

impl LagGauge {
    /// Records that a token was accepted although its recheck was overdue by `delay`.
    pub(crate) fn record(&self, now: Moment, delay: Duration) {
        let period = period(now);
        // At least 1, so that 0 means no delay at all.
        let seconds = delay.as_secs().saturating_add(1).min(u32::MAX.into());
        let slot = &self.periods[usize::from(period % 2 == 1)];
        let value = period << 32 | seconds;
        // A newer period always gives a larger value, so it replaces the old one. The load avoids needless writes.
        if slot.load(Ordering::Relaxed) < value {
            slot.fetch_max(value, Ordering::Relaxed);
        }
    }

    pub(crate) fn seconds(&self, now: Moment) -> u64 {
        self.periods
            .iter()
            .map(|slot| slot.load(Ordering::Relaxed))
            .filter(|value| (value >> 32) + 1 >= period(now))
            .map(|value| value & u64::from(u32::MAX))
            .max()
            .unwrap_or(0)
    }
}

fn period(now: Moment) -> u64 {
    now.since(Moment::ORIGIN).as_secs() / PERIOD.as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_delay_is_shown_for_one_to_two_periods() {
        let at = |seconds| Moment::ORIGIN.plus(Duration::from_secs(seconds));
        let gauge = LagGauge::default();
        assert_eq!(gauge.seconds(at(600)), 0);
        gauge.record(at(600), Duration::from_millis(40_500));
        gauge.record(at(601), Duration::from_secs(3));
        gauge.record(at(660), Duration::ZERO);
        assert_eq!([719, 720, 779, 780].map(|now| gauge.seconds(at(now))), [41, 1, 1, 0]);
        gauge.record(at(780), Duration::MAX);
        assert_eq!(gauge.seconds(at(780)), u64::from(u32::MAX));
    }
}
