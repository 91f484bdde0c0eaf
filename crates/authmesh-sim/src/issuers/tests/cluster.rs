//! Many nodes: one fetch per event, with every seed.

use core::cell::Cell;
use core::time::Duration;

use super::{FIRST_KEY, FOREVER_SECS, HOUR, NODES, SOFT_LIFETIME, Script, seeds};
use crate::clock::{MS, SECOND};
use crate::issuers::callers::KeyOutcome::{Accepted, Unavailable, UnknownKey};
use crate::issuers::limits::{ABSENT_KID_TTL, POLICY, nanos};
use crate::issuers::plan::PlanEvent;
use crate::issuers::{Behavior, MAX_LOCK_POLL};

/// How many tokens arrive at each node at once.
const TOKENS: usize = 64;

pub(super) fn warm_clusters(share: u64, has_redis: bool) -> impl Iterator<Item = Script> {
    seeds(share).map(move |seed| Script::warm(seed, NODES, has_redis))
}

/// All other nodes wait for the one that has the lock.
#[test]
fn a_cold_start_causes_one_fetch() {
    for seed in seeds(4) {
        let mut script = Script::new(seed, NODES, true);
        script.start(0..NODES);
        script.send_everywhere(TOKENS, FIRST_KEY);
        script.run(3 * SECOND);
        assert_eq!(script.requests(), 1);
        let accepted = script.assert_responses(FIRST_KEY, Accepted, 275 * MS + MAX_LOCK_POLL);
        assert_eq!(accepted, NODES * TOKENS);
        // The whole cluster makes one fetch per lifetime.
        script.run(HOUR);
        assert!((6..=8).contains(&script.requests()), "{}", script.requests());
    }
}

#[test]
fn each_long_lifetime_causes_one_fetch() {
    for seed in seeds(10) {
        let mut script = Script::new(seed, NODES, true);
        script.world.issuers[0].max_age = Some(Duration::from_secs(3_600));
        script.start(0..NODES);
        script.run(4 * HOUR + HOUR / 2);
        assert!((5..=6).contains(&script.requests()), "{}", script.requests());
    }
}

#[test]
fn a_rotation_causes_one_fetch_and_old_keys_do_not_wait() {
    for mut script in warm_clusters(4, true) {
        let key = script.publish();
        script.send_everywhere(TOKENS, FIRST_KEY);
        script.send_everywhere(TOKENS, key);
        script.run(5 * SECOND);
        assert_eq!(script.requests(), 1 + 1);
        script.assert_responses(FIRST_KEY, Accepted, 0);
        script.assert_responses(key, Accepted, 325 * MS + MAX_LOCK_POLL);
        script.assert_all_trust(key);
    }
}

#[test]
fn a_fetch_whose_node_dies_is_repeated_after_the_lock() {
    for mut script in warm_clusters(4, true) {
        let key = script.publish();
        script.send_everywhere(TOKENS, key);
        let holder = script.run_until_request();
        let died_at = script.now();
        script.play(PlanEvent::Restart(holder, FOREVER_SECS));
        script.run_until_request();
        let gap = script.now() - died_at;
        assert!((300 * MS..1_200 * MS).contains(&gap), "{gap}");
        script.run(5 * SECOND);
        assert_eq!(script.requests(), 1 + 2);
        script.assert_responses(key, Accepted, 1_475 * MS + MAX_LOCK_POLL);
        script.assert_all_trust(key);
    }
}

#[test]
fn a_stalled_node_replaces_no_newer_jwks() {
    for mut script in warm_clusters(4, true) {
        let second_key = script.publish();
        script.send_everywhere(8, second_key);
        let holder = script.run_until_request();
        // It stalls at some moment before the end of its refresh. Meanwhile the others see another rotation.
        let wait = script.rng.below(150 * MS);
        let stall_secs = script.rng.between(2, 20);
        script.run(wait);
        script.play(PlanEvent::Stall(holder, stall_secs));
        script.run(1_400 * MS);
        let third_key = script.publish();
        for node in (0..NODES).filter(|node| *node != holder) {
            script.send_in(MS, node, third_key);
        }
        let newest = Cell::new(0);
        let has_older_jwks = |script: &Script| {
            let (jwks, ..) = script.world.l2[0].jwks.as_ref().unwrap();
            newest.replace(jwks.sent) > jwks.sent
        };
        assert!(!script.run_until(25 * SECOND, has_older_jwks));
        script.assert_all_trust(second_key);
        script.assert_all_trust(third_key);
        script.assert_responses(third_key, Accepted, nanos(POLICY.deadline));
        assert!(script.requests() <= 1 + 5, "{}", script.requests());
    }
}

