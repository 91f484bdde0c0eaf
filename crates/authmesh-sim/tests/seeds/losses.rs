//! Invalidations that Redis loses, and what it costs to make up for them.

use authmesh_sim::clock::{MS, Nanos, SECOND};
use authmesh_sim::rng::Rng;
use authmesh_sim::rules::{Defect, EnabledRules};
use authmesh_sim::scenario::{Fault, Scenario, Trap};
use authmesh_sim::simulate;
use authmesh_sim::world::Outcome;

use crate::full_syncs::COVERS_APPLIED;
use crate::links::{Node, Shard, cut};
use crate::{SEEDS, assert_seeds_hold, assert_symptom, is_unsafe, violates};

const RESTART_FROM_DUMP: Fault = Fault::RedisRestart { backup: true };

/// Three nodes and many keys, so that a later invalidation rarely hides a lost one. Odd seeds have no gossip.
fn scripted(seed: u64, faults: Vec<(Nanos, Fault)>, faults_end: Nanos) -> Scenario {
    let base = Scenario::trap(seed, Trap::RedisAlone);
    let gossip = base.gossip.filter(|_| seed.is_multiple_of(2));
    Scenario {
        gossip: gossip.map(|gossip| gossip.with_default_periods()),
        shards: 1,
        subjects: 4,
        keys: 60,
        log_cap: 4096,
        write_rate: 100,
        call_interval: 10 * MS,
        max_load_time: 5 * MS,
        scripts_hole: true,
        faults,
        faults_end,
        end: faults_end + 50 * SECOND,
        ..Scenario::trap(seed, Trap::RedisAlone)
    }
}

fn jitter(seed: u64) -> Nanos {
    Rng::new(seed).below(SECOND)
}

fn crash_all(at: Nanos) -> impl Iterator<Item = (Nanos, Fault)> {
    (0..3).map(move |node| (at, Fault::Crash(node, 2 * SECOND)))
}

/// Redis loses writes, their origin dies, and the log is trimmed before the only other witness reads it again.
fn loss_in_a_trimmed_log(seed: u64) -> Scenario {
    let at = 10 * SECOND + jitter(seed);
    let fail_over = Fault::FailOver {
        shard: 0,
        lose: 40,
        down: 100 * MS,
    };
    let faults = vec![
        (at, fail_over),
        (at, Fault::Die(0)),
        (at, Fault::Suspend(1, 25 * SECOND)),
        (at + SECOND, Fault::Join(2)),
    ];
    Scenario {
        log_cap: 4,
        write_rate: 300,
        keys: 200,
        ..scripted(seed, faults, 37 * SECOND)
    }
}

/// Nodes 0 and 1 stay at a deposed primary, and node 0 dies there.
fn death_at_a_deposed_primary(seed: u64) -> Scenario {
    let take_over = Fault::TakeOver {
        shard: 0,
        lose: 8,
        linger: 15 * SECOND,
        writes: true,
    };
    let faults = vec![
        (2 * SECOND, Fault::Cut(0, 2, 30 * SECOND)),
        (2 * SECOND, Fault::Cut(1, 2, 30 * SECOND)),
        (8 * SECOND + jitter(seed), take_over),
        (20 * SECOND, Fault::Die(0)),
    ];
    Scenario {
        deposed_writes: true,
        deposed_followers: Some(vec![0, 1]),
        ..scripted(seed, faults, 25 * SECOND)
    }
}

/// The other shard keeps the records whose tag was invalidated only at the deposed primary. Reads are rare, because a
/// miss replaces such a record.
fn tags_at_a_deposed_primary(seed: u64) -> Scenario {
    let mut scenario = death_at_a_deposed_primary(2 * seed + 1);
    scenario.shards = 2;
    scenario.subjects = 8;
    scenario.faults_end = 20 * SECOND;
    scenario.calm_write_time = 0;
    scenario.keys = 100;
    scenario.write_rate = 1000;
    scenario.call_interval = 300 * MS;
    scenario
}

fn power_cut(seed: u64) -> Scenario {
    let at = 14 * SECOND + jitter(seed);
    let faults = [(8 * SECOND, Fault::BackUp), (at, RESTART_FROM_DUMP)];
    scripted(seed, faults.into_iter().chain(crash_all(at)).collect(), 18 * SECOND)
}

