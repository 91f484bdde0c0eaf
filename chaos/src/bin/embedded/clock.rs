//! A clock whose wall time can be shifted while the service runs.

use authmesh_chaos::shift::Shift;
use authmesh_core::clock::SystemClock;
use authmesh_core::ports::Clock;
use authmesh_core::proto::time::Now;
use parking_lot::Mutex;

/// The system clocks, with a shift of wall time. The monotonic clock, which measures leases, is never shifted,
/// because it cannot be set on a real machine either.
#[derive(Debug)]
pub(crate) struct ShiftedClock(Mutex<Shift>);

impl Default for ShiftedClock {
    fn default() -> Self {
        Self(Mutex::new(Shift::Steady(0)))
    }
}

impl ShiftedClock {
    pub(crate) fn set(&self, shift: Shift) {
        *self.0.lock() = shift;
    }

    fn shifted(&self, real: Now) -> Now {
        let shift = *self.0.lock();
        Now {
            wall: shift.apply(real.wall),
            ..real
        }
    }
}

impl Clock for ShiftedClock {
    fn now(&self) -> Now {
        self.shifted(SystemClock.now())
    }

    /// Like `now`, but reads the precise wall clock instead of the coarse one.
    fn exactly(&self) -> Now {
        self.shifted(SystemClock.exactly())
    }
}
