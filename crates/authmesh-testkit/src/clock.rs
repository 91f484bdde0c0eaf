//! The clock of all nodes in a test.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use authmesh_core::ports::Clock;
use authmesh_core::proto::time::{Moment, Now, Unix};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Where the monotonic clock starts, as on a machine that has been running for a while.
const INITIAL_UPTIME: Duration = Duration::from_secs(5000);

/// A clock that follows tokio's clock, and that the test can move.
///
/// With `tokio::time::pause` (`#[tokio::test(start_paused = true)]`), time passes only while the test waits, and
/// waiting takes no real time: [`TestClock::advance`] by an hour returns immediately, after all timers of all nodes
/// have fired in order. Without `pause`, the clock runs in real time.
///
/// Code that reads the operating system's clock does not see this one.
#[derive(Debug)]
pub struct TestClock(Mutex<ClockState>);

// Users may pass the clock to `catch_unwind`, and the mutex of `parking_lot` does not implement this marker trait.
impl std::panic::RefUnwindSafe for TestClock {}

#[derive(Debug)]
struct ClockState {
    created_at: Instant,
    /// The time that the wall clock was last set to, and the value of `elapsed` at that moment.
    wall: (Unix, Duration),
    /// The total of all calls of [`TestClock::skip`].
    skipped: Duration,
}

impl TestClock {
    /// A clock that starts at the machine's time.
    #[must_use]
    pub fn new() -> Self {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
        Self::at(since_epoch.map_or(0, |since_epoch| since_epoch.as_secs()))
    }

    /// A clock that starts at this time, in seconds since the Unix epoch.
    #[must_use]
    pub fn at(wall: Unix) -> Self {
        Self(Mutex::new(ClockState {
            created_at: Instant::now(),
            wall: (wall, Duration::ZERO),
            skipped: Duration::ZERO,
        }))
    }

    /// The current time, in seconds since the Unix epoch.
    #[must_use]
    pub fn unix(&self) -> Unix {
        self.now().wall
    }

    /// Lets time pass, and timers fire. Returns immediately with `tokio::time::pause`, else waits in real time.
    pub async fn advance(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    /// Moves the wall clock and the monotonic clock forward without firing timers, as after a suspend.
    pub fn skip(&self, duration: Duration) {
        self.0.lock().skipped += duration;
    }

    /// Sets the wall clock, but not the monotonic one.
    pub fn jump_to(&self, wall: Unix) {
        let mut state = self.0.lock();
        state.wall = (wall, state.elapsed());
    }
}

impl Default for TestClock {
    fn default() -> Self {
        Self::new()
    }
}

impl ClockState {
    fn elapsed(&self) -> Duration {
        self.created_at.elapsed() + self.skipped
    }
}

impl Clock for TestClock {
    fn now(&self) -> Now {
        let state = self.0.lock();
        let elapsed = state.elapsed();
        let (wall, set_at) = state.wall;
        Now {
            boot: Moment::ORIGIN.plus(INITIAL_UPTIME + elapsed),
            wall: wall.saturating_add(elapsed.saturating_sub(set_at).as_secs()),
        }
    }

    fn wall_fraction(&self) -> Duration {
        let state = self.0.lock();
        let (_, set_at) = state.wall;
        Duration::new(0, state.elapsed().saturating_sub(set_at).subsec_nanos())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn time_passes_only_while_the_test_waits() {
        let clock = TestClock::at(1000);
        let start = clock.now();
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert_eq!(clock.now(), start);
        clock.advance(Duration::from_secs(3600)).await;
        let later = clock.now();
        assert_eq!(later.wall, 4600);
        // The runtime's timers have a resolution of 1 ms.
        let passed = later.boot.since(start.boot);
        assert_eq!(passed.as_secs(), 3600, "{passed:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn timers_fire_in_advance_but_not_in_skip() {
        let clock = TestClock::at(1000);
        let timer = tokio::spawn(tokio::time::sleep(Duration::from_secs(60)));
        clock.skip(Duration::from_secs(3600));
        tokio::task::yield_now().await;
        assert!(!timer.is_finished());
        assert_eq!(clock.unix(), 4600);
        clock.advance(Duration::from_secs(61)).await;
        assert!(timer.is_finished());
    }

    #[tokio::test(start_paused = true)]
    async fn jump_to_changes_only_the_wall_clock() {
        let clock = TestClock::at(1000);
        clock.advance(Duration::from_secs(10)).await;
        let before = clock.now();
        clock.jump_to(5);
        assert_eq!(clock.now(), Now { wall: 5, ..before });
        clock.advance(Duration::from_secs(10)).await;
        assert_eq!(clock.unix(), 15);
    }
}
