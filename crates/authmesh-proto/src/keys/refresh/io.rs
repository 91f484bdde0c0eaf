//! Inputs and actions of a JWKS refresh. The holder of the lock in L2 calls the issuer, and then replaces the lock with
//! a fetch record.

use alloc::vec::Vec;
use core::time::Duration;

use crate::ident::Nonce;
use crate::keys::FetchRecord;
use crate::keys::machine::RefreshOutcome;
use crate::time::{Moment, Unix};

/// The timeouts and limits of a [`KeyRefresh`](super::KeyRefresh).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RefreshConfig {
    /// How long a lock lasts. During a fetch, the holder renews it after each third of this time. Default: 1 s.
    pub lock_ttl: Duration,
    /// How long all attempts to call the issuer may take; see
    /// [`KeyPolicy::deadline`](crate::keys::KeyPolicy::deadline).
    pub deadline: Duration,
    /// The shortest time between two fetches; see [`KeyPolicy::min_interval`](crate::keys::KeyPolicy::min_interval).
    pub min_interval: Duration,
    /// How many successive lock holders a refresh waits for before it calls the issuer without a lock. Default: 3.
    pub max_waits: usize,
    /// How many owners fetch an issuer's JWKS for the cluster when L2 is unavailable. Owners are asked in a fixed order
    /// until one returns a JWKS. If they report that the issuer must not be called now, the other members do not call
    /// it either. Default: 2.
    pub owners: usize,
}

impl RefreshConfig {
    /// The configuration for a policy.
    #[must_use]
    pub const fn for_policy(policy: &crate::keys::KeyPolicy) -> Self {
        Self {
            lock_ttl: Duration::from_secs(1),
            deadline: policy.deadline,
            min_interval: policy.min_interval,
            max_waits: 3,
            owners: 2,
        }
    }
}

/// Describes a JWKS that another node fetched. Create it only for a JWKS that was decrypted, is within `max_trust_age`,
/// and whose generation is not older than the announced one or that of this node's current JWKS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharedJwks {
    /// The generation, which rises whenever the content of the JWKS changes.
    pub generation: u64,
    /// How long ago the JWKS was fetched.
    pub age: Duration,
    /// The JWKS's lifetime from the issuer's `Cache-Control` header, if any.
    pub max_age: Option<Duration>,
    /// Whether the JWKS was fetched later than this node's current one. True if this node has none.
    pub newer: bool,
    /// Whether the JWKS has the kid that the caller needs. False if no particular kid is needed. For
    /// [`REPLACED_KID`](crate::keys::REPLACED_KID), the same as `newer`.
    pub has_kid: bool,
    /// Whether the JWKS was fetched after this refresh began, which proves that a kid missing from it does not exist.
    /// Ignored for a JWKS from L2, where the fetch record shows this instead.
    pub proof: bool,
}

/// The state of the L2 entry that holds the lock during a fetch, and the fetch record afterwards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchState {
    /// L2 does not respond, or there is none.
    Unknown,
    /// There is no valid fetch record or lock. Contains the entry's bytes if it exists but is invalid.
    Absent(Option<Vec<u8>>),
    /// A node is fetching. The nonce is the random ID of its lock.
    Locked(Nonce),
    /// The fetch with this lock has succeeded.
    Succeeded(Nonce),
    /// The fetch with this lock has failed, and the next one must wait this long.
    BackingOff(Nonce, Duration),
}

impl FetchState {
    /// The state that a fetch record shows, if it `expires` then.
    #[must_use]
    pub fn after(record: &FetchRecord, expires: Unix, now: Unix) -> Self {
        match record.backoff_left(expires, now) {
            Some(backoff) => Self::BackingOff(record.lock, backoff),
            None => Self::Succeeded(record.lock),
        }
    }
}

/// Why a member has supplied no JWKS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoJwks {
    /// It has none, or has not responded.
    Unavailable,
    /// It reports that the issuer must not be called for this long.
    BackingOff(Duration),
}

/// The result of [`Action::AcquireLock`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockOutcome {
    /// This node has the lock.
    Taken,
    /// Another node holds the lock, under this nonce.
    Held(Nonce),
    /// Another node has left a fetch record in the entry since the last L2 read. The refresh reads L2 again.
    Present,
    /// L2 does not respond, or has no space for the lock.
    Unknown,
}

/// The result of one attempt to call the issuer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchOutcome {
    /// A usable JWKS, or the response that the current JWKS has not changed.
    Succeeded {
        /// When the request was sent.
        requested_at: Moment,
        /// The JWKS's lifetime from the issuer's `Cache-Control` header, if any.
        max_age: Option<Duration>,
        /// Whether the JWKS needs a new generation: it differs from the current JWKS, or the cluster has announced a
        /// newer generation. False if another node has already published this content under an up-to-date generation.
        changed: bool,
        /// Whether a second fetch must confirm the JWKS, because an HTTP cache may have served an old one: current keys
        /// are missing or have changed, or the cluster has announced a newer generation since the request was sent.
        needs_confirmation: bool,
    },
    /// No usable response.
    Failed {
        /// The `Retry-After` of the issuer, if it sent one.
        retry_after: Option<Duration>,
        /// Whether to retry within this refresh. The SDK sets this only if the issuer was unreachable or timed out. An
        /// error response, including a 5xx, is not transient.
        transient: bool,
        /// The wait before the next attempt.
        pause: Duration,
    },
}

