//! A node takes no silent member for a crashed one.

use authmesh_sim::checker::Excuse;
use authmesh_sim::clock::SECOND;
use authmesh_sim::rules::{Defect, EnabledRules};
use authmesh_sim::scenario::{Addresses, Fault, Scenario, Trap};
use authmesh_sim::simulate;

use crate::{assert_holds, assert_needs, assert_noticed, assert_seeds_hold};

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

/// Redis is emptied while a rolling update replaces a cut-off group.
#[test]
fn a_group_that_neither_redis_nor_dns_shows_is_excused() {
    assert_needs(Excuse::UnlistedGroup, 50_330, |seed| {
        let mut scenario = Scenario::partitions(seed);
        scenario.gossip.as_mut().unwrap().addresses = Addresses::Refusing;
        scenario
    });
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
        let (scenario, seed): (fn(u64) -> Scenario, _) = match defect {
            Defect::ConfirmedDuringRemoval => (Scenario::paused_and_forgotten, 0),
            Defect::ListedAddressesIgnored => (Scenario::partitions, 139),
            Defect::ListedNodesIgnoredInOutage => (Scenario::partitions, 41),
            // Its control is among the losses.
            Defect::LostRunNotFlushed => continue,
            _ => (Scenario::partitions, 23),
        };
        assert_noticed(defect, seed, scenario);
    }
}
