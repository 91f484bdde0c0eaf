//! Decides when to get a newer JWKS, and what requests that need a signing key do until it arrives.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::time::Duration;

use super::policy::fraction;
use super::{KeyPolicy, MAX_KID_BYTES, REPLACED_KID};
use crate::time::{Moment, nanos};
use crate::token_bucket::TokenBucket;

/// Why a newer JWKS is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefreshReason {
    /// There is no JWKS that is still trusted.
    Cold,
    /// The current JWKS is due for its periodic refresh.
    Due,
    /// The issuer must confirm the current JWKS, because it is an old one from another node, or a refresh has failed.
    Confirm,
    /// A token needs a key that the current JWKS does not have: see [`KeyMachine::wanted_kid`].
    UnknownKid,
    /// The cluster has announced this generation.
    Newer(u64),
    /// Another node requested a refresh.
    MemberRequest,
    /// An operator or the application requested it. The backoff does not apply, because the issuer may be back.
    Operator,
}

impl RefreshReason {
    /// Whether the request to the issuer must bypass HTTP caches, which may have an older JWKS.
    #[must_use]
    pub const fn no_cache(self) -> bool {
        matches!(
            self,
            Self::UnknownKid | Self::Newer(_) | Self::MemberRequest | Self::Operator
        )
    }
}

/// A request for a newer JWKS. Execute it with a [`KeyRefresh`](super::KeyRefresh), then call
/// [`KeyMachine::record_outcome`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RefreshRequest {
    /// The sequence number of this refresh, from 1.
    pub number: u64,
    /// The reason.
    pub reason: RefreshReason,
    /// How many times the refresh may call the issuer.
    pub attempts: u32,
    /// Whether the refresh ignores the backoff: for an operator, for [a new key](KeyMachine::want_kid), or for
    /// [an announcement](KeyMachine::record_announcement).
    pub skips_backoff: bool,
}

/// What a caller without a key must do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallerAction {
    /// Start this refresh, then look for the key again. The machine already counts it as in progress.
    Fetch(RefreshRequest),
    /// Wait for the end of the refresh with this number, then look for the key again.
    Wait {
        /// The number of the refresh.
        refresh: u64,
        /// Whether a kid that is missing from the refreshed JWKS is proven not to exist. `false` if the refresh is
        /// already running, because it may have fetched the JWKS before the issuer added the key.
        proves: bool,
    },
    /// The kid does not exist: a recently fetched JWKS did not have it, or it is too long to be valid.
    Absent,
    /// The issuer must not be called now. The node cannot tell whether the kid exists.
    RetryLater {
        /// How long to wait before asking again.
        retry_after: Duration,
    },
}

/// How a refresh ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefreshOutcome {
    /// The issuer returned a JWKS to this node, or responded that the JWKS has not changed.
    Fetched {
        /// When the request was sent.
        requested_at: Moment,
        /// How long the issuer allows the JWKS to be used, if it says so.
        max_age: Option<Duration>,
        /// The generation of the current JWKS.
        generation: u64,
    },
    /// The node uses a JWKS that another node fetched.
    Shared {
        /// How long ago that node called the issuer.
        age: Duration,
        /// How long the issuer allows the JWKS to be used, if it says so.
        max_age: Option<Duration>,
        /// Its generation.
        generation: u64,
    },
    /// The issuer gave no usable response. The current JWKS stays.
    Failed {
        /// The `Retry-After` of the issuer, if it sent one.
        retry_after: Option<Duration>,
    },
    /// The issuer was not called, because another node's fetch failed recently, or the cluster's budget is spent. The
    /// current JWKS stays.
    Skipped {
        /// How long to wait before asking again.
        retry_after: Duration,
        /// Whether the budget is the reason. If so, only fetches for unknown kids have to wait.
        by_budget: bool,
    },
}

