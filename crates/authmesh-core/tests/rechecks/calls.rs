//! When the provider is called, and who waits for it.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{AuthMesh, ExplainedRecheck, Subject, UpstreamRules};
use serde_json::json;

use super::world::{Condition, LIFETIME, SECOND, World, timed};
use crate::support::{Holder, accepted, builder, es256, outcome, pass};

#[tokio::test(start_paused = true)]
async fn rechecks_are_off_by_default() {
    let world = World::new();
    let mesh = builder("a", &world.issuer).start().await.unwrap();
    assert_eq!(outcome(&mesh, &world.old_token("alice")).await, "verified");
    assert_eq!(mesh.health().rechecks, []);
}

#[tokio::test(start_paused = true)]
async fn a_recheck_needs_an_issuer_with_keys_and_valid_rules() {
    let world = World::new();
    let source = || Arc::clone(&world.provider) as _;
    let unknown = world
        .builder("a")
        .recheck("https://other.test", source(), world.rules.clone());
    assert_eq!(unknown.start().await.unwrap_err().setting, "recheck");
    let never = UpstreamRules::recheck_every(Duration::ZERO);
    let never = world.builder("a").recheck(world.issuer.url(), source(), never);
    assert_eq!(never.start().await.unwrap_err().setting, "lifetime");
}

