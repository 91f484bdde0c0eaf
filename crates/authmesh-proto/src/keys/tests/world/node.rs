//! A node that drives the machine and its refreshes like the SDK.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::string::String;
use std::vec::Vec;

use super::callers::Caller;
use super::l2::Op;
use super::{WALL, World, WorldEvent};
use crate::ident::{Nonce, Origin, ScopeId};
use crate::keys::{
    Action, FetchOutcome, FetchRecord, FetchState, Input, JwksRecord, JwksRequest, JwksResponse, KeyMachine, KeyPolicy,
    KeyRefresh, LockOutcome, RefreshConfig, RefreshReason, RefreshRequest, SharedJwks, Source,
};
use crate::time::{Moment, Unix};

use super::super::idp::IdpResponse;
use super::super::ms;

const MEMBER_TIMEOUT: Duration = Duration::from_secs(6);
/// How many members are asked for a first JWKS at a time.
const SEARCH_FANOUT: usize = 32;
/// How far clocks may differ.
const MAX_SKEW: Duration = Duration::from_secs(30);

/// Which work a result belongs to. Results for cancelled work are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::keys) struct Job {
    pub node: usize,
    pub starts: u64,
    request: u64,
    work: u64,
}

#[derive(Debug, Clone)]
pub(super) enum Completion {
    L2Read(Option<(JwksRecord, u64)>, FetchState),
    Locked(LockOutcome),
    BudgetCharged(Option<Duration>),
    LockEnded,
    LockChecked(bool),
    Published(bool),
    MemberResponded(Option<JwksResponse>),
    Fetched(IdpResponse),
}

#[derive(Debug)]
struct Flight {
    refresh: KeyRefresh,
    request: RefreshRequest,
    work: u64,
    owners: Vec<usize>,
    /// The version of the JWKS's value in L2 at the last read, and its generation.
    l2_version_and_generation: (Option<u64>, u64),
    from_l2: Option<JwksRecord>,
    from_member: Option<JwksRecord>,
    from_issuer: Option<JwksRecord>,
    sent: Moment,
    sent_wall: Unix,
    announced: u64,
    retry_at: Moment,
}

#[derive(Debug)]
pub(in crate::keys) struct KeyNode {
    pub number: usize,
    pub starts: u64,
    pub up: bool,
    pub reaches_l2: bool,
    pub reaches_idp: bool,
    /// By how many seconds the wall clock is wrong.
    pub wall_offset_secs: i64,
    pub stalled_until: Moment,
    pub machine: KeyMachine,
    pub own: Option<JwksRecord>,
    pub(super) timer: Option<Moment>,
    started_at: Moment,
    flights: BTreeMap<u64, Flight>,
    pub(super) callers: Vec<Caller>,
    /// The kid for which the last refresh was started.
    pub(super) wanted: Option<String>,
}

fn kids(document: &[u8]) -> BTreeSet<String> {
    let text = String::from_utf8_lossy(document);
    text.split(',').filter(|kid| !kid.is_empty()).map(Into::into).collect()
}

pub(super) fn has_kid(jwks: &JwksRecord, kid: &str) -> bool {
    kids(&jwks.document).contains(kid)
}

impl KeyNode {
    pub(super) fn new(number: usize, policy: KeyPolicy, started_at: Moment) -> Self {
        Self {
            number,
            starts: 0,
            up: true,
            reaches_l2: true,
            reaches_idp: true,
            wall_offset_secs: 0,
            stalled_until: Moment::ORIGIN,
            machine: KeyMachine::new(policy, Moment::ORIGIN),
            own: None,
            timer: None,
            started_at,
            flights: BTreeMap::new(),
            callers: Vec::new(),
            wanted: None,
        }
    }

    /// The node's own clock, which began when the node started.
    pub(in crate::keys) const fn moment(&self, now: Moment) -> Moment {
        Moment::ORIGIN.plus(now.since(self.started_at))
    }

    pub(in crate::keys) const fn wall(&self, now: Moment) -> Unix {
        (WALL + now.since(Moment::ORIGIN).as_secs()).saturating_add_signed(self.wall_offset_secs)
    }

    pub(in crate::keys) fn is_trusted(&self, now: Moment) -> bool {
        self.own.is_some() && self.moment(now) < self.machine.trusted_until()
    }

