//! Stale-serve and refreshes of cached values.

use authmesh_sim::rules::{Defect, EnabledRules};
use authmesh_sim::scenario::Scenario;
use authmesh_sim::simulate;

use crate::{SEEDS, assert_seeds_hold};

#[test]
fn no_invalidated_value_is_served_stale() {
    let tally = assert_seeds_hold(0..SEEDS / 2, Scenario::stale_values);
    assert!(tally.stale > 100, "{tally:?}");
}

#[test]
fn the_checker_notices_a_value_that_outlives_its_invalidation() {
    for defect in Defect::FOR_STALE_VALUES.into_iter().chain([Defect::StampedAfterLoad]) {
        let rules = EnabledRules { defect: Some(defect) };
        let violation = (0..50).find_map(|seed| simulate(&Scenario::stale_values(seed), rules).violation);
        assert_eq!(
            violation.map(|violation| violation.invariant),
            Some("3: no stale fill"),
            "{defect:?}"
        );
    }
}
