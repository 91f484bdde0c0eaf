//! Controls: each test leaves out one rule, and the cluster must show a fault.

use super::cluster::{NODES, P, seeds, warm};
use super::idp::Behavior;
use super::world::{CallerResult, KeyRules, World};
use super::{ms, secs};

fn without(seed: u64, change: fn(&mut KeyRules)) -> World {
    let mut world = warm(seed);
    change(&mut world.rules);
    world
}

#[test]
fn control_without_the_lock_every_node_fetches() {
    for seed in seeds(25) {
        let mut world = without(seed, |rules| rules.lock = false);
        world.publish("k2");
        let before = world.now;
        world.call_everywhere(1, "k2");
        world.run(secs(5));
        assert!(world.idp.requests_since(before) > NODES / 2, "seed {seed}");
    }
}

#[test]
fn control_without_the_fetch_record_every_node_calls_a_down_issuer() {
    for seed in seeds(50) {
        let mut world = without(seed, |rules| rules.fetch_record = false);
        world.idp.behavior = Behavior::Down;
        world.run(secs(3_600));
        let all = world.idp.requests();
        assert!(all > 1_000, "seed {seed}: {all}");
    }
}

#[test]
fn control_without_proof_a_new_key_counts_as_unknown() {
    let refused = seeds(4).any(|seed| {
        let mut world = without(seed, |rules| rules.proof = false);
        // The fetch for an invented kid has already reached the issuer when the new key is published.
        world.idp.latency = (ms(100), ms(100));
        world.call_in(ms(0), 0, "garbage");
        world.run(ms(60));
        world.publish("k2");
        let outcome = world.call_and_wait(0, "k2");
        matches!(outcome.reply, CallerResult::Unknown { .. })
    });
    assert!(refused, "no seed shows a fault without the rule");
}

#[test]
fn control_without_the_second_fetch_one_response_removes_a_key() {
    let lost = seeds(25).any(|seed| {
        let mut world = without(seed, |rules| rules.second_fetch = false);
        world.publish("k2");
        world.call_and_wait(0, "k2");
        world.run(secs(5));
        world.idp.serve_stale(&["k1"], 1);
        world.run(P.soft_lifetime);
        world.nodes.iter().any(|node| !node.trusts(world.now, "k2"))
    });
    assert!(lost);
}

#[test]
fn control_without_the_generation_an_old_jwks_returns() {
    let back = seeds(25).any(|seed| {
        let mut world = without(seed, |rules| rules.generation = false);
        let old = world.shared();
        world.publish("k2");
        world.idp.withdraw("k1");
        world.call_and_wait(3, "k2");
        world.run(secs(5));
        world.l2.put(old);
        for node in 0..NODES {
            world.restart(node);
        }
        world.run(ms(100));
        world.nodes.iter().any(|node| node.trusts(world.now, "k1"))
    });
    assert!(back);
}
