//! Tests receipts while nodes join, miss notifications, or lose their registration.

use super::{Fault, LinkFault, Scenario, pick};
use crate::clock::{MS, Nanos, SECOND};
use crate::rng::Rng;

impl Scenario {
    /// A scenario in which some nodes learn of revocations late.
    #[must_use]
    pub fn receipts(seed: u64) -> Self {
        // The constant gives this scenario other random numbers than other scenarios with the same seed.
        let mut rng = Rng::new(seed ^ 0x4ece);
        let nodes = rng.between(3, 5) as usize;
        let mut scenario = Self::with_nodes(seed, nodes + 1);
        scenario.clear_faults();
        // Writes are rare, because a later write would invalidate, and so hide, a value that was wrongly kept cached.
        scenario.write_rate = *pick(&mut rng, &[30, 100, 300]);
        // The last node joins late, and cannot register for a while.
        let joiner = nodes;
        let join_at = rng.between(4 * SECOND, 8 * SECOND);
        let duration = rng.between(4 * SECOND, 8 * SECOND);
        let outages = (0..scenario.shards).map(|shard| Fault::NoNotifications(joiner, shard, duration));
        let faults = outages.chain([Fault::NoRegistration(joiner, duration), Fault::Join(joiner)]);
        scenario.faults.extend(faults.map(|fault| (join_at, fault)));
        let mut at = rng.between(5 * SECOND, 7 * SECOND);
        while at < scenario.faults_end - 5 * SECOND {
            let node = rng.index(nodes);
            let revoking_node = (node + 1 + rng.index(nodes - 1)) % nodes;
            let duration = rng.between(SECOND, 5 * SECOND);
            scenario.add_late_node(&mut rng, at, duration, node);
            // Meanwhile, another node submits revocations and invalidations.
            for burst in 1..10 {
                let burst_at = at + burst * duration / 10 + rng.below(100 * MS);
                scenario.faults.push((burst_at, Fault::Burst(revoking_node)));
            }
            at += rng.between(2 * SECOND, 5 * SECOND);
        }
        if rng.per_mille(300) {
            let leave_at = rng.between(10 * SECOND, 15 * SECOND);
            scenario.faults.push((leave_at, Fault::Leave(joiner)));
        }
        scenario.faults.sort_by_key(|(at, _)| *at);
        scenario
    }

    /// Makes a node miss notifications for a while, and adds a fault that affects its registration.
    fn add_late_node(&mut self, rng: &mut Rng, at: Nanos, duration: Nanos, node: usize) {
        let shards = 0..self.shards;
        let outages = shards
            .clone()
            .map(|shard| (at, Fault::NoNotifications(node, shard, duration)));
        self.faults.extend(outages);
        match rng.below(4) {
            // The node restarts.
            0 => self.faults.push((at, Fault::Crash(node, rng.below(SECOND / 2)))),
            // Redis shard 0 loses all its data, including the registrations.
            1 => self.faults.push((at + 50 * MS, Fault::Flush(0))),
            // The node restarts, and a failover that takes `down` then loses the last `lose` writes.
            2 => {
                let shard = 0;
                let lose = rng.between(1, 40) as usize;
                let down = rng.between(MS, 50 * MS);
                self.faults.push((at, Fault::Crash(node, rng.below(SECOND / 4))));
                let failover_at = at + rng.between(SECOND / 4, SECOND / 2);
                self.faults.push((failover_at, Fault::FailOver { shard, lose, down }));
            }
            // The node is cut off from Redis.
            _ => {
                let cuts = shards.map(|shard| (at + 50 * MS, Fault::Link(node, shard, LinkFault::Cut, duration)));
                self.faults.extend(cuts);
            }
        }
    }
}
