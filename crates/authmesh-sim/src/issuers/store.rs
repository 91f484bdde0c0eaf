//! The Redis state for one issuer: the newest JWKS, a fetch lock or fetch record, and the counters of the budget.

use core::time::Duration;

use authmesh_proto::ident::Nonce;
use authmesh_proto::keys::{FetchRecord, FetchState, KeyPolicy, LockOutcome};
use authmesh_proto::time::Unix;

use super::cache::CachedJwks;
use super::rules::{KeyControl, KeyRules};
use crate::clock::Nanos;

/// The lock and the fetch record share one Redis key. This is its value.
#[derive(Debug, Clone, Copy)]
enum FetchRecordSlot {
    /// A node is fetching.
    Lock(Nonce),
    /// The result of a fetch, and its expiry by the wall clock of the node that wrote it.
    FetchRecord(FetchRecord, Unix),
}

/// A node's request to Redis.
#[derive(Debug, Clone)]
pub(super) enum KeyOp {
    /// Reads the JWKS, and the lock or fetch record.
    Read,
    /// Takes the fetch lock, with this TTL.
    Lock(Nonce, Duration),
    /// Counts one fetch against the budget for unknown key IDs.
    ChargeBudget,
    /// Waits until this lock has ended.
    AwaitLockEnd(Nonce),
    /// Renews the lock. The flag says whether the node awaits a response.
    Renew(Nonce, Duration, bool),
    /// Stores the JWKS with a TTL, if the current value has this version (compare-and-set). `None`: if there is none.
    Put(CachedJwks, Option<u64>, Duration),
    /// Replaces the lock by a fetch record, with its expiry by the writer's clock and its TTL.
    RecordFetch(FetchRecord, Unix, Duration),
    /// Deletes the lock without leaving a fetch record.
    Release(Nonce),
}

#[derive(Debug, Clone)]
pub(super) enum Reply {
    /// The response to `Read`: the JWKS with its compare-and-set version, and the lock or fetch record.
    L2Read(Option<(CachedJwks, u64)>, FetchState),
    /// The response to `Lock`.
    Locked(LockOutcome),
    /// The response to `ChargeBudget`: how long to wait if the budget is spent, or `None` if the node may fetch.
    RetryAfter(Option<Duration>),
    /// The lock for which the node waited has ended.
    LockEnded,
    /// Whether the node still holds the lock that it renewed.
    LockChecked(bool),
    /// Whether the compare-and-set succeeded.
    Stored(bool),
}