/// Decides when one node refreshes the keys of one issuer.
#[derive(Debug)]
pub struct KeyMachine {
    policy: KeyPolicy,
    refresh_count: u64,
    in_progress: Option<RefreshRequest>,
    /// A refresh that begins when the minimum interval since the last fetch has passed.
    planned: Option<(Moment, RefreshReason)>,
    fetched_at: Option<Moment>,
    trusted_until: Moment,
    /// When the periodic refresh is due.
    refresh_at: Moment,
    /// When to check with the issuer that the JWKS is still current: it is an old one from another node, or the last
    /// refresh has failed.
    confirm_at: Option<Moment>,
    generation: u64,
    announced_generation: u64,
    /// The next refresh for the announced generation is the first, and skips the backoff.
    is_announcement_new: bool,
    consecutive_failures: u32,
    retry_at: Moment,
    failed_at: Option<Moment>,
    /// This node's last call has failed without a `Retry-After`. Another node's fetch record does not show that.
    may_skip_backoff: bool,
    /// From when an unknown kid counts as the first after a pause.
    pause_ends_at: Moment,
    /// The earliest time for the next attempt to get the announced generation.
    catch_up_at: Moment,
    min_interval_ends_at: Moment,
    /// This node's budget. Unknown kids must leave its reserve to the announcements of other nodes, so that forged JWTs
    /// cannot keep this node from following a real key rotation.
    budget: TokenBucket,
    /// Until when this node's budget, or a second one that all nodes share, is known to be spent.
    budget_refills_at: Moment,
    wanted_kid: Option<Box<str>>,
    /// When a signature last failed, unless the JWKS was fetched after that.
    signature_failed_at: Option<Moment>,
    /// The negative cache: kids that a fresh JWKS did not have, each with the expiry of its entry.
    absent_kids: BTreeMap<Box<str>, Moment>,
}

impl KeyMachine {
    /// A machine without a JWKS. [Check](KeyPolicy::check) the policy first.
    #[must_use]
    pub const fn new(policy: KeyPolicy, now: Moment) -> Self {
        Self {
            policy,
            refresh_count: 0,
            in_progress: None,
            planned: None,
            fetched_at: None,
            trusted_until: Moment::ORIGIN,
            refresh_at: now,
            confirm_at: None,
            generation: 0,
            announced_generation: 0,
            is_announcement_new: false,
            consecutive_failures: 0,
            retry_at: now,
            failed_at: None,
            may_skip_backoff: false,
            pause_ends_at: now,
            catch_up_at: now,
            min_interval_ends_at: now,
            budget: TokenBucket::new(policy.unknown_kid_burst, policy.unknown_kid_period),
            budget_refills_at: now,
            wanted_kid: None,
            signature_failed_at: None,
            absent_kids: BTreeMap::new(),
        }
    }

    /// The settings.
    #[must_use]
    pub const fn policy(&self) -> &KeyPolicy {
        &self.policy
    }

    /// Until when the current JWKS is trusted; [`Moment::ORIGIN`]: there is none.
    #[must_use]
    pub const fn trusted_until(&self) -> Moment {
        self.trusted_until
    }

    /// When the issuer last confirmed the current JWKS, but not before [`Moment::ORIGIN`]; `None`: there is no JWKS.
    #[must_use]
    pub const fn fetched_at(&self) -> Option<Moment> {
        self.fetched_at
    }

    /// The generation of the current JWKS; 0: there is none.
    #[must_use]
    pub const fn generation(&self) -> u64 {
        self.generation
    }

    /// The newest generation that the cluster has announced; 0: none.
    #[must_use]
    pub const fn announced_generation(&self) -> u64 {
        self.announced_generation
    }

    /// The refresh in progress.
    #[must_use]
    pub const fn current_refresh(&self) -> Option<RefreshRequest> {
        self.in_progress
    }

    /// The kid that the last refresh for [`RefreshReason::UnknownKid`] was started for. It may be [`REPLACED_KID`].
    #[must_use]
    pub fn wanted_kid(&self) -> Option<&str> {
        self.wanted_kid.as_deref()
    }

