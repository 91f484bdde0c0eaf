//! When the provider is called, and who waits for it.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{AuthMesh, ExplainedRecheck, Subject, UpstreamRules};
use serde_json::json;

use super::setup::{Condition, LIFETIME, RecheckSetup, SECOND, timed};
use crate::support::{Holder, accepted, builder, es256, outcome, pass};

#[tokio::test(start_paused = true)]
async fn rechecks_are_off_by_default() {
    let setup = RecheckSetup::new();
    let mesh = builder("a", &setup.issuer).start().await.unwrap();
    assert_eq!(outcome(&mesh, &setup.old_token("alice")).await, "verified");
    assert_eq!(mesh.health().rechecks, []);
}

#[tokio::test(start_paused = true)]
async fn a_recheck_needs_an_issuer_with_keys_and_valid_rules() {
    let setup = RecheckSetup::new();
    let source = || Arc::clone(&setup.provider) as _;
    let unknown = setup
        .builder("a")
        .recheck("https://other.test", source(), setup.rules.clone());
    assert_eq!(unknown.start().await.unwrap_err().setting, "recheck");
    let never = UpstreamRules::recheck_every(Duration::ZERO);
    let never = setup.builder("a").recheck(setup.issuer.url(), source(), never);
    assert_eq!(never.start().await.unwrap_err().setting, "lifetime");
}

#[tokio::test(start_paused = true)]
async fn the_claims_come_from_the_token() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    assert_eq!(accepted(&mesh, setup.old_token("alice")).await.subject(), Some("alice"));
    assert_eq!(setup.provider.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn forged_expired_and_revoked_tokens_cause_no_call() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let now = setup.issuer.now();
    let cached = setup.token("bob", Duration::ZERO);
    assert_eq!(outcome(&mesh, &cached).await, "verified");
    mesh.revoke(Subject::new(setup.issuer.url(), "bob")).await.unwrap();
    // The cached token is now due for a recheck in the background.
    pass(LIFETIME - SECOND).await;
    let forged = es256().sign(json!({}), setup.issuer.claims(json!({"iat": now - 100})));
    let expired = setup.issuer.token_with(json!({"iat": now - 200, "exp": now - 100}));
    assert!(mesh.verifier().verify(&forged).await.is_err());
    assert_eq!(outcome(&mesh, &expired).await, "expired");
    assert_eq!(outcome(&mesh, &cached).await, "revoked");
    assert_eq!(outcome(&mesh, &setup.old_token("bob")).await, "revoked");
    pass(SECOND).await;
    assert_eq!(setup.provider.calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_revocation_during_the_wait_takes_effect() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let token = setup.old_token("alice");
    setup.provider.set(Condition::Responds(SECOND / 5));
    let revoke = async {
        pass(SECOND / 10).await;
        mesh.revoke(Subject::new(setup.issuer.url(), "alice")).await.unwrap();
    };
    assert_eq!(tokio::join!(outcome(&mesh, &token), revoke).0, "revoked");
}

#[tokio::test(start_paused = true)]
async fn a_young_token_needs_no_call_and_an_old_one_waits_for_it() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let token = setup.token("alice", 10 * SECOND);
    assert_eq!(outcome(&mesh, &token).await, "verified");
    pass(16 * SECOND).await;
    assert_eq!(outcome(&mesh, &token).await, "hit");
    assert_eq!(explained(&mesh, &token).await, ExplainedRecheck::NotDue);
    pass(4 * SECOND).await;
    assert_eq!(setup.provider.calls(), 0);
    assert_eq!(timed(&mesh.verifier(), &token).await, ("verified", SECOND / 50));
    assert_eq!(explained(&mesh, &token).await, ExplainedRecheck::Active);
    assert_eq!(setup.provider.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_busy_token_costs_the_cluster_one_call_per_lifetime_and_never_waits() {
    let setup = RecheckSetup::new();
    let nodes = [setup.node("a").await, setup.node("b").await, setup.node("c").await];
    let token = setup.token("alice", Duration::ZERO);
    // Slower than the soft timeout.
    setup.provider.set(Condition::Responds(SECOND * 3 / 2));
    for mesh in &nodes {
        outcome(mesh, &token).await;
    }
    for _ in 0..2 * 8 * LIFETIME.as_secs() {
        pass(SECOND / 2).await;
        for mesh in &nodes {
            assert_eq!(timed(&mesh.verifier(), &token).await, ("hit", Duration::ZERO));
        }
    }
    assert!((8..=10).contains(&setup.provider.calls()), "{}", setup.provider.calls());
}

#[tokio::test(start_paused = true)]
async fn a_route_with_an_age_limit_needs_a_more_recent_response() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let token = setup.token("alice", 8 * SECOND);
    let recent = mesh.verifier().max_age(10 * SECOND);
    let always = mesh.verifier().max_age(Duration::ZERO);
    timed(&recent, &token).await;
    assert_eq!(setup.provider.calls(), 0);
    pass(3 * SECOND).await;
    timed(&recent, &token).await;
    timed(&recent, &token).await;
    assert_eq!(setup.provider.calls(), 1);
    setup.provider.disable(&token);
    assert_eq!(timed(&always, &token).await.0, "inactive");
    assert_eq!(outcome(&mesh, &token).await, "inactive", "also while it is young");
}

#[tokio::test(start_paused = true)]
async fn a_kept_answer_does_not_satisfy_a_stricter_age_limit() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let token = setup.token("alice", 20 * SECOND);
    let ordinary = mesh.verifier();
    let strict = mesh.verifier().max_age(5 * SECOND);
    let kept = ordinary.keep(&token, ordinary.verify_detailed(&token).await.unwrap());
    assert!(ordinary.recall(&token, &kept).is_some());
    assert!(strict.recall(&token, &kept).is_none());
    let kept = strict.keep(&token, strict.verify_detailed(&token).await.unwrap());
    assert!(strict.recall(&token, &kept).is_some());
}

