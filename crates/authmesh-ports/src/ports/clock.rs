//! Time and randomness.

use std::fmt;

use authmesh_proto::time::{Moment, Now};

/// Reads both clocks.
pub trait Clock: fmt::Debug + Send + Sync {
    /// The present reading. `boot` never goes back and counts suspend; `wall` may jump, and may be a few milliseconds old.
    fn now(&self) -> Now;

    /// The present reading, with a `wall` that is never old. Everything but a hit uses it: otherwise, a token from the first
    /// milliseconds of a second would seem to be from the future, or escape a revocation.
    fn exactly(&self) -> Now {
        self.now()
    }

    /// `boot` alone, for callers that need no civil time.
    fn boot(&self) -> Moment {
        self.now().boot
    }
}

/// A cryptographic random source.
pub trait Entropy: fmt::Debug + Send + Sync {
    /// Fills `bytes` with random bytes. Never fails: an implementation that cannot must end the process, since a repeated
    /// nonce is worse than an outage.
    fn fill(&self, bytes: &mut [u8]);
}