    /// Consecutive failed refreshes, including those that were skipped because another node's fetch had failed.
    #[must_use]
    pub const fn failures(&self) -> u32 {
        self.consecutive_failures
    }

    /// Whether the circuit breaker is open: see [`KeyPolicy::open_after`].
    #[must_use]
    pub const fn is_breaker_open(&self) -> bool {
        self.consecutive_failures >= self.policy.open_after
    }

    /// When the backoff after a failed refresh ends.
    #[must_use]
    pub const fn retry_at(&self) -> Moment {
        self.retry_at
    }

    /// When to call [`KeyMachine::tick`] next.
    #[must_use]
    pub fn poll_timeout(&self) -> Moment {
        if self.in_progress.is_some() {
            return Moment::NEVER;
        }

        let mut due = if self.is_on_demand() {
            Moment::NEVER
        } else {
            self.refresh_at
        };
        if let Some(at) = self.confirm_at {
            due = due.min(at);
        }
        if self.announced_generation > self.generation {
            due = due.min(self.catch_up_at);
        }
        let due = due
            .min(self.replaced_key_check_at())
            .max(self.retry_at)
            .max(self.min_interval_ends_at);
        self.planned.map_or(due, |(at, _)| due.min(at))
    }

    /// The refresh to start in the background, if one is due.
    pub fn tick(&mut self, now: Moment) -> Option<RefreshRequest> {
        if self.in_progress.is_some() {
            return None;
        }
        if let Some((_, reason)) = self.planned.take_if(|(at, _)| now >= *at) {
            return Some(self.begin(reason));
        }
        if now < self.retry_at.max(self.min_interval_ends_at) {
            return None;
        }

        if self.announced_generation > self.generation && now >= self.catch_up_at {
            match self.budget.take(now) {
                Ok(()) => {
                    return Some(RefreshRequest {
                        skips_backoff: core::mem::take(&mut self.is_announcement_new),
                        ..self.begin(RefreshReason::Newer(self.announced_generation))
                    });
                }
                Err(wait) => self.catch_up_at = now.plus(wait),
            }
        }

        if self.fetched_at.is_none() {
            return Some(self.begin(RefreshReason::Cold));
        }
        if now >= self.refresh_at && !self.is_on_demand() {
            return Some(self.begin(RefreshReason::Due));
        }
        if self.confirm_at.is_some_and(|at| now >= at) {
            return Some(self.begin(RefreshReason::Confirm));
        }

        if now < self.replaced_key_check_at() {
            return None;
        }
        if let Err(wait) = self.budget.take_leaving(self.policy.reserve, now) {
            self.budget_refills_at = now.plus(wait);
            return None;
        }
        self.wanted_kid = Some(REPLACED_KID.into());
        Some(self.begin(RefreshReason::UnknownKid))
    }

    /// Call when the current JWKS does not verify a signature. The token may be forged, or the issuer may have replaced
    /// the key and kept its kid, so [`KeyMachine::tick`] starts a refresh. Returns the number of the next refresh.
    pub const fn signature_failed(&mut self, now: Moment) -> u64 {
        self.signature_failed_at = Some(now);
        self.refresh_count + 1
    }

    /// Whether the JWKS is so recent that a failed signature causes no refresh before it has aged.
    #[must_use]
    pub fn is_recent(&self, now: Moment) -> bool {
        self.fetched_at
            .is_some_and(|at| now < at.plus(self.policy.unknown_kid_period))
    }

    /// When a failed signature causes a refresh. The JWKS must be as old as the budget needs to regain one fetch, so
    /// that forged signatures, and tokens of a key that was replaced, leave the burst to unknown kids.
    fn replaced_key_check_at(&self) -> Moment {
        match self.signature_failed_at.and(self.fetched_at) {
            Some(at) => at.plus(self.policy.unknown_kid_period).max(self.budget_refills_at),
            None => Moment::NEVER,
        }
    }

