//! Decides by which time a node judges an issuer's tokens. [`OtherClocks`] has the rule, and [`Clocks`] the readings.
//!
//! | the issuer's clock | the time for its tokens |
//! | --- | --- |
//! | agrees with the machine's | the machine's |
//! | differs, and the cluster's clock sides with it | the issuer's |
//! | differs, and a signed `iat` confirms the later of the two | the later one |
//! | differs, and nothing confirms either | the machine's; a token that is valid only by the issuer's is undecided |
//! | is unknown | the node's own |

mod cutoff;
mod readings;
#[cfg(test)]
mod tests;

use core::ops::RangeInclusive;

use bincode::{Decode, Encode};

use crate::crypto::{Kind, NONCE_BYTES, Sealer};
use crate::ident::{EntryName, Epoch};
use crate::record::{RecordError, Stored, open_as, seal_as};
use crate::time::Unix;

pub use cutoff::{Cutoff, KnownTimes, MAX_CUTOFF_MOVE_SECS, TOLERANCE_SECS};
pub use readings::{Clocks, Disagreement, REREAD_PERIOD, Reading, TokenTime, WallOffset};

/// A clock contradicts the node's if the two differ by more than this many seconds.
pub const MAX_SKEW_SECS: u64 = 30;
/// The clocks of the cluster and of the issuer agree if they differ by at most this many seconds.
const MAX_DISAGREEMENT_SECS: u64 = 2 * MAX_SKEW_SECS;
/// How far an issuer alone may move the time forward. That accepts no expired token, but it moves the cutoff of
/// revocations, which cannot be undone.
pub const MAX_ISSUER_LEAD_SECS: u64 = 24 * 3600;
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
    /// The later of `wall` and the issuer's clock, if the two disagree and a token's `iat` is closer to the later one.
    /// A token never confirms the earlier clock, because the token may be old.
    fn confirmed_by_token(&self, wall: Unix, issued_at: Unix) -> Option<Unix> {
        let date = self.issuer.filter(|_| self.issuer_contradicts(wall))?;
        let later = date.max(wall);
        let is_closer = (date.midpoint(wall)..=later.saturating_add(MAX_SKEW_SECS)).contains(&issued_at);
        (is_closer && later - wall <= MAX_ISSUER_LEAD_SECS).then_some(later)
    }

    /// The time of both other clocks, if they contradict `wall` and agree with each other.
    #[must_use]
    pub fn overrule(&self, wall: Unix) -> Option<Unix> {
        let (cluster, issuer) = self.cluster.as_ref().zip(self.issuer)?;
        let both_contradict = self.cluster_contradicts(wall) && self.issuer_contradicts(wall);
        // Both are lower bounds, so the later one is the better estimate.
        (both_contradict && distance(cluster, issuer) <= MAX_DISAGREEMENT_SECS).then(|| issuer.max(*cluster.start()))
    }

    /// The seconds by which the cluster's clock is ahead of `time`, if the two disagree and the issuer's is known.
    #[must_use]
    pub fn cluster_lead(&self, time: Unix) -> Option<u64> {
        let lead = self.cluster.as_ref()?.start().saturating_sub(time);
        (self.issuer.is_some() && lead > MAX_SKEW_SECS).then_some(lead)
    }

    /// Whether a token is from the future by `wall`, but not by the cluster's clock.
    fn only_cluster_allows(&self, wall: Unix, issued_at: Unix) -> bool {
        let excess = issued_at.saturating_sub(wall).saturating_sub(MAX_SKEW_SECS);
        self.cluster_lead(wall).is_some_and(|lead| (1..=lead).contains(&excess))
    }

    fn cluster_contradicts(&self, wall: Unix) -> bool {
        self.cluster.as_ref().is_some_and(|clock| !agrees(clock, wall))
    }

    fn issuer_contradicts(&self, wall: Unix) -> bool {
        self.issuer.is_some_and(|time| time.abs_diff(wall) > MAX_SKEW_SECS)
    }
}

fn agrees(clock: &RangeInclusive<Unix>, time: Unix) -> bool {
    distance(clock, time) <= MAX_SKEW_SECS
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
