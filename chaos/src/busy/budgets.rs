//! What a fault may cost. [`PastFault::allows`] follows `docs/guarantees.md` and `docs/reference/outages.md`, so change
//! them together.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::auth::Route;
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
/// The same for rows. Nodes may repeat invalidations until they have recovered from the earlier fault.
const ROW_CERTAINLY_CACHED_FOR: Duration = MEASURING_TIME;
/// The default of `cache.max_verdict_age`.
pub(super) const MAX_VERDICT_AGE: Duration = Duration::from_secs(300);
/// The defaults of `upstream.lifetime` and `upstream.stale_for` together, less a second because L2 rounds times down.
const MAX_STALE_AGE: Duration = Duration::from_secs(599);
/// The default of `upstream.soft_timeout`.
const SOFT_TIMEOUT: Duration = Duration::from_secs(1);
/// The default of `upstream.backoff_ceiling`, and the time of the probe call.
const PROVIDER_RETRY_TIME: Duration = Duration::from_secs(31);
/// Gossip makes a new node ready before it has loaded and searched the logs, which it needs for L2.
const LOG_SEARCH_TIME: Duration = Duration::from_secs(5);
const REDIS_RETRY_TIME: Duration = Duration::from_secs(5);
/// Each node repairs every log, and repeats its recent invalidations and flushes. Each new epoch or flush outdates L2.
const LOG_REPAIR_TIME: Duration = Duration::from_secs(10);
const DATABASE_RETRY_TIME: Duration = Duration::from_secs(5);

/// A node keeps failing if it fails requests for this long, without a pause of [`MAX_FAILURE_GAP`].
const FAILING_TIME: Duration = Duration::from_secs(20);
const MAX_FAILURE_GAP: Duration = Duration::from_secs(3);

/// `served_at` is when the same target last served the same token or unchanged records.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    SignIn,
    SignOut(TokenKind),
    Verify {
        kind: TokenKind,
        route: Route,
        token_age: Duration,
        served_at: Option<Instant>,
    },
    Read {
        served_at: Option<Instant>,
    },
    Write,
    Store,
    Fetch,
    /// A fetch from the cache API that did not find a stored value.
    MissedFetch {
        stored_at: usize,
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
            Self::MissedFetch { .. } => "MissedFetch".to_owned(),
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
    /// Whether a value did not reach the other nodes, as a fetch has found or the store itself has reported.
    fn is_unshared_value(&self) -> bool {
        match self.operation {
            Operation::MissedFetch { .. } => true,
            Operation::Store => self.reason.starts_with("503"),
            _ => false,
        }
    }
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
    /// From this time on, a cached response may be too old for a sensitive route, or predate a loss of writes.
    pub(super) responses_fresh_until: Instant,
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
        let is_miss = failure.is_unshared_value();
        match self.kind {
            FaultKind::Deploy => self.is_miss_at_new_node(failure),
            FaultKind::CrashLoop => {
                (self.crashed.contains(&failure.target) && since_end.is_zero()) || self.is_miss_at_new_node(failure)
            }
            FaultKind::Failover | FaultKind::NoRedis => is_miss && since_end < REDIS_RETRY_TIME,
            FaultKind::EmptiedRedis => is_miss && since_end < LOG_REPAIR_TIME,
            FaultKind::NoProvider => self.needs_provider(failure.operation) && since_end < PROVIDER_RETRY_TIME,
            FaultKind::NoDatabase => self.needs_database(failure) && since_end < DATABASE_RETRY_TIME,
        }
    }

    fn is_miss_at_new_node(&self, failure: &Failure) -> bool {
        let Operation::MissedFetch { stored_at } = failure.operation else {
            return false;
        };
        self.starts.iter().any(|(node, start)| {
            [stored_at, failure.target].contains(node)
                && (start.start..start.end + LOG_SEARCH_TIME).contains(&failure.during.start)
        })
    }

    fn needs_provider(&self, operation: Operation) -> bool {
        match operation {
            Operation::Verify {
                kind: TokenKind::Opaque,
                route,
                token_age,
                served_at,
            } => {
                // A node must stop serving a stale response at its maximum age, however recently it has served it.
                let may_have_been_stale = served_at.is_some_and(|at| at + SOFT_TIMEOUT > self.during.start);
                let may_have_expired = may_have_been_stale && token_age >= MAX_STALE_AGE;
                let is_cached = self.was_served_within(CERTAINLY_CACHED_FOR, served_at) && !may_have_expired;
                route == Route::Sensitive || !is_cached
            }
            _ => false,
        }
    }

    fn needs_database(&self, failure: &Failure) -> bool {
        match failure.operation {
            Operation::SignIn | Operation::Write | Operation::SignOut(TokenKind::Session | TokenKind::ApiKey) => true,
            Operation::Verify {
                kind: TokenKind::ApiKey,
                route: Route::Sensitive,
                ..
            } if failure.during.end >= self.responses_fresh_until => true,
            Operation::Read { served_at } => !self.was_served_within(ROW_CERTAINLY_CACHED_FOR, served_at),
            Operation::Verify {
                kind: TokenKind::ApiKey,
                served_at,
                ..
            } => !self.was_served_within(CERTAINLY_CACHED_FOR, served_at),
            _ => false,
        }
    }

    fn was_served_within(&self, time_before: Duration, served_at: Option<Instant>) -> bool {
        served_at.is_some_and(|served_at| served_at + time_before > self.during.start)
    }
}

