//! A node takes no silent member for a crashed one.

use authmesh_sim::clock::SECOND;
use authmesh_sim::rules::{Defect, EnabledRules};
use authmesh_sim::scenario::{Addresses, Fault, Scenario, Trap};
use authmesh_sim::simulate;

use crate::{NOTICED_WITHIN, SEEDS, assert_holds, assert_seeds_hold, is_unsafe};

#[test]
fn a_group_that_is_cut_off_keeps_a_new_node_blind() {
    for addresses in [Addresses::Listed { lag: 0 }, Addresses::Refusing, Addresses::Silent] {
        let tally = assert_seeds_hold(0..2, move |seed| {
            let mut scenario = Scenario::trap(seed, Trap::CutOffGroup);
            scenario.gossip.as_mut().unwrap().addresses = addresses;
            scenario
        });
        assert!(tally.blind > 0, "{tally:?}");
    }
}

#[test]
fn nodes_start_and_stop_on_both_sides_of_a_partition() {
    let tally = assert_seeds_hold(0..SEEDS, Scenario::partitions);
    assert!(tally.blind > SEEDS, "{tally:?}");
}

#[test]
fn a_new_node_waits_for_the_lease_of_a_forgotten_member() {
    let tally = assert_seeds_hold(0..SEEDS, Scenario::paused_and_forgotten);
    assert!(tally.confirmed_by_all > SEEDS, "{tally:?}");
}

#[test]
fn members_that_answer_the_roll_call_admit_a_node_that_gossip_does_not_reach() {
    let mut scenario = Scenario::trap(0, Trap::ClosedPort);
    // A sign-out would make its node read the registrations too.
    scenario.write_rate = 0;
    scenario
        .faults
        .retain(|(_, fault)| matches!(fault, Fault::Split { .. } | Fault::Join(_)));
    scenario.gossip.as_mut().unwrap().must_be_coherent_from = Some(18 * SECOND);
    assert_holds(&simulate(&scenario, EnabledRules::default()));

    let defect = Some(Defect::RollCallIgnored);
    let violation = simulate(&scenario, EnabledRules { defect }).violation.unwrap();
    assert_eq!(violation.invariant, "availability: nodes stay coherent without Redis");
}

/// The model checker and the unit tests of gossip have the controls of the other rules.
#[test]
fn the_checker_notices_every_missing_rule_of_silence() {
    for (defect, _) in Defect::FOR_SILENCE {
        // Few seeds reveal most of them, so each search begins at one that is known to.
        let (scenario, first_seed): (fn(u64) -> Scenario, _) = match defect {
            Defect::ConfirmedDuringRemoval => (Scenario::paused_and_forgotten, 0),
            Defect::SilenceAdmits | Defect::ListedAddressesIgnored => (Scenario::partitions, 139),
            Defect::ListedNodesIgnoredInOutage => (Scenario::partitions, 0),
            // Its control is among the losses.
            Defect::LostRunNotFlushed => continue,
            _ => (Scenario::partitions, 23),
        };
        let run = |seed, defect| simulate(&scenario(seed), EnabledRules { defect });

        let seed = (first_seed..NOTICED_WITHIN).find(|seed| is_unsafe(&run(*seed, Some(defect))));
        assert_holds(&run(seed.unwrap_or_else(|| panic!("no seed reveals {defect:?}")), None));
    }
}
