//! Many nodes with an issuer that is down, slow, or flooded with requests for unknown kids.

use super::cluster::warm_clusters;
use super::{FIRST_KEY, FOREVER_SECS, HOUR, NODES, SOFT_LIFETIME, Script, cache_id, seeds};
use crate::clock::{MS, SECOND};
use crate::issuers::Behavior;
use crate::issuers::callers::KeyOutcome::{Accepted, Unavailable};
use crate::issuers::limits::{POLICY, nanos};
use crate::issuers::plan::PlanEvent;

/// The most requests that a single node makes, in ten simulations, if its issuer is down for an hour.
fn max_requests_of_one_node() -> usize {
    let requests = (0..10).map(|seed| {
        let mut script = Script::warm(seed, 1, false);
        script.set_behavior(Behavior::Down);
        script.run(HOUR);
        script.requests()
    });
    requests.max().unwrap()
}

/// Clusters with and without Redis, whose issuer has this fault and whose L2 is empty.
fn clusters_with_empty_l2(behavior: Behavior) -> impl Iterator<Item = Script> {
    let clusters = warm_clusters(4, false).chain(warm_clusters(4, true));
    clusters.map(move |mut script| {
        script.set_behavior(behavior);
        script.play(PlanEvent::RedisEmptied);
        // Redis is writable again after this time.
        script.run(3 * SECOND);
        script
    })
}

/// The failure of another node counts like a node's own, so the whole cluster backs off together.
#[test]
fn a_cluster_calls_a_down_issuer_no_more_than_one_node() {
    let one = max_requests_of_one_node();
    for mut script in warm_clusters(10, true) {
        script.set_behavior(Behavior::Down);
        for second in 0..3_600 {
            script.send_in(second * SECOND, second as usize % NODES, FIRST_KEY);
        }
        script.run(HOUR);
        assert!(script.requests() <= one + one / 2, "{} and {one}", script.requests());
        assert_eq!(script.assert_responses(FIRST_KEY, Accepted, 0), 3_600);
        script.set_behavior(Behavior::Healthy);
        let key = script.publish();
        script.run(35 * SECOND);
        script.assert_all_trust(key);
    }
}

/// When the owners respond "retry later", the other nodes do not call the issuer themselves.
#[test]
fn without_redis_only_the_owners_call_a_down_issuer() {
    let one = max_requests_of_one_node();
    for mut script in warm_clusters(25, false) {
        script.set_behavior(Behavior::Down);
        script.run(HOUR);
        assert!(script.requests() <= 3 * one, "{} and {one}", script.requests());
        script.assert_all_trust(FIRST_KEY);
        script.set_behavior(Behavior::Healthy);
        let key = script.publish();
        script.run(90 * SECOND);
        script.assert_all_trust(key);
    }
}

/// Whichever members have it: those that are called first may be new as well.
#[test]
fn new_nodes_get_the_jwks_of_any_member_while_the_issuer_is_down() {
    for mut script in clusters_with_empty_l2(Behavior::Down) {
        let survivor = script.rng.index(NODES);
        script.start((0..NODES).filter(|node| *node != survivor));
        // A node that finds no one with a JWKS calls others after its back-off, of 30 s at most.
        script.run(40 * SECOND);
        script.assert_all_trust(FIRST_KEY);
    }
}

/// Members that hold a JWKS are found before a caller would give up on an issuer that does not respond.
#[test]
fn a_new_node_does_not_wait_for_an_issuer_that_hangs() {
    for mut script in clusters_with_empty_l2(Behavior::Slow) {
        script.restart_as_first_owner(0);
        script.verify(0, FIRST_KEY);
        script.assert_responses(FIRST_KEY, Accepted, SECOND);
    }
}

/// The announcement of a generation ends at some time. A node that starts later must not count from 1 again: no other
/// node would notice that it announces the removal of a key.
#[test]
fn a_key_is_removed_everywhere_by_a_node_that_heard_of_no_generation() {
    for mut script in warm_clusters(4, false) {
        let key = script.publish();
        script.verify(0, key);
        script.run(5 * SECOND);
        for node in 0..NODES {
            script.world.cache_mut(cache_id(node)).announced = (0, 0);
        }
        script.restart_as_first_owner(0);
        script.run(5 * SECOND);
        let key = script.rotate();
        script.verify(0, key);
        script.run(5 * SECOND);
        assert_eq!(script.nodes_trusting(FIRST_KEY), 0);
    }
}

/// The second owner is called too, since the first may be the only node that cannot reach the issuer.
#[test]
fn an_owner_that_cannot_reach_the_issuer_stops_no_refresh() {
    for mut script in warm_clusters(10, false) {
        let is_first = |node: &usize| script.world.owners_before(cache_id(*node)).is_empty();
        let first_owner = (0..NODES).find(is_first).unwrap();
        script.play(PlanEvent::CutOff(first_owner, FOREVER_SECS));
        let key = script.publish();
        let published_at = script.now();
        for node in (0..NODES).filter(|node| *node != first_owner) {
            script.send_in(3 * MS, node, key);
        }
        script.run(15 * SECOND);
        assert_eq!(script.assert_responses(key, Accepted, 15 * SECOND), NODES - 1);
        assert!(script.requests_since(published_at) <= 3, "{}", script.requests());
    }
}

