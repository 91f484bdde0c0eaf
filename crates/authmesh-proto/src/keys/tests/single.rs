//! One node with a simulated issuer: the faults of an issuer.

use std::format;

use super::idp::Behavior;
use super::world::{CallerResult, Outcome, Rng, World};
use super::{at, ms, secs};
use crate::keys::KeyPolicy;
use crate::time::Moment;

const P: KeyPolicy = KeyPolicy::DEFAULT;
const SEEDS: u64 = 20;

/// A single node five seconds after its start.
pub(super) fn warm_alone(seed: u64) -> World {
    let mut world = World::alone(seed, P);
    world.start();
    world.run(secs(5));
    world
}

/// Every token of the issuer's first key was accepted without a wait.
#[track_caller]
pub(super) fn assert_old_key_never_waited(world: &World) {
    for outcome in world.outcomes.iter().filter(|outcome| outcome.kid == "k1") {
        assert_served_at_once(outcome, world.seed);
    }
}

#[track_caller]
fn assert_served_at_once(outcome: &Outcome, seed: u64) {
    let at_once = outcome.reply == CallerResult::Served && outcome.waited() == ms(0);
    assert!(at_once, "seed {seed}: {outcome:?}");
}

/// Runs a test for each seed, with a node that has the issuer's first JWKS.
fn each(test: impl Fn(&mut World)) {
    for seed in 0..SEEDS {
        let mut world = warm_alone(seed);
        assert_eq!(world.idp.requests(), 1, "seed {seed}");
        assert_eq!(world.call_and_wait(0, "k1").waited(), ms(0), "seed {seed}");
        test(&mut world);
        world.assert_sound();
    }
}

/// Tokens of the new key are accepted as soon as it is published, and not only when the old JWKS expires.
#[test]
fn a_rotation_causes_one_request_and_no_wait_for_old_keys() {
    each(|world| {
        world.publish("k2");
        let before = world.now;
        for n in 0..64 {
            world.call_in(ms(n), 0, "k2");
            world.call_in(ms(n), 0, "k1");
        }
        world.run(secs(20));
        let new = world.outcomes.iter().filter(|outcome| outcome.since >= before);
        for outcome in new {
            assert_eq!(outcome.reply, CallerResult::Served, "seed {}: {outcome:?}", world.seed);
            let longest = if outcome.kid == "k1" { ms(0) } else { ms(125) };
            assert!(outcome.waited() <= longest, "seed {}: {outcome:?}", world.seed);
        }
        assert_eq!(world.idp.requests_since(before), 1, "seed {}", world.seed);
    });
}

/// The second fetch bypasses all caches and confirms that the old key is gone.
#[test]
fn a_replaced_key_is_rejected_after_a_second_fetch() {
    each(|world| {
        world.publish("k2");
        world.idp.withdraw("k1");
        let before = world.now;
        let outcome = world.call_and_wait(0, "k2");
        assert_eq!(outcome.reply, CallerResult::Served);
        assert!(outcome.waited() <= ms(250), "{outcome:?}");
        assert_eq!(world.idp.requests_since(before), 2);
        assert!(!world.nodes[0].trusts(world.now, "k1"));
        // The old key is treated like any other unknown one.
        world.run(secs(2));
        assert_eq!(
            world.call_and_wait(0, "k1").reply,
            CallerResult::Unknown { remembered: false }
        );
        assert_eq!(
            world.call_and_wait(0, "k1").reply,
            CallerResult::Unknown { remembered: true }
        );
    });
}

/// A token of the new key causes that fetch at once. Without one, the scheduled refresh does.
#[test]
fn a_removed_key_is_noticed_at_the_next_fetch() {
    each(|world| {
        world.idp.withdraw("k1");
        world.publish("k2");
        // No token with the new key arrives. The scheduled refresh finds the change.
        world.run(P.soft_lifetime);
        assert!(!world.nodes[0].trusts(world.now, "k1"), "seed {}", world.seed);
        assert!(world.nodes[0].trusts(world.now, "k2"), "seed {}", world.seed);
        assert_eq!(world.idp.requests(), 1 + 2);
    });
}

#[test]
fn one_response_without_a_key_does_not_remove_it() {
    each(|world| {
        world.publish("k2");
        assert_eq!(world.call_and_wait(0, "k2").reply, CallerResult::Served);
        world.idp.serve_stale(&["k1"], 1);
        world.run(P.soft_lifetime);
        assert!(world.idp.requests() >= 4, "the issuer was asked");
        assert!(world.nodes[0].trusts(world.now, "k2"), "seed {}", world.seed);
        world.idp.serve_stale(&["k1"], 2);
        world.run(P.soft_lifetime);
        assert!(
            !world.nodes[0].trusts(world.now, "k2"),
            "the second answer confirms that the key is gone"
        );
    });
}