    pub(in crate::keys) fn trusts(&self, now: Moment, kid: &str) -> bool {
        self.is_trusted(now) && self.own.as_ref().is_some_and(|jwks| has_kid(jwks, kid))
    }

    pub(super) fn has_lock(&self, nonce: Nonce) -> bool {
        self.up && self.flights.values().any(|flight| flight.refresh.nonce() == nonce)
    }

    /// Describes the JWKS of another node, if this node may trust it.
    fn describe(&self, now: Moment, jwks: &JwksRecord, proof: bool, generation: bool) -> Option<SharedJwks> {
        let age = jwks.age(self.wall(now), MAX_SKEW)?;
        let own = self.own.as_ref();
        let least = self
            .machine
            .announced_generation()
            .max(own.map_or(0, |own| own.generation));
        if age >= self.machine.policy().max_trust_age || (generation && jwks.generation < least) {
            return None;
        }
        Some(SharedJwks {
            generation: jwks.generation,
            age,
            max_age: jwks.max_age(),
            newer: own.is_none_or(|own| jwks.requested_at > own.requested_at || jwks.generation > own.generation),
            has_kid: self.wanted.as_ref().is_some_and(|kid| has_kid(jwks, kid)),
            proof,
        })
    }
}

impl World {
    pub(super) fn begin(&mut self, number: usize, request: RefreshRequest, asks_owners: bool) {
        let mut owners = Vec::new();
        if asks_owners && self.gossip {
            let before = self.order.iter().copied().take_while(|other| *other != number);
            owners = before.filter(|other| self.nodes[*other].up).take(2).collect();
        }
        let mut nonce = [0; 16];
        nonce[..8].copy_from_slice(&self.rng.next().to_be_bytes());
        let node = &mut self.nodes[number];
        let now = node.moment(self.now);
        let config = RefreshConfig::for_policy(node.machine.policy());
        let (count, l2) = (owners.len(), self.l2.exists);
        let searches = self.gossip && !node.is_trusted(self.now);
        let refresh = KeyRefresh::with_search(config, request, Nonce(nonce), count, searches, l2, now);
        let flight = Flight {
            refresh,
            request,
            work: 0,
            owners,
            l2_version_and_generation: (None, 0),
            from_l2: None,
            from_member: None,
            from_issuer: None,
            sent: now,
            sent_wall: 0,
            announced: 0,
            retry_at: now,
        };
        self.drive(number, flight);
    }

    /// Carries out the actions of the refresh until it waits for something.
    fn drive(&mut self, number: usize, mut flight: Flight) {
        while let Some(action) = flight.refresh.poll() {
            self.act(number, &mut flight, action);
        }
        if !flight.refresh.is_over() {
            self.nodes[number].flights.insert(flight.request.number, flight);
        }
    }

    fn act(&mut self, number: usize, flight: &mut Flight, action: Action) {
        let node = &mut self.nodes[number];
        let now = node.moment(self.now);
        let lock = RefreshConfig::for_policy(node.machine.policy()).lock_ttl;
        let nonce = flight.refresh.nonce();
        let mut job = Job {
            node: number,
            starts: node.starts,
            request: flight.request.number,
            work: flight.work,
        };
        if !matches!(action, Action::RenewLock | Action::UseJwks(_) | Action::Finish { .. }) {
            // The node stops waiting for the previous action.
            flight.work += 1;
            job.work = flight.work;
        }
        match action {
            Action::ReadL2 => self.send(job, Op::Read),
            Action::AcquireLock(_) => self.send(job, Op::Lock(nonce, lock)),
            Action::ChargeBudget => self.send(job, Op::ChargeBudget),
            Action::WaitForLock(holder) => self.send(job, Op::AwaitLockEnd(holder)),
            Action::RenewLock => self.send(job, Op::Renew(nonce, lock)),
            Action::CheckLock => self.send(job, Op::CheckLock(nonce, lock)),
            Action::ReleaseLock => self.send(job, Op::Release(nonce)),
            Action::AskOwner(owner) => self.ask_member(job, flight.owners[owner], flight.request.reason),
            Action::SearchMembers => self.search(job),
            Action::FetchJwks { no_cache } => {
                flight.sent = now;
                flight.sent_wall = node.wall(self.now);
                flight.announced = node.machine.announced_generation();
                let etag = node.own.as_ref().and_then(|own| own.etag.clone());
                self.after(ms(1), WorldEvent::Request { job, no_cache, etag });
            }
            Action::UseJwks(source) => {
                node.own = match source {
                    Source::L2 => flight.from_l2.clone(),
                    Source::Member => flight.from_member.clone(),
                    Source::Issuer => flight.from_issuer.clone(),
                };
            }
            Action::Finish { outcome, proof } => {
                flight.retry_at = self.end_refresh(number, flight.request, outcome, proof)
            }
            Action::PublishJwks { changed } => self.share(job, flight, changed),
            Action::RecordFetch { failed } => {
                let ttl = match failed {
                    true => flight.retry_at.since(now),
                    false => self.policy.min_interval,
                };
                let fetch_record = FetchRecord {
                    lock: nonce,
                    failed: failed.then_some(ttl.as_millis() as u32),
                };
                self.send(job, Op::RecordFetch(fetch_record, ttl));
            }
        }
    }