#[test]
fn an_issuer_that_returns_gets_one_request() {
    for seed in seeds(10) {
        let mut script = Script::new(seed, NODES, true);
        script.set_behavior(Behavior::Down);
        script.start(0..NODES);
        for _ in 0..120 {
            script.send_everywhere(1, FIRST_KEY);
            script.run(SECOND);
        }
        script.assert_responses(FIRST_KEY, Unavailable, nanos(POLICY.deadline));
        let failed = script.requests();
        assert!(failed <= 40, "{failed}");
        script.set_behavior(Behavior::Healthy);
        // A node that read the last fetch record late waits for an eighth of it.
        script.run(nanos(POLICY.backoff_ceiling) / 8 * 9 + 2 * SECOND);
        script.assert_all_trust(FIRST_KEY);
        assert_eq!(script.requests(), failed + 1);
    }
}

/// No attempt lasts beyond the deadline of the refresh, and tokens of known keys do not wait at all.
#[test]
fn a_slow_issuer_delays_only_new_keys() {
    for mut script in warm_clusters(25, true) {
        script.set_behavior(Behavior::Slow);
        let key = script.publish();
        script.send_everywhere(4, key);
        for n in 0..600 {
            script.send_in(n * 100 * MS, n as usize % NODES, FIRST_KEY);
        }
        script.run(60 * SECOND);
        script.assert_responses(FIRST_KEY, Accepted, 0);
        script.assert_responses(key, Unavailable, nanos(POLICY.deadline) + 2 * SECOND);
        assert!(script.requests() <= 1 + 8, "{}", script.requests());
    }
}

/// A fetch for an unknown `kid` uses the budget even if it got no lock. A real new key is still found in time.
#[test]
fn a_flood_of_unknown_kids_stays_within_the_clusters_budget() {
    for mut script in warm_clusters(10, true) {
        let start = script.now();
        script.flood(10 * MS, 120 * SECOND);
        let wait = script.rng.between(30 * SECOND, 60 * SECOND);
        script.run(wait);
        let key = script.publish();
        let delay = script.time_until_accepted(key, 100 * MS);
        assert!(delay <= nanos(POLICY.unknown_kid_period) + 2 * SECOND, "{delay}");
        script.run(start + 120 * SECOND - script.now());
        let requests = script.requests_since(start);
        let budget = 2 * POLICY.unknown_kid_burst + 12;
        assert!(requests <= budget as usize, "{requests} requests in two minutes");
        script.assert_all_trust(key);
    }
}

#[test]
fn without_redis_a_flood_stays_within_the_owners_budgets() {
    for mut script in warm_clusters(25, false) {
        let start = script.now();
        script.flood(10 * MS, 60 * SECOND);
        script.run(60 * SECOND);
        let requests = script.requests_since(start);
        let budget = POLICY.unknown_kid_burst - POLICY.reserve + 6;
        assert!(requests <= 3 * budget as usize, "{requests} requests in a minute");
    }
}

/// Only a fetch that began after the caller came, and that bypassed all caches, can show that a key does not exist.
#[test]
fn an_outdated_cache_does_not_hide_a_new_key() {
    for mut script in warm_clusters(4, true) {
        script.play(PlanEvent::FreezeHttpCache(0));
        let key = script.publish();
        // Tokens with the new key arrive during refreshes of the old JWKS.
        let wait = script.rng.between(530 * SECOND, SOFT_LIFETIME);
        script.run(wait);
        for node in 0..NODES {
            let wait = script.rng.below(2 * SECOND);
            let forged = script.forge();
            script.send_in(wait, node, key);
            script.send_in(wait, node, forged);
        }
        script.run(30 * SECOND);
        script.assert_responses(key, Accepted, 30 * SECOND);
    }
}

/// Other nodes may take a fetch under a lock as proof, so none of them may be served by an outdated cache.
#[test]
fn a_scheduled_fetch_bypasses_caches_under_a_lock() {
    let behind_cache = |seed| {
        let mut script = Script::warm(seed, NODES, true);
        script.play(PlanEvent::FreezeHttpCache(0));
        (script.publish(), script)
    };
    for seed in seeds(4) {
        // A first simulation without tokens shows when the refresh is sent. Until the token arrives, the second one is
        // identical.
        let (_, mut script) = behind_cache(seed);
        let holder = script.run_until_request();
        let sent_at = script.now();
        let (key, mut script) = behind_cache(seed);
        let node = (holder + 1 + script.rng.index(NODES - 1)) % NODES;
        // The token's node reads L2 just before the other one has its lock, and tries to take the lock just after.
        let wait = sent_at - script.now() - script.rng.between(MS, 5 * MS);
        script.send_in(wait, node, key);
        script.run(SOFT_LIFETIME);
        script.assert_responses(key, Accepted, SOFT_LIFETIME);
    }
}
