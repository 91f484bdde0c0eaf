//! Many nodes with an issuer that is down, slow, or flooded with requests for unknown kids.

use std::format;

use super::cluster::{NODES, P, seeds, started, warm};
use super::idp::Behavior;
use super::single::{assert_old_key_never_waited, warm_alone};
use super::world::{CallerResult, World};
use super::{ms, secs};

/// The most requests that a single node makes, in ten runs, if its issuer is down for an hour.
fn most_of_one_node(seed: u64) -> usize {
    let requests = (0..10).map(|run| {
        let mut world = warm_alone(seed * 10 + run);
        world.idp.behavior = Behavior::Down;
        world.run(secs(3_600));
        world.idp.requests()
    });
    requests.max().unwrap_or(0)
}

/// The failure of another node counts like a node's own, so the whole cluster backs off together.
#[test]
fn a_cluster_calls_a_down_issuer_no_more_than_one_node() {
    for seed in seeds(10) {
        let one = most_of_one_node(seed);
        let mut world = warm(seed);
        world.idp.behavior = Behavior::Down;
        for second in 0..3_600 {
            world.call_in(secs(second), second as usize % NODES, "k1");
        }
        world.run(secs(3_600));
        let all = world.idp.requests();
        assert!(
            all <= one + one / 2,
            "seed {seed}: {all} requests of all nodes, {one} of a single one"
        );
        assert_eq!(
            world.count_of(CallerResult::Served),
            3_600,
            "seed {seed}: all nodes keep using their set"
        );
        assert_old_key_never_waited(&world);
        world.idp.behavior = Behavior::Healthy;
        world.publish("k2");
        world.run(secs(35));
        world.assert_all_hold("k2");
    }
}

/// When the owners respond "retry later", the other nodes do not ask the issuer themselves.
#[test]
fn without_redis_only_the_owners_ask_a_down_issuer() {
    for seed in seeds(25) {
        let one = most_of_one_node(seed);
        let mut world = started(seed, false);
        world.idp.behavior = Behavior::Down;
        world.run(secs(3_600));
        let all = world.idp.requests();
        assert!(
            all <= 3 * one,
            "seed {seed}: {all} requests of all nodes, {one} of a single one"
        );
        world.assert_all_hold("k1");
        world.idp.behavior = Behavior::Healthy;
        world.publish("k2");
        world.run(secs(90));
        world.assert_all_hold("k2");
    }
}

/// Whichever members have it: those that are asked first may be new as well.
#[test]
fn new_nodes_get_the_jwks_of_any_member_while_the_issuer_is_down() {
    for (seed, has_l2) in seeds(4).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut world = started(seed, has_l2);
        world.idp.behavior = Behavior::Down;
        world.l2.empty();
        let stays = world.rng.below(NODES);
        for node in (0..NODES).filter(|node| *node != stays) {
            world.restart(node);
        }
        // A node that finds no one with a JWKS asks others after its back-off, of 30 s at most.
        world.run(secs(40));
        world.assert_all_hold("k1");
    }
}

/// Members that hold a JWKS are found before a caller would give up on an issuer that does not respond.
#[test]
fn a_new_node_does_not_wait_for_an_issuer_that_hangs() {
    for (seed, has_l2) in seeds(4).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut world = started(seed, has_l2);
        world.idp.behavior = Behavior::Slow;
        world.l2.empty();
        let new = world.owner();
        world.restart(new);
        let outcome = world.call_and_wait(new, "k1");
        assert_eq!(outcome.reply, CallerResult::Served, "seed {seed}");
        assert!(outcome.waited() < secs(1), "seed {seed}: {outcome:?}");
    }
}

