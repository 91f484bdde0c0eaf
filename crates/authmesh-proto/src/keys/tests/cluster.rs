//! Many nodes: one fetch per event, with every seed.

use std::format;

use super::idp::Behavior;
use super::world::{CallerResult, World};
use super::{ms, secs};
use crate::keys::KeyPolicy;

pub(super) const P: KeyPolicy = KeyPolicy::DEFAULT;
pub(super) const NODES: usize = 64;
const CALLERS: usize = 64;

/// The seeds of a test: a share of the requested number.
pub(super) fn seeds(share: u64) -> core::ops::Range<u64> {
    let asked = std::env::var("AUTHMESH_KEY_SEEDS").ok();
    let seeds = asked.and_then(|seeds| seeds.parse().ok()).unwrap_or(200);
    0..(seeds / share).max(1)
}

/// A cluster five seconds after its start.
pub(super) fn started(seed: u64, has_l2: bool) -> World {
    let mut world = World::new(seed, NODES, P);
    world.l2.exists = has_l2;
    world.start();
    world.run(secs(5));
    world
}

/// A cluster in which every node has the issuer's first JWKS.
pub(super) fn warm(seed: u64) -> World {
    let world = started(seed, true);
    assert_eq!(world.idp.requests(), 1, "seed {seed}");
    world.assert_all_hold("k1");
    world
}

/// All other nodes wait for the one that has the lock.
#[test]
fn a_cold_start_causes_one_fetch() {
    for seed in seeds(4) {
        let mut world = World::new(seed, NODES, P);
        world.start();
        world.call_everywhere(CALLERS, "k1");
        world.run(secs(3));
        assert_eq!(world.idp.requests(), 1, "seed {seed}");
        assert_eq!(world.count_of(CallerResult::Served), NODES * CALLERS, "seed {seed}");
        let longest = world.outcomes.iter().map(super::world::Outcome::waited).max();
        assert!(longest < Some(ms(300)), "seed {seed}: {longest:?}");
        // For an hour the whole cluster makes one fetch per lifetime.
        world.run(secs(3_600));
        let asked = world.idp.requests();
        assert!((6..=8).contains(&asked), "seed {seed}: {asked} requests in an hour");
        world.assert_sound();
    }
}

#[test]
fn each_long_lifetime_causes_one_fetch() {
    for seed in seeds(10) {
        let mut world = World::new(seed, NODES, P);
        world.idp.max_age = Some(secs(3_600));
        world.start();
        world.run(secs(4 * 3_600 + 1_800));
        let asked = world.idp.requests();
        assert!((5..=6).contains(&asked), "seed {seed}: {asked} requests in 4.5 h");
    }
}

#[test]
fn a_rotation_causes_one_fetch_and_old_keys_do_not_wait() {
    for seed in seeds(4) {
        let mut world = warm(seed);
        world.publish("k2");
        let before = world.now;
        world.call_everywhere(CALLERS / 2, "k1");
        world.call_everywhere(CALLERS, "k2");
        world.call_everywhere(CALLERS / 2, "k1");
        world.run(secs(5));
        assert_eq!(world.idp.requests_since(before), 1, "seed {seed}");
        for outcome in &world.outcomes {
            assert_eq!(outcome.reply, CallerResult::Served, "seed {seed}: {outcome:?}");
            let longest = if outcome.kid == "k1" { ms(0) } else { ms(350) };
            assert!(outcome.waited() <= longest, "seed {seed}: {outcome:?}");
        }
        world.assert_all_hold("k2");
        world.assert_sound();
    }
}

#[test]
fn a_fetch_whose_node_dies_is_repeated_after_the_lock() {
    for seed in seeds(4) {
        let mut world = warm(seed);
        world.publish("k2");
        let before = world.now;
        world.call_everywhere(CALLERS, "k2");
        let until = before.plus(secs(5));
        assert!(
            world.run_while(until, |world| world.idp.requests_since(before) == 0),
            "seed {seed}"
        );
        let (holder, died) = (world.idp.received.last().unwrap().node, world.now);
        assert_eq!(world.holder(), Some(holder), "seed {seed}");
        world.kill(holder);
        world.run(secs(5));
        assert_eq!(world.idp.requests_since(before), 2, "seed {seed}");
        let gap = world.idp.received.last().unwrap().at.since(died);
        assert!(gap > ms(300) && gap < ms(1_200), "seed {seed}: {gap:?}");
        for outcome in &world.outcomes {
            assert_eq!(outcome.reply, CallerResult::Served, "seed {seed}: {outcome:?}");
            assert!(outcome.waited() < ms(1_500), "seed {seed}: {outcome:?}");
        }
        world.assert_all_hold("k2");
    }
}

