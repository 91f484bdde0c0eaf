//! The clocks of the nodes, and the exact virtual time of the simulation, which no node can read.

use std::time::Duration;

use authmesh_proto::time::{Moment, Now};

/// An instant or a duration in true (virtual) time, in nanoseconds. Instants count from the start of the simulation.
pub type Nanos = u64;

pub const MS: Nanos = 1_000_000;
pub const SECOND: Nanos = 1000 * MS;
/// The Unix time at which each simulation begins.
pub const START_TIME: u64 = 1_800_000_000;
/// The maximum clock drift, in parts per million.
pub const MAX_DRIFT: u64 = 500;

pub(crate) fn nanos(duration: Duration) -> Nanos {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// The clocks of one node.
#[derive(Debug, Clone)]
pub struct Clock {
    /// The monotonic time at the start of the simulation.
    base: Nanos,
    drift_ppm: i64,
    wall_offset_secs: i64,
    /// Nanoseconds that the monotonic clock has missed. Zero unless an injected defect stops it during a suspend.
    missed_time: u64,
}

impl Clock {
    /// A clock that started `base` nanoseconds before the simulation, and runs `drift_ppm` parts per million too fast.
    #[must_use]
    pub const fn new(base: u64, drift_ppm: i64) -> Self {
        Self {
            base,
            drift_ppm,
            wall_offset_secs: 0,
            missed_time: 0,
        }
    }

    /// Moves only the wall clock.
    pub const fn jump(&mut self, seconds: i64) {
        self.wall_offset_secs += seconds;
    }

    /// Moves the monotonic clock and the wall clock forward.
    pub const fn fast_forward(&mut self, seconds: u64) {
        self.base += seconds * SECOND;
        self.wall_offset_secs += seconds as i64;
    }

    pub const fn miss_time(&mut self, nanos: u64) {
        self.missed_time += nanos;
    }

    /// What the monotonic clock and the wall clock show at the true time `now`.
    #[must_use]
    pub const fn at(&self, now: Nanos) -> Now {
        let elapsed = (now as i128) * (1_000_000 + self.drift_ppm as i128) / 1_000_000;
        let boot = (self.base as i128 + elapsed - self.missed_time as i128) as u64;
        let wall = (START_TIME + now / SECOND) as i64 + self.wall_offset_secs;
        Now {
            boot: Moment::from_nanos(boot),
            wall: if wall < 0 { 0 } else { wall as u64 },
        }
    }

    /// The first true time at which the monotonic clock shows `moment`, or `None` if it never does.
    #[must_use]
    pub fn true_time_at(&self, moment: Moment) -> Option<Nanos> {
        if moment == Moment::NEVER {
            return None;
        }
        let local = i128::from(moment.as_nanos()) + i128::from(self.missed_time) - i128::from(self.base);
        let scale = 1_000_000 + i128::from(self.drift_ppm);
        let at = (local * 1_000_000 + scale - 1).div_euclid(scale);
        Some(u64::try_from(at).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_never_fires_early() {
        for drift in [-(MAX_DRIFT as i64), 0, MAX_DRIFT as i64] {
            let clock = Clock::new(77 * SECOND, drift);
            for at in [1, SECOND, 12_345_678_901] {
                let moment = clock.at(at).boot;
                let when = clock.true_time_at(moment).unwrap();
                assert!(clock.at(when).boot >= moment);
                assert!(when <= at + 1);
            }
        }
    }
}
