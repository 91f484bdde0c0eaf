//! The simulated users, operators and members that need a node's JWKS. Like the SDK, they wait with a [`KeyWait`].

use core::time::Duration;

use authmesh_proto::internal::{Fetcher, KeyWait};
use authmesh_proto::keys::{CallerAction, REPLACED_KID, RefreshOutcome, RefreshRequest};
use authmesh_proto::time::{Moment, Unix};

use super::cache::{ActionId, ActionResult, CacheId, CachedJwks};
use super::issuer::Key;
use super::limits::MAX_CALLER_WAIT;
use super::rules::KeyControl;
use super::{KeyEvent, KeyWorld};
use crate::clock::Nanos;

/// A member's request to an owner.
#[derive(Debug, Clone)]
pub(super) struct MemberRequest {
    /// The JWKS's fetch time must be after this time. Ignored if a real `kid` or `generation` is set.
    pub(super) newer_than: Unix,
    /// The lowest acceptable generation. 0: any.
    pub(super) generation: u64,
    pub(super) kid: Option<String>,
    /// Whether the JWKS must be fetched after this request arrives.
    pub(super) force_fetch: bool,
}

impl MemberRequest {
    fn is_satisfied_by(&self, jwks: &CachedJwks) -> bool {
        let kid = self.kid.as_deref().filter(|kid| *kid != REPLACED_KID);
        let is_specific = kid.is_some() || self.generation > 0;
        jwks.record.generation >= self.generation
            && kid.is_none_or(|kid| jwks.has_kid(kid))
            && (is_specific || jwks.record.requested_at > self.newer_than)
    }
}

#[derive(Debug, Clone)]
pub(super) enum MemberResponse {
    /// The member's JWKS, and whether it was fetched after the request arrived.
    Jwks(CachedJwks, bool),
    /// The member may not call the issuer for this long.
    RetryAfter(Duration),
    /// The member has no JWKS.
    Nothing,
}

#[derive(Debug, Clone)]
pub(super) enum Goal {
    /// To verify a token that is signed with this key.
    Verify(Key),
    /// To fetch the newest JWKS for an operator (`authmesh warm`).
    Warm,
    /// To respond to another member. The ID identifies that member's pending request.
    Member(ActionId, MemberRequest),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyOutcome {
    /// The token is valid. For the other goals: the caller gets the JWKS.
    Accepted,
    /// There is no such key: 401.
    UnknownKey {
        /// Whether the negative cache says so, and no fetch was awaited.
        is_remembered: bool,
    },
    /// The JWKS has another key with the token's key ID: 401.
    BadSignature,
    /// The issuer is unavailable: 503.
    Unavailable,
}

#[derive(Debug, Clone)]
pub(super) struct Caller {
    pub(super) goal: Goal,
    /// When the caller arrived.
    pub(super) since: Nanos,
    wait: KeyWait,
    /// Whether the JWKS that the caller gets was fetched after it arrived.
    has_proof: bool,
    /// Whether the node has no trusted JWKS, so that the caller waits for any JWKS.
    is_cold: bool,
}

impl KeyWorld {
    /// Handles the arrival of a caller.
    pub(super) fn call(&mut self, id: CacheId, goal: Goal) {
        let caller = Caller {
            goal,
            since: self.now,
            wait: KeyWait::default(),
            has_proof: false,
            is_cold: false,
        };
        self.serve(id, caller);
        self.tick(id);
    }

    fn is_goal_met(&self, id: CacheId, goal: &Goal) -> bool {
        let jwks = self.cache(id).trusted(self.local_time(id.node).boot);
        jwks.is_some_and(|jwks| match goal {
            Goal::Verify(key) => jwks.has_kid(&key.kid.to_string()),
            Goal::Warm => false,
            Goal::Member(_, request) => !request.force_fetch && request.is_satisfied_by(jwks),
        })
    }

    /// Responds to a caller, or makes it wait for a refresh.
    fn serve(&mut self, id: CacheId, mut caller: Caller) {
        if self.is_goal_met(id, &caller.goal) {
            return self.respond(id, &caller, KeyOutcome::Accepted);
        }
        let now = self.local_time(id.node).boot;
        let cache = self.cache_mut(id);
        caller.is_cold = cache.trusted(now).is_none();
        if caller.wait.is_exhausted() {
            let outcome = match caller.goal {
                Goal::Verify(_) => KeyOutcome::Unavailable,
                Goal::Warm | Goal::Member(..) => KeyOutcome::Accepted,
            };
            return self.respond(id, &caller, outcome);
        }
        let kid = match &caller.goal {
            Goal::Verify(key) => Some(key.kid.to_string()),
            Goal::Warm => None,
            Goal::Member(_, request) => request.kid.clone(),
        };
        let need = match (kid, &caller.goal) {
            (_, Goal::Verify(_) | Goal::Member(..)) if caller.is_cold => cache.machine.want_jwks(now),
            (Some(kid), _) => cache.machine.want_kid(now, &kid),
            (None, Goal::Member(_, MemberRequest { force_fetch: false, .. })) => cache.machine.want_refresh(now),
            (None, _) => cache.machine.want_refresh_now(now),
        };

        // Waiting for the first JWKS is not an attempt to get a certain key.
        if !caller.is_cold {
            caller.wait.count_attempt();
        }
        caller.wait.begin(need);

        let fetcher = match caller.goal {
            Goal::Member(..) => Fetcher::ThisNode,
            Goal::Verify(_) | Goal::Warm => Fetcher::Owners,
        };
        match need {
            CallerAction::Absent => self.respond(id, &caller, KeyOutcome::UnknownKey { is_remembered: true }),
            CallerAction::RetryLater { .. } => self.respond(id, &caller, KeyOutcome::Unavailable),
            CallerAction::Fetch(refresh) => {
                cache.callers.push(caller);
                self.begin_refresh(id, refresh, fetcher);
            }
            CallerAction::Wait { .. } => cache.callers.push(caller),
        }
    }

