//! Tells when the node and Redis have time for more cache writes.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::Node;

/// A saturated Redis responds ever later. Longer pauses then keep its queue short, without knowing its distance.
const PAUSES_PER_ROUND_TRIP: u32 = 8;
/// Lets the runtime read its sockets, so that the driver sees what has arrived.
const MIN_PAUSE: Duration = Duration::from_millis(1);
/// Ordinary traffic must pass, however slow Redis is.
const MAX_PAUSE: Duration = Duration::from_millis(25);

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Of the last call that has succeeded. Failed calls do not count, because an outage is no overload.
    round_trip: Mutex<Duration>,
    driver_idle: Notify,
}

impl Pace {
    pub(super) fn record_response(&self, sent_at: Instant) {
        *self.round_trip.lock() = sent_at.elapsed();
    }

    /// The driver has handled all events that were ready.
    pub(super) fn record_idle_driver(&self) {
        self.driver_idle.notify_waiters();
    }

    fn pause(&self) -> Duration {
        (*self.round_trip.lock() / PAUSES_PER_ROUND_TRIP).clamp(MIN_PAUSE, MAX_PAUSE)
    }
}

impl Node {
    pub(crate) async fn await_spare_time(&self) -> Duration {
        let pause_end = Instant::now() + self.pace.pause();
        sleep_until(pause_end).await;

        let idle = self.pace.driver_idle.notified();
        self.statements.wake.notify_one();
        self.tasks.shutdown.run_until_cancelled(idle).await;
        pause_end.elapsed()
    }
}