    fn ask_member(&mut self, job: Job, to: usize, reason: RefreshReason) {
        let node = &self.nodes[job.node];
        let request = JwksRequest {
            issuer: ScopeId([0; 16]),
            have: match (&node.own, reason) {
                (None, _) | (_, RefreshReason::Cold) => (0, 0),
                (Some(own), _) => (own.generation, own.requested_at),
            },
            generation: match reason {
                RefreshReason::Newer(generation) => generation,
                _ => 0,
            },
            kid: node.wanted.clone().filter(|_| reason == RefreshReason::UnknownKid),
            afresh: reason == RefreshReason::MemberRequest,
        };
        let latency = self.latency();
        self.after(latency, WorldEvent::MemberRequest { job, to, request });
        self.after(
            MEMBER_TIMEOUT,
            WorldEvent::Completed(job, Completion::MemberResponded(None)),
        );
    }

    /// Asks a few random members for the JWKS that they trust. They respond from memory.
    fn search(&mut self, job: Job) {
        let mut found: Option<JwksRecord> = None;
        for _ in 0..SEARCH_FANOUT {
            let other = &self.nodes[self.rng.below(self.nodes.len())];
            let own = other.own.as_ref().filter(|_| other.up && other.is_trusted(self.now));
            found = own.filter(|_| found.is_none()).cloned().or(found);
        }
        let response = found.map_or(JwksResponse::Nothing, |jwks| JwksResponse::Jwks { jwks, proof: false });
        let time = self.latency() + self.latency();
        self.after(
            time,
            WorldEvent::Completed(job, Completion::MemberResponded(Some(response))),
        );
    }

    fn share(&mut self, job: Job, flight: &Flight, changed: bool) {
        let Some(own) = self.nodes[job.node].own.clone() else {
            return;
        };
        let mut wait = Duration::ZERO;
        if changed && (self.gossip || (self.l2.exists && self.l2.up)) {
            self.announced = self.announced.max(own.generation);
            for other in 0..self.nodes.len() {
                let delay = self.rng.between(ms(1), ms(40));
                let starts = self.nodes[other].starts;
                self.after(delay, WorldEvent::Announcement(other, starts, own.generation));
            }
            // The statement must be committed first.
            wait = self.rng.between(ms(1), ms(5));
        }
        match self.l2.exists {
            true => self.after(
                wait,
                WorldEvent::Execute(job, Op::Store(own, flight.l2_version_and_generation.0)),
            ),
            false => self.after(wait, WorldEvent::Completed(job, Completion::Published(false))),
        }
    }