/// A fetch for an unknown `kid` bypasses all caches.
#[test]
fn a_cache_with_an_old_jwks_hides_no_new_key() {
    each(|world| {
        world.idp.freeze_edge(Moment::NEVER);
        world.publish("k2");
        assert_eq!(
            world.call_and_wait(0, "k2").reply,
            CallerResult::Served,
            "seed {}",
            world.seed
        );
        // The scheduled refresh asks the edge cache again, which does not have the new key.
        world.run(P.soft_lifetime);
        assert!(world.nodes[0].trusts(world.now, "k2"), "seed {}", world.seed);
    });
}

#[test]
fn a_down_issuer_is_asked_rarely_and_used_once_it_returns() {
    for seed in 0..SEEDS {
        let mut world = World::alone(seed, P);
        world.idp.behavior = Behavior::Down;
        world.start();
        for second in 0..300 {
            world.call_in(secs(second), 0, "k1");
        }
        world.run(secs(300));
        assert_eq!(
            world.count_of(CallerResult::Unavailable),
            300,
            "seed {seed}: an outage is never a verdict"
        );
        let asked = world.idp.requests();
        assert!((10..=100).contains(&asked), "seed {seed}: {asked} requests in 5 min");
        assert!(world.nodes[0].machine.is_breaker_open());
        world.idp.behavior = Behavior::Healthy;
        let until = world.now.plus(P.backoff_ceiling + secs(1));
        let came = world.run_while(until, |world| !world.nodes[0].trusts(world.now, "k1"));
        assert!(came, "seed {seed}");
        world.assert_sound();
    }
}

#[test]
fn keys_outlast_an_outage_exactly_until_their_trust_age() {
    for seed in 0..3 {
        let mut world = warm_alone(seed);
        let asked = world.idp.received[0].at;
        world.idp.behavior = Behavior::Down;
        let end = asked.plus(P.max_trust_age);
        while world.now.plus(secs(600)) < end {
            world.run(secs(600));
            assert_served_at_once(&world.call_and_wait(0, "k1"), seed);
        }
        // The node counts from before it sent the request.
        world.run(end.since(world.now).saturating_sub(ms(2)));
        assert_eq!(
            world.call_and_wait(0, "k1").reply,
            CallerResult::Served,
            "seed {seed}: until the end"
        );
        world.run(ms(2));
        let outcome = world.call_and_wait(0, "k1");
        assert_eq!(
            outcome.reply,
            CallerResult::Unavailable,
            "seed {seed}: not a moment longer, and no verdict"
        );
        let asked = world.idp.requests();
        assert!(asked < 86_400 / 10, "seed {seed}: {asked} requests in a day");
        world.idp.behavior = Behavior::Healthy;
        world.run(P.backoff_ceiling);
        assert_eq!(
            world.call_and_wait(0, "k1").reply,
            CallerResult::Served,
            "seed {seed}: it comes back"
        );
        world.assert_sound();
    }
}

#[test]
fn an_unstable_issuer_does_not_delay_known_keys() {
    each(|world| {
        world.idp.behavior = Behavior::Flapping(secs(7));
        for second in 0..1_800 {
            world.call_in(secs(second), 0, "k1");
        }
        world.run(secs(900));
        world.publish("k2");
        let since = world.now;
        while world.call_and_wait(0, "k2").reply != CallerResult::Served {
            world.run(secs(1));
        }
        let took = world.now.since(since);
        assert!(took <= secs(60), "seed {}: {took:?}", world.seed);
        world.run(secs(900));
        let old = world.outcomes.iter().filter(|outcome| outcome.kid == "k1");
        assert!(old.count() > 1_800);
        assert_old_key_never_waited(world);
    });
}

/// Tokens of known keys do not wait at all.
#[test]
fn new_keys_wait_for_a_slow_issuer_until_the_deadline() {
    each(|world| {
        world.idp.behavior = Behavior::Slow;
        world.publish("k2");
        for n in 0..300 {
            world.call_in(ms(100 * n), 0, "k1");
        }
        let outcome = world.call_and_wait(0, "k2");
        assert_eq!(outcome.reply, CallerResult::Unavailable);
        assert!(outcome.waited() <= P.deadline + ms(5), "{outcome:?}");
        world.run(secs(40));
        assert_old_key_never_waited(world);
        world.idp.behavior = Behavior::Healthy;
        world.run(secs(10));
        assert_eq!(
            world.call_and_wait(0, "k2").reply,
            CallerResult::Served,
            "seed {}",
            world.seed
        );
    });
}

