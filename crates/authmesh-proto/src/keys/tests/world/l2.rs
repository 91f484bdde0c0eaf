//! L2: an entry for the JWKS, which can be replaced only if it has not changed; an entry for the fetch record or lock;
//! and two counters.

use super::node::{Completion, Job};
use super::{World, WorldEvent};
use crate::ident::Nonce;
use crate::keys::{FetchRecord, FetchState, JwksRecord, LockOutcome};
use crate::time::Moment;
use core::time::Duration;

use super::super::ms;

/// How long a node waits for a response.
const TIMEOUT: Duration = ms(250);

#[derive(Debug, Clone, Copy)]
enum FetchRecordEntry {
    Lock(Nonce, Moment),
    FetchRecord(FetchRecord, Moment),
}

/// A call of L2.
#[derive(Debug, Clone)]
pub(super) enum Op {
    Read,
    Lock(Nonce, Duration),
    ChargeBudget,
    AwaitLockEnd(Nonce),
    Renew(Nonce, Duration),
    CheckLock(Nonce, Duration),
    Store(JwksRecord, Option<u64>),
    RecordFetch(FetchRecord, Duration),
    Release(Nonce),
}

pub(in crate::keys) struct L2 {
    pub exists: bool,
    pub up: bool,
    /// Whether it has space for a JWKS.
    pub has_space: bool,
    /// Whether it carries out calls, but loses its responses.
    pub loses_responses: bool,
    /// The JWKS, and the number of this value.
    pub jwks: Option<(JwksRecord, u64)>,
    pub values: u64,
    slot: Option<FetchRecordEntry>,
    budget: (Moment, u32),
    steady_rate: (Moment, u32),
}

impl L2 {
    pub(super) const fn new() -> Self {
        Self {
            exists: true,
            up: true,
            has_space: true,
            loses_responses: false,
            jwks: None,
            values: 0,
            slot: None,
            budget: (Moment::ORIGIN, 0),
            steady_rate: (Moment::ORIGIN, 0),
        }
    }

    /// Someone with access to Redis writes this JWKS.
    pub(in crate::keys) fn put(&mut self, jwks: Option<JwksRecord>) {
        self.values += 1;
        self.jwks = jwks.map(|jwks| (jwks, self.values));
    }

    pub(in crate::keys) fn empty(&mut self) {
        self.put(None);
        self.slot = None;
    }

    fn slot(&self, now: Moment) -> Option<FetchRecordEntry> {
        self.slot.filter(|slot| match slot {
            FetchRecordEntry::Lock(_, until) | FetchRecordEntry::FetchRecord(_, until) => now < *until,
        })
    }

    pub(in crate::keys) fn holder(&self, now: Moment) -> Option<Nonce> {
        match self.slot(now) {
            Some(FetchRecordEntry::Lock(nonce, _)) => Some(nonce),
            _ => None,
        }
    }

    fn fetch_state(&self, now: Moment) -> FetchState {
        match self.slot(now) {
            None => FetchState::Absent(None),
            Some(FetchRecordEntry::Lock(nonce, _)) => FetchState::Locked(nonce),
            Some(FetchRecordEntry::FetchRecord(fetch_record, until)) => {
                // As in the sealed record: full seconds of the writer's wall clock, rounded up.
                let wall = |at: Moment| at.since(Moment::ORIGIN).as_secs();
                FetchState::Recorded(fetch_record.lock, fetch_record.backoff_left(wall(until) + 1, wall(now)))
            }
        }
    }

    fn is_locked_by(&mut self, now: Moment, nonce: Nonce) -> bool {
        matches!(self.slot(now), Some(FetchRecordEntry::Lock(holder, _)) if holder == nonce)
    }
}

impl World {
    pub(super) fn send(&mut self, job: Job, op: Op) {
        let latency = self.latency();
        self.after(latency, WorldEvent::Execute(job, op));
    }

