//! Chooses a revocation's cutoff: the latest time of issue that it covers.

use core::ops::RangeInclusive;

use super::distance;
use crate::time::Unix;

/// How far other times may move a cutoff. A revocation cannot be undone, so its user is locked out for that long.
pub const MAX_CUTOFF_MOVE_SECS: u64 = 300;
/// Smaller differences between clocks can come from rounding and latency.
pub const TOLERANCE_SECS: u64 = 5;

/// All that a node knows about an issuer's time. See [`Clocks::known_times`](super::Clocks::known_times).
#[derive(Debug, Clone, Default)]
pub struct KnownTimes {
    /// The time by which the node judges the issuer's tokens.
    pub now: Unix,
    /// Whether `now` comes from other clocks, and so is only a lower bound.
    pub is_corrected: bool,
    /// A clock that contradicts `now`, and may be the right one.
    pub alternative: Option<RangeInclusive<Unix>>,
    /// The clock of Redis.
    pub redis: Option<RangeInclusive<Unix>>,
    /// The issuer's clock.
    pub issuer: Option<Unix>,
    /// The members' clock, if there is no better one. It is too coarse to move a cutoff.
    pub members: Option<Unix>,
    /// The latest `iat` that the node has accepted.
    pub accepted: Option<Unix>,
    /// The `iat` of the token whose holder is signed out.
    pub caller: Option<Unix>,
}

/// A cutoff, and how certain it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cutoff {
    /// Tokens that were issued up to and including this second are revoked.
    pub time: Unix,
    /// How far a known time is past the cutoff. The sign-out fails, because it may have missed the newest tokens.
    pub missed_secs: Option<u64>,
    /// How far the cutoff was moved, or is disputed. The sign-out warns, because it may cover future tokens.
    pub skew_secs: Option<u64>,
}

impl KnownTimes {
    /// The latest known time, but at most [`MAX_CUTOFF_MOVE_SECS`] after `now`.
    #[must_use]
    pub fn cutoff(&self) -> Cutoff {
        let limit = self.now.saturating_add(MAX_CUTOFF_MOVE_SECS);
        let redis = self.redis.as_ref();
        // Once the machine's clock is known to be wrong, err on the late side: `Date` is rounded down to a second.
        // Redis counts only if its time is plausible.
        let counts = |earliest: Unix| self.is_corrected || self.now < earliest;
        let later_redis = redis.filter(|redis| counts(*redis.start()) && *redis.start() <= limit);
        let later_issuer = self.issuer.filter(|date| counts(*date));
        let by_clocks = later_issuer.map(|date| date.saturating_add(1));
        let wanted = by_clocks.max(later_redis.map(|redis| *redis.end())).max(self.accepted);
        let time = wanted.unwrap_or(0).clamp(self.now, limit);

        let by_members = self.members.filter(|at| at.saturating_sub(time) > TOLERANCE_SECS);
        let by_cluster = redis.map(|redis| *redis.start()).max(by_members);
        let latest = self.issuer.max(self.accepted).max(by_cluster).max(self.caller);
        let missed_secs = latest.filter(|latest| *latest > time).map(|latest| latest - time);
        let dispute = self.alternative.as_ref().filter(|_| missed_secs.is_none());
        let skew = dispute.map_or(0, |clock| distance(clock, time)).max(time - self.now);
        Cutoff {
            time,
            missed_secs,
            skew_secs: (skew > TOLERANCE_SECS).then_some(skew),
        }
    }
}
