//! Time and randomness.

use std::fmt;
use std::time::Duration;

use authmesh_proto::time::{Moment, Now};

/// Reads the monotonic clock and the wall clock.
pub trait Clock: fmt::Debug + Send + Sync {
    /// The current time. `boot` is monotonic and keeps counting during suspend; `wall` may jump, and may lag by a few
    /// milliseconds.
    fn now(&self) -> Now;

    /// The current time, with a `wall` that does not lag. Everything except a cache hit uses it. With a lag, a token
    /// issued in the first milliseconds of a second could seem to be from the future, or escape a revocation.
    fn exactly(&self) -> Now {
        self.now()
    }

    /// How much of the wall clock's current second has passed. Default: zero, with which a value from L2 can expire up
    /// to 1 s late.
    fn wall_fraction(&self) -> Duration {
        Duration::ZERO
    }

    /// Only the monotonic clock (the time since boot), for callers that do not need the wall clock.
    fn boot(&self) -> Moment {
        self.now().boot
    }
}

/// A cryptographic random source.
pub trait Entropy: fmt::Debug + Send + Sync {
    /// Fills `bytes` with random bytes. Never fails: an implementation must abort the process instead, because a
    /// repeated nonce is worse than an outage.
    fn fill(&self, bytes: &mut [u8]);
}
