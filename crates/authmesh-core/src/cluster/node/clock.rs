//! The node's clock: the machine's, unless the clocks of the cluster and of the issuers overrule it.
//!
//! [`OtherClocks`] has the rule. The other clocks are read now and then, and advanced by the monotonic clock.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_proto::clocks::{MAX_SKEW_SECS, MEMBERS_CLOCK_RESOLUTION_SECS, OtherClocks};
use authmesh_proto::node::NodeMachine;
use authmesh_proto::time::{Moment, Now, Unix};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Node;
use super::shared_clock::is_large_offset;
use crate::base::error::VerifyError;
use crate::ports::Clock;

const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// After a jump of the wall clock, revocations wait this long in total for a new reading of the cluster's clock.
const NEW_READING_TIMEOUT: Duration = Duration::from_secs(2);
/// No plausible clock has this [`boot_time`].
const UNCHECKED: Unix = Unix::MAX / 2;

#[derive(Debug)]
pub(crate) struct NodeClock {
    system: Arc<dyn Clock>,
    /// The [`boot_time`] of a wall clock that needed no correction. It spares cache hits the lock, until the wall clock
    /// jumps or another clock is read.
    checked_boot_time: AtomicU64,
    state: Mutex<ClockState>,
    cluster_read: Notify,
}

#[derive(Debug, Default)]
struct ClockState {
    cluster: Option<ClusterReading>,
    /// The last time of each issuer, and when it was read. The issuers of a template share one entry.
    issuers: BTreeMap<Box<str>, (Unix, Moment)>,
    /// Until when revocations wait for a new reading of the cluster's clock.
    reading_deadline: Option<Instant>,
    next_check: Moment,
}

#[derive(Debug, Clone, Copy)]
struct ClusterReading {
    /// A lower bound, since the Unix epoch.
    time: Duration,
    resolution_secs: u64,
    /// This machine's clocks at the reading.
    at: Now,
}

/// The wall-clock time at the origin of the monotonic clock. It changes only when the wall clock is set.
const fn boot_time(now: Now) -> Unix {
    now.wall.wrapping_sub(now.boot.as_nanos() / 1_000_000_000)
}

const fn is_near(a: Unix, b: Unix, seconds: u64) -> bool {
    a.wrapping_sub(b).wrapping_add(seconds) <= 2 * seconds
}

impl ClockState {
    fn cluster_time(&self, now: Moment) -> Option<RangeInclusive<Unix>> {
        let reading = self.cluster?;
        let earliest = reading.time.saturating_add(now.since(reading.at.boot)).as_secs();
        Some(earliest..=earliest.saturating_add(reading.resolution_secs))
    }

    /// The issuers count as one clock, their median. A tie goes to this node's clock.
    fn other_clocks(&self, now: Now) -> OtherClocks {
        let advance = |(time, at): &(Unix, Moment)| time.saturating_add(now.boot.since(*at).as_secs());
        let mut times: Vec<Unix> = self.issuers.values().map(advance).collect();
        times.sort_unstable();
        let medians = times
            .get(times.len().saturating_sub(1) / 2)
            .zip(times.get(times.len() / 2));
        OtherClocks {
            cluster: self.cluster_time(now.boot),
            issuer: medians.map(|(lower, upper)| now.wall.clamp(*lower, *upper)),
        }
    }

    /// Whether the wall clock has jumped since the cluster's clock was read. The jump may have been right, and then the
    /// old readings are wrong: all clocks were set together, or the monotonic clock missed a pause of the machine.
    fn has_jumped(&self, now: Now) -> bool {
        self.cluster
            .is_some_and(|reading| !is_near(boot_time(reading.at), boot_time(now), MAX_SKEW_SECS))
    }

    /// The span of the clocks, if they contradict this node's clock but do not overrule it.
    fn dispute(&self, now: Now) -> Option<RangeInclusive<Unix>> {
        let mut others = self.other_clocks(now);
        let wall = others.correct(now.wall);
        others.cluster.take_if(|_| self.has_jumped(now));
        others.dispute(wall)
    }
}

impl NodeClock {
    pub(super) fn new(system: Arc<dyn Clock>) -> Self {
        Self {
            system,
            checked_boot_time: AtomicU64::new(UNCHECKED),
            state: Mutex::default(),
            cluster_read: Notify::new(),
        }
    }

    /// The machine's clocks, without correction.
    pub(crate) fn system(&self) -> &dyn Clock {
        &*self.system
    }

    #[inline]
    pub(crate) fn correct(&self, now: Now) -> Now {
        // Both clocks are rounded to seconds, so their difference alternates between two values.
        match is_near(boot_time(now), self.checked_boot_time.load(Ordering::Relaxed), 1) {
            true => now,
            false => self.check(now),
        }
    }

    #[cold]
    fn check(&self, now: Now) -> Now {
        let state = self.state.lock();
        let wall = state.other_clocks(now).correct(now.wall);
        if wall == now.wall {
            self.checked_boot_time.store(boot_time(now), Ordering::Relaxed);
        }
        Now { wall, ..now }
    }

