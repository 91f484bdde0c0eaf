//! Nodes start while one shard of Redis is down, or while a hash slot stays open.

use super::gossip::{DROPPED_WITHIN, GossipScenario};
use super::{Fault, HEALED_WITHIN, LinkFault, Scenario};
use crate::clock::{MS, SECOND};
use crate::rng::Rng;

impl Scenario {
    /// A scenario in which a part of a Redis Cluster fails for longer than a starting node waits in an outage.
    #[must_use]
    pub fn partial_outage(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x5_4a2d);
        let mut scenario = Self::with_nodes(seed, 4);
        scenario.clear_faults();
        scenario.shards = rng.between(2, 3) as usize;
        scenario.call_interval = 25 * MS;
        scenario.faults_end = 26 * SECOND;
        scenario.end = scenario.faults_end + HEALED_WITHIN;
        let at = rng.between(4 * SECOND, 6 * SECOND);
        let duration = rng.between(16 * SECOND, 20 * SECOND);
        let shard = rng.index(scenario.shards);
        let faults = match rng.below(4) {
            0 => vec![Fault::FailOver {
                shard,
                lose: 0,
                down: duration,
            }],
            1 => vec![Fault::Link(2, shard, LinkFault::Cut, duration)],
            _ => {
                // Cache invalidations push the log-only revocations out of a short log.
                scenario.log_cap = rng.between(4, 8) as usize;
                scenario.appends_log_only = true;
                // One of the two shards does not own the slot yet.
                Vec::from([0, 1].map(|to_shard| Fault::Move {
                    channel: 0,
                    to_shard,
                    duration,
                }))
            }
        };
        scenario.faults.extend(faults.into_iter().map(|fault| (at, fault)));
        scenario.faults.push((at + rng.below(2 * SECOND), Fault::Join(2)));
        scenario
            .faults
            .push((at + rng.between(2 * SECOND, duration), Fault::Join(3)));
        if rng.per_mille(250) {
            scenario.gossip = Some(GossipScenario::healthy(scenario.nodes, &mut rng));
            scenario.end = scenario.faults_end + DROPPED_WITHIN;
        }
        scenario.checks_log_only = true;
        scenario
    }
}