    /// Carries out a call. If L2 is cut off or cannot respond, the caller gives up.
    pub(super) fn execute(&mut self, job: Job, op: Op) {
        if !self.l2.up || !self.nodes[job.node].reaches_l2 {
            if let Some(done) = timeout_result(&op) {
                self.after(TIMEOUT, WorldEvent::Completed(job, done));
            }
            return;
        }
        let now = self.now;
        let lost = timeout_result(&op);
        let done = match op {
            Op::Read => {
                let fetch_state = match self.rules.lock {
                    true => self.l2.fetch_state(now),
                    false => FetchState::Absent(None),
                };
                Completion::L2Read(self.l2.jwks.clone(), fetch_state)
            }
            Op::Lock(nonce, ttl) => Completion::Locked(self.acquire_lock(now, nonce, ttl)),
            Op::ChargeBudget => Completion::BudgetCharged(self.charge_budget(now)),
            Op::AwaitLockEnd(nonce) => {
                if self.l2.holder(now) == Some(nonce) {
                    let poll = self.rng.between(ms(5), ms(25));
                    return self.after(poll, WorldEvent::Execute(job, Op::AwaitLockEnd(nonce)));
                }
                Completion::LockEnded
            }
            Op::Renew(nonce, ttl) => {
                self.renew(now, nonce, ttl);
                return;
            }
            Op::CheckLock(nonce, ttl) => Completion::LockChecked(self.renew(now, nonce, ttl)),
            Op::Store(jwks, over) => {
                let fits = self.l2.jwks.as_ref().map(|(_, value)| *value) == over && self.l2.has_space;
                if fits {
                    self.l2.put(Some(jwks));
                }
                Completion::Published(fits)
            }
            Op::RecordFetch(fetch_record, ttl) => {
                if self.l2.is_locked_by(now, fetch_record.lock) {
                    self.l2.slot = self
                        .rules
                        .fetch_record
                        .then_some(FetchRecordEntry::FetchRecord(fetch_record, now.plus(ttl)));
                }
                return;
            }
            Op::Release(nonce) => {
                if self.l2.is_locked_by(now, nonce) {
                    self.l2.slot = None;
                }
                return;
            }
        };
        // The response may be lost.
        let latency = self.latency();
        match lost {
            Some(lost) if self.l2.loses_responses => self.after(TIMEOUT, WorldEvent::Completed(job, lost)),
            _ => self.after(latency, WorldEvent::Completed(job, done)),
        }
    }

    fn acquire_lock(&mut self, now: Moment, nonce: Nonce, ttl: Duration) -> LockOutcome {
        match self.l2.slot(now) {
            Some(FetchRecordEntry::Lock(holder, _)) if holder != nonce && self.rules.lock => LockOutcome::Held(holder),
            Some(FetchRecordEntry::FetchRecord(..)) if self.rules.lock => LockOutcome::Present,
            _ => {
                self.l2.slot = Some(FetchRecordEntry::Lock(nonce, now.plus(ttl)));
                LockOutcome::Taken
            }
        }
    }

    fn renew(&mut self, now: Moment, nonce: Nonce, ttl: Duration) -> bool {
        let ours = self.l2.is_locked_by(now, nonce);
        if ours {
            self.l2.slot = Some(FetchRecordEntry::Lock(nonce, now.plus(ttl)));
        }
        ours || !self.rules.lock
    }

    /// Allows a burst within a window that begins with the first call, and then one attempt per period.
    fn charge_budget(&mut self, now: Moment) -> Option<Duration> {
        let period = self.policy.unknown_kid_period;
        let burst = self.policy.unknown_kid_burst;
        let free = count(&mut self.l2.budget, now, period * burst) <= burst
            || count(&mut self.l2.steady_rate, now, period) == 1;
        (!free).then_some(period)
    }
}

/// A counter of L2 that expires this long after its first increment.
fn count((until, counted): &mut (Moment, u32), now: Moment, ttl: Duration) -> u32 {
    if now >= *until {
        (*until, *counted) = (now.plus(ttl), 0);
    }
    *counted += 1;
    *counted
}

/// The result of a call without a response; `None`: the node waits for none.
fn timeout_result(op: &Op) -> Option<Completion> {
    match op {
        Op::Read => Some(Completion::L2Read(None, FetchState::Unknown)),
        Op::Lock(..) => Some(Completion::Locked(LockOutcome::Unknown)),
        Op::ChargeBudget => Some(Completion::BudgetCharged(None)),
        Op::AwaitLockEnd(_) => Some(Completion::LockEnded),
        Op::CheckLock(..) => Some(Completion::LockChecked(false)),
        Op::Store(..) => Some(Completion::Published(false)),
        Op::Renew(..) | Op::RecordFetch(..) | Op::Release(_) => None,
    }
}
