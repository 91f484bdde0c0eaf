//! When an aging value is refreshed, when it is served stale, and when a caller adds a load.
//!
//! The age of a stale value comes from its encrypted record, because nothing authenticates a TTL. An invalidation also
//! ends stale-serve: cached permissions must not come back because their database is down.

use core::time::Duration;

use crate::ident::ScopeId;
use crate::record::Record;
use crate::time::{Moment, Unix};

/// How long readers wait for a load before they get the stale value.
pub const STALE_WAIT: Duration = Duration::from_millis(250);
/// The time between two attempts to refresh a value.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// For how long a failed fill waits to learn whether L2 has a stale record.
pub(super) const MAX_ERROR_DELAY: Duration = Duration::from_secs(2);
/// After this long without a try, the source may have recovered, so readers wait for it again.
const FAILURE_MEMORY: Duration = Duration::from_secs(10);
/// How long a load without a timeout runs alone.
pub const FIRST_HEDGE_DELAY: Duration = Duration::from_secs(10);

/// A record with this tag may be served stale. No invalidation names it. Part of the format of L2.
pub const STALE_TAG: ScopeId = ScopeId(*b"authmesh/stale/1");

/// The deadlines of a value, each counted from now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifespan {
    /// When the last tenth of its lifetime begins.
    pub refresh_in: Duration,
    /// When it expires.
    pub fresh_for: Duration,
    /// When it may not even be served stale.
    pub usable_for: Duration,
}

impl Lifespan {
    /// The lifespan of a value that was just loaded.
    #[must_use]
    pub fn new(lifetime: Duration, stale_for: Duration) -> Self {
        Self {
            refresh_in: lifetime - lifetime / 10,
            fresh_for: lifetime,
            usable_for: lifetime.saturating_add(stale_for),
        }
    }

    /// What is left of a record that `expires`, for a reader with these settings. The writer may have had others, so
    /// the record is never stale beyond the age that the reader allows. `now` counts from the Unix epoch.
    #[must_use]
    pub fn of_record(record: &Record, expires: Unix, now: Duration, lifetime: Duration, stale_for: Duration) -> Self {
        let [filled_at, expires] = [record.filled_at, expires].map(Duration::from_secs);
        let fresh_for = expires.saturating_sub(now).min(lifetime);
        let lifetime = expires.saturating_sub(filled_at).min(lifetime);
        let age = now.saturating_sub(filled_at);
        Self {
            refresh_in: fresh_for.saturating_sub(lifetime / 10),
            fresh_for,
            usable_for: lifetime.saturating_add(stale_for).saturating_sub(age).max(fresh_for),
        }
    }
}

/// Decides for one L1 entry which reader refreshes it, and for how long readers wait for that.
#[derive(Debug, Clone)]
pub struct RefreshSchedule {
    fresh_until: Moment,
    usable_until: Moment,
    next_try_at: Moment,
    /// Set by the first reader of the expired value, or by a failure.
    wait_until: Option<Moment>,
}

impl RefreshSchedule {
    /// The schedule of an entry that is stored now.
    #[must_use]
    pub fn new(now: Moment, lifespan: Lifespan) -> Self {
        Self {
            fresh_until: now.plus(lifespan.fresh_for),
            usable_until: now.plus(lifespan.usable_for),
            next_try_at: now.plus(lifespan.refresh_in),
            wait_until: None,
        }
    }

    /// Whether the value is young enough to be served, fresh or stale.
    #[must_use]
    pub fn is_usable(&self, now: Moment) -> bool {
        now < self.usable_until
    }

    /// Whether this reader should start a refresh, unless one is running. If so, other readers get `false` until the
    /// next retry is due.
    pub fn claim_refresh(&mut self, now: Moment) -> bool {
        let is_due = now >= self.next_try_at;
        if is_due {
            self.next_try_at = now.plus(RETRY_INTERVAL);
        }
        is_due
    }

    /// How long this reader waits for a new value. All readers share one deadline, so later ones do not wait again.
    pub fn wait(&mut self, now: Moment) -> Duration {
        if now < self.fresh_until {
            return Duration::ZERO;
        }
        if now.since(self.next_try_at) > FAILURE_MEMORY {
            self.next_try_at = now;
            self.wait_until = None;
        }
        self.wait_until.get_or_insert(now.plus(STALE_WAIT)).since(now)
    }

    /// Delays the next refresh. A failure never extends the value's life.
    pub fn on_failure(&mut self, now: Moment) {
        self.next_try_at = now.plus(RETRY_INTERVAL);
        self.wait_until = Some(now);
    }

    /// The source has returned a newer value, or is being written.
    pub const fn forbid_stale(&mut self) {
        self.usable_until = self.fresh_until;
    }
}

/// Decides when a new caller adds a load beside one that may hang: after 10 s, then after 20 s more, and so on.
#[derive(Debug, Clone)]
pub struct HedgeSchedule {
    last_load_at: Moment,
    delay: Duration,
}

impl HedgeSchedule {
    /// The schedule of a load that starts now.
    #[must_use]
    pub const fn new(now: Moment) -> Self {
        Self {
            last_load_at: now,
            delay: FIRST_HEDGE_DELAY,
        }
    }

    /// Whether this caller should add a load. If so, the load counts as started, and the delay before the next doubles.
    pub fn claim(&mut self, now: Moment) -> bool {
        let is_due = now.since(self.last_load_at) >= self.delay;
        if is_due {
            self.last_load_at = now;
            self.delay = self.delay.saturating_mul(2);
        }
        is_due
    }
}
