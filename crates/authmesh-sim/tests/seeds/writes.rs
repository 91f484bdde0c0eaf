//! Inserts, contested keys and held writes.

use authmesh_sim::checker::{HELD_LEAVES_NOTHING, ONE_WINNER, STORED_REPLACES, TRUE_OUTCOMES};
use authmesh_sim::clock::MS;
use authmesh_sim::rules::{Defect, EnabledRules};
use authmesh_sim::scenario::{Scenario, Transports, WriteLoad};
use authmesh_sim::simulate;
use authmesh_sim::world::WriteCounts;

use crate::{ALL_TRANSPORTS, NOTICED_WITHIN, SEEDS, assert_seeds_hold};

/// Writers often crash, and few other invalidations hide what they leave behind.
fn crashing_writers(seed: u64) -> Scenario {
    Scenario {
        keys: 8,
        write_rate: 100,
        writes: Some(WriteLoad {
            interval: 150 * MS,
            crash_rate: 300,
        }),
        ..Scenario::with_nodes(seed, 3)
    }
}

#[test]
fn writes_keep_their_promises_under_random_faults() {
    for transports in ALL_TRANSPORTS {
        let tally = assert_seeds_hold(0..SEEDS / 3, |seed| {
            Scenario::with_transports(seed, transports).with_writes()
        });
        let WriteCounts {
            stored,
            superseded,
            won,
            lost,
            held,
            ..
        } = tally.writes;
        let has_all_outcomes = [stored, superseded, won, lost, held]
            .iter()
            .all(|count| *count > SEEDS / 3);
        assert!(has_all_outcomes || transports == Transports::Gossip, "{tally:?}");
    }
}

#[test]
fn a_writer_that_dies_leaves_no_old_value() {
    let tally = assert_seeds_hold(0..SEEDS / 3, crashing_writers);
    assert!(tally.writes.orphaned > SEEDS / 3, "{tally:?}");
}

#[test]
fn some_random_runs_have_writes() {
    let count = (0..100).filter(|seed| Scenario::random(*seed).writes.is_some()).count();
    assert!((10..40).contains(&count), "{count}");
}

/// Each control, the invariant that it violates, and a seed that is known to reveal it.
const CONTROLS: [(Defect, &str, u64); 8] = [
    (Defect::DoubtfulRecordReplaced, ONE_WINNER, 0),
    (Defect::TagHeadsUnread, ONE_WINNER, 32),
    (Defect::InsertOverwrites, STORED_REPLACES, 0),
    (Defect::HeldValueCached, HELD_LEAVES_NOTHING, 12),
    (Defect::InvalidatedOnlyAfterChange, HELD_LEAVES_NOTHING, 3),
    (Defect::UncertainEndTrusted, HELD_LEAVES_NOTHING, 0),
    (Defect::LocalInsertStored, TRUE_OUTCOMES, 1),
    (Defect::FailedInsertSuperseded, TRUE_OUTCOMES, 14),
];

#[test]
fn the_checker_notices_every_missing_rule_of_writes() {
    assert!(CONTROLS.iter().map(|(control, ..)| *control).eq(Defect::FOR_WRITES));
    for (control, invariant, first_seed) in CONTROLS {
        let rules = EnabledRules { defect: Some(control) };
        let is_revealed = |seed: &u64| {
            let violation = simulate(&crashing_writers(*seed), rules).violation;
            violation.is_some_and(|violation| violation.invariant == invariant)
        };
        let seed = (first_seed..first_seed + NOTICED_WITHIN).find(is_revealed);
        let seed = seed.unwrap_or_else(|| panic!("the checker did not notice {control:?}"));
        assert_seeds_hold(seed..seed + 1, crashing_writers);
    }
}
