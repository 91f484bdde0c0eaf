//! The time that a node acts on, for itself and for each issuer. [`Clocks`] has the readings and the rule.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_proto::clocks::{
    Clocks, KnownTimes, MAX_SKEW_SECS, OtherClocks, Reading, TOLERANCE_SECS, TokenTime, WallOffset,
};
use authmesh_proto::node::NodeMachine;
use authmesh_proto::time::{Moment, Now, Unix};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Node;
use crate::base::error::VerifyError;
use crate::base::problems::{Review, kinds};
use crate::ports::Clock;

const MEMBERS_READ_PERIOD: Duration = Duration::from_secs(1);
/// Revocations wait this long in total for a new reading.
const NEW_READING_TIMEOUT: Duration = Duration::from_secs(2);
/// After that timeout, no revocation waits for this long.
const NO_WAIT_PERIOD: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct NodeClock {
    system: Arc<dyn Clock>,
    /// The [`WallOffset`] at which the node's own time is the machine's. It spares callers the lock, until the wall
    /// clock jumps or another clock is read.
    node_offset: AtomicU64,
    /// The same for the times of all issuers.
    issuers_offset: AtomicU64,
    readings: Mutex<Clocks>,
    readings_changed: Notify,
    /// Wakes the task that reads the issuers' clocks again.
    pub(crate) reread_wanted: Notify,
    /// Until when revocations wait for a new reading.
    reading_deadline: Mutex<Option<Instant>>,
    next_members_read: Mutex<Moment>,
}

impl NodeClock {
    pub(super) fn new(system: Arc<dyn Clock>) -> Self {
        Self {
            system,
            node_offset: AtomicU64::new(WallOffset::NONE.0),
            issuers_offset: AtomicU64::new(WallOffset::NONE.0),
            readings: Mutex::default(),
            readings_changed: Notify::new(),
            reread_wanted: Notify::new(),
            reading_deadline: Mutex::default(),
            next_members_read: Mutex::default(),
        }
    }

    /// The machine's clocks, without correction.
    pub(crate) fn system(&self) -> &dyn Clock {
        &*self.system
    }

    /// Converts the machine's time to the node's own.
    #[inline]
    pub(crate) fn correct(&self, now: Now) -> Now {
        if WallOffset(self.node_offset.load(Ordering::Relaxed)).matches(now) {
            now
        } else {
            self.look_up_node_time(now)
        }
    }

    #[cold]
    fn look_up_node_time(&self, now: Now) -> Now {
        let mut readings = self.readings.lock();
        let wall = readings.node_time(now);
        if wall == now.wall {
            self.node_offset.store(WallOffset::at(now).0, Ordering::Relaxed);
        }
        Now { wall, ..now }
    }