#[test]
fn only_the_owners_finish_a_refresh_that_redis_stops_responding_to() {
    for fault in [PlanEvent::RedisDown(FOREVER_SECS), PlanEvent::RepliesLost(FOREVER_SECS)] {
        for mut script in warm_clusters(4, true) {
            let key = script.publish();
            script.send_everywhere(8, key);
            let wait = script.rng.below(200 * MS);
            script.run(wait);
            script.play(fault);
            script.run(10 * SECOND);
            assert!(script.requests() <= 1 + 3, "{} after {fault:?}", script.requests());
            assert_eq!(script.assert_responses(key, Accepted, 2 * SECOND), NODES * 8);
            script.assert_all_trust(key);
        }
    }
}

#[test]
fn without_redis_only_the_owners_fetch() {
    for mut script in warm_clusters(4, false) {
        let key = script.publish();
        let published_at = script.now();
        script.send_everywhere(TOKENS, key);
        script.run(10 * SECOND);
        assert!(script.requests_since(published_at) <= 3, "{}", script.requests());
        assert_eq!(script.assert_responses(key, Accepted, 10 * SECOND), NODES * TOKENS);
        let start = script.now();
        script.run(HOUR);
        assert!(script.requests_since(start) <= 3 * 8, "{}", script.requests());
        script.assert_all_trust(key);
    }
}

/// A JWKS from L2 may be used at once, but one node has to check with the issuer that it is still current.
#[test]
fn a_restarted_fleet_confirms_the_jwks_once_in_a_minute() {
    for mut script in warm_clusters(4, true) {
        script.run(300 * SECOND);
        script.start(0..NODES);
        script.send_everywhere(TOKENS, FIRST_KEY);
        script.run(500 * MS);
        assert_eq!(script.assert_responses(FIRST_KEY, Accepted, 500 * MS), NODES * TOKENS);
        for seconds in [59, 60] {
            script.run(seconds * SECOND);
            assert_eq!(script.requests(), 1 + 1);
        }
    }
}

/// The age of a JWKS counts from its fetch, even if that was before the node's clock began.
#[test]
fn restarts_do_not_prolong_the_trust_age() {
    for mut script in warm_clusters(150, true) {
        script.set_behavior(Behavior::Down);
        for hour in 1..=24 {
            script.run(hour * HOUR - 60 * SECOND - script.now());
            script.start(0..NODES);
            script.run(2 * SECOND);
            script.assert_all_trust(FIRST_KEY);
        }
        script.run(nanos(POLICY.max_trust_age) + 2 * SECOND - script.now());
        assert_eq!(script.nodes_trusting(FIRST_KEY), 0);
        assert_eq!(script.verify(0, FIRST_KEY).outcome, Unavailable);
    }
}

#[test]
fn an_older_jwks_written_to_l2_is_not_used() {
    for mut script in warm_clusters(4, true) {
        script.play(PlanEvent::Backup);
        let key = script.rotate();
        script.verify(3, key);
        script.run(5 * SECOND);
        script.assert_all_trust(key);
        // A token of the withdrawn key makes a node look for it in L2, once the negative cache has forgotten it.
        script.run(ABSENT_KID_TTL);
        script.play(PlanEvent::Restored);
        assert_eq!(script.verify(0, FIRST_KEY).outcome, UnknownKey { is_remembered: false });
        script.run(SECOND);
        script.play(PlanEvent::Restored);
        let restored_at = script.now();
        script.start(0..NODES / 2);
        for _ in 0..700 {
            script.run(SECOND);
            assert_eq!(script.nodes_trusting(FIRST_KEY), 0);
        }
        script.assert_all_trust(key);
        assert!(script.requests_since(restored_at) <= 3, "{}", script.requests());
    }
}

/// One server may have responded with an old JWKS, so the second fetch bypasses all caches.
#[test]
fn a_key_is_removed_everywhere_after_a_second_fetch() {
    for mut script in warm_clusters(4, true) {
        let key = script.publish();
        script.verify(0, key);
        script.run(5 * SECOND);
        script.play(PlanEvent::Lag(0, 1));
        script.run(SOFT_LIFETIME);
        script.assert_all_trust(key);
        // The first key still signs, so this withdraws the new one.
        script.play(PlanEvent::Withdraw(0));
        script.run_until_request();
        script.run(1_250 * MS);
        assert_eq!(script.nodes_trusting(key), 0);
        script.assert_all_trust(FIRST_KEY);
    }
}

/// A fetch record is left only if the JWKS was stored. Beside an older JWKS it would prove that a new key does not
/// exist.
#[test]
fn a_jwks_that_l2_cannot_store_proves_nothing() {
    for mut script in warm_clusters(25, true) {
        script.play(PlanEvent::RedisFull(FOREVER_SECS));
        let key = script.publish();
        script.send_everywhere(1, key);
        for node in 0..NODES {
            let forged = script.forge();
            script.send_in(node as u64 * MS, node, forged);
        }
        script.run(15 * SECOND);
        let responses = script.responses().iter().filter(|response| response.key == key);
        let rejected = responses.filter(|response| matches!(response.outcome, UnknownKey { .. }));
        assert_eq!(rejected.count(), 0);
        assert!(script.nodes_trusting(key) > 0);
    }
}
