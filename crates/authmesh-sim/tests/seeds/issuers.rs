//! Months of JWKS refreshes, and the negative controls for their rules.

use authmesh_sim::checker::Excuse;
use authmesh_sim::issuers::rules::{KeyControl, KeyRules};
use authmesh_sim::issuers::{IssuerTally, simulate};

use super::{assert_holds, assert_seed_shows};

#[test]
fn every_promise_about_keys_holds_for_a_month() {
    let outcome = simulate(0, KeyRules::default());
    assert_holds(&outcome);
    let again = simulate(0, KeyRules::default());
    assert_eq!(again.hash, outcome.hash, "the same seed plays the same month");
    let tally = outcome.tally;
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
        assert!(often > 50, "{tally:?}");
    }
    assert!(changes > 5, "{tally:?}");
    assert!(warmed > 0, "{tally:?}");
    assert!(excuses.periods(Excuse::IssuerOutage) > 0, "{tally:?}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: cargo xtask release-check")]
fn lengthy_the_checks_notice_every_missing_rule_about_keys() {
    // A month rarely restores an older JWKS just before a token of its key, so a scripted scenario has that control.
    let is_common = |control: &KeyControl| *control != KeyControl::OldGenerationsAccepted;
    for control in KeyControl::ALL.into_iter().filter(is_common) {
        let rules = KeyRules { defect: Some(control) };
        let seed = match control {
            KeyControl::BadSignaturesIgnored => 2,
            KeyControl::NewKeysKeepGeneration => 3,
            KeyControl::OneAnswerRemoves => 20,
            KeyControl::SkewedGenerationsIgnored => 31,
            _ => 0,
        };
        assert_seed_shows(control, seed, |seed| simulate(seed, rules).violation.is_some());
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs an optimized build: cargo xtask release-check")]
fn lengthy_wrong_clocks_excuse_requests_until_one_refresh_after_their_correction() {
    for seed in [2_915_627_989, 2_915_627_996] {
        assert_holds(&simulate(seed, KeyRules::default()));
    }
}
