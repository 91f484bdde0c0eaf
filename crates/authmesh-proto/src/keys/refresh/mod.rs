//! One single-flight refresh of a JWKS. One node of the cluster calls the issuer, and the others use its result.
//!
//! ```text
//! read the issuer's JWKS and its fetch record from L2
//!   -> the JWKS satisfies this refresh: use it
//!   -> another node is fetching: wait until its lock has ended -> read L2
//!   -> another node has just fetched: take its JWKS, or wait for the minimum interval between fetches -> read L2
//!   -> no other node: take the lock -> (unknown kid: obey the cluster's rate limit) -> fetch, and renew the lock
//!        -> the JWKS lacks keys that it had before: fetch once more, and bypass all caches
//!        -> this node still has the lock: use the JWKS, announce its generation, store it, leave a fetch record
//!        -> the lock is lost: read L2, and wait if another node fetches. Use L2's JWKS or its own; no record
//! L2 absent or down -> ask the owners in turn -> fetch
//! this node has no usable JWKS -> before the fetch and after its failure, ask members for their JWKS
//! ```
//!
//! The fetch record is a separate L2 entry beside the JWKS. While a node is fetching, the entry is a short lock.
//! Afterwards it briefly holds the result of the fetch. A failed fetch therefore does not replace the last good JWKS,
//! and the whole cluster observes the minimum interval and the backoff.
//!
//! A fetch that began after this refresh did proves that a kid that is missing from its JWKS does not exist. A node
//! recognizes such a fetch without a clock: its lock did not exist at the first read. For the proof to be sound, a
//! fetch under a lock bypasses HTTP caches, and leaves a record of a successful fetch only after its JWKS is stored.
//!
//! The order of the steps matters. If the JWKS were stored before its announcement, the next node could put the old one
//! back. If a reader read the JWKS before the fetch record, it could take the new record as a proof about the old JWKS.

mod io;

use alloc::collections::VecDeque;
use core::time::Duration;

pub use io::{Action, FetchOutcome, FetchState, Input, LockOutcome, NoJwks, RefreshConfig, SharedJwks, Source};

use super::machine::{RefreshOutcome, RefreshReason, RefreshRequest};
use crate::ident::Nonce;
use crate::time::Moment;

/// Carries out one [`RefreshRequest`].
#[derive(Debug)]
pub struct KeyRefresh {
    config: RefreshConfig,
    request: RefreshRequest,
    nonce: Nonce,
    /// How many owners come before this node, and are therefore asked before it fetches the JWKS itself.
    preceding_owners: usize,
    has_l2: bool,
    /// How many more times a node without a JWKS may ask arbitrary members for theirs.
    searches_left: u8,
    state: RefreshState,
    started_at: Moment,
    has_read_l2: bool,
    /// The lock that existed at the first read. Its fetch began before this refresh.
    initial_lock: Option<Nonce>,
    /// How often the refresh has yielded to another node's lock or fetch record; at most [`RefreshConfig::max_waits`].
    wait_count: usize,
    has_waited_min_interval: bool,
    awaited_lock: Option<Nonce>,
    has_lock: bool,
    has_checked_rate_limit: bool,
    attempts_made: u32,
    /// Whether a first fetch lacked known keys, so that the JWKS is being fetched a second time.
    is_confirming_removal: bool,
    bypasses_caches: bool,
    /// Kept until this node knows whether it still has the lock.
    fetched: Option<FetchedJwks>,
    /// The shortest retry delay reported by the owners that may not call the issuer now.
    owner_retry_after: Option<Duration>,
    fetch_deadline: Moment,
    renew_lock_at: Moment,
    actions: VecDeque<Action>,
}

/// The result of a successful fetch ([`FetchOutcome::Succeeded`]).
#[derive(Debug, Clone, Copy)]
struct FetchedJwks {
    requested_at: Moment,
    max_age: Option<Duration>,
    /// Whether the JWKS needs a new generation.
    changed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RefreshState {
    ReadingL2,
    AcquiringLock,
    CheckingRateLimit,
    WaitingForLock { until: Moment },
    WaitingMinInterval { until: Moment },
    AskingOwner(usize),
    AskingAnyMember(Fallback),
    Fetching,
    Retrying { at: Moment },
    CheckingLock,
    Publishing { is_own_fetch: bool },
    Finished,
}

/// What to do if no member has a JWKS. `Refuse` ends without calling the issuer, because of the rate limit
/// (`by_budget`) or a backoff. `Fail` follows a failed fetch, and holds the issuer's `Retry-After`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fallback {
    Fetch,
    Refuse { retry_after: Duration, by_budget: bool },
    Fail(Option<Duration>),
}