/// A fetch record proves something only if its lock was taken after the refresh first read L2.
#[test]
fn a_stalled_node_replaces_no_newer_jwks() {
    for seed in seeds(4) {
        let mut world = warm(seed);
        world.publish("k2");
        let before = world.now;
        world.call_everywhere(8, "k2");
        let until = before.plus(secs(5));
        world.run_while(until, |world| world.idp.requests_since(before) == 0);
        let holder = world.idp.received.last().unwrap().node;
        // It stalls at some moment before the end of its refresh. Meanwhile the others see another rotation.
        let wait = world.rng.between(ms(0), ms(150));
        world.run(wait);
        let stall = world.rng.between(ms(1_500), secs(20));
        world.nodes[holder].stalled_until = world.now.plus(stall);
        world.run(ms(1_400));
        world.publish("k3");
        let asked = world.now;
        for node in (0..NODES).filter(|node| *node != holder) {
            world.call_in(ms(1), node, "k3");
        }
        world.run(secs(25));
        let shared = world.shared().unwrap();
        assert!(
            core::str::from_utf8(&shared.document).unwrap().contains("k3"),
            "seed {seed}: {shared:?}"
        );
        world.assert_all_hold("k3");
        world.assert_all_hold("k2");
        let after = world
            .outcomes
            .iter()
            .filter(|outcome| outcome.since > asked && outcome.node != holder);
        assert!(
            after.clone().all(|outcome| outcome.reply == CallerResult::Served),
            "seed {seed}"
        );
        let requests = world.idp.requests_since(before);
        assert!(requests <= 5, "seed {seed}: {requests}");
        world.assert_sound();
    }
}

#[test]
fn without_redis_only_the_owners_finish_a_refresh() {
    for seed in seeds(2) {
        let mut world = warm(seed);
        world.publish("k2");
        let before = world.now;
        world.call_everywhere(8, "k2");
        let moment = world.rng.between(ms(0), ms(200));
        world.run(moment);
        world.l2.up = false;
        world.run(secs(10));
        let requests = world.idp.requests_since(before);
        assert!(
            (1..=3).contains(&requests),
            "seed {seed}: {requests}, cut after {moment:?}"
        );
        for outcome in &world.outcomes {
            assert_eq!(outcome.reply, CallerResult::Served, "seed {seed}: {outcome:?}");
            assert!(outcome.waited() < secs(2), "seed {seed}: {outcome:?}");
        }
        world.assert_all_hold("k2");
    }
}

#[test]
fn without_redis_only_the_owners_fetch() {
    for seed in seeds(4) {
        let mut world = started(seed, false);
        assert!(world.idp.requests() <= 3, "seed {seed}: {}", world.idp.requests());
        world.publish("k2");
        let before = world.now;
        world.call_everywhere(CALLERS, "k2");
        world.run(secs(10));
        let requests = world.idp.requests_since(before);
        assert!((1..=3).contains(&requests), "seed {seed}: {requests}");
        assert_eq!(world.count_of(CallerResult::Served), NODES * CALLERS, "seed {seed}");
        let before = world.now;
        world.run(secs(3_600));
        let requests = world.idp.requests_since(before);
        assert!(requests <= 3 * 8, "seed {seed}: {requests} in an hour");
        world.assert_all_hold("k2");
    }
}

/// A JWKS from L2 may be used at once, but one node has to ask the issuer whether it is still current.
#[test]
fn a_restarted_fleet_confirms_the_jwks_once_in_a_minute() {
    for seed in seeds(4) {
        let mut world = warm(seed);
        world.keeps_announced = seed % 2 == 0;
        world.run(secs(300));
        for node in 0..NODES {
            world.restart(node);
        }
        let again = world.now;
        world.call_everywhere(CALLERS, "k1");
        world.run(ms(500));
        assert_eq!(world.count_of(CallerResult::Served), NODES * CALLERS, "seed {seed}");
        let early = world.idp.requests_since(again);
        assert!(early <= 1, "seed {seed}: {early} requests while 64 nodes started");
        world.run(secs(59));
        assert_eq!(world.idp.requests_since(again), 1, "seed {seed}");
        world.run(secs(60));
        assert_eq!(world.idp.requests_since(again), 1, "seed {seed}");
    }
}