/// Finds a time at which a node kept failing requests, and listed no problem. `failures` are in the order of their ends.
pub(super) fn find_silent_failing(node: usize, failures: &[Failure], health: &[HealthSample]) -> Option<Instant> {
    let at_node = failures.iter().filter(|failure| failure.target == node);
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
mod tests {
    use std::sync::LazyLock;

    use super::*;

    fn at(second: u64) -> Instant {
        static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
        *ORIGIN + Duration::from_secs(second)
    }

    fn failure(operation: Operation, second: u64) -> Failure {
        Failure {
            during: at(second)..at(second),
            target: 0,
            operation,
            reason: String::new(),
        }
    }

    /// A fault from second 100 to 200, in which only node 1 crashes.
    fn fault(kind: FaultKind) -> PastFault {
        PastFault {
            kind,
            during: at(100)..at(200),
            crashed: vec![1],
            starts: Vec::new(),
            responses_fresh_until: at(160),
        }
    }

    /// The faults that allow a failure at node 0.
    fn faults_that_allow(operation: Operation, second: u64) -> Vec<FaultKind> {
        let faults = FaultKind::ALL.map(fault);
        let allowing = faults.iter().filter(|fault| fault.allows(&failure(operation, second)));
        allowing.map(|fault| fault.kind).collect()
    }

    fn verify(kind: TokenKind, served_at: Option<Instant>) -> Operation {
        Operation::Verify {
            kind,
            route: Route::Ordinary,
            token_age: Duration::ZERO,
            served_at,
        }
    }

    #[test]
    fn no_fault_may_cost_a_signed_token_a_cached_value_or_a_sign_out_without_records() {
        for operation in [
            verify(TokenKind::Jwt, None),
            verify(TokenKind::Session, None),
            verify(TokenKind::Opaque, Some(at(90))),
            verify(TokenKind::ApiKey, Some(at(90))),
            Operation::Read {
                served_at: Some(at(95)),
            },
            Operation::SignOut(TokenKind::Jwt),
            Operation::SignOut(TokenKind::Opaque),
        ] {
            assert_eq!(faults_that_allow(operation, 150), [], "{operation:?}");
        }
    }

    #[test]
    fn a_miss_may_fail_only_while_its_source_is_unavailable() {
        for (operation, fault) in [
            (verify(TokenKind::Opaque, None), FaultKind::NoProvider),
            (verify(TokenKind::ApiKey, None), FaultKind::NoDatabase),
            (Operation::Read { served_at: None }, FaultKind::NoDatabase),
        ] {
            assert_eq!(faults_that_allow(operation, 99), [], "{operation:?}");
            assert_eq!(faults_that_allow(operation, 150), [fault], "{operation:?}");
            assert_eq!(faults_that_allow(operation, 231), [], "{operation:?}");
        }
    }

    #[test]
    fn a_stored_value_may_be_missing_only_until_redis_has_recovered() {
        use FaultKind::{EmptiedRedis, Failover, NoRedis};

        let miss = Operation::MissedFetch { stored_at: 0 };
        for (second, faults) in [
            (204, &[Failover, EmptiedRedis, NoRedis][..]),
            (209, &[EmptiedRedis]),
            (210, &[]),
        ] {
            assert_eq!(faults_that_allow(miss, second), faults, "at {second} s");
        }
    }

    #[test]
    fn a_cached_api_key_needs_the_database_only_on_a_sensitive_route_once_it_is_stale() {
        let outage = fault(FaultKind::NoDatabase);
        for (route, second, is_allowed) in [
            (Route::Sensitive, 160, true),
            (Route::Sensitive, 159, false),
            (Route::Ordinary, 160, false),
        ] {
            let operation = Operation::Verify {
                kind: TokenKind::ApiKey,
                route,
                token_age: Duration::ZERO,
                served_at: Some(at(90)),
            };
            assert_eq!(outage.allows(&failure(operation, second)), is_allowed, "{operation:?}");
        }
    }

    #[test]
    fn a_served_opaque_token_may_fail_only_if_its_stale_response_can_have_expired() {
        let outage = fault(FaultKind::NoProvider);
        for (age_in_seconds, served_second, is_allowed) in [(650, 110, true), (590, 110, false), (650, 90, false)] {
            let operation = Operation::Verify {
                kind: TokenKind::Opaque,
                route: Route::Ordinary,
                token_age: Duration::from_secs(age_in_seconds),
                served_at: Some(at(served_second)),
            };
            assert_eq!(outage.allows(&failure(operation, 150)), is_allowed, "{operation:?}");
        }
    }

    #[test]
    fn a_node_that_keeps_failing_must_list_a_problem() {
        for (seconds_between_failures, sampled_at, problem, expected) in [
            (1, 30, None, Some(at(30))),
            (1, 30, Some("database_failing"), None),
            (1, 10, None, None),
            (10, 30, None, None),
        ] {
            let seconds = (0..60).step_by(seconds_between_failures);
            let failures: Vec<Failure> = seconds.map(|second| failure(Operation::Write, second)).collect();
            let sample = HealthSample {
                at: at(sampled_at),
                target: 0,
                problems: problem.into_iter().map(str::to_owned).collect(),
            };
            assert_eq!(find_silent_failing(0, &failures, &[sample]), expected);
        }
    }
}