impl KeyRefresh {
    /// A refresh with its own random nonce. If L2 is absent or down, owners are asked for the JWKS in a fixed order.
    /// `preceding_owners` of them come before this node. `has_l2`: whether L2 is configured.
    #[must_use]
    pub fn new(
        config: RefreshConfig,
        request: RefreshRequest,
        nonce: Nonce,
        preceding_owners: usize,
        has_l2: bool,
        now: Moment,
    ) -> Self {
        let can_search = false;
        Self::with_search(config, request, nonce, preceding_owners, can_search, has_l2, now)
    }

    /// [`KeyRefresh::new`] with one more argument, `can_search`: whether this node has no trusted JWKS, and may ask
    /// arbitrary members for theirs.
    #[must_use]
    pub fn with_search(
        config: RefreshConfig,
        request: RefreshRequest,
        nonce: Nonce,
        preceding_owners: usize,
        can_search: bool,
        has_l2: bool,
        now: Moment,
    ) -> Self {
        // A refresh that another node or an operator requested needs a new fetch, not a member's copy.
        let may_search =
            can_search && !matches!(request.reason, RefreshReason::MemberRequest | RefreshReason::Operator);
        let mut refresh = Self {
            config,
            request,
            nonce,
            preceding_owners,
            has_l2,
            // One search before the fetch, and one after it has failed.
            searches_left: if may_search { 2 } else { 0 },
            state: RefreshState::ReadingL2,
            started_at: now,
            has_read_l2: false,
            initial_lock: None,
            wait_count: 0,
            has_waited_min_interval: false,
            awaited_lock: None,
            has_lock: false,
            has_checked_rate_limit: false,
            attempts_made: 0,
            is_confirming_removal: false,
            bypasses_caches: false,
            fetched: None,
            owner_retry_after: None,
            fetch_deadline: Moment::NEVER,
            renew_lock_at: Moment::NEVER,
            actions: VecDeque::new(),
        };

        if has_l2 {
            refresh.read_l2();
        } else {
            refresh.ask_owner(now, 0);
        }
        refresh
    }

    /// The nonce of this refresh's lock.
    #[must_use]
    pub const fn nonce(&self) -> Nonce {
        self.nonce
    }

    /// The request that this refresh executes.
    #[must_use]
    pub const fn request(&self) -> RefreshRequest {
        self.request
    }

