//! Scenarios in which nodes differ in the longest token lifetime that they accept. Some of these limits are raised.

use super::gossip::GossipScenario;
use super::{Fault, Scenario, Transports, pick};
use crate::clock::{MS, Nanos, SECOND};
use crate::rng::Rng;

/// In seconds.
pub(super) const HOUR: u64 = 3600;
/// When all clocks are first fast-forwarded.
pub(super) const FIRST_SKIP_AT: Nanos = 8 * SECOND;
/// How long nodes need to become coherent again after a fast-forward or a restart.
pub(super) const RECOVERY_TIME: Nanos = 3 * SECOND;

impl Scenario {
    /// A scenario in which tokens live for up to a week. `transports` selects Redis, gossip or both.
    #[must_use]
    pub fn limits(seed: u64, transports: Transports) -> Self {
        let mut rng = Rng::new(seed ^ 0x0011_3175);
        let nodes = rng.between(2, 4) as usize;
        let mut scenario = Self::with_nodes(seed, nodes);
        scenario.clear_faults();
        scenario.call_interval = 12 * MS;
        scenario.subjects = 2;
        scenario.lifetimes = vec![1, 24, 168]; // Of tokens, in hours.
        // No random revocations: a later one would hide that an earlier one expires too soon.
        scenario.write_rate = 0;
        let has_mixed_limits = rng.per_mille(500);
        for node in 0..nodes {
            let limit = if has_mixed_limits {
                *pick(&mut rng, &[1, 24, 168])
            } else {
                24
            };
            scenario.faults.push((0, Fault::Limit(node, limit)));
        }
        scenario.add_revocations(&mut rng, nodes, FIRST_SKIP_AT - RECOVERY_TIME);
        let mut at = scenario.add_skip(FIRST_SKIP_AT, rng.between(1, 40));
        if rng.per_mille(500) {
            scenario.add_revocations(&mut rng, nodes, at);
            at += RECOVERY_TIME;
        }
        let raises_limits = rng.per_mille(750);
        at = scenario.restart_all(&mut rng, nodes, at, transports, raises_limits);
        at = scenario.add_skip(at, rng.between(1, 40));
        at = scenario.add_skip(at, rng.between(20, 60));
        scenario.faults_end = at + RECOVERY_TIME;
        scenario.end = scenario.faults_end + 20 * SECOND;
        scenario.faults.sort_by_key(|(at, _)| *at);
        scenario.gossip = GossipScenario::for_fast_forward(transports, nodes, &mut rng);
        scenario
    }

    /// Adds a fast-forward. Returns when the nodes have recovered from it.
    pub(super) fn add_skip(&mut self, at: Nanos, hours: u64) -> Nanos {
        self.faults.push((at, Fault::FastForward(hours * HOUR)));
        at + RECOVERY_TIME
    }

    /// Adds a few revocations after `from`.
    fn add_revocations(&mut self, rng: &mut Rng, nodes: usize, from: Nanos) {
        for _ in 0..rng.between(1, 5) {
            let burst = Fault::Burst(rng.index(nodes));
            self.faults.push((from + rng.below(RECOVERY_TIME), burst));
        }
    }

    /// Restarts all nodes, in turn or at once. With `raises_limits`, some of them get a higher limit.
    /// Returns when the nodes have recovered.
    fn restart_all(
        &mut self,
        rng: &mut Rng,
        nodes: usize,
        mut at: Nanos,
        transports: Transports,
        raises_limits: bool,
    ) -> Nanos {
        // Without Redis, revocations survive only while at least one node runs.
        let at_once = transports != Transports::Gossip && rng.per_mille(400);
        for node in 0..nodes {
            if raises_limits && (at_once || rng.per_mille(800)) {
                self.faults.push((at - 1, Fault::Limit(node, 168)));
            }
            self.faults.push((at, Fault::Crash(node, SECOND / 10)));
            at += if at_once { 0 } else { RECOVERY_TIME };
        }
        at + RECOVERY_TIME
    }
}
