//! A token that the provider has reported as inactive stays rejected, until the provider says otherwise.

use std::time::Duration;

use authmesh::ports::Store as _;
use authmesh::{AuthMesh, ExplainedRecheck, Token};
use sha2::{Digest as _, Sha256};

use super::calls::explained;
use super::world::{Condition, LIFETIME, S, World, timed};
use crate::support::{join, namer, outcome, pass, sleepy};

/// A token that the node has found inactive.
async fn disabled_token(world: &World, mesh: &AuthMesh, subject: &str) -> String {
    let token = world.old_token(subject);
    world.provider.disable(&token);
    assert_eq!(outcome(mesh, &token).await, "inactive");
    token
}

#[tokio::test(start_paused = true)]
async fn a_busy_token_ends_on_all_nodes_within_the_lifetime() {
    let world = World::new();
    let (a, b, token) = (world.node("a").await, world.node("b").await, world.old_token("alice"));
    for mesh in [&a, &b] {
        assert_eq!(outcome(mesh, &token).await, "verified");
    }
    world.provider.disable(&token);
    pass(LIFETIME - 2 * S).await;
    assert_eq!(outcome(&a, &token).await, "hit");
    pass(S / 2).await;
    for mesh in [&a, &b] {
        assert_eq!(outcome(mesh, &token).await, "inactive");
    }
    assert_eq!(explained(&b, &token).await, ExplainedRecheck::Inactive);
    assert_eq!(a.stats().marks, 0, "no revocation, which the provider could not undo");
}

