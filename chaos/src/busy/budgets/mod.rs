//! What a fault may cost. [`PastFault::allows`] follows `docs/guarantees.md` and `docs/outages.md`, so change them
//! together.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::auth::{Acceptances, Route};
use super::plan::FaultKind;
use super::users::TokenKind;

/// The time after a fault from which [`MAX_RATE_FACTOR`] applies.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(30);
/// How long the rates are measured after [`RECOVERY_TIME`].
pub(super) const MEASURING_TIME: Duration = Duration::from_secs(10);
/// The limit on calls and loads, as a multiple of the calm rate.
pub(super) const MAX_RATE_FACTOR: f64 = 1.5;
/// The goal for a start. Crashed members delay it by about 4 s.
pub const READY_GOAL: Duration = Duration::from_secs(6);
/// The goal for the p99 of sign-outs. The first ones after a crash wait for 2 s.
pub const SIGN_OUT_GOAL: Duration = Duration::from_millis(2_500);

/// What a target has served this shortly before an outage is certainly cached. An earlier fault may have evicted the rest.
const CERTAINLY_CACHED_FOR: Duration = Duration::from_secs(30);
/// The default of `cache.max_verdict_age`, less a second because L2 rounds times down.
const MAX_VERDICT_AGE: Duration = Duration::from_secs(299);
/// The defaults of `upstream.lifetime` and `upstream.stale_for` together, less a second because L2 rounds times down.
const MAX_STALE_AGE: Duration = Duration::from_secs(599);
/// The default of `upstream.soft_timeout`.
const SOFT_TIMEOUT: Duration = Duration::from_secs(1);
/// The default of `upstream.backoff_ceiling`, and the time of the probe call.
const PROVIDER_RETRY_TIME: Duration = Duration::from_secs(31);
const REDIS_RETRY_TIME: Duration = Duration::from_secs(5);
/// Each node repairs every log, and repeats its recent invalidations and flushes. Each new epoch or flush outdates L2.
const LOG_REPAIR_TIME: Duration = Duration::from_secs(10);
const DATABASE_RETRY_TIME: Duration = Duration::from_secs(5);
/// How long a write waits at the cache API before it is refused.
const MAX_WRITE_WAIT: Duration = Duration::from_millis(800);
/// How long a write waits for its commit.
const MAX_STORE_TIME: Duration = Duration::from_secs(2);

/// The reason of a `DELETE` that some nodes will only apply later.
pub(super) const UNCONFIRMED: &str = "unconfirmed";

/// A node keeps failing if it fails requests for this long, without a pause of [`MAX_FAILURE_GAP`].
const FAILING_TIME: Duration = Duration::from_secs(20);
const MAX_FAILURE_GAP: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub(super) enum Item {
    Value,
    Lock,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    SignIn,
    SignOut(TokenKind),
    Verify {
        kind: TokenKind,
        route: Route,
        issued_at: Instant,
        /// By the same target, before this request.
        accepted: Acceptances,
    },
    Read {
        /// When the same target last served these records, if they have not changed since.
        served_at: Option<Instant>,
    },
    /// A write through the SDK. The operations below use the cache API.
    Write,
    Store,
    Lock,
    Delete,
    Fetch,
    /// A stored value was not found, or a second caller got a held lock. The failure begins with the write.
    Missing {
        item: Item,
        age: Duration,
    },
}

impl Operation {
    pub(super) fn is_sign_out(self) -> bool {
        matches!(self, Self::SignOut(_))
    }

    pub(super) fn name(self) -> String {
        match self {
            Self::Verify { kind, route, .. } => format!("Verify({kind:?}, {route:?})"),
            Self::Read { .. } => "Read".to_owned(),
            Self::Missing { item, age } => format!("Missing({item:?}, after {age:?})"),
            other => format!("{other:?}"),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) during: Range<Instant>,
    pub(super) target: usize,
    pub(super) operation: Operation,
    pub(super) reason: String,
}

impl Failure {
    pub(super) fn is_missing(&self) -> bool {
        matches!(self.operation, Operation::Missing { .. })
    }

    /// Whether an item was found missing long after its write. The node may have been healthy again by then.
    fn is_old_loss(&self) -> bool {
        matches!(self.operation, Operation::Missing { age, .. } if age > MAX_FAILURE_GAP)
    }

    fn is_api_write(&self) -> bool {
        matches!(self.operation, Operation::Store | Operation::Lock | Operation::Delete)
    }

    /// Whether a write to the cache API did not last, as a check has found or the write itself has reported. A node that
    /// cannot tell whether it did responds to the check with 503 in place of a false 404.
    fn is_lost_write(&self) -> bool {
        let is_reported = self.reason.starts_with("503") || self.reason == UNCONFIRMED;
        let is_unknown = matches!(self.operation, Operation::Fetch) && is_unavailable(&self.reason, "store");
        self.is_missing() || is_unknown || (self.is_api_write() && is_reported)
    }
}

/// Whether the reason of a failure is a 503 with the problem `busy`.
pub(super) fn is_refusal(reason: &str) -> bool {
    is_unavailable(reason, "busy")
}

fn is_unavailable(reason: &str, problem: &str) -> bool {
    reason.starts_with("503") && reason.contains(&format!("/problems/{problem}\""))
}

#[derive(Debug)]
pub(super) struct HealthSample {
    pub(super) at: Instant,
    pub(super) target: usize,
    pub(super) problems: Vec<String>,
}

#[derive(Debug)]
pub(super) struct PastFault {
    pub(super) kind: FaultKind,
    pub(super) during: Range<Instant>,
    /// The nodes that were killed while they got traffic, at the start of the fault.
    pub(super) crashed: Vec<usize>,
    /// Each new node, from its start until it was ready.
    pub(super) starts: Vec<(usize, Range<Instant>)>,
    /// The end of the last earlier fault in which Redis may have lost writes.
    pub(super) last_loss_ended_at: Option<Instant>,
}

impl PastFault {
    pub(super) fn time_to_ready(&self) -> Option<Duration> {
        self.starts.iter().map(|(_, start)| start.end - start.start).max()
    }

