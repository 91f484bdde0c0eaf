//! Cached values expire all the time, and their source often fails.

use std::time::Duration;

use super::Scenario;

impl Scenario {
    /// The faults of [`Scenario::from_seed`], with values that are refreshed ahead and served stale.
    #[must_use]
    pub fn stale_values(seed: u64) -> Self {
        let mut scenario = Self::from_seed(seed);
        scenario.bounds.value_ttl = Duration::from_secs(1);
        scenario.bounds.stale_for = Duration::from_secs(30);
        scenario.load_failure_rate = 300;
        // Otherwise few values would live until they expire.
        scenario.write_rate = scenario.write_rate.min(100);
        scenario
    }
}