#[tokio::test(start_paused = true)]
async fn an_outage_revives_it_on_no_node() {
    for condition in [Condition::Down, Condition::Hangs, Condition::Limits] {
        let world = World::new();
        let node = |name| join(world.builder(name).follower(sleepy()), &world.cluster);
        let (a, b) = (node("a").await, node("b").await);
        let token = disabled_token(&world, &a, "alice").await;
        world.provider.set(condition);
        b.clear().await.unwrap();
        pass(20 * LIFETIME).await;
        for mesh in [a, b, world.node("started later").await] {
            assert_eq!(outcome(&mesh, &token).await, "inactive", "{condition:?}");
            assert_eq!(timed(&mesh.verifier().sensitive(), &token).await.0, "inactive");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_hangs_does_not_revive_a_young_token() {
    let world = World::new();
    let (a, b) = (world.node("a").await, world.node("b").await);
    let token = world.token("alice", LIFETIME - 2 * S);
    world.provider.disable(&token);
    assert_eq!(timed(&a.verifier().max_age(Duration::ZERO), &token).await.0, "inactive");
    world.provider.set(Condition::Hangs);
    pass(S).await;
    // Starts the recheck in the background.
    outcome(&b, &token).await;
    pass(2 * S).await;
    assert_eq!(outcome(&b, &token).await, "inactive");
}

#[tokio::test(start_paused = true)]
async fn a_second_valid_signature_does_not_revive_it() {
    let world = World::new();
    let mesh = world.node("a").await;
    let twin = authmesh_testkit::forge::es256_twin(&disabled_token(&world, &mesh, "alice").await);
    world.provider.set(Condition::Down);
    assert_eq!(outcome(&mesh, &twin).await, "inactive");
}

#[tokio::test(start_paused = true)]
async fn a_node_remembers_it_without_redis_and_shares_it_later() {
    let world = World::new();
    let ((a, wire), b) = (world.wired_node("a").await, world.node("b").await);
    assert_eq!(outcome(&a, &world.token("bob", S)).await, "verified");
    let cut = wire.faults().cut();
    let token = disabled_token(&world, &a, "alice").await;
    world.provider.set(Condition::Down);
    pass(LIFETIME).await;
    assert_eq!(outcome(&a, &token).await, "inactive");
    assert_eq!(outcome(&b, &token).await, "stale");
    cut.lift();
    pass(10 * S).await;
    assert_eq!(outcome(&b, &token).await, "inactive");
}

#[tokio::test(start_paused = true)]
async fn a_token_that_is_active_again_passes_also_in_a_later_outage() {
    let world = World::new();
    let (a, b) = (world.node("a").await, world.node("b").await);
    let token = disabled_token(&world, &a, "alice").await;
    world.provider.enable(&token);
    pass(world.rules.inactive_lifetime).await;
    assert_eq!(outcome(&a, &token).await, "verified");
    world.provider.set(Condition::Down);
    pass(2 * LIFETIME).await;
    for mesh in [&a, &b] {
        assert_eq!(outcome(mesh, &token).await, "stale");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_active_response_does_not_undo_a_later_inactive_one() {
    let world = World::new();
    let (a, b) = (world.node("a").await, world.node("b").await);
    let token = disabled_token(&world, &a, "alice").await;
    let [a_always, b_always] = [&a, &b].map(|mesh| mesh.verifier().max_age(Duration::ZERO).sensitive());
    world.provider.enable(&token);
    world.provider.set(Condition::Responds(2 * S));
    let overtake = async {
        pass(S).await;
        world.provider.disable(&token);
        world.provider.set(Condition::UP);
        timed(&b_always, &token).await.0
    };
    assert_eq!(tokio::join!(timed(&a_always, &token), overtake).1, "inactive");
    world.provider.set(Condition::Down);
    assert_eq!(outcome(&world.node("c").await, &token).await, "inactive");
}

#[tokio::test(start_paused = true)]
async fn requests_with_an_inactive_token_do_not_flood_the_provider_or_the_log() {
    let world = World::new();
    let nodes = [world.node("a").await, world.node("b").await, world.node("c").await];
    let token = disabled_token(&world, &nodes[0], "alice").await;
    let statements = || {
        nodes
            .iter()
            .map(|mesh| mesh.stats().counts.statements_made)
            .sum::<u64>()
    };
    let before = statements();
    for _ in 0..60 {
        pass(S).await;
        for mesh in &nodes {
            assert_eq!(outcome(mesh, &token).await, "inactive");
        }
    }
    assert!(world.provider.calls() <= 3 * 7 + 1, "{}", world.provider.calls());
    assert_eq!(statements(), before);
}

#[tokio::test(start_paused = true)]
async fn an_inactive_token_can_be_revoked() {
    let world = World::new();
    let mesh = world.node("a").await;
    let token = disabled_token(&world, &mesh, "alice").await;
    mesh.revoke(Token::new(token.clone())).await.unwrap();
    world.provider.enable(&token);
    pass(LIFETIME).await;
    assert_eq!(outcome(&mesh, &token).await, "revoked");
}

#[tokio::test(start_paused = true)]
async fn the_marker_in_redis_expires_after_the_token() {
    let world = World::new();
    let mesh = world.node("a").await;
    let token = disabled_token(&world, &mesh, "alice").await;
    mesh.shutdown().await;
    let (signed, _signature) = token.rsplit_once('.').unwrap();
    let name = namer().entry("authmesh/inactive", &Sha256::digest(signed));
    pass(3600 * S + world.issuer.rules().leeway).await;
    assert!(world.cluster.counter(name, false).await.unwrap().is_some());
    pass(60 * S).await;
    assert_eq!(world.cluster.counter(name, false).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_full_node_forgets_the_marker_that_expires_first() {
    let mut world = World::new();
    world.rules.inactive_cap = 2;
    let (mesh, wire) = world.wired_node("a").await;
    let mut tokens = Vec::new();
    for subject in ["alice", "bob", "carol"] {
        tokens.push(disabled_token(&world, &mesh, subject).await);
        pass(S).await;
    }
    world.provider.set(Condition::Down);
    let cut = wire.faults().cut();
    pass(LIFETIME).await;
    for (token, expected) in tokens.iter().zip(["stale", "inactive", "inactive"]) {
        assert_eq!(outcome(&mesh, token).await, expected);
    }
    cut.lift();
    pass(LIFETIME).await;
    assert_eq!(outcome(&mesh, &tokens[0]).await, "inactive", "Redis has all markers");
}
