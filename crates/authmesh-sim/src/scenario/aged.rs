//! A scenario that fast-forwards through two days, so that revocations expire and nodes join while some are old.

use super::gossip::GossipScenario;
use super::limits::{FIRST_SKIP_AT, HOUR, RECOVERY_TIME};
use super::{Fault, Scenario, Transports, pick};
use crate::clock::{MS, SECOND};
use crate::rng::Rng;

/// The number of 5 s fast-forwards. Each triggers an audit, and this is enough for all 64 channels.
const AUDITS: u64 = 70;

impl Scenario {
    /// A scenario in which revocations expire.
    #[must_use]
    pub fn aged(seed: u64, transports: Transports) -> Self {
        let mut rng = Rng::new(seed ^ 0x0a9ed);
        let nodes = rng.between(3, 4) as usize;
        // Two more nodes start only at their `Join`. Fault times are in nanoseconds, and clock changes in seconds.
        let mut scenario = Self::with_nodes(seed, nodes + 2);
        scenario.clear_faults();
        scenario.call_interval = 15 * MS;
        scenario.subjects = 2;
        if transports != Transports::Gossip && rng.per_mille(400) {
            let secs = *pick(&mut rng, &[-86_400, -7_200, 7_200, 1_000_000]);
            let jump_at = rng.between(SECOND, FIRST_SKIP_AT);
            scenario
                .faults
                .push((jump_at, Fault::ClockJump(rng.index(nodes), secs)));
        }
        // The node that joins after the fast-forward loads revocations that are already old.
        let first_hours = rng.between(12, 22);
        let join_at = scenario.add_skip(FIRST_SKIP_AT, first_hours);
        scenario.faults.push((join_at - RECOVERY_TIME / 2, Fault::Join(nodes)));
        // Redis stores revocations in a ring of 32 buckets, by expiry hour. After 32 hours, commits reuse the buckets
        // of the first revocations, and delete those revocations because they have expired.
        let mut audit_at = scenario.add_skip(join_at, 32 - first_hours);
        for _ in 0..AUDITS {
            scenario.faults.push((audit_at, Fault::FastForward(5)));
            audit_at += 60 * MS;
        }
        // A node that joins now copies all revocations from a node that may still have expired ones.
        scenario.faults.push((audit_at, Fault::Join(nodes + 1)));
        // Gives the last node that joined time to find in the log all revocations that it received by gossip.
        scenario.faults_end = audit_at + 8 * SECOND;
        let last_skip = Fault::FastForward(*pick(&mut rng, &[2, 5]) * HOUR);
        scenario.faults.push((scenario.faults_end, last_skip));
        scenario.end = scenario.faults_end + 20 * SECOND;
        scenario.faults.sort_by_key(|(at, _)| *at);
        scenario.gossip = GossipScenario::for_fast_forward(transports, nodes + 2, &mut rng);
        scenario
    }
}
