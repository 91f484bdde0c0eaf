//! Months of simulated clusters, and the negative controls for rules that matter only after days or weeks.

use std::ops::Range;

use authmesh_sim::checker::Excuse;
use authmesh_sim::rules::{Defect, EnabledRules};
use authmesh_sim::scenario::{ClusterEvent, Evidence, RedisRecovery, Rotation, Scenario, Window};
use authmesh_sim::simulate;
use authmesh_sim::world::Tally;

use super::{assert_holds, assert_noticed, assert_seeds_hold, in_parallel, is_unsafe};

/// Within how many months a missing rule must be noticed.
const NOTICED_WITHIN: u64 = 40;
const SEEDS_WITH_NEWCOMER: u64 = 100;
const DAY: u64 = 24 * 3600;

/// Some days of a seed's month, moved to its beginning.
fn excerpt(seed: u64, days: Range<u64>) -> Scenario {
    let mut scenario = Scenario::month(seed);
    let windows = &mut scenario.month.as_mut().unwrap().windows;
    windows.retain(|window| days.contains(&(window.at / DAY)));
    windows.iter_mut().for_each(|window| window.at -= days.start * DAY);
    scenario
}

/// Plays the scenarios, and checks that much has happened in them.
fn assert_all_hold(scenarios: &[Scenario]) {
    let tally = assert_seeds_hold(0..scenarios.len() as u64, |index| scenarios[index as usize].clone());
    let Tally {
        accepted,
        revoked,
        revocations,
        invalidations,
        too_long,
        starts,
        windows,
        snapshots_loaded,
        corrected_cutoffs,
        excuses,
        ..
    } = tally;
    assert!(windows > 100, "{tally:?}");
    for often in [accepted, revoked, revocations, invalidations, too_long, starts] {
        assert!(often > windows, "{tally:?}");
    }
    assert!(snapshots_loaded > 0, "{tally:?}");
    assert!(corrected_cutoffs > 0, "{tally:?}");
    // Clocks are wrong for one day of each month. Excusing checks in many more windows would hide faults.
    assert!(
        excuses.periods(Excuse::ExpiryWithWrongClock) < windows / 10,
        "{tally:?}"
    );
}

