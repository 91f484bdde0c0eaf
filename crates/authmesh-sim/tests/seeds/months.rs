//! Months of simulated clusters, and the negative controls for rules that matter only after days or weeks.

use authmesh_sim::rules::{Control, Rules};
use authmesh_sim::scenario::Scenario;
use authmesh_sim::world::Tally;

use super::{assert_holds, in_parallel};

/// How many months an ordinary test plays.
const SEEDS: u64 = 5;
/// Within how many months a missing rule must be noticed.
const NOTICED_WITHIN: u64 = 40;

#[test]
fn every_invariant_holds_for_a_month() {
    let mut tally = Tally::default();
    for outcome in &in_parallel(0..SEEDS, Rules::default(), Scenario::month) {
        assert_holds(outcome);
        tally.add(&outcome.tally);
    }
    let Tally {
        accepted,
        revoked,
        marks,
        invalidations,
        too_long,
        starts,
        windows,
        ..
    } = tally;
    for often in [accepted, revoked, marks, invalidations, too_long, starts, windows] {
        assert!(often > 100 * SEEDS, "{tally:?}");
    }
    // Clocks are wrong for one day of each month. Skipping checks in many more windows would hide faults.
    assert!((SEEDS..windows / 10).contains(&tally.wrong_clocks), "{tally:?}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: cargo xtask soak")]
fn the_checker_notices_every_missing_rule_of_a_month() {
    for control in Control::FOR_AGE.into_iter().chain(Control::FOR_OUTAGES) {
        let rules = Rules { defect: Some(control) };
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
