//! Chooses the expiry and the *cutoff* (`not_before`) of a new revocation, which covers tokens issued up to the cutoff.
//!
//! The rules match the SDK's `revoke/revoker`, and "Choosing `not_before` and `expires`" in docs/design/protocol/formats.md.

use authmesh_proto::lifetimes;
use authmesh_proto::node::SharedState as _;
use authmesh_proto::time::{Now, Unix};

use super::Node;
use crate::rules::Defect;

/// By how many seconds the clock of Redis or of the issuer alone may move a cutoff past the node's own clock.
const MAX_TIME_AHEAD: Unix = 300;
/// By how many seconds the clocks of Redis and the issuer may differ, and still count as agreeing.
const MAX_CLOCK_DIFFERENCE: Unix = 60;

impl Node {
    /// Returns the corrected time and the cutoff. The time is `now`, unless Redis and the issuer agree that `now` is
    /// far behind. `issuer_time` is the issuer's clock, which a node knows only if it has fetched the JWKS itself.
    /// `now.wall` is the node's wall clock, and `now.boot` its monotonic clock.
    #[must_use]
    pub fn choose_cutoff(&self, now: Now, issuer_time: Option<Unix>) -> (Now, Unix) {
        if self.rules.has_defect(Defect::ClockUncorrected) {
            return (now, now.wall);
        }
        let redis_time = self.shared.other_clock(now);
        let agreed_time = issuer_time
            .zip(redis_time)
            .filter(|(issuer, redis)| issuer.abs_diff(*redis) <= MAX_CLOCK_DIFFERENCE)
            .map(|(issuer, redis)| issuer.max(redis))
            .filter(|agreed_time| *agreed_time > now.wall + MAX_TIME_AHEAD);
        let wall = agreed_time.unwrap_or(now.wall);
        let max_cutoff = wall + MAX_TIME_AHEAD;
        let is_redis_ahead = redis_time.is_some_and(|redis| wall < redis && redis <= max_cutoff);
        let reading = self.shared.redis_clock.get().filter(|_| is_redis_ahead);
        // An upper bound for the clock of Redis: the reading was rounded down, and may be as old as its request.
        let redis_upper_bound = reading.map(|reading| reading.time + 1 + now.boot.since(reading.sent_at).as_secs());
        let cutoff_by_other_clocks = redis_upper_bound
            .max(issuer_time)
            .map_or(0, |time| time.min(max_cutoff));
        // `highest_iat` is the latest `iat` among the tokens that this node has accepted.
        (
            Now { wall, ..now },
            wall.max(self.highest_iat).max(cutoff_by_other_clocks),
        )
    }

    /// Whether the documented rule lets this node correct a clock that is `lag` seconds behind: a small error needs one
    /// other clock, and a large error needs both.
    #[must_use]
    pub fn can_correct(&self, lag: u64, knows_issuer_time: bool) -> bool {
        let knows_redis_time = self.shared.redis_clock.get().is_some();
        match lag {
            0 => true,
            1..=MAX_TIME_AHEAD => knows_redis_time || knows_issuer_time,
            _ => knows_redis_time && knows_issuer_time,
        }
    }

    /// The expiry of a revocation that is created now, and covers the tokens that were issued up to `not_before`.
    #[must_use]
    pub fn revocation_expires(&self, now: Now, not_before: Unix) -> Unix {
        // The setting is `None` on a node of an older release, which uses only its own clock and token lifetime.
        if self.machine.config().max_token_lifetime.is_none() {
            return lifetimes::expires(now.wall.max(not_before), self.max_token_hours);
        }
        // `latest_civil` is the later of this node's wall clock and the cluster's.
        let from = self.machine.latest_civil(now, &self.shared).max(not_before);
        self.machine.revocation_expires(now, from, &self.shared)
    }
}
