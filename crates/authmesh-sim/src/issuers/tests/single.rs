//! One node without Redis, and the faults of its issuer.

use super::{FIRST_KEY, SOFT_LIFETIME, Script, seeds};
use crate::clock::{MS, SECOND};
use crate::issuers::callers::KeyOutcome::{Accepted, Unavailable, UnknownKey};
use crate::issuers::limits::{ABSENT_KID_TTL, POLICY, nanos};
use crate::issuers::plan::PlanEvent;
use crate::issuers::{Behavior, KeyEvent};

fn warm_nodes(share: u64) -> impl Iterator<Item = Script> {
    seeds(share).map(|seed| Script::warm(seed, 1, false))
}

/// Tokens of the new key are accepted as soon as it is published, and not only when the old JWKS expires.
#[test]
fn a_rotation_causes_one_request_and_no_wait_for_old_keys() {
    for mut script in warm_nodes(10) {
        let key = script.publish();
        for n in 0..64 {
            script.send_in(n * MS, 0, key);
            script.send_in(n * MS, 0, FIRST_KEY);
        }
        script.run(20 * SECOND);
        assert_eq!(script.assert_responses(key, Accepted, 125 * MS), 64);
        assert_eq!(script.assert_responses(FIRST_KEY, Accepted, 0), 64);
        assert_eq!(script.requests(), 1 + 1);
    }
}

/// The second fetch bypasses all caches and confirms that the old key is gone.
#[test]
fn a_replaced_key_is_rejected_after_a_second_fetch() {
    for mut script in warm_nodes(10) {
        let key = script.rotate();
        script.verify(0, key);
        script.assert_responses(key, Accepted, 250 * MS);
        assert_eq!(script.requests(), 1 + 2);
        assert_eq!(script.verify(0, FIRST_KEY).outcome, UnknownKey { is_remembered: true });
        // Later, the old key is treated like any other unknown one.
        script.run(ABSENT_KID_TTL);
        for is_remembered in [false, true] {
            assert_eq!(script.verify(0, FIRST_KEY).outcome, UnknownKey { is_remembered });
        }
    }
}

#[test]
fn a_removed_key_is_noticed_at_the_scheduled_refresh() {
    for mut script in warm_nodes(10) {
        let key = script.rotate();
        script.run(SOFT_LIFETIME);
        assert_eq!(script.nodes_trusting(FIRST_KEY), 0);
        script.assert_all_trust(key);
        assert_eq!(script.requests(), 1 + 2);
    }
}

#[test]
fn one_response_without_a_key_does_not_remove_it() {
    for mut script in warm_nodes(10) {
        let key = script.publish();
        assert_eq!(script.verify(0, key).outcome, Accepted);
        script.play(PlanEvent::Lag(0, 1));
        script.run(SOFT_LIFETIME);
        assert_eq!(script.requests(), 2 + 2);
        script.assert_all_trust(key);
        script.play(PlanEvent::Lag(0, 2));
        script.run(SOFT_LIFETIME);
        assert_eq!(script.nodes_trusting(key), 0, "the second response confirms it");
    }
}

/// A fetch for an unknown `kid` bypasses all caches.
#[test]
fn a_cache_with_an_old_jwks_hides_no_new_key() {
    for mut script in warm_nodes(10) {
        script.play(PlanEvent::FreezeHttpCache(0));
        let key = script.publish();
        assert_eq!(script.verify(0, key).outcome, Accepted);
        // The scheduled refresh gets the cache's JWKS, and needs a second fetch.
        script.run(SOFT_LIFETIME);
        assert_eq!(script.requests(), 2 + 2);
        script.assert_all_trust(key);
    }
}

#[test]
fn a_down_issuer_is_called_rarely_and_used_once_it_returns() {
    for seed in seeds(10) {
        let mut script = Script::new(seed, 1, false);
        script.set_behavior(Behavior::Down);
        script.start([0]);
        for second in 0..300 {
            script.send_in(second * SECOND, 0, FIRST_KEY);
        }
        script.run(300 * SECOND);
        assert_eq!(
            script.assert_responses(FIRST_KEY, Unavailable, nanos(POLICY.deadline)),
            300
        );
        assert!((10..=100).contains(&script.requests()), "{}", script.requests());
        assert!(script.machine(0).is_breaker_open());
        script.set_behavior(Behavior::Healthy);
        script.run(nanos(POLICY.backoff_ceiling) + SECOND);
        script.assert_all_trust(FIRST_KEY);
    }
}

#[test]
fn keys_outlast_an_outage_exactly_until_their_trust_age() {
    for mut script in warm_nodes(60) {
        script.set_behavior(Behavior::Down);
        // The node counts from just before it sent the request.
        let end = script.world.log.requests[0].1 + nanos(POLICY.max_trust_age) - 2 * MS;
        while script.now() < end {
            script.run(SOFT_LIFETIME.min(end - script.now()));
            script.verify(0, FIRST_KEY);
        }
        script.assert_responses(FIRST_KEY, Accepted, 0);
        script.run(2 * MS);
        assert_eq!(script.verify(0, FIRST_KEY).outcome, Unavailable);
        assert!(script.requests() < 86_400 / 10, "{}", script.requests());
        script.set_behavior(Behavior::Healthy);
        script.run(nanos(POLICY.backoff_ceiling));
        assert_eq!(script.verify(0, FIRST_KEY).outcome, Accepted);
    }
}