/// The age of a JWKS counts from its fetch, even if that was before the node's clock began.
#[test]
fn restarts_do_not_prolong_the_trust_age() {
    for seed in seeds(150) {
        let mut world = warm(seed);
        let first = world.idp.received[0].at;
        world.idp.behavior = Behavior::Down;
        for hour in 1..=24 {
            world.run(first.plus(secs(3_600 * hour - 60)).since(world.now));
            for node in 0..NODES {
                world.restart(node);
            }
            world.run(secs(2));
            for node in &world.nodes {
                assert!(node.trusts(world.now, "k1"), "seed {seed}: hour {hour}");
            }
        }
        world.run(first.plus(P.max_trust_age).since(world.now) + secs(2));
        for node in &world.nodes {
            assert!(!node.is_trusted(world.now), "seed {seed}: node {}", node.number);
        }
        assert_eq!(
            world.call_and_wait(0, "k1").reply,
            CallerResult::Unavailable,
            "seed {seed}"
        );
    }
}

#[test]
fn an_older_jwks_written_to_l2_is_not_used() {
    for seed in seeds(4) {
        let mut world = warm(seed);
        let old = world.shared();
        world.publish("k2");
        world.idp.withdraw("k1");
        world.call_and_wait(3, "k2");
        world.run(secs(5));
        for node in &world.nodes {
            assert!(
                node.trusts(world.now, "k2") && !node.trusts(world.now, "k1"),
                "seed {seed}"
            );
        }
        world.l2.empty();
        world.l2.put(old);
        // Half of the nodes keep running, and the others restart and know the announced generation.
        for node in 0..NODES / 2 {
            world.restart(node);
        }
        let before = world.now;
        for _ in 0..700 {
            world.run(secs(1));
            for node in &world.nodes {
                assert!(
                    !node.trusts(world.now, "k1"),
                    "seed {seed}: node {} used the old set",
                    node.number
                );
            }
        }
        world.assert_all_hold("k2");
        let requests = world.idp.requests_since(before);
        assert!(requests <= 3, "seed {seed}: {requests}");
    }
}

/// One server may have responded with an old JWKS, so the second fetch bypasses all caches.
#[test]
fn a_key_is_removed_everywhere_after_a_second_fetch() {
    for seed in seeds(4) {
        let mut world = warm(seed);
        world.publish("k2");
        world.call_and_wait(0, "k2");
        world.run(secs(5));
        // One server of the issuer responds once without the key.
        world.idp.serve_stale(&["k1"], 1);
        world.run(P.soft_lifetime);
        world.assert_all_hold("k2");
        // The issuer removes the key.
        world.idp.withdraw("k2");
        let until = world.now.plus(P.soft_lifetime + secs(1));
        world.run_while(until, |world| {
            world.nodes.iter().all(|node| node.trusts(world.now, "k2"))
        });
        world.run(ms(1_000));
        for node in &world.nodes {
            assert!(!node.trusts(world.now, "k2"), "seed {seed}: node {}", node.number);
            assert!(node.trusts(world.now, "k1"), "seed {seed}: node {}", node.number);
        }
    }
}

/// A fetch record is left only if the JWKS was stored. Beside an older JWKS it would prove that a new key does not
/// exist.
#[test]
fn a_jwks_that_l2_cannot_store_proves_nothing() {
    for seed in seeds(25) {
        let mut world = warm(seed);
        world.l2.has_space = false;
        world.publish("k2");
        for node in 0..NODES {
            world.call_in(ms(node as u64), node, "k2");
            world.call_in(ms(node as u64), node, &format!("garbage-{node}"));
        }
        world.run(secs(15));
        let wrong = world
            .outcomes
            .iter()
            .find(|outcome| outcome.kid == "k2" && matches!(outcome.reply, CallerResult::Unknown { .. }));
        assert!(wrong.is_none(), "seed {seed}: {wrong:?}");
        world.assert_sound();
    }
}