/// A node with gossip is without Redis for 20 s.
fn node_regains_redis(seed: u64) -> Scenario {
    let faults = vec![
        (8 * SECOND, cut(Node(1), Shard(0), 20 * SECOND + jitter(seed))),
        (20 * SECOND, Fault::Join(2)),
    ];
    Scenario {
        write_rate: 1000,
        ..scripted(2 * seed, faults, 30 * SECOND)
    }
}

#[test]
fn no_old_value_outlives_a_loss() {
    for scenario in [
        loss_in_a_trimmed_log,
        death_at_a_deposed_primary,
        tags_at_a_deposed_primary,
        power_cut,
    ] {
        let tally = assert_seeds_hold(0..SEEDS / 3, scenario);
        assert_eq!((tally.lost_for_good, tally.stale_at_end), (0, 0), "{tally:?}");
        assert!(tally.wipes > 0, "{tally:?}");
    }
}

#[test]
fn no_value_is_deleted_if_redis_has_lost_nothing() {
    let redis_returns_with_its_data = |seed| {
        let faults = vec![
            (8 * SECOND, Fault::RedisDown(10 * SECOND)),
            (9 * SECOND, Fault::BackUp),
            (17 * SECOND, RESTART_FROM_DUMP),
            (17 * SECOND + 2 * jitter(seed), Fault::Join(2)),
        ];
        scripted(seed, faults, 22 * SECOND)
    };
    // Nodes with gossip leave first, because a crashed one may have had the only copy of an invalidation.
    let all_nodes_restart = |seed: u64| {
        let leavers = (0..3).filter(|_| seed.is_multiple_of(2));
        let leaves = leavers.map(|node| (7 * SECOND, Fault::Leave(node)));
        scripted(seed, leaves.chain(crash_all(10 * SECOND)).collect(), 14 * SECOND)
    };
    let paused_node_falls_behind = |seed| Scenario {
        log_cap: 16,
        write_rate: 1000,
        ..scripted(seed, vec![(8 * SECOND, Fault::Suspend(1, 30 * SECOND))], 40 * SECOND)
    };

    let scenarios: [fn(u64) -> Scenario; 4] = [
        redis_returns_with_its_data,
        all_nodes_restart,
        paused_node_falls_behind,
        node_regains_redis,
    ];
    for scenario in scenarios {
        let tally = assert_seeds_hold(0..SEEDS / 6, scenario);
        assert_eq!((tally.wipes, tally.repeats), (0, 0), "{tally:?}");
        assert!(tally.from_l2 > 0, "{tally:?}");
    }
}

fn shows(defect: Defect, outcome: &Outcome) -> bool {
    match defect {
        Defect::LossNotFlushed => violates(COVERS_APPLIED)(outcome),
        Defect::FlushSparesTags => outcome.violation.is_some() || outcome.tally.stale_at_end > 0,
        Defect::StampsUnchecked => outcome.tally.lost_for_good > 0,
        _ => outcome.tally.repeats > 0,
    }
}

#[test]
fn the_checker_notices_every_missing_rule_of_losses() {
    for defect in Defect::FOR_LOSSES {
        let (scenario, seed): (fn(u64) -> Scenario, _) = match defect {
            Defect::LossNotFlushed => (death_at_a_deposed_primary, 1),
            Defect::FlushSparesTags => (tags_at_a_deposed_primary, 17),
            Defect::StampsUnchecked => (power_cut, 1),
            _ => (node_regains_redis, 2),
        };
        assert_symptom(defect, seed, scenario, |outcome| shows(defect, outcome));
    }
}

/// A node applies entries of the new primary, finds that log trimmed, and reloads it from the deposed one.
#[test]
fn a_reload_that_ends_before_the_watermark_is_no_mere_trim() {
    assert_seeds_hold(8_117_434..8_117_435, |seed| Scenario {
        deposed_writes: false,
        ..Scenario::random(seed)
    });
}

#[test]
fn invalidations_that_only_crashed_nodes_had_are_replaced_by_a_flush() {
    let faults = [(8 * SECOND, Fault::RedisDown(6 * SECOND))];
    let scenario = scripted(
        0,
        faults.into_iter().chain(crash_all(13 * SECOND)).collect(),
        18 * SECOND,
    );
    let old_values = |defect| {
        let outcome = simulate(&scenario, EnabledRules { defect });
        outcome.tally.stale_at_end + u64::from(is_unsafe(&outcome))
    };
    assert_eq!(old_values(None), 0);
    assert!(old_values(Some(Defect::LostRunNotFlushed)) > 0);
}