    /// Whether the refresh has ended and has no action left.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.state == RefreshState::Finished && self.actions.is_empty()
    }

    /// When to call [`KeyRefresh::tick`] next.
    #[must_use]
    pub fn poll_timeout(&self) -> Moment {
        let state_timeout = match self.state {
            RefreshState::WaitingForLock { until } | RefreshState::WaitingMinInterval { until } => until,
            RefreshState::Retrying { at } => at,
            RefreshState::Fetching => self.fetch_deadline,
            _ => Moment::NEVER,
        };
        if self.has_lock && self.state != RefreshState::Finished {
            state_timeout.min(self.renew_lock_at)
        } else {
            state_timeout
        }
    }

    /// The next action. Call it until it returns `None`.
    pub fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Starts all work that is due at `now`.
    pub fn tick(&mut self, now: Moment) {
        match self.state {
            RefreshState::WaitingForLock { until } | RefreshState::WaitingMinInterval { until } if now >= until => {
                self.read_l2()
            }
            RefreshState::Retrying { at } if now >= at => self.send_fetch(),
            RefreshState::Fetching if now >= self.fetch_deadline => self.search_or(now, Fallback::Fail(None)),
            _ => {}
        }
        if self.has_lock && self.state != RefreshState::Finished && now >= self.renew_lock_at {
            self.renew_lock_at = now.plus(self.config.lock_ttl / 3);
            self.actions.push_back(Action::RenewLock);
        }
    }

    /// Handles an input. Late responses, which no longer fit the state, change nothing.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match (self.state, input) {
            (RefreshState::ReadingL2, Input::L2Read { jwks, fetch_record }) => self.on_l2_read(now, jwks, fetch_record),
            (RefreshState::AcquiringLock, Input::LockAttempted(end)) => self.on_lock(now, end),
            (RefreshState::CheckingRateLimit, Input::BudgetCharged(None)) => self.search_or_fetch(now),
            (RefreshState::CheckingRateLimit, Input::BudgetCharged(Some(retry_after))) => {
                let by_budget = true;
                self.give_up(RefreshOutcome::Skipped { retry_after, by_budget });
                if self.has_lock {
                    // The rate limit applies only to unknown kids. Scheduled refreshes must be able to take the lock.
                    self.actions.push_back(Action::ReleaseLock);
                }
            }
            (RefreshState::WaitingForLock { .. }, Input::LockEnded) => self.read_l2(),
            (RefreshState::AskingOwner(owner), Input::MemberResponded(response)) => {
                self.on_owner_response(now, owner, response)
            }
            (RefreshState::AskingAnyMember(_), Input::MemberResponded(Ok(jwks)))
                if self.is_sufficient(&jwks, false) =>
            {
                self.use_search_result(now, &jwks)
            }
            (RefreshState::AskingAnyMember(fallback), Input::MemberResponded(_)) => self.fall_back(now, fallback),
            (RefreshState::Fetching, Input::Fetched(end)) => self.on_fetch(now, end),
            (RefreshState::CheckingLock, Input::LockChecked(true)) => self.use_fetched(),
            (RefreshState::CheckingLock, Input::LockChecked(false)) => {
                // Another node may have taken over. A node that wakes up late must not replace newer results.
                self.has_lock = false;
                self.read_l2();
            }
            (RefreshState::Publishing { is_own_fetch }, Input::Published(is_stored)) => {
                self.state = RefreshState::Finished;
                if is_stored && is_own_fetch {
                    let failed = false;
                    self.leave_fetch_record(failed);
                } else if self.has_lock {
                    // A fetch record would claim that the JWKS in L2 was fetched under this lock.
                    self.actions.push_back(Action::ReleaseLock);
                }
            }
            _ => {}
        }
    }

    fn on_l2_read(&mut self, now: Moment, jwks: Option<SharedJwks>, fetch_record: FetchState) {
        let is_first_read = !core::mem::replace(&mut self.has_read_l2, true);
        // The fetch has succeeded. It is a proof if its lock was absent at the first read.
        let proof = match &fetch_record {
            FetchState::Succeeded(nonce) => !is_first_read && self.initial_lock != Some(*nonce),
            _ => false,
        };
        if is_first_read {
            self.initial_lock = match &fetch_record {
                FetchState::Locked(nonce) | FetchState::Succeeded(nonce) | FetchState::BackingOff(nonce, _) => {
                    Some(*nonce)
                }
                FetchState::Unknown | FetchState::Absent(_) => None,
            };
        }

        if let Some(jwks) = jwks.filter(|jwks| self.is_sufficient(jwks, proof)) {
            return self.use_shared_jwks(now, Source::L2, &jwks, proof);
        }

        match fetch_record {
            // Another node is fetching.
            FetchState::Locked(lock_nonce) => self.wait_for_lock(now, lock_nonce),
            // This node has already fetched, but lost its lock meanwhile.
            _ if self.fetched.is_some() => self.use_fetched(),
            // L2 is unavailable.
            FetchState::Unknown => self.ask_owner(now, 0),
            // There is no valid lock or fetch record. The new lock may replace an invalid entry with these bytes.
            FetchState::Absent(stale_bytes) => {
                self.state = RefreshState::AcquiringLock;
                self.actions.push_back(Action::AcquireLock(stale_bytes));
            }
            FetchState::BackingOff(_, _backoff) if self.request.skips_backoff => self.search_or_fetch(now),
            FetchState::BackingOff(_, retry_after) => {
                let by_budget = false;
                self.search_or(now, Fallback::Refuse { retry_after, by_budget });
            }
            // Another node's fetch succeeded, but its JWKS is not sufficient, so the minimum interval must pass first.
            FetchState::Succeeded(_) => self.wait_min_interval(now),
        }
    }

    fn on_lock(&mut self, now: Moment, end: LockOutcome) {
        match end {
            LockOutcome::Taken => {
                self.has_lock = true;
                self.renew_lock_at = now.plus(self.config.lock_ttl / 3);
                self.search_or_fetch(now);
            }
            LockOutcome::Held(nonce) => self.wait_for_lock(now, nonce),
            // `Present`: another node has left a fetch record since the last read. `Unknown`: L2 is unavailable.
            LockOutcome::Present if self.wait_count < self.config.max_waits => {
                self.wait_count += 1;
                self.read_l2();
            }
            LockOutcome::Present | LockOutcome::Unknown => self.ask_owner(now, 0),
        }
    }

    fn on_owner_response(&mut self, now: Moment, owner: usize, response: Result<SharedJwks, NoJwks>) {
        match response {
            Ok(jwks) if self.is_sufficient(&jwks, jwks.proof) => {
                self.use_shared_jwks(now, Source::Member, &jwks, jwks.proof)
            }
            Err(NoJwks::BackingOff(retry_after)) => {
                // The owner is backing off. It may be the only node that cannot reach the issuer, so ask the next.
                self.owner_retry_after = Some(self.owner_retry_after.map_or(retry_after, |wait| wait.min(retry_after)));
                self.ask_owner(now, owner + 1);
            }
            Ok(_) | Err(NoJwks::Unavailable) => self.ask_owner(now, owner + 1),
        }
    }

    fn on_fetch(&mut self, now: Moment, end: FetchOutcome) {
        match end {
            FetchOutcome::Succeeded {
                needs_confirmation: true,
                ..
            } if !self.is_confirming_removal => {
                // The keys may be missing only because a cache served an old JWKS, so a second fetch bypasses caches.
                self.is_confirming_removal = true;
                self.send_fetch();
            }
            FetchOutcome::Succeeded {
                requested_at,
                max_age,
                changed,
                ..
            } => {
                self.fetched = Some(FetchedJwks {
                    requested_at,
                    max_age,
                    changed,
                });
                if self.has_lock {
                    self.state = RefreshState::CheckingLock;
                    self.actions.push_back(Action::CheckLock);
                } else {
                    self.use_fetched();
                }
            }
            FetchOutcome::Failed {
                transient: true, pause, ..
            } if self.attempts_made < self.request.attempts && now.plus(pause) < self.fetch_deadline => {
                self.state = RefreshState::Retrying { at: now.plus(pause) };
            }
            FetchOutcome::Failed { retry_after, .. } => self.search_or(now, Fallback::Fail(retry_after)),
        }
    }

    /// Whether another node's JWKS satisfies this refresh.
    fn is_sufficient(&self, jwks: &SharedJwks, proof: bool) -> bool {
        match self.request.reason {
            // This node has no trusted JWKS, so any will do.
            RefreshReason::Cold => true,
            // A periodic refresh, or a check of an old JWKS that came from another node.
            RefreshReason::Due | RefreshReason::Confirm => jwks.newer,
            RefreshReason::UnknownKid => jwks.has_kid || proof,
            RefreshReason::Newer(generation) => jwks.generation >= generation,
            RefreshReason::MemberRequest | RefreshReason::Operator => proof,
        }
    }

    fn use_shared_jwks(&mut self, now: Moment, source: Source, jwks: &SharedJwks, proof: bool) {
        self.actions.push_back(Action::UseJwks(source));
        // With a proof, the JWKS is no older than this refresh, whatever the nodes' clocks say. Without this cap, clock
        // skew would make the JWKS due again immediately, in a loop.
        let age = if proof {
            jwks.age.min(now.since(self.started_at))
        } else {
            jwks.age
        };
        let end = RefreshOutcome::Shared {
            age,
            max_age: jwks.max_age,
            generation: jwks.generation,
        };
        self.end(end, proof);
    }

    /// Ends without a JWKS.
    fn give_up(&mut self, outcome: RefreshOutcome) {
        let proof = false;
        self.end(outcome, proof);
    }

    /// Reports the result. `proof`: the JWKS was fetched after this refresh began.
    fn end(&mut self, outcome: RefreshOutcome, proof: bool) {
        self.state = RefreshState::Finished;
        self.actions.push_back(Action::Finish { outcome, proof });
    }

    fn read_l2(&mut self) {
        self.state = RefreshState::ReadingL2;
        self.actions.push_back(Action::ReadL2);
    }

    /// Waits for another node's lock for as long as a fetch can take. A holder that still renews its lock after that
    /// is stuck, so this node fetches without a lock.
    fn wait_for_lock(&mut self, now: Moment, nonce: Nonce) {
        if self.awaited_lock == Some(nonce) || self.wait_count >= self.config.max_waits {
            return match self.fetched {
                Some(_) => self.use_fetched(),
                None => self.search_or_fetch(now),
            };
        }
        self.awaited_lock = Some(nonce);
        self.wait_count += 1;
        let until = now.plus(self.config.deadline).plus(self.config.lock_ttl);
        self.state = RefreshState::WaitingForLock { until };
        self.actions.push_back(Action::WaitForLock(nonce));
    }

    fn wait_min_interval(&mut self, now: Moment) {
        if core::mem::replace(&mut self.has_waited_min_interval, true) {
            return self.search_or_fetch(now);
        }
        // A little longer, so that the fetch record has expired by then.
        let until = now.plus(self.config.min_interval).plus(self.config.lock_ttl / 50);
        self.state = RefreshState::WaitingMinInterval { until };
    }

    /// Asks the owner with index `owner`. Once all preceding owners have been asked, fetches or gives up.
    fn ask_owner(&mut self, now: Moment, owner: usize) {
        let is_owner = self.preceding_owners < self.config.owners;
        if owner < self.preceding_owners {
            self.state = RefreshState::AskingOwner(owner);
            self.actions.push_back(Action::AskOwner(owner));
        } else if let Some(retry_after) = self.owner_retry_after.filter(|_| !is_owner) {
            let by_budget = self.request.reason == RefreshReason::UnknownKid;
            self.search_or(now, Fallback::Refuse { retry_after, by_budget });
        } else {
            // No owner has told this node to back off, or this node is an owner itself.
            self.search_or_fetch(now);
        }
    }

    /// Asks members for a first JWKS if a search is left, and otherwise executes `fallback`.
    fn search_or(&mut self, now: Moment, fallback: Fallback) {
        if self.searches_left == 0 {
            return self.fall_back(now, fallback);
        }
        self.searches_left -= 1;
        self.state = RefreshState::AskingAnyMember(fallback);
        self.actions.push_back(Action::SearchMembers);
    }

    fn fall_back(&mut self, now: Moment, fallback: Fallback) {
        match fallback {
            Fallback::Fetch => self.begin_fetch(now),
            Fallback::Refuse { retry_after, by_budget } => {
                self.give_up(RefreshOutcome::Skipped { retry_after, by_budget })
            }
            Fallback::Fail(retry_after) => {
                self.give_up(RefreshOutcome::Failed { retry_after });
                let failed = true;
                self.leave_fetch_record(failed);
            }
        }
    }

    /// Uses a member's JWKS, and stores it in L2 for other nodes. Leaves no fetch record, since the issuer was not
    /// called.
    fn use_search_result(&mut self, now: Moment, jwks: &SharedJwks) {
        let proof = false;
        self.use_shared_jwks(now, Source::Member, jwks, proof);
        if self.has_l2 {
            self.state = RefreshState::Publishing { is_own_fetch: false };
            self.actions.push_back(Action::PublishJwks { changed: false });
        }
    }

    fn search_or_fetch(&mut self, now: Moment) {
        self.search_or(now, Fallback::Fetch);
    }

    /// A refresh for an unknown kid first checks the cluster's budget, even without a lock. Otherwise, a flood of
    /// forged kids would bypass the limit on every node that gave up waiting for the lock.
    fn begin_fetch(&mut self, now: Moment) {
        if self.request.reason == RefreshReason::UnknownKid
            && self.has_l2
            && !core::mem::replace(&mut self.has_checked_rate_limit, true)
        {
            self.state = RefreshState::CheckingRateLimit;
            self.actions.push_back(Action::ChargeBudget);
            return;
        }
        self.fetch_deadline = now.plus(self.config.deadline);
        self.send_fetch();
    }

    fn send_fetch(&mut self) {
        self.attempts_made += 1;
        self.state = RefreshState::Fetching;
        self.bypasses_caches = self.is_confirming_removal || self.has_lock || self.request.reason.no_cache();
        let no_cache = self.bypasses_caches;
        self.actions.push_back(Action::FetchJwks { no_cache });
    }

    /// Uses the fetched JWKS on this node, and then shares it.
    fn use_fetched(&mut self) {
        let Some(fetched) = self.fetched.take() else { return };
        self.actions.push_back(Action::UseJwks(Source::Issuer));
        // The caller fills in the generation, which it knows once it has installed the JWKS.
        let end = RefreshOutcome::Fetched {
            requested_at: fetched.requested_at,
            max_age: fetched.max_age,
            generation: 0,
        };
        let is_proof = self.bypasses_caches;
        self.end(end, is_proof);
        self.state = RefreshState::Publishing { is_own_fetch: true };
        self.actions.push_back(Action::PublishJwks {
            changed: fetched.changed,
        });
    }

    /// Replaces this node's lock with a fetch record.
    fn leave_fetch_record(&mut self, failed: bool) {
        if self.has_lock {
            self.actions.push_back(Action::RecordFetch { failed });
        }
    }
}
