//! Controls: each test leaves out one rule, and the cluster must show a fault.

use super::cluster::warm_clusters;
use super::{FIRST_KEY, HOUR, NODES, SOFT_LIFETIME, Script, seeds};
use crate::clock::{MS, SECOND};
use crate::issuers::Behavior;
use crate::issuers::callers::KeyOutcome::{Accepted, UnknownKey};
use crate::issuers::limits::ABSENT_KID_TTL;
use crate::issuers::plan::PlanEvent;
use crate::issuers::rules::KeyControl;

fn clusters_with(defect: KeyControl) -> impl Iterator<Item = Script> {
    warm_clusters(50, true).map(move |mut script| {
        script.world.rules.defect = Some(defect);
        script
    })
}

fn violated_invariant(script: &Script) -> Option<&'static str> {
    let violation = script.world.checker.violation.as_ref();
    violation.map(|violation| violation.invariant)
}

#[test]
fn control_without_the_lock_every_node_fetches() {
    for seed in seeds(25) {
        let mut script = Script::new(seed, NODES, true);
        script.world.rules.defect = Some(KeyControl::EveryNodeFetches);
        script.start(0..NODES);
        script.run(5 * SECOND);
        assert!(script.requests() > NODES / 2, "{}", script.requests());
    }
}

#[test]
fn control_without_the_fetch_record_every_node_calls_a_down_issuer() {
    for mut script in clusters_with(KeyControl::FailuresUnshared) {
        script.set_behavior(Behavior::Down);
        assert!(script.run_until(HOUR, |script| script.requests() > 1_000));
    }
}

#[test]
fn control_without_proof_a_new_key_counts_as_unknown() {
    for mut script in clusters_with(KeyControl::EarlierFetchesProve) {
        // The fetch for an invented kid has already reached the issuer when the new key is published.
        let forged = script.forge();
        script.send_in(0, 0, forged);
        script.run_until_request();
        script.run(MS);
        let key = script.publish();
        assert_eq!(script.verify(0, key).outcome, UnknownKey { is_remembered: false });
        let invariant = "a key is unknown only after a later fetch that bypassed caches";
        assert_eq!(violated_invariant(&script), Some(invariant));
    }
}

#[test]
fn control_without_the_second_fetch_one_response_removes_a_key() {
    for mut script in clusters_with(KeyControl::OneAnswerRemoves) {
        let key = script.publish();
        script.verify(0, key);
        script.run(5 * SECOND);
        script.play(PlanEvent::Lag(0, 1));
        script.run(SOFT_LIFETIME);
        assert!(script.nodes_trusting(key) < NODES);
    }
}

#[test]
fn control_without_the_generation_an_old_jwks_returns() {
    for mut script in clusters_with(KeyControl::OldGenerationsAccepted) {
        script.play(PlanEvent::Backup);
        let key = script.rotate();
        script.verify(3, key);
        script.run(5 * SECOND + ABSENT_KID_TTL);
        script.play(PlanEvent::Restored);
        assert_eq!(script.verify(0, FIRST_KEY).outcome, Accepted);
    }
}

#[test]
fn control_without_a_new_generation_a_withdrawn_key_survives_a_warm_up() {
    for mut script in clusters_with(KeyControl::NewKeysKeepGeneration) {
        // The checker expects nothing of a warm-up before the nodes can have recovered from a fault.
        script.run(60 * SECOND);
        script.rotate();
        script.play(PlanEvent::Warm(0));
        script.run(5 * SECOND);
        script.send_everywhere(1, FIRST_KEY);
        script.run(SECOND);
        let invariant = "a withdrawn key is refused after `authmesh warm`";
        assert_eq!(violated_invariant(&script), Some(invariant));
    }
}

/// Each of the two nodes rejects the JWKS of the other for its fetch time, and so fetches after each announcement.
#[test]
fn control_without_reusing_a_generation_nodes_keep_each_other_fetching() {
    for seed in seeds(50) {
        let requests_with = |defect| {
            let mut script = Script::warm(seed, 2, true);
            script.world.rules.defect = defect;
            script.play(PlanEvent::Clock(1, -2 * 86_400));
            let key = script.publish();
            script.verify(0, key);
            script.run(300 * SECOND);
            script.assert_all_trust(key);
            script.requests()
        };
        assert_eq!(requests_with(None), 1 + 2);
        assert!(requests_with(Some(KeyControl::SkewedGenerationsIgnored)) > 30);
    }
}
