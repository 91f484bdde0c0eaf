//! Planned failovers behind one address: primaries are demoted while connections to them stay open.

use super::{Fault, LinkFault, Scenario, pick};
use crate::clock::{MS, SECOND};
use crate::rng::Rng;

impl Scenario {
    /// A scenario in which primaries and their replicas swap roles, and little else goes wrong.
    #[must_use]
    pub fn demoted(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0xde30);
        let nodes = rng.between(2, 4) as usize;
        let mut scenario = Self::with_nodes(seed, nodes);
        scenario.clear_faults();
        // Per mille. With few writes, an outdated value stays outdated for long.
        scenario.write_rate = *pick(&mut rng, &[30, 100, 300]);
        let mut at = rng.between(4 * SECOND, 6 * SECOND);
        while at < scenario.faults_end - 5 * SECOND {
            let shard = rng.index(scenario.shards);
            scenario.faults.push((at, Fault::Demote(shard)));
            // A `Burst` makes a node revoke. The former primary rejects the write, so the node connects to the new one.
            for burst in 0..3 {
                let burst_at = at + burst * 100 * MS + rng.below(100 * MS);
                scenario.faults.push((burst_at, Fault::Burst(rng.index(nodes))));
            }
            if rng.per_mille(600) {
                let swap_back_at = at + rng.between(500 * MS, 1100 * MS);
                scenario.faults.push((swap_back_at, Fault::Demote(shard)));
            }
            if rng.per_mille(500) {
                let cut_at = at + rng.between(1000 * MS, 1600 * MS);
                let link = Fault::Link(rng.index(nodes), shard, LinkFault::Cut, rng.between(SECOND, 4 * SECOND));
                scenario.faults.push((cut_at, link));
            }
            at += rng.between(3 * SECOND, 7 * SECOND);
        }
        scenario.faults.sort_by_key(|(at, _)| *at);
        scenario
    }
}