    /// Whether a due refresh waits for [`KeyMachine::record_use`]. `tick` always starts the first refresh, however.
    const fn is_on_demand(&self) -> bool {
        self.policy.refresh_ahead_percent == 0 && self.fetched_at.is_some()
    }

    /// Call when the current JWKS is used. Returns the refresh to start, if one is due and no timer starts it.
    pub fn record_use(&mut self, now: Moment) -> Option<RefreshRequest> {
        let is_due = self.is_on_demand() && now >= self.refresh_at.max(self.retry_at).max(self.min_interval_ends_at);
        (is_due && self.in_progress.is_none() && self.planned.is_none()).then(|| self.begin(RefreshReason::Due))
    }

    /// Tells a caller without a trusted JWKS what to do.
    pub fn want_jwks(&mut self, now: Moment) -> CallerAction {
        if let Some(refresh) = self.in_progress {
            return wait_for_running(refresh);
        }
        if now < self.retry_at {
            return retry_later(self.retry_at.since(now));
        }
        // A caller without any JWKS does not wait for the minimum interval, so its fetch replaces the planned one.
        if let Some((_, RefreshReason::UnknownKid)) = self.planned.take() {
            self.budget.refund();
        }
        CallerAction::Fetch(self.begin(RefreshReason::Cold))
    }

    /// Tells a caller what to do if its kid is missing from the trusted JWKS.
    ///
    /// Before the periodic refresh, the first such caller after a pause skips the backoff. Only background retries have
    /// kept that up, and the issuer may be back with a new key. The budget still applies.
    pub fn want_kid(&mut self, now: Moment, kid: &str) -> CallerAction {
        if kid.len() > MAX_KID_BYTES || self.absent_kids.get(kid).is_some_and(|until| now < *until) {
            return CallerAction::Absent;
        }
        if let Some(refresh) = self.in_progress {
            return wait_for_running(refresh);
        }
        if self.planned.is_some() {
            self.wanted_kid = Some(kid.into());
            return self.wait_for_planned();
        }
        let skips_backoff = self.may_skip_backoff && (self.pause_ends_at..self.refresh_at).contains(&now);
        self.pause_ends_at = now.plus(self.policy.unknown_kid_period);
        let retry_at = if skips_backoff { now } else { self.retry_at };
        let blocked_until = retry_at.max(self.budget_refills_at);
        if now < blocked_until {
            return retry_later(blocked_until.since(now));
        }
        if let Err(wait) = self.budget.take_leaving(self.policy.reserve, now) {
            return retry_later(wait);
        }
        self.wanted_kid = Some(kid.into());
        match self.begin_or_plan(now, now, RefreshReason::UnknownKid) {
            CallerAction::Fetch(refresh) => CallerAction::Fetch(RefreshRequest {
                skips_backoff,
                ..refresh
            }),
            planned => planned,
        }
    }

    /// Requests a refresh for an operator or the application. Only the minimum interval applies, even after a failure.
    pub fn want_refresh_now(&mut self, now: Moment) -> CallerAction {
        if let Some(refresh) = self.in_progress {
            return wait_for_running(refresh);
        }
        if self.planned.is_some() {
            return self.wait_for_planned();
        }
        let earliest = self.failed_at.map(|at| at.plus(self.policy.min_interval));
        self.begin_or_plan(now, earliest.unwrap_or(now), RefreshReason::Operator)
    }

    /// Requests a refresh on behalf of another node. The backoff and the minimum interval apply.
    pub fn want_refresh(&mut self, now: Moment) -> CallerAction {
        if let Some(refresh) = self.in_progress {
            return wait_for_running(refresh);
        }
        if self.planned.is_some() {
            return self.wait_for_planned();
        }
        if now < self.retry_at {
            return retry_later(self.retry_at.since(now));
        }
        self.begin_or_plan(now, now, RefreshReason::MemberRequest)
    }

