//! What a node knows about tags whose statements it has not received.

use authmesh_sim::clock::{MS, SECOND};
use authmesh_sim::node::QueueLimits;
use authmesh_sim::rules::Defect;
use authmesh_sim::scenario::{Fault, Scenario, Trap};

use crate::links::{Node, Shard, cut};
use crate::{assert_symptom, has_failed};

/// Reads are rare, so that invalidated records stay in L2 until a new node finds them.
fn restarts(seed: u64) -> Scenario {
    Scenario {
        keys: 12,
        log_cap: 4096,
        write_rate: 1000,
        call_interval: 40 * MS,
        faults: (3..19)
            .map(|second| (second * SECOND, Fault::Crash(0, 100 * MS)))
            .collect(),
        ..Scenario::with_nodes(seed, 2)
    }
}

#[test]
fn a_new_node_trusts_only_an_unbroken_stretch_of_the_log() {
    assert_symptom(Defect::BrokenHistoryTrusted, 60, restarts, has_failed);
}

/// A node loses one shard, and misses more statements than gossip keeps. It then has a gossip lease.
fn overflow_beside_a_hanging_shard(seed: u64) -> Scenario {
    let mut scenario = Scenario::trap(seed, Trap::RedisAlone);
    scenario.bounds.queues = Some(QueueLimits {
        revocations: 64,
        invalidations: 64,
        completed: 64,
        gossip_buffer: 1,
    });
    scenario.shards = 2;
    scenario.subjects = 4;
    scenario.keys = 150;
    scenario.write_rate = 60;
    scenario.call_interval = 20 * MS;
    scenario.faults = vec![
        (20 * SECOND, cut(Node(2), Shard(1), 20 * SECOND)),
        (20 * SECOND, Fault::Cut(0, 2, 11 * SECOND)),
        (20 * SECOND, Fault::Cut(1, 2, 11 * SECOND)),
    ];
    scenario
}

#[test]
fn a_node_that_has_missed_statements_needs_a_new_proof_for_its_tags() {
    assert_symptom(
        Defect::MissedTagsTrusted,
        38,
        overflow_beside_a_hanging_shard,
        has_failed,
    );
}