    /// The seconds that the node adds to the machine's wall clock. Normally 0.
    pub(crate) fn correction(&self) -> i64 {
        let now = self.system.exactly();
        self.correct(now).wall.wrapping_sub(now.wall).cast_signed()
    }

    pub(crate) fn cluster_time(&self, now: Moment) -> Option<RangeInclusive<Unix>> {
        self.state.lock().cluster_time(now)
    }

    pub(super) fn record_cluster_time(&self, time: Duration, resolution_secs: u64) {
        let mut state = self.state.lock();
        state.cluster = Some(ClusterReading {
            time,
            resolution_secs,
            at: self.system.exactly(),
        });
        state.reading_deadline = None;
        self.checked_boot_time.store(UNCHECKED, Ordering::Relaxed);
        self.cluster_read.notify_waiters();
    }

    pub(crate) fn record_issuer_time(&self, issuer: &str, time: Unix) {
        let mut state = self.state.lock();
        state.issuers.insert(issuer.into(), (time, self.system.boot()));
        self.checked_boot_time.store(UNCHECKED, Ordering::Relaxed);
    }

    /// The seconds by which the wall clock is ahead of readings that overrule it, if they predate its last jump.
    pub(crate) fn unconfirmed_lead(&self) -> Option<u64> {
        let lead = u64::try_from(self.correction().saturating_neg()).ok();
        lead.filter(|lead| *lead > 0 && self.state.lock().has_jumped(self.system.exactly()))
    }

    /// Replaces a rejection with [`VerifyError::ClocksDisagree`] if it depends on which clock is right.
    #[cold]
    pub(crate) fn unless_disputed(&self, error: VerifyError) -> VerifyError {
        if !matches!(error, VerifyError::Expired { .. } | VerifyError::NotYetValid { .. }) {
            return error;
        }
        let now = self.system.exactly();
        let is_disputed = self.state.lock().dispute(now).is_some_and(|span| match &error {
            VerifyError::Expired { ago } => ago.as_secs() < now.wall.saturating_sub(*span.start()),
            VerifyError::NotYetValid { ahead, .. } => {
                ahead.as_secs().saturating_sub(MAX_SKEW_SECS) <= span.end().saturating_sub(now.wall)
            }
            _ => false,
        });
        if is_disputed {
            VerifyError::ClocksDisagree
        } else {
            error
        }
    }

    /// What is wrong with this machine's clock, and what the node does about it.
    pub(crate) fn problem(&self) -> Option<String> {
        let (correction, now) = (self.correction(), self.system.exactly());
        if correction != 0 {
            let direction = if correction < 0 { "ahead of" } else { "behind" };
            return Some(format!(
                "this machine's clock is {} s {direction} the clocks of the cluster and the issuer, so the node uses \
                 their time",
                correction.unsigned_abs()
            ));
        }
        let span = self.state.lock().dispute(now)?;
        Some(format!(
            "this machine's clock and that of the cluster or the issuer differ by {} s, and no other clock shows which \
             is right. Tokens that are valid only by the other clock get 503",
            span.end() - span.start()
        ))
    }
}

impl Node {
    /// Keeps the reading of the cluster's clock current. Redis reports its time in response to each registration.
    pub(super) fn watch_clocks(&self, machine: &mut NodeMachine) {
        let (clock, now) = (&self.ports.clock, self.ports.clock.system.exactly());
        {
            let mut state = clock.state.lock();
            if self.ports.has_log && state.has_jumped(now) {
                machine.register_soon();
            }
            if now.boot < state.next_check {
                return;
            }
            state.next_check = now.boot.plus(CHECK_PERIOD);
        }
        let lacks_redis = !self.ports.has_log || self.ports.log_error.lock().is_some();
        let gossip = machine.gossip().filter(|_| lacks_redis);
        if let Some(time) = gossip.and_then(|gossip| gossip.members_clock(now.boot)) {
            clock.record_cluster_time(Duration::from_secs(time), MEMBERS_CLOCK_RESOLUTION_SECS);
        }
    }

    /// Waits briefly for a new reading of the cluster's clock, if only old readings overrule a clock that has jumped
    /// ahead. A revocation that is dated by outdated readings would miss the newest tokens.
    pub(crate) async fn confirm_clock(&self) {
        let clock = &self.ports.clock;
        let cluster_read = clock.cluster_read.notified();
        if clock.unconfirmed_lead().is_none() {
            return;
        }
        let timeout = Instant::now() + NEW_READING_TIMEOUT;
        let deadline = *clock.state.lock().reading_deadline.get_or_insert(timeout);
        self.watch_clocks(&mut self.machine());
        self.statements.wake.notify_one();
        // Without a new reading, the revocation goes ahead, and its receipt has a warning.
        let _ = tokio::time::timeout_at(deadline, cluster_read).await;
    }

    /// The time of Redis, if this machine's clock confirms it closely. With a wider tolerance, whoever controls Redis
    /// could move a time that is derived from it far enough to contradict this machine's clock.
    pub(crate) fn confirmed_redis_time(&self) -> Option<Unix> {
        let now = self.ports.clock.system.exactly();
        let redis = &self.ports.shared_clock;
        redis.offset(now).filter(|offset| !is_large_offset(*offset))?;
        redis.earliest(now)
    }
}
