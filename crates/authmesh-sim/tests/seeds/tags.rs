//! What a new node learns about tags from the log.

use authmesh_sim::clock::{MS, SECOND};
use authmesh_sim::rules::{Defect, EnabledRules};
use authmesh_sim::scenario::{Fault, Scenario};
use authmesh_sim::simulate;

use crate::{NOTICED_WITHIN, assert_seeds_hold};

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
    let defect = Some(Defect::BrokenHistoryTrusted);
    let seed = (0..NOTICED_WITHIN)
        .find(|seed| simulate(&restarts(*seed), EnabledRules { defect }).violation.is_some())
        .expect("a seed reveals the defect");
    assert_seeds_hold(seed..seed + 4, restarts);
}
