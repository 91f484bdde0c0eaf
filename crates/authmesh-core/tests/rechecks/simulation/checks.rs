//! Checks every request of a history against the promises of `docs/sign-out/at-the-provider.md`.

use std::time::Duration;

use tokio::time::Instant;

use super::{BUSY_TOKENS, LIFETIME, MAX_BACKOFF, ROUTE_MAX_AGE, STEP};
use crate::rechecks::setup::{Condition, Response, SECOND, SOFT_TIMEOUT};

/// Times in tokens and in L2 are whole seconds.
const ROUNDING: Duration = SECOND;
/// How long an invalidation takes to reach all nodes.
const PROPAGATION: Duration = Duration::from_millis(100);
/// How long a node needs to catch up after it has reconnected to Redis.
const CATCH_UP: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Disable(usize),
    Enable(usize),
    Provider(Condition),
    Restart(usize),
    Clear,
    CutRedis(usize),
    /// All nodes can reach Redis again.
    HealRedis,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Ordinary,
    Sensitive,
    /// Needs a confirmation that is younger than [`ROUTE_MAX_AGE`].
    MaxAge,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    pub(super) node: usize,
    pub(super) token: usize,
    pub(super) route: Route,
    pub(super) outcome: &'static str,
    pub(super) began: Instant,
    pub(super) ended: Instant,
}

impl Request {
    fn is_accepted(&self) -> bool {
        matches!(self.outcome, "hit" | "verified" | "stale" | "blind")
    }

    /// For how long a confirmation is good enough for the request's route.
    fn max_age(&self) -> Duration {
        match self.route {
            Route::MaxAge => ROUTE_MAX_AGE,
            Route::Ordinary | Route::Sensitive => LIFETIME,
        }
    }
}

/// How often each rule applied.
#[derive(Debug, Default)]
pub(super) struct Tally {
    confirmed: u64,
    busy_without_wait: u64,
    stale: u64,
    strict_failures: u64,
    rejected_in_outages: u64,
    active_again: u64,
    active_again_in_outages: u64,
}

impl Tally {
    pub(super) const fn counts(&self) -> [u64; 7] {
        [
            self.confirmed,
            self.busy_without_wait,
            self.stale,
            self.strict_failures,
            self.rejected_in_outages,
            self.active_again,
            self.active_again_in_outages,
        ]
    }
}

pub(super) struct History {
    /// When all tokens were issued.
    began: Instant,
    pub(super) tokens: Vec<String>,
    pub(super) events: Vec<(Instant, Event)>,
    pub(super) responses: Vec<Response>,
    pub(super) requests: Vec<Request>,
}

type Check = Result<(), &'static str>;

fn ensure(holds: bool, violation: &'static str) -> Check {
    holds.then_some(()).ok_or(violation)
}

impl History {
    pub(super) fn new(tokens: Vec<String>) -> Self {
        Self {
            began: Instant::now(),
            tokens,
            events: Vec::new(),
            responses: Vec::new(),
            requests: Vec::new(),
        }
    }

    pub(super) fn check(&self, tally: &mut Tally) -> Result<(), String> {
        for (index, request) in self.requests.iter().enumerate() {
            let mut earlier = self.requests[..index].iter().rev();
            let previous = earlier.find(|other| {
                (other.node, other.token) == (request.node, request.token) && other.ended < request.began
            });
            let result = self
                .check_freshness(request, tally)
                .and_then(|()| self.check_wait(request, previous, tally))
                .and_then(|()| self.check_outage(request, tally))
                .and_then(|()| self.check_revival(request, previous, tally))
                .and_then(|()| self.check_rejection(request, tally))
                .and_then(|()| self.check_reactivation(request, tally));
            result.map_err(|violation| self.describe(request, violation))?;
        }
        Ok(())
    }