    /// Records a generation that the cluster has announced.
    ///
    /// A new one shows that another node has reached the issuer, so the backoff ends. The failed fetch's record may
    /// still be in L2, and the new JWKS not yet. A node without a JWKS cannot tell how old the announcement is.
    pub fn record_announcement(&mut self, now: Moment, generation: u64) {
        if generation > self.announced_generation {
            self.announced_generation = generation;
            self.catch_up_at = now;
            if self.fetched_at.is_some() {
                self.retry_at = self.retry_at.min(now);
                self.is_announcement_new = true;
            }
        }
    }

    /// Records the result of the refresh in progress. `jitter` is a random number.
    pub fn record_outcome(&mut self, now: Moment, end: RefreshOutcome, jitter: u32) {
        let refresh = self.in_progress.take();
        match end {
            RefreshOutcome::Fetched {
                requested_at,
                max_age,
                generation,
            } => {
                self.min_interval_ends_at = now.plus(self.policy.min_interval);
                if let Some(RefreshReason::Newer(target)) = refresh.map(|refresh| refresh.reason)
                    && generation < target
                    && self.announced_generation == target
                {
                    // A fetched JWKS is assigned at least the generation of every unexpired announcement. Its
                    // generation is lower, so the announcement of `target` has expired. Stop waiting for `target`.
                    self.announced_generation = generation;
                }
                self.record_fetch(now, now.since(requested_at), max_age, generation, jitter);
                self.confirm_at = None;
            }
            RefreshOutcome::Shared {
                age,
                max_age,
                generation,
            } => {
                self.refund(refresh);
                // A JWKS that replaces a trusted one is known to be newer. Any other may be outdated.
                let had_no_trusted_jwks = now >= self.trusted_until;
                self.record_fetch(now, age, max_age, generation, jitter);
                let limit = self.policy.confirm_within;
                if age <= limit {
                    self.confirm_at = None;
                } else if had_no_trusted_jwks {
                    // A random time in the first 90% of `limit`, which leaves the rest for the issuer to respond.
                    self.confirm_at = Some(now.plus(fraction(limit / 10 * 9, jitter)));
                }
            }
            RefreshOutcome::Failed { retry_after } => self.record_failure(now, refresh, retry_after, jitter),
            RefreshOutcome::Skipped { retry_after, by_budget } => {
                self.refund(refresh);
                self.record_skip(now, retry_after, by_budget);
            }
        }

        if self.consecutive_failures > 0 && self.fetched_at.is_some() {
            // A failure is a problem of the node until a refresh succeeds, and the next periodic one may be hours away.
            self.confirm_at = Some(self.retry_at);
        }
        if self.announced_generation > self.generation {
            // The refresh did not bring the announced generation. The next attempt must wait.
            self.catch_up_at = self.catch_up_at.max(now.plus(self.policy.backoff(0, jitter)));
        }
    }

    fn record_failure(
        &mut self,
        now: Moment,
        refresh: Option<RefreshRequest>,
        retry_after: Option<Duration>,
        jitter: u32,
    ) {
        if let Some(refresh) = refresh.filter(|refresh| refresh.reason == RefreshReason::UnknownKid) {
            // Each attempt costs one unit of the budget. `want_kid` has already paid for the first. The last
            // `reserve` units are never taken here.
            for _ in 1..refresh.attempts {
                let _ = self.budget.take_leaving(self.policy.reserve, now);
            }
        }
        // Otherwise the retries would use up the budget for unknown kids.
        self.signature_failed_at = None;

        self.failed_at = Some(now);
        let wait = self.policy.backoff(self.consecutive_failures, jitter);
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        let requested_wait = retry_after.unwrap_or_default().min(self.policy.backoff_ceiling);
        self.retry_at = now.plus(wait.max(requested_wait));
        self.may_skip_backoff = retry_after.is_none();
    }

