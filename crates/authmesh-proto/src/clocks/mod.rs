//! Decides by which time a node judges an issuer's tokens. [`OtherClocks`] has the rule, and [`Clocks`] the readings.
//!
//! | the issuer's clock | the time for its tokens |
//! | --- | --- |
//! | agrees with the machine's | the machine's |
//! | differs, and the cluster's clock sides with it | the issuer's |
//! | differs, and stands alone | the machine's; a token that is valid only by the issuer's is undecided |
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
    /// The time of both other clocks, if they contradict `wall` and agree with each other.
    #[must_use]
    pub fn overrule(&self, wall: Unix) -> Option<Unix> {
        let (cluster, issuer) = self.cluster.as_ref().zip(self.issuer)?;
        let both_contradict = self.cluster_contradicts(wall) && self.issuer_contradicts(wall);
        // Both are lower bounds, so the later one is the better estimate.
        (both_contradict && distance(cluster, issuer) <= MAX_DISAGREEMENT_SECS).then(|| issuer.max(*cluster.start()))
    }

    fn cluster_lead(&self, wall: Unix) -> u64 {
        self.cluster
            .as_ref()
            .map_or(0, |clock| clock.start().saturating_sub(wall))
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