    /// An accepted token is young, has a recent confirmation, or is marked as stale.
    fn check_freshness(&self, request: &Request, tally: &mut Tally) -> Check {
        if !request.is_accepted() || request.outcome == "stale" || self.is_young(request) {
            return Ok(());
        }
        tally.confirmed += 1;
        let is_recent = |response: &Response| response.called_at + request.max_age() + ROUNDING >= request.began;
        let mut responses = self.responses_until(request.token, request.ended);
        ensure(
            responses.any(|response| response.is_active && is_recent(response)),
            "accepted without a recent confirmation",
        )
    }

    /// No ordinary request waits for longer than the soft timeout, and one with a busy token does not wait at all.
    fn check_wait(&self, request: &Request, previous: Option<&Request>, tally: &mut Tally) -> Check {
        let wait = request.ended - request.began;
        if request.route != Route::Ordinary {
            return Ok(());
        }
        ensure(wait <= SOFT_TIMEOUT, "waited for too long")?;
        let Some(previous) = previous.filter(|previous| previous.is_accepted() && previous.route == Route::Ordinary)
        else {
            return Ok(());
        };
        // An invalidation evicts the verdicts of its whole slot, which may include those of other tokens.
        let (since, until) = (previous.began - STEP, request.ended);
        let is_invalidation =
            |response: &Response| !response.is_active && (since..=until).contains(&response.responded_at);
        let is_evicted = self.responses.iter().any(is_invalidation)
            || self.any_event(since, until, |event| matches!(event, Event::Clear | Event::Restart(_)))
            || self.has_redis_fault(since, until);
        if request.token >= BUSY_TOKENS || is_evicted {
            return Ok(());
        }
        tally.busy_without_wait += 1;
        ensure(wait.is_zero(), "a busy token waited")
    }

    /// An outage makes ordinary requests stale and the others fail. Nothing else does.
    fn check_outage(&self, request: &Request, tally: &mut Tally) -> Check {
        match (request.outcome, request.route) {
            ("stale", Route::Ordinary) => tally.stale += 1,
            ("could_not_ask", Route::Sensitive | Route::MaxAge) => tally.strict_failures += 1,
            ("blind", Route::Sensitive) => {
                return ensure(self.has_redis_fault(request.began, request.ended), "blind with Redis");
            }
            ("hit" | "verified" | "inactive" | "blind", _) => return Ok(()),
            _ => return Err("this route must not have this outcome"),
        }
        ensure(
            self.had_outage(request),
            "reported an outage while the provider was working",
        )
    }

    /// After an inactive response, only an active one lets the token pass again.
    fn check_revival(&self, request: &Request, previous: Option<&Request>, tally: &mut Tally) -> Check {
        let responses = || self.responses_until(request.token, request.ended);
        let is_known =
            |response: &&Response| !response.is_active && response.responded_at + PROPAGATION < request.began;
        let Some(inactive) = responses().rfind(is_known) else {
            return Ok(());
        };
        if responses().any(|response| response.is_active && response.responded_at >= inactive.called_at) {
            return Ok(());
        }
        let has_rejected_it = previous.is_some_and(|previous| {
            previous.outcome == "inactive"
                && previous.began >= inactive.called_at
                && !self.any_event(previous.began, request.began, |event| {
                    event == Event::Restart(request.node)
                })
        });
        let shares_redis = !self.has_redis_fault(inactive.called_at, request.ended) && !self.is_young(request);
        if !has_rejected_it && !shares_redis {
            return Ok(());
        }
        tally.rejected_in_outages += u64::from(self.condition_at(request.began) != Condition::UP);
        let is_denied_while_blind = request.route == Route::Sensitive && request.outcome == "blind";
        ensure(
            !request.is_accepted() || is_denied_while_blind,
            "an inactive token was revived",
        )
    }

    /// A rejection needs an inactive response. It must be recent, unless the provider has had an outage.
    fn check_rejection(&self, request: &Request, tally: &mut Tally) -> Check {
        let mut responses = self.responses_until(request.token, request.ended);
        let inactive = responses.rfind(|response| !response.is_active);
        if request.outcome != "inactive" {
            tally.active_again += u64::from(inactive.is_some() && request.outcome == "hit");
            return Ok(());
        }
        let inactive = inactive.ok_or("rejected a token that the provider never reported as inactive")?;
        ensure(
            inactive.responded_at + LIFETIME >= request.began || self.had_outage(request),
            "rejected a token without asking the provider again",
        )
    }