    fn record_skip(&mut self, now: Moment, retry_after: Duration, by_budget: bool) {
        // `retry_after` may be zero because of clock skew between nodes, so a minimum wait applies.
        let min_wait = self.policy.backoff_floor / 8;
        let until = now.plus(retry_after.max(min_wait).min(self.policy.backoff_ceiling));
        if by_budget {
            self.budget_refills_at = until;
        } else {
            // Failures of other nodes count too. Otherwise each node would begin its own backoff.
            self.consecutive_failures = self.consecutive_failures.saturating_add(1);
            self.retry_at = until;
        }
    }

    /// Records that a kid does not exist, by adding it to the negative cache. Call it if the kid is missing from a JWKS
    /// that was fetched after the request for the kid arrived.
    pub fn record_absent(&mut self, now: Moment, kid: &str) {
        if kid.len() > MAX_KID_BYTES || kid == REPLACED_KID {
            return;
        }
        if self.absent_kids.len() >= self.policy.absent_cap {
            self.absent_kids.retain(|_, until| now < *until);
        }
        if self.absent_kids.len() < self.policy.absent_cap {
            let until = now.plus(self.policy.absent_lifetime);
            self.absent_kids.insert(kid.into(), until);
        }
    }

    /// Returns to the budget what `refresh` took from it, if anything. For refreshes that did not call the issuer.
    fn refund(&mut self, refresh: Option<RefreshRequest>) {
        if refresh.is_some_and(|refresh| matches!(refresh.reason, RefreshReason::UnknownKid | RefreshReason::Newer(_)))
        {
            self.budget.refund();
        }
    }

    /// Records a JWKS that was fetched `age` ago. Deadlines count from `now` and not from `fetched_at`, which is
    /// clamped to zero if the monotonic clock started after the fetch.
    fn record_fetch(&mut self, now: Moment, age: Duration, max_age: Option<Duration>, generation: u64, jitter: u32) {
        self.consecutive_failures = 0;
        self.may_skip_backoff = false;
        self.retry_at = now;
        self.fetched_at = Some(Moment::from_nanos(now.as_nanos().saturating_sub(nanos(age))));
        if self.signature_failed_at <= self.fetched_at {
            self.signature_failed_at = None;
        }
        self.trusted_until = now.plus(self.policy.max_trust_age.saturating_sub(age));
        self.generation = generation;
        self.announced_generation = self.announced_generation.max(generation);
        let lifetime = self.policy.lifetime(max_age);
        // The refresh begins at a random time within the last `lead_time` of the lifetime.
        let lead_time = lifetime / 100 * u32::from(self.policy.refresh_ahead_percent.min(100));
        let refresh_in = lifetime.saturating_sub(fraction(lead_time, jitter));
        self.refresh_at = now.plus(refresh_in.saturating_sub(age));
    }

    /// Begins a refresh now, or plans it if `earliest` or the end of the minimum interval is still ahead.
    fn begin_or_plan(&mut self, now: Moment, earliest: Moment, reason: RefreshReason) -> CallerAction {
        let at = self.min_interval_ends_at.max(earliest);
        if now < at {
            self.planned = Some((at, reason));
            return self.wait_for_planned();
        }
        CallerAction::Fetch(self.begin(reason))
    }

    const fn wait_for_planned(&self) -> CallerAction {
        let refresh = self.refresh_count + 1;
        CallerAction::Wait { refresh, proves: true }
    }

    fn begin(&mut self, reason: RefreshReason) -> RefreshRequest {
        self.refresh_count += 1;
        let refresh = RefreshRequest {
            number: self.refresh_count,
            reason,
            attempts: if self.is_breaker_open() {
                1
            } else {
                self.policy.attempts
            },
            skips_backoff: reason == RefreshReason::Operator,
        };
        self.in_progress = Some(refresh);
        refresh
    }
}

const fn wait_for_running(request: RefreshRequest) -> CallerAction {
    let refresh = request.number;
    CallerAction::Wait { refresh, proves: false }
}

const fn retry_later(retry_after: Duration) -> CallerAction {
    CallerAction::RetryLater { retry_after }
}
