//! Tells when the node and Redis have time for more cache writes.
//!
//! A round trip to Redis consists of its distance and the time in queues. Only the latter shows that the cluster is
//! behind. While the node has few writes, they cannot be the cause of a long round trip, so it counts as distance.

mod turns;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, sleep_until};

use turns::Turns;
pub use turns::{MAX_TURNS, Turn};

/// A saturated Redis responds ever later. Longer pauses then keep its queue short.
const PAUSES_PER_QUEUE_TIME: u32 = 8;
/// Bounds the writes that start before the first response can show a queue.
const PAUSES_PER_DISTANCE: u32 = 64;
/// Lets the runtime read its sockets, so that the driver sees what has arrived.
const MIN_PAUSE: Duration = Duration::from_millis(1);
/// A burst must pass, however far away Redis is.
const MAX_PAUSE_FOR_DISTANCE: Duration = Duration::from_millis(4);
/// Ordinary traffic must pass, however slow Redis is.
const MAX_PAUSE: Duration = Duration::from_millis(25);
/// A saturated Redis keeps responding. A longer silence is an outage, which is no overload.
const MAX_SILENCE: Duration = Duration::from_millis(250);
/// Writes at this interval are ordinary traffic, which even the longest pause lets through.
const ORDINARY_WRITE_INTERVAL: Duration = Duration::from_millis(5);
/// So many writes may come at once in ordinary traffic.
const ORDINARY_BURST: u32 = 16;
/// A driver that needs longer to handle its ready events is behind.
const MAX_LAG: Duration = Duration::from_millis(20);
/// The node counts as loaded for at most this long after its load has ended.
const LOAD_MEMORY: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Pace {
    state: Mutex<State>,
    driver_idle: Notify,
    pub(crate) turns: Arc<Turns>,
}

#[derive(Debug, Default)]
struct State {
    /// Of the last call that has succeeded.
    round_trip: Duration,
    responded_at: Option<Instant>,
    /// The shortest round trip since the node was last without load.
    distance: Duration,
    /// A leaky bucket: when the writes so far would end at the ordinary rate.
    loaded_until: Option<Instant>,
}

impl State {
    fn load(&self) -> Duration {
        self.loaded_until
            .map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()))
    }

    fn add_load(&mut self, load: Duration) {
        self.loaded_until = Some(Instant::now() + (self.load() + load).min(LOAD_MEMORY));
    }

    fn queue_time(&self) -> Duration {
        if self.responded_at.is_none_or(|at| at.elapsed() > MAX_SILENCE) {
            return Duration::ZERO;
        }
        // A commit may first wait for the previous one in its channel, however idle Redis is.
        self.round_trip.saturating_sub(2 * self.distance)
    }
}

impl Pace {
    pub(crate) fn record_response(&self, sent_at: Instant) {
        let round_trip = sent_at.elapsed();
        let mut state = self.state.lock();
        let is_loaded = state.load() > ORDINARY_BURST * ORDINARY_WRITE_INTERVAL;
        if !is_loaded || round_trip < state.distance {
            state.distance = round_trip;
        }
        state.round_trip = round_trip;
        state.responded_at = Some(Instant::now());
    }

    pub(crate) fn record_write(&self) {
        self.state.lock().add_load(ORDINARY_WRITE_INTERVAL);
    }

    /// A node that is behind may start only few writes, although its load is high.
    pub(crate) fn record_overload(&self) {
        self.state.lock().add_load(LOAD_MEMORY);
    }

    /// The driver has handled all events that were ready.
    pub(crate) fn record_idle_driver(&self) {
        self.driver_idle.notify_waiters();
    }

    fn pause(&self) -> Duration {
        let state = self.state.lock();
        let shortest = (state.distance / PAUSES_PER_DISTANCE).clamp(MIN_PAUSE, MAX_PAUSE_FOR_DISTANCE);
        (state.queue_time() / PAUSES_PER_QUEUE_TIME).clamp(shortest, MAX_PAUSE)
    }

    /// Resolves when the driver is next idle, even if it is not polled until then.
    pub(crate) fn next_idle_driver(&self) -> Notified<'_> {
        self.driver_idle.notified()
    }

    /// Pauses, for longer if calls queue up at Redis, and begins a round of turns once the node has handled its ready
    /// events. Returns whether writes are waiting.
    pub(crate) async fn reclaim_turns(&self, handle_ready_events: impl Future<Output = ()>) -> bool {
        let pause_end = Instant::now() + self.pause();
        sleep_until(pause_end).await;
        handle_ready_events.await;

        let lag = pause_end.elapsed();
        if lag > MAX_LAG {
            self.record_overload();
        }
        self.turns.reclaim(lag)
    }
}