/// Inputs of a refresh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// The result of the L2 read that [`Action::ReadL2`] requested.
    L2Read {
        /// The JWKS in L2.
        jwks: Option<SharedJwks>,
        /// The state of the L2 entry for the lock and the fetch record.
        fetch_record: FetchState,
    },
    /// The response to [`Action::AcquireLock`].
    LockAttempted(LockOutcome),
    /// The response to [`Action::ChargeBudget`]. `None`: the fetch is allowed. `Some`: rate-limited for this long.
    BudgetCharged(Option<Duration>),
    /// The lock that [`Action::WaitForLock`] named has ended, or L2 does not respond.
    LockEnded,
    /// The response to [`Action::AskOwner`] or [`Action::SearchMembers`].
    MemberResponded(Result<SharedJwks, NoJwks>),
    /// The response to [`Action::FetchJwks`].
    Fetched(FetchOutcome),
    /// The response to [`Action::CheckLock`]: whether this node still has the lock. Also `false` if L2 does not
    /// respond. The next L2 read tells the two cases apart.
    LockChecked(bool),
    /// [`Action::PublishJwks`] is done. `true`: L2 has the JWKS.
    Published(bool),
}

/// Where the JWKS to use comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The last L2 read.
    L2,
    /// The last response of a member.
    Member,
    /// The last fetch.
    Issuer,
}

/// Actions of a refresh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Read the fetch record **first** and then the JWKS, or both at one instant; respond with [`Input::L2Read`]. In
    /// the other order, a fetch could end between the reads. The old JWKS would then pass for the result of that fetch,
    /// and a new kid would be rejected as unknown.
    ReadL2,
    /// Take the lock; respond with [`Input::LockAttempted`]. `Some` has the bytes of an invalid entry that the last
    /// read found. The lock may overwrite that entry if it is unchanged.
    AcquireLock(Option<Vec<u8>>),
    /// Take an attempt from the cluster's budget; respond with [`Input::BudgetCharged`]. One attempt per
    /// [`KeyPolicy::unknown_kid_period`](crate::keys::KeyPolicy::unknown_kid_period) is always available, so that a
    /// flood does not delay a real key for longer. If L2 does not respond, only this node's own budget counts.
    ChargeBudget,
    /// Wait until this lock has ended; respond with [`Input::LockEnded`]. The next action cancels the wait.
    WaitForLock(Nonce),
    /// Request the JWKS from the n-th owner ([`RefreshConfig::owners`]); respond with [`Input::MemberResponded`].
    AskOwner(usize),
    /// Ask other members, a few at a time, for their current JWKS
    /// ([`JwksRequest::HELD`](crate::keys::JwksRequest::HELD)); respond with [`Input::MemberResponded`]. The members
    /// reply from memory, so nodes never wait for each other.
    SearchMembers,
    /// Call the issuer once; respond with [`Input::Fetched`]. Send the `ETag` of the current JWKS, unless the refresh
    /// expects a changed JWKS ([`RefreshReason::no_cache`](crate::keys::RefreshReason::no_cache)). If another action
    /// follows before the response, the deadline has passed: cancel the request.
    FetchJwks {
        /// Whether the request must bypass caches.
        no_cache: bool,
    },
    /// Renew the lock. Unlike [`Action::CheckLock`], this needs no response.
    RenewLock,
    /// Check that this node still holds the lock, by renewing it; respond with [`Input::LockChecked`].
    CheckLock,
    /// Use the JWKS from this source from now on.
    UseJwks(Source),
    /// The refresh has ended: report it to the machine, and wake the callers. They do not wait for the actions that
    /// follow.
    Finish {
        /// The result.
        outcome: RefreshOutcome,
        /// Whether the issuer was called after the refresh began. If so, a kid missing from the JWKS does not exist.
        proof: bool,
    },
    /// Announce the JWKS's generation if it is new, then store the JWKS in L2, unless the entry has changed since the
    /// last read; respond with [`Input::Published`]. If there is no L2, only announce the generation.
    PublishJwks {
        /// Whether the generation is new.
        changed: bool,
    },
    /// Replace the lock by a fetch record. After a success the fetch record lasts for
    /// [`KeyPolicy::min_interval`](crate::keys::KeyPolicy::min_interval), after a failure until the machine allows the
    /// next refresh.
    RecordFetch {
        /// Whether the fetch failed.
        failed: bool,
    },
    /// Release the lock.
    ReleaseLock,
}