#[test]
fn every_invariant_holds_for_the_eventful_days_of_a_month() {
    assert_all_hold(&[
        // Only gossip: two restarts of all nodes.
        excerpt(23, 0..4),
        // Only Redis, with `cluster.existing`: restarts of all nodes, and starts, while Redis is unavailable or empty.
        excerpt(7, 0..3),
        // Only Redis: a stolen key ring.
        excerpt(7, 16..19),
        // Both: a clock that is behind.
        excerpt(3, 13..15),
        // Both: a restart of all nodes while Redis is unavailable.
        excerpt(4, 0..2),
    ]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: cargo xtask soak")]
fn soak_every_invariant_holds_for_a_month() {
    assert_all_hold(&[0, 1, 2, 3, 4, 5, 23, 29].map(Scenario::month));
}

/// On day 28, a node starts without Redis. Later, it fills an emptied Redis 36 s after a revocation has expired.
#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: cargo xtask soak")]
fn soak_the_rounded_clocks_of_members_may_delay_an_expiry() {
    assert_holds(&simulate(&Scenario::month(35_836_958), EnabledRules::default()));
}

/// The restart loses the tag invalidations that the backup has. In some seeds, no later invalidation replaces them.
#[test]
fn emptying_redis_repairs_a_backup_that_no_node_can_decrypt() {
    let steps = [
        vec![ClusterEvent::Partition(40)],
        vec![ClusterEvent::Backup],
        vec![
            ClusterEvent::Outage(17, RedisRecovery::Empty),
            ClusterEvent::FullRestart { is_quiet: true },
        ],
        vec![ClusterEvent::Ring(Rotation::Stolen)],
        vec![ClusterEvent::Outage(12, RedisRecovery::Backup)],
    ];
    let mut scenario = Scenario::month(851);
    let windows = (1..).zip(steps).map(|(hour, events)| Window {
        at: hour * 3600,
        events,
    });
    scenario.month.as_mut().unwrap().windows = windows.collect();

    // Only some timings leave an entry in the backup that no node has.
    let needs_emptying = |seed| {
        let tally = assert_seeds_hold(seed..seed + 1, |seed| Scenario {
            seed,
            ..scenario.clone()
        });
        tally.excuses.periods(Excuse::UnreadableBackup) > 0
    };
    assert!((0..32).any(needs_emptying));
}

/// An hour of a seed's cluster, in which users are signed out, and then a newcomer.
fn with_newcomer(seed: u64, evidence: Evidence) -> Scenario {
    let mut scenario = Scenario::month(seed);
    let month = scenario.month.as_mut().unwrap();
    let steps = [ClusterEvent::Partition(60), ClusterEvent::Newcomer(evidence)];
    let windows = (1..).zip(steps).map(|(number, event)| Window {
        at: number * 1800,
        events: vec![event],
    });
    month.windows = windows.collect();
    scenario
}

/// Seed 7 has only Redis, and seed 3 has Redis and gossip.
#[test]
fn a_newcomer_does_not_release_a_waiting_node() {
    for evidence in [Evidence::StateFile, Evidence::Existing] {
        for seed in [7, 3] {
            let scenario = with_newcomer(seed, evidence);
            assert_holds(&simulate(&scenario, EnabledRules::default()));
            let defect = Some(Defect::NewcomerTrusted);
            let run = |seed| {
                simulate(
                    &Scenario {
                        seed,
                        ..scenario.clone()
                    },
                    EnabledRules { defect },
                )
            };
            assert!(
                (seed..seed + 8).any(|seed| is_unsafe(&run(seed))),
                "{seed}, {evidence:?}"
            );
        }
    }
    assert_noticed(Defect::WriteBackUnannounced, 0, |seed| Scenario {
        seed,
        ..with_newcomer(7, Evidence::Existing)
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: cargo xtask soak")]
fn soak_newcomers_release_no_waiting_node_in_many_clusters() {
    // The newcomer of a month comes on one of these days.
    assert_seeds_hold(0..SEEDS_WITH_NEWCOMER, |seed| {
        let mut scenario = excerpt(seed, 21..28);
        let month = scenario.month.as_mut().unwrap();
        let windows = &mut month.windows;
        let is_newcomer = |window: &Window| matches!(window.events[..], [ClusterEvent::Newcomer(_)]);
        let at = windows.iter().position(is_newcomer).unwrap_or(0);
        windows.truncate(at + 2);
        windows.drain(..at.saturating_sub(4));
        scenario
    });
}

/// In the first excerpt, a node joins after all nodes have restarted without Redis. In the second one, nodes start
/// while Redis is unavailable.
#[test]
fn the_checker_notices_a_node_that_starts_without_the_revocations() {
    for (control, scenario) in Defect::FOR_STARTS
        .into_iter()
        .zip([excerpt(23, 0..4), excerpt(14, 0..3)])
    {
        let outcome = simulate(&scenario, EnabledRules { defect: Some(control) });
        assert!(is_unsafe(&outcome), "{control:?}: {:?}", outcome.violation);
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: cargo xtask soak")]
fn soak_the_checker_notices_every_missing_rule_of_a_month() {
    for control in Defect::FOR_AGE.into_iter().chain(Defect::FOR_OUTAGES) {
        let rules = EnabledRules { defect: Some(control) };
        let months = (0..NOTICED_WITHIN).step_by(4);
        let noticed = months
            .flat_map(|first| in_parallel(first..first + 4, rules, Scenario::month))
            .find_map(|outcome| Some((outcome.seed, outcome.violation?.invariant)));
        println!("{control:?}: {noticed:?}");
        assert!(
            noticed.is_some(),
            "no month within {NOTICED_WITHIN} shows that {control:?}"
        );
    }
}
