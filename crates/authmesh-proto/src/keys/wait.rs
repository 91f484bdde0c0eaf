//! One caller's wait for a newer JWKS.
//!
//! Only a fetch that begins after the caller arrives proves that the issuer lacks a key. An earlier fetch may have read
//! the JWKS before a rotation.

use super::CallerAction;

/// If the first attempt joins a refresh that began before the caller arrived, the second gets a later one.
const MAX_ATTEMPTS: u8 = 2;

/// Which node calls the issuer if L2 is unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fetcher {
    /// One of the issuer's owners, or this node if they fail.
    Owners,
    /// This node, because it is the owner that a member has called.
    ThisNode,
}

/// Tracks which refresh a caller waits for, and what that refresh proves to it.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyWait {
    awaited_refresh: u64,
    begins_after_arrival: bool,
    /// The last refresh that ended while the caller waited. All later ones began after it arrived.
    last_ended_refresh: Option<u64>,
    attempts: u8,
}

impl KeyWait {
    /// Whether the caller must stop looking for its key, and treat the issuer as unavailable.
    #[must_use]
    pub const fn is_exhausted(&self) -> bool {
        self.attempts >= MAX_ATTEMPTS
    }

    /// Counts one attempt to get the key.
    pub const fn count_attempt(&mut self) {
        self.attempts = self.attempts.saturating_add(1);
    }

    /// Begins to wait for the refresh that `action` names, if it names one.
    pub fn begin(&mut self, action: CallerAction) {
        (self.awaited_refresh, self.begins_after_arrival) = match action {
            CallerAction::Fetch(refresh) => (refresh.number, true),
            CallerAction::Wait { refresh, proves } => (
                refresh,
                proves || self.last_ended_refresh.is_some_and(|ended| refresh > ended),
            ),
            CallerAction::Absent | CallerAction::RetryLater { .. } => return,
        };
    }

    /// Whether the end of this refresh wakes the caller.
    #[must_use]
    pub const fn is_ended_by(&self, refresh: u64) -> bool {
        refresh >= self.awaited_refresh
    }

    /// Records the refresh that has woken the caller. Returns whether it began after the caller arrived.
    pub const fn end(&mut self, refresh: u64) -> bool {
        self.last_ended_refresh = Some(refresh);
        self.begins_after_arrival || refresh > self.awaited_refresh
    }
}
