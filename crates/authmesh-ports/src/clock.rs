//! Implementations of [`Clock`] and [`Entropy`]: the operating system's, and a clock for tests.
//!
//! Two precise clock reads would be a noticeable part of a cache hit, so a hit reads the coarse wall clock. Other code
//! reads the precise one, because the leeway may be zero. The monotonic clock is always precise, because Linux has no
//! coarse clock that counts sleep. A time that a background task stores would lag under load, so an expired lease could
//! look valid.

use std::time::Duration;

use authmesh_proto::time::{Moment, Now};
use parking_lot::Mutex;

use crate::ports::{Clock, Entropy};

/// The monotonic clock's reading at boot. A `Moment` cannot be negative, and a new machine must be able to date the
/// responses and keys that other nodes fetched before it booted.
const SECONDS_AT_BOOT: u64 = 30 * 86_400;

/// The machine's clocks: the wall clock, and a monotonic clock that also counts sleep on Linux and macOS.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Now {
        Now {
            boot: boot_time(),
            wall: coarse_wall_time(),
        }
    }

    /// Unlike `now`, this reads a wall clock that is slower to read, but does not lag.
    fn exactly(&self) -> Now {
        Now {
            boot: boot_time(),
            wall: exact_wall_time().as_secs(),
        }
    }

    fn wall_fraction(&self) -> Duration {
        Duration::new(0, exact_wall_time().subsec_nanos())
    }

    fn boot(&self) -> Moment {
        boot_time()
    }
}

/// `Instant` stops during sleep on these systems, so a node would wake up and trust a lease that has expired.
#[cfg(any(target_os = "linux", target_vendor = "apple"))]
fn boot_time() -> Moment {
    #[cfg(target_os = "linux")]
    let clock = rustix::time::ClockId::Boottime;
    // Apple's clock_gettime(3): it "will continue to increment while the system is asleep".
    #[cfg(target_vendor = "apple")]
    let clock = rustix::time::ClockId::Monotonic;
    let time = rustix::time::clock_gettime(clock);
    let seconds = SECONDS_AT_BOOT + u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    Moment::from_nanos(seconds.saturating_mul(1_000_000_000).saturating_add(nanos))
}

/// The time of the last kernel tick: at most 10 ms old, but fast to read.
#[cfg(target_os = "linux")]
fn coarse_wall_time() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::RealtimeCoarse);
    u64::try_from(time.tv_sec).unwrap_or(0)
}

#[cfg(not(target_os = "linux"))]
fn coarse_wall_time() -> u64 {
    exact_wall_time().as_secs()
}

fn exact_wall_time() -> Duration {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.unwrap_or_default()
}

#[cfg(not(any(target_os = "linux", target_vendor = "apple")))]
fn boot_time() -> Moment {
    use std::sync::OnceLock;
    use std::time::Instant;
    // On some systems this clock stops during suspend.
    static FIRST_READING: OnceLock<Instant> = OnceLock::new();
    Moment::ORIGIN.plus(FIRST_READING.get_or_init(Instant::now).elapsed() + Duration::from_secs(SECONDS_AT_BOOT))
}

/// A clock for tests that only moves when the test moves it.
///
/// Timers of the node use the runtime's clock instead. With `tokio::time::pause`, advance both.
#[derive(Debug)]
pub struct ManualClock(Mutex<Now>);

// Users may pass it to `catch_unwind`, and `parking_lot` does not implement this marker.
impl std::panic::RefUnwindSafe for ManualClock {}

impl ManualClock {
    /// A clock that shows `now`.
    #[must_use]
    pub const fn new(now: Now) -> Self {
        Self(Mutex::new(now))
    }

    /// Moves the monotonic clock forward by `by`, and the wall clock by the whole seconds of `by`.
    pub fn advance(&self, by: Duration) {
        let mut now = self.0.lock();
        now.boot = now.boot.plus(by);
        now.wall = now.wall.saturating_add(by.as_secs());
    }

    /// Sets the wall clock, in seconds since the Unix epoch. The monotonic clock does not change.
    pub fn jump_to(&self, wall: u64) {
        self.0.lock().wall = wall;
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Now {
        *self.0.lock()
    }
}

/// The operating system's random source. Aborts the process if that source fails.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        if getrandom::fill(bytes).is_err() {
            // A repeated nonce would break the encryption of the whole cluster, which is worse than losing a node.
            eprintln!("authmesh: the operating system's random number generator failed; aborting the process");
            std::process::abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn a_new_machine_can_date_what_is_weeks_old() {
        let four_weeks = Duration::from_secs(28 * 86_400);
        assert!(SystemClock.boot().since(Moment::ORIGIN) > four_weeks);
    }

    #[test]
    fn the_exact_clock_has_no_delay() {
        let second = || UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let last = second();
        while second() == last {
            std::hint::spin_loop();
        }
        assert!(SystemClock.exactly().wall > last);
    }
}