    /// Converts the machine's time to the time for an issuer's tokens. Normally this does not need the `issuer`.
    #[inline]
    pub(crate) fn correct_for<'a>(&self, now: Now, issuer: impl FnOnce() -> &'a str) -> Now {
        let wall = if WallOffset(self.issuers_offset.load(Ordering::Relaxed)).matches(now) {
            now.wall
        } else {
            self.look_up_token_time(issuer(), now)
        };
        Now { wall, ..now }
    }

    #[cold]
    fn look_up_token_time(&self, issuer: &str, now: Now) -> Unix {
        let mut readings = self.readings.lock();
        if readings.uses_only_machine(now) {
            self.issuers_offset.store(WallOffset::at(now).0, Ordering::Relaxed);
        }
        readings.token_time(issuer, now).now
    }

    /// The seconds that the node adds to the machine's wall clock. Normally 0.
    pub(crate) fn correction(&self) -> i64 {
        let now = self.system.exactly();
        self.correct(now).wall.wrapping_sub(now.wall).cast_signed()
    }

    /// A reading that has arrived just now.
    pub(crate) fn new_reading(&self, time: Duration, uncertainty: Duration) -> Reading {
        let at = self.system.exactly();
        Reading { time, uncertainty, at }
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Clocks)) {
        let mut readings = self.readings.lock();
        change(&mut readings);
        self.node_offset.store(WallOffset::NONE.0, Ordering::Relaxed);
        self.issuers_offset.store(WallOffset::NONE.0, Ordering::Relaxed);
        self.readings_changed.notify_waiters();
    }

    pub(crate) fn start_rereads(&self, limit: usize) -> Vec<Box<str>> {
        self.readings.lock().start_rereads(self.system.exactly(), limit)
    }

    pub(crate) fn redis(&self) -> Option<Reading> {
        self.readings.lock().redis()
    }

    pub(crate) fn trusts(&self, issuer: &str) -> bool {
        self.readings.lock().trusts(issuer)
    }

    pub(crate) fn others(&self, issuer: &str) -> OtherClocks {
        self.readings.lock().others(issuer, self.system.exactly())
    }

    pub(crate) fn known_times(&self, issuer: &str) -> KnownTimes {
        self.readings.lock().known_times(issuer, self.system.exactly())
    }

    /// The time of Redis, if this machine's clock confirms it closely. With a wider tolerance, whoever controls Redis
    /// could move a time that is derived from it far enough to contradict this machine's clock.
    pub(crate) fn confirmed_redis_time(&self) -> Option<Unix> {
        let redis = self.redis()?;
        let now = self.system.exactly();
        (redis.machine_lead(now).unsigned_abs() < TOLERANCE_SECS).then(|| redis.earliest(now.boot))
    }

    /// Replaces a rejection with [`VerifyError::ClocksDisagree`] if it depends on which clock is right.
    #[cold]
    pub(crate) fn unless_disputed(&self, issuer: &str, error: VerifyError) -> VerifyError {
        if !matches!(error, VerifyError::Expired { .. } | VerifyError::NotYetValid { .. }) {
            return error;
        }
        let TokenTime { now, alternative } = self.readings.lock().token_time(issuer, self.system.exactly());
        let is_disputed = alternative.is_some_and(|other| match &error {
            VerifyError::Expired { ago } => ago.as_secs() < now.saturating_sub(*other.start()),
            VerifyError::NotYetValid { ahead, .. } => {
                now.saturating_add(ahead.as_secs()) <= other.end().saturating_add(MAX_SKEW_SECS)
            }
            _ => false,
        });
        if is_disputed {
            VerifyError::ClocksDisagree
        } else {
            error
        }
    }

    pub(super) fn find_problems(&self, review: &mut Review<'_>) {
        let now = self.system.exactly();
        let disagreement = self.readings.lock().disagreement(now);
        if let Some(other) = disagreement {
            let effect = if other.is_followed {
                "The node judges tokens by that clock"
            } else {
                "The node judges tokens by its own clock, and gives 503 if in doubt"
            };
            let cause = format!(
                "this machine's clock is about {} {} the clock of {}. {effect}",
                round(now.wall.abs_diff(other.time)),
                direction(now.wall > other.time),
                other.issuer.as_deref().unwrap_or("the cluster"),
            );
            review.raise(kinds::CLOCK_WRONG, None, &cause);
        }
        let lead = self.redis().map_or(0, |redis| redis.machine_lead(redis.at));
        if lead.unsigned_abs() >= TOLERANCE_SECS {
            let cause = format!("this node is {} s {} Redis", lead.unsigned_abs(), direction(lead > 0));
            review.raise(kinds::CLOCK_SKEW, None, &cause);
        }
    }
}

const fn direction(is_ahead: bool) -> &'static str {
    if is_ahead { "ahead of" } else { "behind" }
}

/// The unit is coarse, because each change of a problem's cause is logged.
fn round(seconds: u64) -> String {
    match seconds {
        ..100 => format!("{} s", (seconds + 5) / 10 * 10),
        _ => format!("{} min", seconds.saturating_add(30) / 60),
    }
}

impl Node {
    /// Keeps the reading of the cluster's clock current. Redis reports its time in response to each registration.
    pub(super) fn watch_clocks(&self, machine: &mut NodeMachine) {
        let clock = &self.ports.clock;
        let now = clock.system.exactly();
        if self.ports.has_log && clock.readings.lock().is_cluster_outdated(now) {
            machine.register_soon();
        }
        let mut next_read = clock.next_members_read.lock();
        if now.boot < *next_read {
            return;
        }
        *next_read = now.boot.plus(MEMBERS_READ_PERIOD);
        let lacks_redis = !self.ports.has_log || self.log_error().is_some();
        let gossip = machine.gossip().filter(|_| lacks_redis);
        if let Some(time) = gossip.and_then(|gossip| gossip.members_clock(now.boot)) {
            clock.update(|readings| readings.record_members(time, now));
        }
    }

    /// Waits briefly if the time for an issuer's tokens rests on a reading that is about to be repeated. A revocation
    /// that is dated by a wrong reading would miss the newest tokens, or cover future ones.
    pub(crate) async fn confirm_clock(&self, issuer: &str) {
        let clock = &self.ports.clock;
        let must_wait = || clock.readings.lock().awaits_reading(issuer, clock.system.exactly());
        if !must_wait() {
            return;
        }

        let deadline = {
            let mut deadline = clock.reading_deadline.lock();
            deadline.take_if(|deadline| deadline.elapsed() > NO_WAIT_PERIOD);
            *deadline.get_or_insert(Instant::now() + NEW_READING_TIMEOUT)
        };
        self.watch_clocks(&mut self.machine());
        self.statements.wake.notify_one();
        clock.reread_wanted.notify_one();

        // Without a new reading, the revocation goes ahead, and its receipt has a warning.
        while Instant::now() < deadline {
            let changed = clock.readings_changed.notified();
            if !must_wait() {
                *clock.reading_deadline.lock() = None;
                return;
            }
            let _ = tokio::time::timeout_at(deadline, changed).await;
        }
    }
}