/// The announcement of a generation ends at some time. A node that starts later must not count from 1 again: no other
/// node would notice that it announces the removal of a key.
#[test]
fn a_key_is_removed_everywhere_by_a_node_that_heard_of_no_generation() {
    for seed in seeds(4) {
        let mut world = World::new(seed, NODES, P);
        world.l2.exists = false;
        world.keeps_announced = false;
        world.start();
        world.run(secs(5));
        world.publish("k2");
        world.call_and_wait(0, "k2");
        world.run(secs(5));
        let new = world.owner();
        world.restart(new);
        world.run(secs(5));
        world.publish("k3");
        world.idp.withdraw("k1");
        world.call_and_wait(new, "k3");
        world.run(secs(5));
        for node in &world.nodes {
            assert!(!node.trusts(world.now, "k1"), "seed {seed}: node {}", node.number);
        }
    }
}

/// The second owner is asked too, since the first may be the only node that cannot reach the issuer.
#[test]
fn an_owner_that_cannot_reach_the_issuer_stops_no_refresh() {
    for seed in seeds(10) {
        let mut world = started(seed, false);
        let first = world.owner();
        world.nodes[first].reaches_idp = false;
        world.publish("k2");
        let before = world.now;
        for node in (0..NODES).filter(|node| *node != first) {
            world.call_in(ms(3), node, "k2");
        }
        world.run(secs(15));
        assert_eq!(world.count_of(CallerResult::Served), NODES - 1, "seed {seed}");
        let requests = world.idp.requests_since(before);
        assert!(requests <= 3, "seed {seed}: {requests}");
    }
}

#[test]
fn an_issuer_that_returns_gets_one_request() {
    for seed in seeds(10) {
        let mut world = World::new(seed, NODES, P);
        world.idp.behavior = Behavior::Down;
        world.start();
        for _ in 0..120 {
            world.call_everywhere(1, "k1");
            world.run(secs(1));
        }
        assert_eq!(
            world.count_of(CallerResult::Unavailable),
            world.outcomes.len(),
            "seed {seed}"
        );
        let tried = world.idp.requests();
        assert!(tried <= 40, "seed {seed}: {tried}");
        world.idp.behavior = Behavior::Healthy;
        // A node that read the last fetch record late waits for an eighth of it.
        world.run(P.backoff_ceiling / 8 * 9 + secs(2));
        world.assert_all_hold("k1");
        let good = world.idp.requests() - tried;
        assert_eq!(good, 1, "seed {seed}");
    }
}

/// No attempt lasts beyond the deadline of the refresh, and tokens of known keys do not wait at all.
#[test]
fn a_slow_issuer_delays_only_new_keys() {
    for seed in seeds(25) {
        let mut world = warm(seed);
        world.idp.behavior = Behavior::Slow;
        world.publish("k2");
        world.call_everywhere(4, "k2");
        for n in 0..600 {
            world.call_in(ms(100 * n), n as usize % NODES, "k1");
        }
        world.run(secs(60));
        assert_old_key_never_waited(&world);
        let new = world.outcomes.iter().filter(|outcome| outcome.kid == "k2");
        for outcome in new {
            assert_eq!(outcome.reply, CallerResult::Unavailable, "seed {seed}: {outcome:?}");
            assert!(outcome.waited() <= P.deadline + secs(2), "seed {seed}: {outcome:?}");
        }
        let asked = world.idp.requests();
        assert!(asked <= 1 + 8, "seed {seed}: {asked} requests");
    }
}

