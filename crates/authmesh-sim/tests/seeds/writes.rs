//! Inserts, contested keys and held writes.

use authmesh_sim::checker::{Excuse, HELD_LEAVES_NOTHING, ONE_WINNER, STORED_REPLACES, TRUE_OUTCOMES};
use authmesh_sim::clock::MS;
use authmesh_sim::rules::Defect;
use authmesh_sim::scenario::{Scenario, WriteLoad};

use crate::{SEEDS, assert_needs, assert_seeds_hold, assert_symptom, violates};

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
fn a_writer_that_dies_leaves_no_old_value() {
    let tally = assert_seeds_hold(0..SEEDS / 3, crashing_writers);
    assert!(tally.writes.orphaned > SEEDS / 3, "{tally:?}");
}

#[test]
fn a_write_that_a_fault_has_undone_is_counted_under_its_cause() {
    for (excuse, seed) in [
        (Excuse::WinnerAfterLoss, 70_339),
        (Excuse::WinnerAfterFlush, 70_339),
        (Excuse::WinnerAfterMigration, 70_223),
        (Excuse::WinnerAfterRepeat, 70_076),
        (Excuse::SupersededByFault, 70_294),
        (Excuse::LostHold, 70_041),
        (Excuse::CachedWithoutL2, 70_157),
    ] {
        assert_needs(excuse, seed, |seed| Scenario::random(seed).with_writes());
    }
}

/// Each control, the invariant that it violates, and a seed that is known to reveal it.
const CONTROLS: [(Defect, &str, u64); 8] = [
    (Defect::DoubtfulRecordReplaced, ONE_WINNER, 0),
    (Defect::TagHeadsUnread, ONE_WINNER, 1),
    (Defect::InsertOverwrites, STORED_REPLACES, 0),
    (Defect::HeldValueCached, HELD_LEAVES_NOTHING, 9),
    (Defect::InvalidatedOnlyAfterChange, HELD_LEAVES_NOTHING, 3),
    (Defect::UncertainEndTrusted, HELD_LEAVES_NOTHING, 0),
    (Defect::LocalInsertStored, TRUE_OUTCOMES, 1),
    (Defect::FailedInsertSuperseded, TRUE_OUTCOMES, 14),
];

#[test]
fn the_checker_notices_every_missing_rule_of_writes() {
    assert!(CONTROLS.iter().map(|(control, ..)| *control).eq(Defect::FOR_WRITES));
    for (control, invariant, seed) in CONTROLS {
        assert_symptom(control, seed, crashing_writers, violates(invariant));
    }
}