impl KeyOp {
    /// What a node assumes after a timeout. `None` if the node awaits no response.
    pub(super) const fn timeout_reply(&self) -> Option<Reply> {
        match self {
            Self::Read => Some(Reply::L2Read(None, FetchState::Unknown)),
            Self::Lock(..) => Some(Reply::Locked(LockOutcome::Unknown)),
            Self::ChargeBudget => Some(Reply::RetryAfter(None)),
            Self::AwaitLockEnd(_) => Some(Reply::LockEnded),
            Self::Renew(_, _, true) => Some(Reply::LockChecked(false)),
            Self::Put(..) => Some(Reply::Stored(false)),
            Self::Renew(_, _, false) | Self::RecordFetch(..) | Self::Release(_) => None,
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Counter {
    expires: Nanos,
    count: u32,
}

impl Counter {
    /// Increments the counter. The first increment sets its TTL.
    fn add(&mut self, now: Nanos, ttl: Duration) -> u32 {
        if now >= self.expires {
            *self = Self {
                expires: now + ttl.as_nanos() as Nanos,
                count: 0,
            };
        }
        self.count += 1;
        self.count
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct L2State {
    /// The JWKS, its compare-and-set version, and its expiry.
    pub(super) jwks: Option<(CachedJwks, u64, Nanos)>,
    last_version: u64,
    /// The lock or the fetch record, and when it expires.
    slot: Option<(FetchRecordSlot, Nanos)>,
    /// The budget: `burst` counts fetches in a long window. Once it is spent, `steady_rate` allows one in each period.
    burst: Counter,
    steady_rate: Counter,
    /// Writes fail until then, because Redis was emptied and no node has recreated the revocation log yet.
    unwritable_until: Nanos,
    /// Until when there is no space for a JWKS.
    pub(super) full_until: Nanos,
}

impl L2State {
    /// Deletes all data, but keeps `last_version`, so that no compare-and-set version is used twice.
    pub(super) fn empty(&mut self, unwritable_until: Nanos) {
        *self = Self {
            last_version: self.last_version,
            unwritable_until,
            ..Self::default()
        };
    }

    pub(super) fn restore(&mut self, backup: &Self) {
        let version = self.last_version + 1;
        *self = backup.clone();
        self.last_version = version;
        // Nodes ignore fetch records and locks from before the restore.
        self.slot = None;
        self.jwks = self.jwks.take().map(|(jwks, _, until)| (jwks, version, until));
    }

    fn slot(&self, now: Nanos) -> Option<FetchRecordSlot> {
        self.slot.filter(|(_, until)| now < *until).map(|(slot, _)| slot)
    }

    /// What a node with this wall clock reads from the key of the lock and the fetch record.
    fn fetch_record(&self, now: Nanos, wall: Unix) -> FetchState {
        match self.slot(now) {
            _ if now < self.unwritable_until => FetchState::Unknown,
            None => FetchState::Absent(None),
            Some(FetchRecordSlot::Lock(nonce)) => FetchState::Locked(nonce),
            Some(FetchRecordSlot::FetchRecord(fetch_record, expires)) => {
                FetchState::after(&fetch_record, expires, wall)
            }
        }
    }

    fn is_locked_to(&self, now: Nanos, nonce: Nonce) -> bool {
        matches!(self.slot(now), Some(FetchRecordSlot::Lock(holder)) if holder == nonce)
    }

    /// Executes a request of a node with this wall clock. Returns `None` if there is no response, or none yet.
    pub(super) fn run(
        &mut self,
        now: Nanos,
        wall: Unix,
        op: KeyOp,
        policy: &KeyPolicy,
        rules: KeyRules,
    ) -> Option<Reply> {
        let expiry = |wait: Duration| now + wait.as_nanos() as Nanos;
        Some(match op {
            KeyOp::Read => {
                let jwks = self.jwks.as_ref().filter(|(_, _, until)| now < *until);
                let jwks = jwks.map(|(jwks, version, _)| (jwks.clone(), *version));
                let fetch_record = match rules.has_defect(KeyControl::EveryNodeFetches) {
                    true => FetchState::Absent(None),
                    false => self.fetch_record(now, wall),
                };
                Reply::L2Read(jwks, fetch_record)
            }
            KeyOp::Lock(nonce, ttl) => Reply::Locked(match self.slot(now) {
                _ if now < self.unwritable_until => LockOutcome::Unknown,
                Some(FetchRecordSlot::Lock(holder)) if !rules.has_defect(KeyControl::EveryNodeFetches) => {
                    LockOutcome::Held(holder)
                }
                Some(FetchRecordSlot::FetchRecord(..)) if !rules.has_defect(KeyControl::EveryNodeFetches) => {
                    LockOutcome::Present
                }
                _ => {
                    self.slot = Some((FetchRecordSlot::Lock(nonce), expiry(ttl)));
                    LockOutcome::Taken
                }
            }),
            KeyOp::ChargeBudget => {
                let window = policy.unknown_kid_period * policy.unknown_kid_burst;
                let is_allowed = self.burst.add(now, window) <= policy.unknown_kid_burst
                    || self.steady_rate.add(now, policy.unknown_kid_period) == 1;
                Reply::RetryAfter((!is_allowed).then_some(policy.unknown_kid_period))
            }
            KeyOp::AwaitLockEnd(nonce) if self.is_locked_to(now, nonce) => return None,
            KeyOp::AwaitLockEnd(_) => Reply::LockEnded,
            KeyOp::Renew(nonce, ttl, is_awaited) => {
                let is_holder = self.is_locked_to(now, nonce);
                if is_holder {
                    self.slot = Some((FetchRecordSlot::Lock(nonce), expiry(ttl)));
                }
                return is_awaited.then_some(Reply::LockChecked(is_holder));
            }
            KeyOp::Put(jwks, expected, ttl) => {
                let current = self.jwks.as_ref().filter(|(_, _, until)| now < *until);
                let is_writable = now >= self.unwritable_until.max(self.full_until);
                let is_stored = is_writable && current.map(|(_, version, _)| *version) == expected;
                if is_stored {
                    self.last_version += 1;
                    self.jwks = Some((jwks, self.last_version, expiry(ttl)));
                }
                Reply::Stored(is_stored)
            }
            KeyOp::RecordFetch(fetch_record, expires, ttl) => {
                if self.is_locked_to(now, fetch_record.lock) {
                    let drops_fetch_record =
                        fetch_record.failed.is_some() && rules.has_defect(KeyControl::FailuresUnshared);
                    self.slot = (!drops_fetch_record)
                        .then_some((FetchRecordSlot::FetchRecord(fetch_record, expires), expiry(ttl)));
                }
                return None;
            }
            KeyOp::Release(nonce) => {
                if self.is_locked_to(now, nonce) {
                    self.slot = None;
                }
                return None;
            }
        })
    }
}
