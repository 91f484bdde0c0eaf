//! Months of JWKS refreshes, and the negative controls for their rules.

use authmesh_sim::checker::Excuse;
use authmesh_sim::issuers::rules::{KeyControl, KeyRules};
use authmesh_sim::issuers::{IssuerTally, simulate};

use super::assert_holds;

/// How many months an ordinary test plays.
const SEEDS: u64 = if cfg!(debug_assertions) { 1 } else { 40 };
/// Within how many months a missing rule must be noticed.
const NOTICED_WITHIN: u64 = 60;

#[test]
fn every_promise_about_keys_holds_for_a_month() {
    let mut tally = IssuerTally::default();
    let months: Vec<_> = (0..SEEDS).map(|seed| simulate(seed, KeyRules::default())).collect();
    for outcome in &months {
        assert_holds(outcome);
        tally.add(&outcome.tally);
    }
    let again = simulate(0, KeyRules::default());
    assert_eq!(again.hash, months[0].hash, "the same seed plays the same month");
    // A month in which nothing happens proves nothing.
    let IssuerTally {
        accepted,
        rejected,
        bad_signatures,
        unavailable,
        in_outages,
        requests,
        changes,
        warmed,
        audits,
        excuses,
    } = tally;
    for often in [
        accepted,
        rejected,
        bad_signatures,
        unavailable,
        in_outages,
        requests,
        audits,
    ] {
        assert!(often > 50 * SEEDS, "{tally:?}");
    }
    assert!(changes > 5 * SEEDS, "{tally:?}");
    assert!(warmed > 0, "{tally:?}");
    assert!(excuses.periods(Excuse::IssuerOutage) > 0, "{tally:?}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: cargo xtask soak")]
fn soak_the_checks_notice_every_missing_rule_about_keys() {
    // A month rarely restores an older JWKS just before a token of its key, so a scripted scenario has that control.
    let is_common = |control: &KeyControl| *control != KeyControl::OldGenerationsAccepted;
    for control in KeyControl::ALL.into_iter().filter(is_common) {
        let rules = KeyRules { defect: Some(control) };
        let noticed = (0..NOTICED_WITHIN).find_map(|seed| Some((seed, simulate(seed, rules).violation?.invariant)));
        println!("{control:?}: {noticed:?}");
        assert!(
            noticed.is_some(),
            "no month within {NOTICED_WITHIN} shows that {control:?}"
        );
    }
}
