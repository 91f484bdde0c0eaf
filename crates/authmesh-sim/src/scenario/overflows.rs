//! Queues, buffers and tables of a few entries, so that a light workload fills them.

use super::{EPOCHS_END_WITHIN, Scenario, Transports, pick};
use crate::clock::SECOND;
use crate::node::QueueLimits;
use crate::rng::Rng;

impl Scenario {
    /// Random faults and transports, with small limits. The invalidations go on after the faults have ended.
    #[must_use]
    pub fn overflows(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x0f10_0d5e);
        let transports = match rng.below(10) {
            0..=3 => Transports::Log,
            4..=8 => Transports::Both,
            _ => Transports::Gossip,
        };
        let mut scenario = Self::with_transports(seed, transports);

        scenario.bounds.queues = Some(QueueLimits {
            revocations: *pick(&mut rng, &[2, 8, 32]),
            invalidations: *pick(&mut rng, &[2, 4, 16]),
            completed: *pick(&mut rng, &[1, 4, 16]),
            gossip_buffer: *pick(&mut rng, &[4, 16, 64]),
        });
        if rng.per_mille(250) {
            scenario.bounds.max_revocations = *pick(&mut rng, &[1, 2, 8]);
        }
        scenario.invalidates_verdicts = rng.per_mille(300);

        // Otherwise later invalidations would hide a lost one from the final checks in every run.
        if rng.per_mille(400) {
            // Long enough for one more epoch.
            scenario.calm_write_time = EPOCHS_END_WITHIN + 11 * SECOND;
            scenario.end = scenario
                .end
                .max(scenario.faults_end + scenario.calm_write_time + 10 * SECOND);
        }
        scenario
    }

    /// Whether a full queue can start an epoch, so that the faults alone do not limit their number.
    #[must_use]
    pub const fn overflows_start_epochs(&self) -> bool {
        self.bounds.queues.is_some() && self.invalidates_verdicts
    }
}