    /// Reports the end of a refresh to the state machine and then to the waiting callers. Returns the earliest retry
    /// time. `proof`: the refresh counts as a proof for the callers that arrived before it began.
    pub(super) fn on_refresh_end(
        &mut self,
        id: CacheId,
        refresh: RefreshRequest,
        end: RefreshOutcome,
        proof: bool,
    ) -> Moment {
        let now = self.local_time(id.node).boot;
        let jitter = self.rng.next() as u32;
        let cache = self.cache_mut(id);
        let has_succeeded = matches!(end, RefreshOutcome::Fetched { .. } | RefreshOutcome::Shared { .. });
        let end = match (end, &cache.jwks) {
            (
                RefreshOutcome::Fetched {
                    requested_at, max_age, ..
                },
                Some(jwks),
            ) => RefreshOutcome::Fetched {
                requested_at,
                max_age,
                generation: jwks.record.generation,
            },
            (end, _) => end,
        };
        cache.machine.record_outcome(now, end, jitter);
        let retry_at = cache.machine.retry_at();
        let callers = core::mem::take(&mut cache.callers);
        let (finished_callers, waiting_callers): (Vec<_>, Vec<_>) = callers
            .into_iter()
            .partition(|caller| caller.wait.is_ended_by(refresh.number));
        cache.callers = waiting_callers;
        self.note(id, || {
            format!("node {}: {:?} ends with {end:?}", id.node, refresh.reason)
        });
        for mut caller in finished_callers {
            let began_later = caller.wait.end(refresh.number);
            let proof = proof && (began_later || self.rules.has_defect(KeyControl::EarlierFetchesProve));
            self.resume_caller(id, caller, has_succeeded, proof);
        }
        retry_at
    }

    /// Responds to a caller after its refresh, or makes it wait for another one.
    fn resume_caller(&mut self, id: CacheId, mut caller: Caller, has_succeeded: bool, proof: bool) {
        let is_served = self.is_goal_met(id, &caller.goal)
            || match caller.goal {
                Goal::Verify(_) => false,
                Goal::Warm => proof,
                Goal::Member(..) => has_succeeded && caller.is_cold,
            };
        if is_served && self.now <= caller.since + MAX_CALLER_WAIT {
            caller.has_proof = proof;
            return self.respond(id, &caller, KeyOutcome::Accepted);
        }
        if !has_succeeded || self.now > caller.since + MAX_CALLER_WAIT {
            return self.respond(id, &caller, KeyOutcome::Unavailable);
        }
        if proof && !caller.is_cold {
            let now = self.local_time(id.node).boot;
            if let Goal::Verify(key) = caller.goal {
                self.cache_mut(id).machine.record_absent(now, &key.kid.to_string());
            }
            return self.respond(id, &caller, KeyOutcome::UnknownKey { is_remembered: false });
        }
        self.serve(id, caller);
    }

    /// Verifies a token whose key ID is in the node's JWKS.
    fn verify_signature(&mut self, id: CacheId, key: Key) -> KeyOutcome {
        let now = self.local_time(id.node).boot;
        let defect = self.rules.defect;
        let cache = self.cache_mut(id);
        if cache.trusted(now).is_some_and(|jwks| jwks.has(key)) {
            return KeyOutcome::Accepted;
        }
        match defect {
            Some(KeyControl::BadSignaturesIgnored) => {}
            Some(KeyControl::BadSignaturesUnlimited) => {
                if let CallerAction::Fetch(refresh) = cache.machine.want_refresh(now) {
                    self.begin_refresh(id, refresh, Fetcher::Owners);
                }
            }
            _ => {
                cache.machine.signature_failed(now);
            }
        }
        KeyOutcome::BadSignature
    }

    fn respond(&mut self, id: CacheId, caller: &Caller, outcome: KeyOutcome) {
        match &caller.goal {
            Goal::Verify(key) => {
                let outcome = match outcome {
                    KeyOutcome::Accepted => self.verify_signature(id, *key),
                    _ => outcome,
                };
                #[cfg(test)]
                self.log.record_response(id.node, *key, outcome, caller.since..self.now);
                self.check_outcome(id, caller, *key, outcome);
            }
            Goal::Warm => self.on_warm(id, outcome == KeyOutcome::Accepted),
            Goal::Member(action_id, request) => {
                if matches!(outcome, KeyOutcome::UnknownKey { is_remembered: true }) {
                    self.checker.on_remembered_by_owner(id.issuer, self.now);
                }
                let now = self.local_time(id.node).boot;
                let cache = self.cache(id);
                let jwks = cache.trusted(now).cloned();
                let proof = caller.has_proof || matches!(outcome, KeyOutcome::UnknownKey { .. });
                let response = match (jwks, outcome) {
                    (Some(jwks), KeyOutcome::Unavailable) if request.is_satisfied_by(&jwks) => {
                        MemberResponse::Jwks(jwks, false)
                    }
                    (_, KeyOutcome::Unavailable) => {
                        // At least one second, as in the SDK.
                        let wait = cache.machine.retry_at().since(now);
                        MemberResponse::RetryAfter(wait.max(Duration::from_secs(1)))
                    }
                    (Some(jwks), _) => MemberResponse::Jwks(jwks, proof),
                    (None, _) => MemberResponse::Nothing,
                };
                let wait = self.draw_latency();
                self.after(wait, KeyEvent::Finished(*action_id, ActionResult::Members(response)));
            }
        }
    }
}
