//! Decides whether a node's wall clock is wrong, by comparing it with the clocks of the cluster and of the issuer.
//!
//! One other clock never overrules the node's, because either of the two may be the wrong one. Two do, if they agree.

use core::ops::RangeInclusive;

use bincode::{Decode, Encode};

use crate::crypto::{Kind, NONCE_BYTES, Sealer};
use crate::ident::{EntryName, Epoch};
use crate::record::{RecordError, Stored, open_as, seal_as};
use crate::time::Unix;

/// A clock contradicts the node's if the two differ by more than this many seconds.
pub const MAX_SKEW_SECS: u64 = 30;
/// The clocks of the cluster and of the issuer agree if they differ by at most this many seconds.
const MAX_DISAGREEMENT_SECS: u64 = 2 * MAX_SKEW_SECS;
/// Members round the time that they announce down to a minute.
pub const MEMBERS_CLOCK_RESOLUTION_SECS: u64 = 60;

/// What the other clocks show at one instant, as far as the node knows them.
#[derive(Debug, Clone, Default)]
pub struct OtherClocks {
    /// The clock of Redis or, without Redis, the median of the members' clocks.
    pub cluster: Option<RangeInclusive<Unix>>,
    /// The issuer's clock, from the `Date` header of a JWKS response.
    pub issuer: Option<Unix>,
}

impl OtherClocks {
    /// The time to act on: `wall`, unless both other clocks contradict it and agree with each other.
    #[must_use]
    pub fn correct(&self, wall: Unix) -> Unix {
        match (&self.cluster, self.issuer) {
            (Some(cluster), Some(issuer))
                if distance(cluster, issuer) <= MAX_DISAGREEMENT_SECS && self.dispute(wall).is_some() =>
            {
                // Both are lower bounds, so the later one is the better estimate.
                issuer.max(*cluster.start())
            }
            _ => wall,
        }
    }

    /// The span of all clocks, if at least one clock contradicts `wall` and none confirms it.
    #[must_use]
    pub fn dispute(&self, wall: Unix) -> Option<RangeInclusive<Unix>> {
        let is_confirmed = self.iter().any(|clock| distance(&clock, wall) <= MAX_SKEW_SECS);
        let earliest = self.iter().map(|clock| *clock.start()).min()?;
        let latest = self.iter().map(|clock| *clock.end()).max()?;
        (!is_confirmed).then(|| earliest.min(wall)..=latest.max(wall))
    }

    /// By how many seconds `wall` is ahead of the earliest other clock, if that clock contradicts it.
    #[must_use]
    pub fn lead(&self, wall: Unix) -> Option<u64> {
        let leads = self.iter().map(|clock| wall.saturating_sub(*clock.end()));
        leads.max().filter(|lead| *lead > MAX_SKEW_SECS)
    }

    fn iter(&self) -> impl Iterator<Item = RangeInclusive<Unix>> {
        let issuer = self.issuer.map(|time| time..=time);
        self.cluster.clone().into_iter().chain(issuer)
    }
}

fn distance(range: &RangeInclusive<Unix>, time: Unix) -> u64 {
    range
        .start()
        .saturating_sub(time)
        .max(time.saturating_sub(*range.end()))
}

/// The L2 record by which the node that fetched a JWKS tells the other nodes about the issuer's clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct IssuerOffset {
    /// A lower bound for the seconds by which the issuer's clock is ahead of Redis's. Negative if it is behind.
    pub ahead_secs: i64,
}

impl IssuerOffset {
    /// Seals the record like [`JwksRecord::seal`](crate::keys::JwksRecord::seal).
    #[must_use]
    pub fn seal(
        &self,
        sealer: &Sealer,
        name: &EntryName,
        place: (Epoch, u64),
        expires: Unix,
        nonce: [u8; NONCE_BYTES],
    ) -> Stored {
        seal_as(Kind::KeySet, self, sealer, name, place, expires, nonce)
    }

    /// Opens what [`IssuerOffset::seal`] sealed.
    ///
    /// # Errors
    /// As [`JwksRecord::open`](crate::keys::JwksRecord::open).
    pub fn open(
        sealer: &Sealer,
        name: &EntryName,
        place: (Epoch, u64),
        expires: Unix,
        sealed: &[u8],
    ) -> Result<Self, RecordError> {
        open_as(Kind::KeySet, sealer, name, place, expires, sealed)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW: Unix = 1_800_000_000;

    fn clocks(cluster: Option<Unix>, issuer: Option<Unix>) -> OtherClocks {
        OtherClocks {
            cluster: cluster.map(|time| time..=time),
            issuer,
        }
    }

    proptest! {
        #[test]
        fn one_wrong_clock_of_three_never_moves_the_time(wrong in prop_oneof![any::<Unix>(), NOW - 100..NOW + 100]) {
            for others in [clocks(Some(wrong), Some(NOW)), clocks(Some(NOW), Some(wrong))] {
                prop_assert_eq!((others.correct(NOW), others.dispute(NOW)), (NOW, None));
            }
            let others = clocks(Some(NOW), Some(NOW));
            let corrected = others.correct(wrong);
            prop_assert!(corrected.abs_diff(NOW) <= MAX_SKEW_SECS);
            prop_assert_eq!((others.dispute(corrected), others.lead(corrected)), (None, None));
        }
    }

    #[test]
    fn clocks_that_form_no_majority_only_dispute_the_time() {
        let (past, future) = (NOW - 7200, NOW + 7200);
        for (others, span, lead) in [
            (clocks(None, None), None, None),
            (clocks(Some(past), None), Some(past..=NOW), Some(7200)),
            (clocks(None, Some(future)), Some(NOW..=future), None),
            (clocks(Some(past), Some(past + 61)), Some(past..=NOW), Some(7200)),
            (clocks(Some(NOW), Some(past)), None, Some(7200)),
        ] {
            assert_eq!(
                (others.correct(NOW), others.dispute(NOW), others.lead(NOW)),
                (NOW, span, lead)
            );
        }
    }

    #[test]
    fn rounding_of_the_members_clocks_contradicts_nothing() {
        let others = OtherClocks {
            cluster: Some(NOW - 59..=NOW + 1),
            issuer: Some(NOW - 90),
        };
        assert_eq!((others.correct(NOW), others.dispute(NOW)), (NOW, None));
    }
}
