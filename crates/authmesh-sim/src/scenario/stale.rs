//! Cached values expire all the time, and their source often fails.

use std::time::Duration;

use super::Scenario;

impl Scenario {
    /// The faults of [`Scenario::from_seed`], with values that are refreshed ahead and served stale.
    #[must_use]
    pub fn stale_values(seed: u64) -> Self {
        Self::from_seed(seed).with_stale_values()
    }

    pub(super) fn with_stale_values(mut self) -> Self {
        self.bounds.value_ttl = Duration::from_secs(1);
        self.bounds.stale_for = Duration::from_secs(30);
        self.load_failure_rate = 300;
        // Otherwise few values would live until they expire.
        self.write_rate = self.write_rate.min(100);
        self
    }
}
