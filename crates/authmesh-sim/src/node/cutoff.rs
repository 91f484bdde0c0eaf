//! Gives the product's rules for clocks ([`Clocks`]) what a simulated node has read.

use std::time::Duration;

use authmesh_proto::clocks::{Clocks, Cutoff, MAX_SKEW_SECS, Reading, TOLERANCE_SECS};
use authmesh_proto::lifetimes;
use authmesh_proto::time::{Now, Unix};

use super::Node;
use crate::rules::Defect;

const ISSUER: &str = "issuer";
const MAX_ENTRY_HOURS: u16 = 24;

impl Node {
    /// The time that this node acts on, if its own clock shows `now` and the issuer's shows `true_time`.
    #[must_use]
    pub fn corrected_time(&self, now: Now, true_time: Unix) -> Now {
        if now.wall.abs_diff(true_time) <= MAX_SKEW_SECS || self.rules.has_defect(Defect::ClockUncorrected) {
            return now;
        }
        let wall = self.clocks(now, true_time).token_time(ISSUER, now).now;
        Now { wall, ..now }
    }

    fn clocks(&self, now: Now, true_time: Unix) -> Clocks {
        let mut clocks = Clocks::default();
        if let Some(reading) = self.shared.redis_clock.get() {
            clocks.record_redis(reading);
        } else if let Some(time) = self.machine.gossip().and_then(|gossip| gossip.members_clock(now.boot)) {
            clocks.record_members(time, now);
        }
        if let Some(date) = self.issuer_date(true_time) {
            let date = Reading {
                time: Duration::from_secs(date),
                uncertainty: Duration::ZERO,
                at: now,
            };
            clocks.trust_issuer(ISSUER);
            clocks.record_issuer(ISSUER, date);
        }
        clocks
    }

    /// Not every issuer sends a `Date` header, and without Redis only the node that fetches the JWKS sees it. A byte of
    /// the node's random ID decides whether it knows the issuer's clock.
    fn knows_issuer_time(&self) -> bool {
        self.machine.origin().as_bytes()[1].is_multiple_of(2)
    }

    /// `Date` is rounded down, so a reading that the node has advanced since can be a second behind.
    fn issuer_date(&self, true_time: Unix) -> Option<Unix> {
        let lag = self.machine.origin().as_bytes()[2] % 2;
        self.knows_issuer_time().then(|| true_time - Unix::from(lag))
    }

    /// The cutoff of a revocation that is made when the machine's clock shows `now`.
    #[must_use]
    pub fn choose_cutoff(&self, now: Now, true_time: Unix) -> Cutoff {
        let mut known = self.clocks(now, true_time).known_times(ISSUER, now);
        known.accepted = Some(self.highest_iat);
        let mut cutoff = known.cutoff();
        match self.rules.defect {
            Some(Defect::ClockUncorrected) => (cutoff.time, cutoff.missed_secs) = (now.wall, None),
            Some(Defect::LaterClockIgnored) => cutoff.missed_secs = None,
            Some(Defect::CutoffUncapped) => cutoff.time += cutoff.missed_secs.take().unwrap_or(0),
            _ => {}
        }
        cutoff
    }

    /// For the checker: how much of the true time this node has evidence of, if its machine's clock shows `now`.
    #[must_use]
    pub fn evident_time(&self, now: Now, true_time: Unix) -> Unix {
        if self.shared.redis_clock.get().is_some() || self.issuer_date(true_time) > Some(now.wall) {
            return true_time;
        }
        let members = self.machine.gossip().and_then(|gossip| gossip.members_clock(now.boot));
        let members = members.filter(|_| !self.knows_issuer_time());
        let by_members = members.unwrap_or(0).saturating_sub(TOLERANCE_SECS);
        now.wall.max(self.highest_iat).max(by_members).min(true_time)
    }

    /// Whether Redis and the issuer must overrule a clock that is `error` seconds off. One second allows for rounding.
    #[must_use]
    pub fn is_overruled(&self, error: u64) -> bool {
        error > MAX_SKEW_SECS + 1 && self.shared.redis_clock.get().is_some() && self.knows_issuer_time()
    }

    /// The expiry of a revocation that is created now, and covers the tokens that were issued up to `not_before`.
    #[must_use]
    pub fn revocation_expires(&self, now: Now, not_before: Unix) -> Unix {
        let from = self.machine.latest_wall_time(now, &self.shared).max(not_before);
        self.machine.revocation_expires(now, from, &self.shared)
    }

    /// The expiry of a tag invalidation that is made now.
    #[must_use]
    pub fn tag_expires(&self, now: Now) -> Unix {
        lifetimes::expires(self.machine.tag_lifetime_start(now, &self.shared), MAX_ENTRY_HOURS)
    }
}