/// A fetch for an unknown `kid` uses the budget even if it got no lock. A real new key is still found in time.
#[test]
fn a_flood_of_unknown_kids_stays_within_the_clusters_budget() {
    for seed in seeds(10) {
        let mut world = warm(seed);
        let begin = world.now;
        for n in 0..12_000_u64 {
            let node = world.rng.below(NODES);
            let kid = format!("{:016x}", world.rng.next());
            world.call_in(ms(n * 10), node, &kid);
        }
        let rotation = world.rng.between(secs(30), secs(60));
        world.run(rotation);
        world.publish("real");
        let published = world.now;
        let mut node = 0;
        loop {
            let outcome = world.call_and_wait(node, "real");
            assert!(
                !matches!(outcome.reply, CallerResult::Unknown { .. }),
                "seed {seed}: {outcome:?}"
            );
            if outcome.reply == CallerResult::Served {
                break;
            }
            node = (node + 1) % NODES;
            world.run(ms(100));
        }
        let took = world.now.since(published);
        assert!(took <= P.unknown_kid_period + secs(2), "seed {seed}: {took:?}");
        world.run(secs(120).saturating_sub(world.now.since(begin)));
        let asked = world.idp.requests_since(begin);
        let budget = 2 * (P.unknown_kid_burst as usize) + 12;
        assert!(asked <= budget, "seed {seed}: {asked} requests in two minutes");
        world.assert_all_hold("real");
        world.assert_sound();
    }
}

#[test]
fn without_redis_a_flood_stays_within_the_owners_budgets() {
    for seed in seeds(25) {
        let mut world = started(seed, false);
        let begin = world.now;
        for n in 0..6_000_u64 {
            let node = world.rng.below(NODES);
            let kid = format!("{:016x}", world.rng.next());
            world.call_in(ms(n * 10), node, &kid);
        }
        world.run(secs(60));
        let asked = world.idp.requests_since(begin);
        let each = (P.unknown_kid_burst - P.reserve) as usize + 6;
        assert!(asked <= 3 * each, "seed {seed}: {asked} requests in a minute");
        world.assert_sound();
    }
}

/// Only a fetch that began after the caller came, and that bypassed all caches, can show that a key does not exist.
#[test]
fn an_outdated_cache_does_not_hide_a_new_key() {
    for seed in seeds(4) {
        let mut world = started(seed, true);
        let until = world.now.plus(secs(3_600));
        world.idp.freeze_edge(until);
        world.publish("k2");
        // Tokens with the new key arrive during refreshes of the old JWKS.
        let due = world.rng.between(secs(530), secs(600));
        world.run(due);
        for node in 0..NODES {
            let wait = world.rng.between(ms(0), secs(2));
            world.call_in(wait, node, "k2");
            world.call_in(wait, node, &format!("garbage-{node}"));
        }
        world.run(secs(30));
        let wrong = world
            .outcomes
            .iter()
            .find(|outcome| outcome.kid == "k2" && outcome.reply != CallerResult::Served);
        assert!(wrong.is_none(), "seed {seed}: {wrong:?}");
        world.assert_sound();
    }
}

/// Other nodes may take a fetch under a lock as proof, so none of them may be answered by an outdated cache.
#[test]
fn a_scheduled_fetch_bypasses_caches_under_a_lock() {
    let behind = |seed| {
        let mut world = warm(seed);
        world.idp.freeze_edge(crate::time::Moment::NEVER);
        world.publish("k2");
        world
    };
    for seed in seeds(4) {
        // A first run without callers shows when the refresh is sent. Until the caller arrives, the second run is
        // identical.
        let mut world = behind(seed);
        let until = world.now.plus(P.soft_lifetime);
        assert!(world.run_while(until, |world| world.idp.requests() < 2), "seed {seed}");
        let sent = world.now;
        let refreshing = world.idp.received[1].node;
        let mut world = behind(seed);
        let mut rng = world.rng_of_callers();
        let node = (refreshing + 1 + rng.below(NODES - 1)) % NODES;
        // The caller's node reads L2 just before the other one has its lock, and asks for a lock just after.
        let wait = sent.since(world.now).saturating_sub(rng.between(ms(1), ms(5)));
        world.call_in(wait, node, "k2");
        world.run(P.soft_lifetime);
        let wrong = world
            .outcomes
            .iter()
            .find(|outcome| outcome.reply != CallerResult::Served);
        assert!(wrong.is_none(), "seed {seed}: {wrong:?}");
    }
}