#[test]
fn an_unstable_issuer_does_not_delay_known_keys() {
    for mut script in warm_nodes(10) {
        for second in 0..1_800 {
            script.send_in(second * SECOND, 0, FIRST_KEY);
            if second % 14 == 0 {
                let fault = PlanEvent::Fault(0, Behavior::Down, 7);
                script.world.after(second * SECOND, KeyEvent::Planned(fault));
            }
        }
        script.run(900 * SECOND);
        let key = script.publish();
        assert!(script.time_until_accepted(key, SECOND) <= 60 * SECOND);
        script.run(900 * SECOND);
        assert_eq!(script.assert_responses(FIRST_KEY, Accepted, 0), 1_800);
    }
}

/// Tokens of known keys do not wait at all.
#[test]
fn new_keys_wait_for_a_slow_issuer_until_the_deadline() {
    for mut script in warm_nodes(10) {
        script.set_behavior(Behavior::Slow);
        let key = script.publish();
        for n in 0..300 {
            script.send_in(n * 100 * MS, 0, FIRST_KEY);
        }
        script.verify(0, key);
        script.assert_responses(key, Unavailable, nanos(POLICY.deadline) + 5 * MS);
        script.run(40 * SECOND);
        assert_eq!(script.assert_responses(FIRST_KEY, Accepted, 0), 300);
        script.set_behavior(Behavior::Healthy);
        // The node has kept retrying: one attempt may still be running, and a backoff follows it.
        script.run(nanos(POLICY.deadline + POLICY.backoff_ceiling));
        assert_eq!(script.verify(0, key).outcome, Accepted);
    }
}

#[test]
fn a_wrong_content_type_is_not_retried_at_once() {
    for mut script in warm_nodes(10) {
        script.set_behavior(Behavior::Html);
        let key = script.publish();
        assert_eq!(script.verify(0, key).outcome, Unavailable);
        assert_eq!(script.requests(), 1 + 1);
        assert_eq!(script.verify(0, FIRST_KEY).outcome, Accepted);
        assert_eq!(script.verify(0, key).waited, 0);
    }
}

#[test]
fn not_modified_confirms_a_jwks_but_never_replaces_one() {
    for mut script in warm_nodes(10) {
        script.set_behavior(Behavior::NotModified);
        script.run(2 * nanos(POLICY.max_trust_age));
        script.verify(0, FIRST_KEY);
        script.assert_responses(FIRST_KEY, Accepted, 0);
        // After a restart, the node has no JWKS that could be unchanged.
        let restarted_at = script.now();
        script.start([0]);
        script.run(60 * SECOND);
        assert_eq!(script.verify(0, FIRST_KEY).outcome, Unavailable);
        assert!(script.requests_since(restarted_at) < 20);
    }
}

/// The issuer requests a minute, which is cut to the longest back-off.
#[test]
fn retry_after_is_respected() {
    for mut script in warm_nodes(10) {
        script.set_behavior(Behavior::RateLimited);
        let key = script.publish();
        assert_eq!(script.verify(0, key).outcome, Unavailable);
        let pause = nanos(POLICY.backoff_ceiling) - SECOND;
        script.flood(100 * MS, pause);
        script.run(pause);
        assert_eq!(script.requests(), 1 + 1);
        script.set_behavior(Behavior::Healthy);
        script.run(2 * SECOND);
        assert_eq!(script.verify(0, key).outcome, Accepted);
    }
}

#[test]
fn a_jump_of_the_wall_clock_changes_no_deadline() {
    let deadlines = |script: &Script| (script.machine(0).trusted_until(), script.machine(0).poll_timeout());
    for jump in [-86_400 * 365, -3_600, 3_600, 86_400 * 365] {
        for mut script in warm_nodes(10) {
            let before = deadlines(&script);
            script.play(PlanEvent::Clock(0, jump));
            script.run(500 * SECOND);
            assert_eq!(script.verify(0, FIRST_KEY).waited, 0);
            assert_eq!(deadlines(&script), before);
            let key = script.publish();
            assert_eq!(script.verify(0, key).outcome, Accepted);
        }
    }
}

/// Unknown `kid`s cannot use the reserve of the budget. An attacker who drains the rest must not delay a rotation for
/// long.
#[test]
fn a_flood_delays_a_new_key_by_one_period_at_most() {
    for mut script in warm_nodes(40) {
        let start = script.now();
        script.flood(3 * MS, 60 * SECOND);
        let wait = script.rng.between(15 * SECOND, 30 * SECOND);
        script.run(wait);
        let key = script.publish();
        let delay = script.time_until_accepted(key, 100 * MS);
        assert!(delay <= nanos(POLICY.unknown_kid_period) + 350 * MS, "{delay}");
        script.run(start + 60 * SECOND - script.now());
        let requests = script.requests_since(start);
        let budget = POLICY.unknown_kid_burst - POLICY.reserve + 6;
        assert!(requests <= budget as usize, "{requests} requests in a minute");
        script.verify(0, FIRST_KEY);
        script.assert_responses(FIRST_KEY, Accepted, 0);
    }
}

#[test]
fn trust_works_on_a_clock_that_has_just_started() {
    let mut script = Script::new(1, 1, false);
    script.run(100_000 * SECOND);
    script.start([0]);
    script.run(5 * SECOND);
    assert!(script.machine(0).trusted_until().as_nanos() > nanos(POLICY.max_trust_age) - 5 * SECOND);
}
