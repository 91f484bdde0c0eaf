//! The types for time. The state machines read no clock, and get the time as an argument.
//!
//! There are two clocks. A [`Moment`] comes from the monotonic clock, which also runs while the host is suspended
//! (`CLOCK_BOOTTIME` on Linux). It measures leases, backoff and ages. [`Unix`] seconds come from the wall clock, which
//! can jump. They are used for `exp`, `nbf`, `iat` and the expiry of revocations. Neither clock decides the order in
//! which revocations are applied.

use core::fmt;
use core::time::Duration;

/// During a lease, the clocks of two nodes may drift apart by the lease's length divided by this number.
const DRIFT_DIVISOR: u32 = 500;

/// An instant of the node's monotonic clock, in nanoseconds since [`Moment::ORIGIN`]. It is meaningful only in this
/// process, and is never sent to another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Moment(u64);

impl Moment {
    /// The clock's zero point.
    pub const ORIGIN: Self = Self(0);
    /// Later than any instant that a clock returns.
    pub const NEVER: Self = Self(u64::MAX);

    /// The instant `nanos` nanoseconds after the origin.
    #[must_use]
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Nanoseconds since the origin.
    #[must_use]
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// This instant plus a duration. Saturates at [`Moment::NEVER`].
    #[must_use]
    pub const fn plus(self, by: Duration) -> Self {
        Self(self.0.saturating_add(nanos(by)))
    }

    /// Stops at [`Moment::ORIGIN`].
    pub(crate) const fn minus(self, by: Duration) -> Self {
        Self::from_nanos(self.as_nanos().saturating_sub(nanos(by)))
    }

    /// This instant plus `lease` and a margin for clock drift. By then, any earlier lease has expired on every node.
    #[must_use]
    pub(crate) fn after_lease(self, lease: Duration) -> Self {
        self.plus(lease + lease / DRIFT_DIVISOR)
    }

    /// The time since `earlier`; zero if `earlier` is later than this instant.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

pub(crate) const fn nanos(duration: Duration) -> u64 {
    let n = duration.as_nanos();
    if n > u64::MAX as u128 { u64::MAX } else { n as u64 }
}

impl fmt::Debug for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "+{:?}", Duration::from_nanos(self.0))
    }
}

/// Wall-clock time: whole seconds since 1970-01-01T00:00:00Z, as RFC 7519 `NumericDate` without its fraction.
pub type Unix = u64;

/// One reading of both clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// The monotonic clock (`CLOCK_BOOTTIME`).
    pub boot: Moment,
    /// Wall-clock time.
    pub wall: Unix,
}