#[test]
fn a_wrong_content_type_is_not_retried_at_once() {
    each(|world| {
        world.idp.behavior = Behavior::WrongType;
        let before = world.now;
        assert_eq!(world.call_and_wait(0, "k2").reply, CallerResult::Unavailable);
        assert_eq!(
            world.idp.requests_since(before),
            1,
            "a wrong content type is not retried"
        );
        assert_eq!(world.call_and_wait(0, "k1").reply, CallerResult::Served);
        assert_eq!(world.call_and_wait(0, "k2").waited(), ms(0), "answered at once");
    });
}

#[test]
fn not_modified_confirms_a_jwks_but_never_replaces_one() {
    each(|world| {
        world.idp.behavior = Behavior::NotModified;
        world.run(P.max_trust_age * 2);
        let outcome = world.call_and_wait(0, "k1");
        assert_eq!(
            (outcome.reply, outcome.waited()),
            (CallerResult::Served, ms(0)),
            "the issuer confirms the set"
        );
    });
    let mut world = World::alone(1, P);
    world.idp.behavior = Behavior::NotModified;
    world.start();
    world.run(secs(60));
    assert_eq!(
        world.call_and_wait(0, "k1").reply,
        CallerResult::Unavailable,
        "the node has no set that could be unchanged"
    );
    assert!(world.idp.requests() < 20);
}

#[test]
fn retry_after_is_respected() {
    each(|world| {
        world.idp.behavior = Behavior::RateLimited(secs(20));
        let before = world.now;
        assert_eq!(world.call_and_wait(0, "k2").reply, CallerResult::Unavailable);
        for n in 0..200 {
            world.call_in(ms(95 * n), 0, &format!("k{}", 100 + n));
        }
        world.run(secs(19));
        assert_eq!(world.idp.requests_since(before), 1, "seed {}", world.seed);
        world.idp.behavior = Behavior::Healthy;
        world.publish("k2");
        world.run(secs(2));
        assert_eq!(world.call_and_wait(0, "k2").reply, CallerResult::Served);
    });
}

#[test]
fn a_jump_of_the_wall_clock_changes_no_deadline() {
    for jump in [-86_400 * 365, -3_600, 3_600, 86_400 * 365] {
        each(|world| {
            world.nodes[0].wall_offset_secs = jump;
            let (trusted, due) = (
                world.nodes[0].machine.trusted_until(),
                world.nodes[0].machine.poll_timeout(),
            );
            world.run(secs(500));
            assert_eq!(world.nodes[0].machine.trusted_until(), trusted);
            assert_eq!(world.nodes[0].machine.poll_timeout(), due);
            assert_eq!(world.call_and_wait(0, "k1").waited(), ms(0));
            world.publish("k2");
            assert_eq!(world.call_and_wait(0, "k2").reply, CallerResult::Served);
        });
    }
}

/// Unknown `kid`s cannot use the reserve of the budget. An attacker who drains the rest must not delay a rotation for
/// long.
#[test]
fn a_flood_delays_a_new_key_by_one_period_at_most() {
    for seed in 0..5 {
        let mut world = warm_alone(seed);
        let begin = world.now;
        let mut rng = Rng(seed);
        for n in 0..100_000_u64 {
            let kid = format!("{:016x}", rng.next());
            world.call_in(ms(n) * 6 / 10, 0, &kid);
        }
        let rotation = rng.between(secs(15), secs(30));
        world.run(rotation);
        world.publish("real");
        let published = world.now;
        let waited = loop {
            let outcome = world.call_and_wait(0, "real");
            assert_ne!(
                outcome.reply,
                CallerResult::Unknown { remembered: false },
                "seed {seed}"
            );
            assert_ne!(outcome.reply, CallerResult::Unknown { remembered: true }, "seed {seed}");
            if outcome.reply == CallerResult::Served {
                break world.now.since(published);
            }
            world.run(ms(100));
        };
        assert!(waited <= P.unknown_kid_period + ms(350), "seed {seed}: {waited:?}");
        world.run(secs(60).saturating_sub(world.now.since(begin)));
        let asked = world.idp.requests_since(begin);
        let budget = P.unknown_kid_burst - P.reserve + 6;
        assert!(asked <= budget as usize, "seed {seed}: {asked} requests in a minute");
        assert_served_at_once(&world.call_and_wait(0, "k1"), seed);
        world.assert_sound();
    }
}

#[test]
fn trust_works_on_a_clock_that_has_just_started() {
    let mut world = World::alone(1, P);
    world.now = at(100_000);
    world.restart(0);
    world.run(secs(5));
    assert!(world.nodes[0].machine.trusted_until() > Moment::ORIGIN.plus(P.max_trust_age - secs(5)));
}