#[tokio::test(start_paused = true)]
async fn the_claims_come_from_the_token() {
    let world = World::new();
    let mesh = world.node("a").await;
    assert_eq!(accepted(&mesh, world.old_token("alice")).await.subject(), Some("alice"));
    assert_eq!(world.provider.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn forged_expired_and_revoked_tokens_cause_no_call() {
    let world = World::new();
    let mesh = world.node("a").await;
    let (now, cached) = (world.issuer.now(), world.token("bob", Duration::ZERO));
    assert_eq!(outcome(&mesh, &cached).await, "verified");
    mesh.revoke(Subject::new(world.issuer.url(), "bob")).await.unwrap();
    // The cached token is now due for a recheck in the background.
    pass(LIFETIME - SECOND).await;
    let forged = es256().sign(json!({}), world.issuer.claims(json!({"iat": now - 100})));
    let expired = world.issuer.token_with(json!({"iat": now - 200, "exp": now - 100}));
    assert!(mesh.verifier().verify(&forged).await.is_err());
    assert_eq!(outcome(&mesh, &expired).await, "expired");
    assert_eq!(outcome(&mesh, &cached).await, "revoked");
    assert_eq!(outcome(&mesh, &world.old_token("bob")).await, "revoked");
    pass(SECOND).await;
    assert_eq!(world.provider.calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_revocation_during_the_wait_takes_effect() {
    let world = World::new();
    let (mesh, token) = (world.node("a").await, world.old_token("alice"));
    world.provider.set(Condition::Responds(SECOND / 5));
    let revoke = async {
        pass(SECOND / 10).await;
        mesh.revoke(Subject::new(world.issuer.url(), "alice")).await.unwrap();
    };
    assert_eq!(tokio::join!(outcome(&mesh, &token), revoke).0, "revoked");
}

#[tokio::test(start_paused = true)]
async fn a_young_token_needs_no_call_and_an_old_one_waits_for_it() {
    let world = World::new();
    let (mesh, token) = (world.node("a").await, world.token("alice", 10 * SECOND));
    assert_eq!(outcome(&mesh, &token).await, "verified");
    pass(16 * SECOND).await;
    assert_eq!(outcome(&mesh, &token).await, "hit");
    assert_eq!(explained(&mesh, &token).await, ExplainedRecheck::NotDue);
    pass(4 * SECOND).await;
    assert_eq!(world.provider.calls(), 0);
    assert_eq!(timed(&mesh.verifier(), &token).await, ("verified", SECOND / 50));
    assert_eq!(explained(&mesh, &token).await, ExplainedRecheck::Active);
    assert_eq!(world.provider.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_busy_token_costs_the_cluster_one_call_per_lifetime_and_never_waits() {
    let world = World::new();
    let nodes = [world.node("a").await, world.node("b").await, world.node("c").await];
    let token = world.token("alice", Duration::ZERO);
    // Slower than the soft timeout.
    world.provider.set(Condition::Responds(SECOND));
    for mesh in &nodes {
        outcome(mesh, &token).await;
    }
    for _ in 0..2 * 8 * LIFETIME.as_secs() {
        pass(SECOND / 2).await;
        for mesh in &nodes {
            assert_eq!(timed(&mesh.verifier(), &token).await, ("hit", Duration::ZERO));
        }
    }
    assert!((8..=10).contains(&world.provider.calls()), "{}", world.provider.calls());
}

#[tokio::test(start_paused = true)]
async fn a_route_with_an_age_limit_needs_a_more_recent_response() {
    let world = World::new();
    let (mesh, token) = (world.node("a").await, world.token("alice", 8 * SECOND));
    let (recent, always) = (
        mesh.verifier().max_age(10 * SECOND),
        mesh.verifier().max_age(Duration::ZERO),
    );
    timed(&recent, &token).await;
    assert_eq!(world.provider.calls(), 0);
    pass(3 * SECOND).await;
    timed(&recent, &token).await;
    timed(&recent, &token).await;
    assert_eq!(world.provider.calls(), 1);
    world.provider.disable(&token);
    assert_eq!(timed(&always, &token).await.0, "inactive");
    assert_eq!(outcome(&mesh, &token).await, "inactive", "also while it is young");
}

#[tokio::test(start_paused = true)]
async fn a_kept_answer_does_not_satisfy_a_stricter_age_limit() {
    let world = World::new();
    let (mesh, token) = (world.node("a").await, world.token("alice", 20 * SECOND));
    let (ordinary, strict) = (mesh.verifier(), mesh.verifier().max_age(5 * SECOND));
    let kept = ordinary.keep(&token, ordinary.answer(&token).await.unwrap());
    assert!(ordinary.recall(&token, &kept).is_some() && strict.recall(&token, &kept).is_none());
    let kept = strict.keep(&token, strict.answer(&token).await.unwrap());
    assert!(strict.recall(&token, &kept).is_some());
}

#[tokio::test(start_paused = true)]
async fn the_direct_verification_of_a_rollout_adds_no_calls() {
    let world = World::new();
    let (mesh, token) = (world.node("a").await, world.old_token("alice"));
    for _ in 0..5 {
        let presentation = authmesh_core::possession::Presentation::bearer(&token);
        let answer = mesh.verifier().answer_directly(&presentation).await.unwrap();
        assert_eq!(answer.outcome.as_str(), "verified");
    }
    assert_eq!(world.provider.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_invalidation_makes_the_next_request_call_the_provider() {
    let world = World::new();
    let (a, b, token) = (world.node("a").await, world.node("b").await, world.old_token("alice"));
    assert_eq!(outcome(&a, &token).await, "verified");
    world.provider.disable(&token);
    assert!(b.verifier().invalidate(&token).await.unwrap());
    pass(SECOND).await;
    assert_eq!(outcome(&a, &token).await, "inactive");
}

#[tokio::test(start_paused = true)]
async fn tokens_that_the_provider_cannot_check_pass_and_are_counted() {
    let world = World::new();
    let declined = world.old_token("alice");
    let bound = json!({"cnf": Holder::new().cnf(), "iat": world.issuer.now() - 100});
    let bound = world.issuer.token_with(bound);
    world.provider.with(|state| {
        state.declined.insert(declined.clone());
        state.accepts_bound_tokens = false;
    });
    let mesh = world.node("a").await;
    assert_eq!(timed(&mesh.verifier().sensitive(), &declined).await.0, "verified");
    assert_eq!(outcome(&mesh, &declined).await, "hit");
    for token in [&declined, &bound] {
        assert_eq!(explained(&mesh, token).await, ExplainedRecheck::Unsupported);
    }
    assert_eq!(world.provider.calls(), 1, "none for the bound token");
    let status = mesh.health().rechecks.remove(0);
    assert_eq!((status.unsupported, status.failures), (2, 0));
    assert_eq!(mesh.stats().counts.rechecks_unsupported, 2);
}

pub(super) async fn explained(mesh: &AuthMesh, token: &str) -> ExplainedRecheck {
    mesh.verifier().explain(token).await.recheck.unwrap()
}
