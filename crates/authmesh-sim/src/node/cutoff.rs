//! Corrects a node's clock, and chooses the expiry and the cutoff of a new revocation.
//!
//! The rules match the SDK's `revoke/revoker`, and "Choosing `not_before` and `expires`" in
//! docs/design/protocol/formats.md.

use authmesh_proto::clocks::{MAX_SKEW_SECS, MEMBERS_CLOCK_RESOLUTION_SECS, OtherClocks};
use authmesh_proto::lifetimes;
use authmesh_proto::node::SharedState as _;
use authmesh_proto::time::{Now, Unix};

use super::Node;
use crate::rules::Defect;

/// By how many seconds the clock of Redis or of the issuer alone may move a cutoff past the node's own clock.
const MAX_TIME_AHEAD: Unix = 300;

impl Node {
    /// The time that this node acts on, if its own clock shows `now` and the issuer's shows `true_time`.
    #[must_use]
    pub fn corrected_time(&self, now: Now, true_time: Unix) -> Now {
        if now.wall.abs_diff(true_time) <= MAX_SKEW_SECS || self.rules.has_defect(Defect::ClockUncorrected) {
            return now;
        }
        let members = || self.machine.gossip()?.members_clock(now.boot);
        let others = OtherClocks {
            cluster: match self.shared.other_clock(now) {
                Some(redis) => Some(redis..=redis),
                None => members().map(|time| time..=time + MEMBERS_CLOCK_RESOLUTION_SECS),
            },
            issuer: self.knows_issuer_time().then_some(true_time),
        };
        let wall = others.overrule(now.wall).unwrap_or(now.wall);
        Now { wall, ..now }
    }

    /// Not every issuer sends a `Date` header, and without Redis only the node that fetches the JWKS sees it. A byte of
    /// the node's random ID decides whether it knows the issuer's clock.
    fn knows_issuer_time(&self) -> bool {
        self.machine.origin().as_bytes()[1].is_multiple_of(2)
    }

    /// The cutoff of a revocation that is made at the corrected time `now`.
    #[must_use]
    pub fn choose_cutoff(&self, now: Now, true_time: Unix) -> Unix {
        if self.rules.has_defect(Defect::ClockUncorrected) {
            return now.wall;
        }
        let wall = now.wall;
        let redis_time = self.shared.other_clock(now);
        let issuer_time = self.knows_issuer_time().then_some(true_time);
        let max_cutoff = wall + MAX_TIME_AHEAD;
        let is_redis_ahead = redis_time.is_some_and(|redis| wall < redis && redis <= max_cutoff);
        let reading = self.shared.redis_clock.get().filter(|_| is_redis_ahead);
        // An upper bound for the clock of Redis: the reading was rounded down, and may be as old as its request.
        let redis_upper_bound = reading.map(|reading| reading.time + 1 + now.boot.since(reading.sent_at).as_secs());
        let cutoff_by_other_clocks = redis_upper_bound
            .max(issuer_time)
            .map_or(0, |time| time.min(max_cutoff));
        wall.max(self.highest_iat).max(cutoff_by_other_clocks)
    }

    /// Whether the documented rule lets this node correct a clock that is `lag` seconds behind: a small error needs one
    /// other clock, and a large error needs both.
    #[must_use]
    pub fn can_correct(&self, lag: u64) -> bool {
        match lag {
            0 => true,
            1..=MAX_TIME_AHEAD => self.shared.redis_clock.get().is_some() || self.knows_issuer_time(),
            _ => self.is_overruled(lag),
        }
    }

    /// Whether Redis and the issuer must overrule a clock that is `error` seconds off. One second allows for rounding.
    #[must_use]
    pub fn is_overruled(&self, error: u64) -> bool {
        error > MAX_SKEW_SECS + 1 && self.shared.redis_clock.get().is_some() && self.knows_issuer_time()
    }

    /// The expiry of a revocation that is created now, and covers the tokens that were issued up to `not_before`.
    #[must_use]
    pub fn revocation_expires(&self, now: Now, not_before: Unix) -> Unix {
        // The setting is `None` on a node of an older release, which uses only its own clock and token lifetime.
        if self.machine.config().max_token_lifetime.is_none() {
            return lifetimes::expires(now.wall.max(not_before), self.max_token_hours);
        }
        let from = self.machine.latest_wall_time(now, &self.shared).max(not_before);
        self.machine.revocation_expires(now, from, &self.shared)
    }
}
