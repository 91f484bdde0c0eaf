//! Callers and requesting members, handled as the SDK handles them.

use core::time::Duration;
use std::string::String;
use std::vec::Vec;

use super::node::{Completion, Job, KeyNode, has_kid};
use super::{CallerResult, Outcome, World, WorldEvent};
use crate::keys::{CallerAction, JwksRequest, JwksResponse, RefreshOutcome, RefreshRequest};
use crate::time::Moment;

use super::super::ms;

#[derive(Debug, Clone)]
enum Requester {
    Own,
    Member(Job, JwksRequest),
}

#[derive(Debug, Clone)]
pub(super) struct Caller {
    requester: Requester,
    kid: Option<String>,
    since: Moment,
    wait: u64,
    proves: bool,
    before: u64,
    rounds: u8,
    /// Waits for any JWKS.
    cold: bool,
}

impl Caller {
    const fn new(requester: Requester, kid: Option<String>, since: Moment) -> Self {
        Self {
            requester,
            kid,
            since,
            wait: 0,
            proves: false,
            before: 0,
            rounds: 0,
            cold: false,
        }
    }
}

impl KeyNode {
    /// Whether the current JWKS satisfies the caller. `proof`: the issuer was asked since the caller came.
    fn satisfies(&self, now: Moment, caller: &Caller, proof: bool) -> bool {
        let Some(own) = self.own.as_ref().filter(|_| self.is_trusted(now)) else {
            return false;
        };
        let named = caller.kid.as_ref().is_none_or(|kid| has_kid(own, kid));
        match &caller.requester {
            Requester::Own => named,
            Requester::Member(_, request) => {
                let newer = own.requested_at > request.have.1;
                let known = caller.kid.is_some() || request.generation > 0;
                named && own.generation >= request.generation && (newer || known) && (proof || !request.afresh)
            }
        }
    }
}

impl World {
    pub(super) fn call(&mut self, node: usize, kid: String) {
        let caller = Caller::new(Requester::Own, Some(kid), self.now);
        self.admit(node, caller);
        self.tick_node(node);
    }

    pub(super) fn on_member_request(&mut self, node: usize, job: Job, request: JwksRequest) {
        let kid = request.kid.clone();
        let caller = Caller::new(Requester::Member(job, request), kid, self.now);
        self.admit(node, caller);
        self.tick_node(node);
    }

    fn admit(&mut self, number: usize, mut caller: Caller) {
        let now = self.now;
        let node = &mut self.nodes[number];
        if node.satisfies(now, &caller, false) {
            return self.respond(number, caller, CallerResult::Served, Duration::ZERO);
        }
        if caller.rounds == 3 {
            return self.respond(number, caller, CallerResult::Unavailable, ms(100));
        }
        caller.rounds += 1;
        let moment = node.moment(now);
        caller.cold = !node.is_trusted(now);
        let action = match &caller.kid {
            _ if caller.cold => node.machine.want_jwks(moment),
            Some(kid) => {
                let action = node.machine.want_kid(moment, kid);
                if matches!(action, CallerAction::Fetch(_) | CallerAction::Wait { proves: true, .. }) {
                    node.wanted = Some(kid.clone());
                }
                action
            }
            None => node.machine.want_refresh(moment),
        };
        match action {
            CallerAction::Absent => self.respond(
                number,
                caller,
                CallerResult::Unknown { remembered: true },
                Duration::ZERO,
            ),
            CallerAction::RetryLater { retry_after } => {
                self.respond(number, caller, CallerResult::Unavailable, retry_after)
            }
            CallerAction::Fetch(refresh) => {
                caller.wait = refresh.number;
                caller.proves = true;
                let asks_owners = matches!(caller.requester, Requester::Own);
                self.nodes[number].callers.push(caller);
                self.begin(number, refresh, asks_owners);
            }
            CallerAction::Wait { refresh, proves } => {
                caller.wait = refresh;
                caller.proves = proves || (caller.before > 0 && refresh > caller.before);
                self.nodes[number].callers.push(caller);
            }
        }
    }

    fn respond(&mut self, number: usize, caller: Caller, reply: CallerResult, retry_after: Duration) {
        match caller.requester {
            Requester::Own => self.outcomes.push(Outcome {
                node: number,
                kid: caller.kid.unwrap_or_default(),
                since: caller.since,
                at: self.now,
                reply,
            }),
            Requester::Member(job, request) => {
                let own = self.nodes[number].own.clone();
                let response = match (reply, own) {
                    (CallerResult::Unavailable, _) => JwksResponse::RetryLater(retry_after.as_millis() as u32),
                    (_, None) => JwksResponse::Nothing,
                    (reply, Some(jwks)) => JwksResponse::Jwks {
                        jwks,
                        proof: request.afresh || reply != CallerResult::Served,
                    },
                };
                let latency = self.latency();
                self.after(
                    latency,
                    WorldEvent::Completed(job, Completion::MemberResponded(Some(response))),
                );
            }
        }
    }

    /// Reports the end of a refresh to the machine, and then to the callers.
    pub(super) fn end_refresh(
        &mut self,
        number: usize,
        refresh: RefreshRequest,
        outcome: RefreshOutcome,
        proof: bool,
    ) -> Moment {
        let jitter = self.rng.next() as u32;
        let node = &mut self.nodes[number];
        let now = node.moment(self.now);
        let own_generation = node.own.as_ref().map_or(0, |own| own.generation);
        let has_succeeded = matches!(outcome, RefreshOutcome::Fetched { .. } | RefreshOutcome::Shared { .. });
        let outcome = match outcome {
            RefreshOutcome::Fetched {
                requested_at, max_age, ..
            } => RefreshOutcome::Fetched {
                requested_at,
                max_age,
                generation: own_generation,
            },
            other => other,
        };
        node.machine.record_outcome(now, outcome, jitter);
        let retry_at = node.machine.retry_at();
        let (waiting, others): (Vec<_>, Vec<_>) = core::mem::take(&mut node.callers)
            .into_iter()
            .partition(|caller| caller.wait <= refresh.number);
        node.callers = others;
        for caller in waiting {
            self.on_refresh_ended(number, caller, refresh.number, proof, has_succeeded);
        }
        retry_at
    }

    fn on_refresh_ended(&mut self, number: usize, mut caller: Caller, refresh: u64, proof: bool, has_succeeded: bool) {
        let now = self.now;
        let node = &mut self.nodes[number];
        let proof = proof && (caller.proves || refresh > caller.wait || !self.rules.proof);
        if node.satisfies(now, &caller, proof) {
            return self.respond(number, caller, CallerResult::Served, Duration::ZERO);
        }
        let moment = node.moment(now);
        if !has_succeeded {
            let wait = node.machine.retry_at().since(moment).max(ms(100));
            return self.respond(number, caller, CallerResult::Unavailable, wait);
        }
        if proof
            && !caller.cold
            && let Some(kid) = &caller.kid
        {
            node.machine.record_absent(moment, kid);
            return self.respond(
                number,
                caller,
                CallerResult::Unknown { remembered: false },
                Duration::ZERO,
            );
        }
        caller.before = refresh;
        self.admit(number, caller);
    }
}
