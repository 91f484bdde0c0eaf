//! A node is replaced at another address, or removed by an operator, while its old process is alive but cut off.

use std::time::Duration;

use super::gossip::GossipScenario;
use super::{Fault, HEALED_WITHIN, LinkFault, Scenario, pick};
use crate::clock::{MS, Nanos, SECOND};
use crate::rng::Rng;

const FAULTS_END: Nanos = 32 * SECOND;
const RUN_END: Nanos = FAULTS_END + HEALED_WITHIN + 25 * SECOND;

impl Scenario {
    /// A scenario in which a node is still running although the other nodes consider it gone.
    #[must_use]
    pub fn replaced(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x2e_91ace);
        let bystanders = rng.between(2, 4) as usize;
        let old_node = bystanders;
        let new_node = bystanders + 1;
        let mut scenario = Self::with_nodes(seed, bystanders + 2);
        let mut gossip = GossipScenario::healthy(bystanders + 2, &mut rng);
        gossip.has_log = rng.per_mille(600);
        gossip.expect = 2; // Nodes that are needed to bootstrap a cluster without Redis.
        gossip.latency = *pick(&mut rng, &[(MS / 5, MS), (MS, 20 * MS), (MS, 150 * MS)]);
        gossip.loss = *pick(&mut rng, &[0, 0, 50, 200]); // Per mille.
        // How long gossip alone keeps nodes coherent after they have lost Redis.
        gossip.redis_limit = Duration::from_secs(*pick(&mut rng, &[3600, 14]));
        gossip.replaced = Some((old_node, new_node));
        scenario.clear_faults();
        // Per mille. With few writes, no later write hides a cached value that has missed its invalidation.
        scenario.write_rate = *pick(&mut rng, &[30, 100, 300]);
        scenario.faults_end = FAULTS_END;
        scenario.end = RUN_END;

        let isolate_at = rng.between(6 * SECOND, 8 * SECOND);
        // The old node is cut off from the other nodes: from some at once, and from some later. A few links stay up.
        for other in 0..=new_node {
            if other == old_node {
                continue;
            }
            let delay = if rng.per_mille(300) { rng.below(8 * SECOND) } else { 0 };
            let stays_connected = other != new_node && rng.per_mille(100);
            if !stays_connected {
                let cut = Fault::Cut(old_node, other, FAULTS_END);
                scenario.faults.push((isolate_at + delay, cut));
            }
        }
        match rng.below(10) {
            0..=2 => {
                let duration = rng.between(SECOND, 12 * SECOND);
                scenario.faults.push((isolate_at, Fault::Suspend(old_node, duration)));
            }
            3 | 4 => scenario.faults.push((isolate_at, Fault::Die(old_node))),
            _ => {}
        }
        let join_at = isolate_at + rng.below(3 * SECOND);
        scenario.faults.push((join_at, Fault::Join(new_node)));
        if rng.per_mille(300) {
            let forget_at = join_at + rng.below(8 * SECOND);
            scenario.faults.push((forget_at, Fault::Forget(old_node)));
        }
        if gossip.has_log {
            // Later, either the other nodes lose Redis, or the old node loses Redis for a while.
            let cut_at = join_at + rng.between(4 * SECOND, 12 * SECOND);
            let (cut_nodes, duration) = match rng.per_mille(600) {
                true => ((0..=new_node).filter(|node| *node != old_node).collect(), FAULTS_END),
                false => (vec![old_node], rng.between(SECOND, 12 * SECOND)),
            };
            for node in cut_nodes {
                for shard in 0..scenario.shards {
                    let cut = Fault::Link(node, shard, LinkFault::Cut, duration);
                    scenario.faults.push((cut_at, cut));
                }
            }
        }
        let mut revoke_at = join_at;
        while revoke_at < FAULTS_END {
            revoke_at += rng.below(500 * MS);
            // Any node but the old one.
            let revoker = rng.index(bystanders + 1);
            let revoker = if revoker == old_node { new_node } else { revoker };
            scenario.faults.push((revoke_at, Fault::Burst(revoker)));
        }
        scenario.faults.sort_by_key(|(at, _)| *at);
        scenario.gossip = Some(gossip);
        scenario
    }
}