    /// Takes the result of an action.
    pub(super) fn on_result(&mut self, job: Job, done: Completion) {
        let now = self.now;
        let node = &mut self.nodes[job.node];
        let moment = node.moment(now);
        let Some(mut flight) = node.flights.remove(&job.request) else {
            return;
        };
        if flight.work == job.work {
            let input = match done {
                Completion::L2Read(found, fetch_record) => {
                    flight.l2_version_and_generation = found
                        .as_ref()
                        .map_or((None, 0), |(jwks, value)| (Some(*value), jwks.generation));
                    let jwks = found.map(|(jwks, _)| jwks);
                    let summary = jwks
                        .as_ref()
                        .and_then(|jwks| node.describe(now, jwks, false, self.rules.generation));
                    flight.from_l2 = jwks.filter(|_| summary.is_some());
                    Input::L2Read {
                        jwks: summary,
                        fetch_record,
                    }
                }
                Completion::Locked(end) => Input::LockAttempted(end),
                Completion::BudgetCharged(wait) => Input::BudgetCharged(wait),
                Completion::LockEnded => Input::LockEnded,
                Completion::LockChecked(ours) => Input::LockChecked(ours),
                Completion::Published(stored) => Input::Published(stored),
                Completion::MemberResponded(Some(JwksResponse::Jwks { jwks, proof })) => {
                    let summary = node.describe(now, &jwks, proof, self.rules.generation);
                    flight.from_member = Some(jwks);
                    Input::MemberResponded(summary.ok_or(None))
                }
                Completion::MemberResponded(Some(JwksResponse::RetryLater(millis))) => {
                    Input::MemberResponded(Err(Some(ms(u64::from(millis)))))
                }
                Completion::MemberResponded(_) => Input::MemberResponded(Err(None)),
                Completion::Fetched(response) => Input::Fetched(self.fetched(&mut flight, job.node, response)),
            };
            flight.refresh.handle(moment, input);
        }
        self.drive(job.node, flight);
        self.tick_node(job.node);
    }

    /// Compares the result of a fetch with the current JWKS.
    fn fetched(&mut self, flight: &mut Flight, number: usize, response: IdpResponse) -> FetchOutcome {
        let pause = self.policy.backoff(0, self.rng.next() as u32);
        let max_age = self.idp.max_age;
        let node = &self.nodes[number];
        let failed = |retry_after, transient| FetchOutcome::Failed {
            retry_after,
            transient,
            pause,
        };
        let (document, etag) = match (response, &node.own) {
            (IdpResponse::Document(kids, etag), _) => {
                let kids: Vec<String> = kids.into_iter().collect();
                (kids.join(",").into_bytes(), Some(etag))
            }
            (IdpResponse::NotModified, Some(own)) => (own.document.clone(), own.etag.clone()),
            (IdpResponse::NotModified | IdpResponse::WrongType, _) => return failed(None, false),
            (IdpResponse::Refused, _) => return failed(None, true),
            (IdpResponse::RateLimited(retry_after), _) => return failed(Some(retry_after), false),
        };
        let announced = node.machine.announced_generation();
        let own = node.own.as_ref().map_or(0, |own| own.generation);
        let differs = node.own.as_ref().is_none_or(|own| own.document != document);
        let missing = node
            .own
            .as_ref()
            .is_some_and(|own| !kids(&own.document).is_subset(&kids(&document)));
        let known = flight.from_l2.as_ref().filter(|jwks| jwks.document == document);
        let (generation, changed) = match known {
            Some(jwks) if jwks.generation >= announced.max(own) => (jwks.generation, false),
            _ if differs || own < announced => (own.max(announced).max(flight.l2_version_and_generation.1) + 1, true),
            _ => (own, false),
        };
        flight.from_issuer = Some(JwksRecord {
            generation,
            requested_at: flight.sent_wall,
            max_age: max_age.map(|age| age.as_secs() as u32),
            etag,
            by: Origin([number as u8; 16]),
            document,
        });
        FetchOutcome::Succeeded {
            requested_at: flight.sent,
            max_age,
            changed,
            needs_confirmation: self.rules.second_fetch && (missing || announced != flight.announced),
        }
    }

    /// Starts what is due on the node, and sets its next timer.
    pub(super) fn tick_node(&mut self, number: usize) {
        if !self.nodes[number].up {
            return;
        }
        let now = self.nodes[number].moment(self.now);
        let due: Vec<u64> = self.nodes[number].flights.keys().copied().collect();
        for request in due {
            if let Some(mut flight) = self.nodes[number].flights.remove(&request) {
                flight.refresh.tick(now);
                self.drive(number, flight);
            }
        }
        if let Some(request) = self.nodes[number].machine.tick(now) {
            self.begin(number, request, true);
        }
        let node = &self.nodes[number];
        let next = node.flights.values().map(|flight| flight.refresh.poll_timeout());
        let next = next.fold(node.machine.poll_timeout(), Moment::min);
        if next == Moment::NEVER {
            return;
        }
        // The clock is read slightly later than the planned instant.
        let at = self.now.plus(next.since(now).max(Duration::from_micros(10)));
        if node.timer.is_none_or(|timer| at < timer) {
            self.nodes[number].timer = Some(at);
            self.at(at, WorldEvent::Timer(number, at));
        }
    }
}