#[tokio::test(start_paused = true)]
async fn the_direct_verification_of_a_rollout_adds_no_calls() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let token = setup.old_token("alice");
    for _ in 0..5 {
        let presentation = authmesh_core::possession::Presentation::bearer(&token);
        let answer = mesh.verifier().answer_directly(&presentation).await.unwrap();
        assert_eq!(answer.outcome.as_str(), "verified");
    }
    assert_eq!(setup.provider.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_direct_verification_of_a_rollout_is_no_cache_miss() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let token = setup.old_token("alice");
    let presentation = authmesh_core::possession::Presentation::bearer(&token);
    mesh.verifier().answer_directly(&presentation).await.unwrap();
    assert_eq!(mesh.misses().misses, 0);
}

#[tokio::test(start_paused = true)]
async fn an_invalidation_makes_the_next_request_call_the_provider() {
    let setup = RecheckSetup::new();
    let a = setup.node("a").await;
    let b = setup.node("b").await;
    let token = setup.old_token("alice");
    assert_eq!(outcome(&a, &token).await, "verified");
    setup.provider.disable(&token);
    assert!(b.verifier().invalidate(&token).await.unwrap());
    pass(SECOND).await;
    assert_eq!(outcome(&a, &token).await, "inactive");
}

#[tokio::test(start_paused = true)]
async fn tokens_that_the_provider_cannot_check_pass_and_are_counted() {
    let setup = RecheckSetup::new();
    let declined = setup.old_token("alice");
    let bound = json!({"cnf": Holder::new().cnf(), "iat": setup.issuer.now() - 100});
    let bound = setup.issuer.token_with(bound);
    setup.provider.with(|state| {
        state.declined.insert(declined.clone());
        state.accepts_bound_tokens = false;
    });
    let mesh = setup.node("a").await;
    assert_eq!(timed(&mesh.verifier().sensitive(), &declined).await.0, "verified");
    assert_eq!(outcome(&mesh, &declined).await, "hit");
    for token in [&declined, &bound] {
        assert_eq!(explained(&mesh, token).await, ExplainedRecheck::Unsupported);
    }
    assert_eq!(setup.provider.calls(), 1, "none for the bound token");
    let status = mesh.health().rechecks.remove(0);
    assert_eq!((status.unsupported, status.failures), (2, 0));
    assert_eq!(mesh.stats().counts.rechecks_unsupported, 2);
}

pub(super) async fn explained(mesh: &AuthMesh, token: &str) -> ExplainedRecheck {
    mesh.verifier().explain(token).await.recheck.unwrap()
}