    pub(super) fn allows(&self, failure: &Failure) -> bool {
        if failure.during.end < self.during.start {
            return false;
        }

        let since_end = failure.during.start.saturating_duration_since(self.during.end);
        match self.kind {
            FaultKind::Deploy => false,
            FaultKind::CrashLoop => {
                self.crashed.contains(&failure.target) && !failure.is_missing() && since_end.is_zero()
            }
            FaultKind::Failover => failure.is_lost_write() && since_end < REDIS_RETRY_TIME,
            FaultKind::NoRedis => failure.is_lost_write() && since_end < REDIS_RETRY_TIME && !self.lies_within(failure),
            FaultKind::EmptiedRedis => failure.is_lost_write() && since_end < LOG_REPAIR_TIME,
            FaultKind::NoProvider => self.needs_provider(failure) && since_end < PROVIDER_RETRY_TIME,
            FaultKind::NoDatabase => self.needs_database(failure) && since_end < DATABASE_RETRY_TIME,
            FaultKind::ManyWrites => {
                failure.is_api_write() && is_refusal(&failure.reason) && since_end < MAX_WRITE_WAIT
            }
        }
    }

    /// Whether an item was stored before this fault, and looked for only after it.
    fn lies_within(&self, failure: &Failure) -> bool {
        let was_stored_before = failure.during.start + MAX_STORE_TIME < self.during.start;
        was_stored_before && failure.during.end >= self.during.end + REDIS_RETRY_TIME
    }

    fn needs_provider(&self, failure: &Failure) -> bool {
        let Operation::Verify {
            kind: TokenKind::Opaque,
            route,
            issued_at,
            accepted,
        } = failure.operation
        else {
            return false;
        };

        // A node must stop serving a stale response at its maximum age, however recently it has served it.
        let served_at = accepted.on_any_route;
        let may_have_been_stale = served_at.is_some_and(|at| at + SOFT_TIMEOUT > self.during.start);
        let may_have_expired = may_have_been_stale && failure.during.end >= issued_at + MAX_STALE_AGE;
        route == Route::Sensitive || !self.is_cached(served_at) || may_have_expired
    }

    fn needs_database(&self, failure: &Failure) -> bool {
        match failure.operation {
            Operation::SignIn | Operation::Write | Operation::SignOut(TokenKind::Session | TokenKind::ApiKey) => true,
            Operation::Read { served_at } => !self.is_cached(served_at),
            Operation::Verify {
                kind: TokenKind::ApiKey,
                route,
                issued_at,
                accepted,
            } => {
                let verified_at = accepted.verified_at.map_or(issued_at, |at| at.max(issued_at));
                let may_be_too_old = failure.during.end >= verified_at + MAX_VERDICT_AGE;
                let may_be_outdated = may_be_too_old || self.may_predate_loss(verified_at, accepted);
                !self.is_cached(accepted.on_any_route) || (route == Route::Sensitive && may_be_outdated)
            }
            _ => false,
        }
    }

    /// Whether an API key may have been last verified before Redis lost writes. A sensitive route verifies it again.
    fn may_predate_loss(&self, verified_at: Instant, accepted: Acceptances) -> bool {
        let verified_at = accepted
            .on_sensitive_route
            .map_or(verified_at, |at| at.max(verified_at));
        self.last_loss_ended_at
            .is_some_and(|ended_at| verified_at < ended_at + LOG_REPAIR_TIME)
    }

    fn is_cached(&self, served_at: Option<Instant>) -> bool {
        served_at.is_some_and(|served_at| served_at + CERTAINLY_CACHED_FOR > self.during.start)
    }
}

/// Finds a time at which a node kept failing requests, and listed no problem. `failures` are in the order of their ends.
pub(super) fn find_silent_failing(node: usize, failures: &[Failure], health: &[HealthSample]) -> Option<Instant> {
    let at_node = failures
        .iter()
        .filter(|failure| failure.target == node && !failure.is_old_loss());
    let times: Vec<Instant> = at_node.map(|failure| failure.during.end).collect();
    let mut streaks = times.chunk_by(|earlier, later| *later - *earlier < MAX_FAILURE_GAP);

    streaks.find_map(|streak| {
        // The problem may end a moment before the last failure.
        let period = streak[0] + FAILING_TIME..streak[streak.len() - 1] - MAX_FAILURE_GAP;
        let silent = health
            .iter()
            .filter(|sample| sample.target == node && sample.problems.is_empty());
        silent.map(|sample| sample.at).find(|at| period.contains(at))
    })
}

#[cfg(test)]
mod tests;