    /// An active response ends the rejections on all nodes that share Redis, once their negative caches have expired.
    fn check_reactivation(&self, request: &Request, tally: &mut Tally) -> Check {
        let responses = || self.responses_until(request.token, request.ended);
        let Some(inactive) = responses().rfind(|response| !response.is_active) else {
            return Ok(());
        };
        let is_newer =
            |active: &Response| active.called_at > inactive.responded_at && active.responded_at < request.began;
        if !responses().any(is_newer)
            || request.began <= inactive.responded_at + LIFETIME
            || self.has_redis_fault(inactive.called_at, request.ended)
        {
            return Ok(());
        }
        tally.active_again_in_outages += u64::from(self.condition_at(request.began) != Condition::UP);
        ensure(request.outcome != "inactive", "rejected a token that is active again")
    }

    fn is_young(&self, request: &Request) -> bool {
        request.began <= self.began + request.max_age() + ROUNDING
    }

    fn responses_until(&self, token: usize, time: Instant) -> impl DoubleEndedIterator<Item = &Response> {
        let responses = self.responses.iter();
        responses.filter(move |response| response.responded_at <= time && response.token == self.tokens[token])
    }

    fn any_event(&self, since: Instant, until: Instant, matches: impl Fn(Event) -> bool) -> bool {
        let mut events = self.events.iter();
        events.any(|(at, event)| (since..=until).contains(at) && matches(*event))
    }

    /// The last event up to `time` for which `select` returns a value.
    fn last<T>(&self, time: Instant, select: impl Fn(Event) -> Option<T>) -> Option<T> {
        let events = self.events.iter().rev().filter(|(at, _)| *at <= time);
        events.map(|(_, event)| *event).find_map(select)
    }

    fn condition_at(&self, time: Instant) -> Condition {
        let condition = self.last(time, |event| match event {
            Event::Provider(condition) => Some(condition),
            _ => None,
        });
        condition.unwrap_or(Condition::UP)
    }

    /// Whether the provider failed so recently that a call may still hang, or the breaker or a token still backs off.
    fn had_outage(&self, request: &Request) -> bool {
        let since = request.began - (3 * SECOND + MAX_BACKOFF + 2 * LIFETIME);
        let is_fault = |event| matches!(event, Event::Provider(condition) if condition != Condition::UP);
        self.condition_at(since) != Condition::UP || self.any_event(since, request.ended, is_fault)
    }

    fn has_redis_fault(&self, since: Instant, until: Instant) -> bool {
        let since = since - CATCH_UP;
        let was_cut = self.last(since, |event| match event {
            Event::CutRedis(_) => Some(true),
            Event::HealRedis => Some(false),
            _ => None,
        });
        was_cut == Some(true) || self.any_event(since, until, |event| matches!(event, Event::CutRedis(_)))
    }

    /// The violation, and what happened before it.
    fn describe(&self, request: &Request, violation: &str) -> String {
        let at = |time: Instant| (time - self.began).as_secs_f64();
        let events = self.events.iter().map(|(time, event)| (*time, format!("{event:?}")));
        let responses = self.responses_until(request.token, request.ended);
        let responses = responses.map(|response| (response.responded_at, format!("active: {}", response.is_active)));
        let mut lines: Vec<_> = events
            .chain(responses)
            .filter(|(time, _)| *time <= request.ended)
            .collect();
        lines.sort();
        let lines = lines.iter().map(|(time, text)| format!("{:7.2} {text}\n", at(*time)));
        format!(
            "{violation}\n{}{:7.2} to {:.2}: token {} at node {} ({:?}): {}",
            lines.collect::<String>(),
            at(request.began),
            at(request.ended),
            request.token,
            request.node,
            request.route,
            request.outcome
        )
    }
}
