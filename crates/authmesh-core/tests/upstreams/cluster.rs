//! The nodes of a cluster share one call to the provider.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::{Decision, EndReason, Level, Outcome, Session, Subject, Token, VerifyError};
use serde_json::json;
use tokio::time::Instant;

use crate::support::{START, answer, eventually, faulty_wire, is_revoked, outcome, pass, refused, with_deadline};
use crate::upstreams::provider::{ISSUER, LIFETIME, Response, SECOND, UpstreamSetup, rules, rules_with, spawn_outcome};

#[tokio::test(start_paused = true)]
async fn one_call_serves_all_nodes_and_later_ones() {
    let (setup, a, b) = UpstreamSetup::with_two_nodes().await;
    assert_eq!(outcome(&a, "good").await, "verified");
    pass(5 * SECOND).await;
    for mesh in [b, setup.node("restarted").await] {
        let shared = answer(&mesh, "good").await;
        assert_eq!((shared.outcome, shared.level), (Outcome::L2, Level::L2));
        assert_eq!(shared.age, 5 * SECOND);
        assert_eq!(shared.verdict.subject(), Some("alice"));
        assert_eq!(outcome(&mesh, "good").await, "hit");
        assert_eq!((mesh.stats().counts.l2, mesh.stats().counts.hits), (1, 1));
    }
    assert_eq!(setup.provider.calls(), 1);
}

/// Waiting is right even if the call is slow: a call of each node's own would be just as slow.
#[tokio::test(start_paused = true)]
async fn callers_of_all_nodes_wait_for_one_call() {
    wait_for_one_call_that_takes(SECOND / 2).await;
    wait_for_one_call_that_takes(7 * SECOND).await;
}

async fn wait_for_one_call_that_takes(long: Duration) {
    let setup = UpstreamSetup::new();
    setup.provider.set_delay(long);
    let nodes = [setup.node("a").await, setup.node("b").await, setup.node("c").await];
    let calls: Vec<_> = (0..90).map(|n| spawn_outcome(&nodes[n % 3], "good")).collect();
    let mut outcomes = Vec::new();
    for call in calls {
        outcomes.push(with_deadline("an answer", call).await.unwrap());
    }
    assert_eq!(setup.provider.calls(), 1);
    let count = |word| outcomes.iter().filter(|outcome| **outcome == word).count();
    assert_eq!((count("verified"), count("l2")), (30, 60));
}

#[tokio::test(start_paused = true)]
async fn a_response_from_l2_ages_from_the_original_call() {
    let (setup, a, b) = UpstreamSetup::with_two_nodes().await;
    outcome(&a, "good").await;
    pass(200 * SECOND).await;
    assert_eq!(outcome(&b, "good").await, "l2");
    pass(60 * SECOND).await;
    setup.provider.block();
    pass(40 * SECOND).await;
    assert!(b.verifier().try_hit("good").is_none(), "five minutes after the call");
}

#[tokio::test(start_paused = true)]
async fn without_l2_each_node_calls_the_provider() {
    let setup = UpstreamSetup::new();
    for name in ["a", "b"] {
        let mesh = setup.node_with(name, rules_with(|rules| rules.l2 = false)).await;
        assert_eq!(outcome(&mesh, "good").await, "verified");
    }
    assert_eq!(setup.provider.calls(), 2);
}

/// Only the first request learns that Redis is silent.
#[tokio::test(start_paused = true)]
async fn new_tokens_do_not_wait_for_a_redis_that_hangs() {
    let setup = UpstreamSetup::new();
    for token in ["first", "second", "third"] {
        setup.provider.set_active(token, json!({}));
    }
    let wire = faulty_wire(&setup.cluster);
    let builder = setup.builder("a").join(Arc::clone(&wire));
    let mesh = setup.start(builder, rules()).await;
    wire.faults().all().hang();
    assert_eq!(outcome(&mesh, "first").await, "verified");
    let began = Instant::now();
    assert_eq!(outcome(&mesh, "second").await, "verified");
    assert_eq!(began.elapsed(), Duration::ZERO);

    wire.faults().clear();
    let is_coherent = || async { mesh.health().coherent };
    eventually("Redis answers again", is_coherent).await;
    pass(5 * SECOND).await;
    assert_eq!(outcome(&mesh, "third").await, "verified");
    pass(SECOND).await;
    assert_eq!(outcome(&setup.node("b").await, "third").await, "l2");
}

#[tokio::test(start_paused = true)]
async fn a_token_that_the_provider_has_revoked_is_rejected_everywhere() {
    let setup = UpstreamSetup::new();
    let a = setup.node("a").await;
    let b = setup.node("b").await;
    let c = setup.node("c").await;
    for mesh in [&a, &b] {
        outcome(mesh, "good").await;
    }
    setup.provider.set_response("good", Response::Inactive);
    // The provider has not been asked again.
    assert_eq!(outcome(&b, "good").await, "hit");
    // A node that never saw the token finds out, since it asks past every cache.
    let always = c.verifier().max_age(Duration::ZERO);
    assert_eq!(always.verify("good").await.unwrap_err(), VerifyError::Inactive);
    pass(SECOND).await;
    for mesh in [&a, &b, &c, &setup.node("d").await] {
        assert_eq!(refused(mesh, "good").await, VerifyError::Inactive);
    }
    // The same happens when a caller wants a younger answer than L2 has.
    for mesh in [&a, &b] {
        setup.provider.set_active("other", json!({}));
        outcome(mesh, "other").await;
    }
    setup.provider.set_response("other", Response::Inactive);
    pass(30 * SECOND).await;
    assert!(c.verifier().max_age(20 * SECOND).verify("other").await.is_err());
    pass(SECOND).await;
    assert_eq!(refused(&a, "other").await, VerifyError::Inactive);
}

#[tokio::test(start_paused = true)]
async fn opaque_tokens_can_be_previewed_explained_and_revoked() {
    let (_, a, b) = UpstreamSetup::with_two_nodes().await;
    for mesh in [&a, &b] {
        outcome(mesh, "good").await;
        assert_eq!(mesh.preview(Subject::new(ISSUER, "alice")).await.unwrap(), 1);
        assert_eq!(mesh.preview(Token::new("good")).await.unwrap(), 1);
        assert_eq!(mesh.preview(Subject::new(ISSUER, "bob")).await.unwrap(), 0);
    }
    let explained = b.verifier().explain("good").await;
    assert_eq!((explained.decision, explained.level), (Decision::Accepted, Some("l1")));
    assert_eq!(explained.issuer.unwrap().url, ISSUER);
    assert_eq!(explained.time.unwrap().expires_at, Some(START + 3600));
    let provider = explained.provider.unwrap();
    assert_eq!((provider.response_age_seconds(), provider.failures), (Some(0), 0));
    assert!(!provider.circuit_open());

    let held = answer(&b, "good").await;
    let ended = tokio::spawn(async move { held.revoked().await });
    a.revoke(Token::new("good")).why("lost laptop").await.unwrap();
    assert!(
        with_deadline("the stream ends", ended)
            .await
            .unwrap()
            .is_token_invalid()
    );
    eventually("b has the revocation", || is_revoked(&b, "good")).await;
    let explained = b.verifier().explain("good").await;
    let revocation = explained.revoked.unwrap();
    assert_eq!((revocation.scope, revocation.why.as_str()), ("token", "lost laptop"));
    assert_eq!(explained.code, Some("revoked"));
    assert_eq!(b.revocations_for(Token::new("good")).await.unwrap().len(), 1);
    // Only an active token can be revoked.
    assert!(a.revoke(Token::new("unheard of")).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_when_its_token_does() {
    let setup = UpstreamSetup::new();
    setup.provider.set_active("short", json!({"exp": START + 400}));
    let mesh = setup.node("a").await;
    let held = answer(&mesh, "short").await;
    let since = tokio::time::Instant::now();
    assert_eq!(held.revoked().await, EndReason::Expired);
    let waited = since.elapsed().as_secs();
    assert!((398..=401).contains(&waited), "{waited}");
}

#[tokio::test(start_paused = true)]
async fn a_revocation_can_spare_an_opaque_token() {
    let setup = UpstreamSetup::new();
    setup.provider.set_active("mine", json!({"sid": "s2", "jti": "j2"}));
    let a = setup.node("a").await;
    let b = setup.node("b").await;
    for token in ["good", "mine"] {
        outcome(&b, token).await;
    }
    let revocation = a.revoke(Subject::new(ISSUER, "alice"));
    revocation.except_token("mine").await.unwrap();
    eventually("b has the revocation", || is_revoked(&b, "good")).await;
    assert_eq!(outcome(&b, "mine").await, "hit");
    a.revoke(Session::new(ISSUER, "s2")).await.unwrap();
    assert_eq!(refused(&a, "mine").await, VerifyError::Revoked(ScopeKind::Session));
    pass(LIFETIME).await;
}

/// To get a younger answer, a node replaces the one in L2 by its lock. If the call fails, it puts the old one back.
#[tokio::test(start_paused = true)]
async fn a_failed_call_for_a_younger_response_leaves_l2_as_it_was() {
    let setup = UpstreamSetup::new();
    let a = setup.node("a").await;
    let b = setup.node("b").await;
    let c = setup.node("c").await;
    outcome(&a, "good").await;
    pass(60 * SECOND).await;
    setup.provider.go_down();
    let error = b.verifier().max_age(30 * SECOND).verify("good").await.unwrap_err();
    assert_eq!(error.code(), "could_not_ask");
    pass(SECOND).await;
    let shared = answer(&c, "good").await;
    assert_eq!((shared.outcome, shared.age), (Outcome::L2, 61 * SECOND));
    // It is not fresh for longer than before.
    pass(LIFETIME - 61 * SECOND).await;
    assert_eq!(outcome(&setup.node("d").await, "good").await, "stale");
}

/// Discovery answers to both, so the setting is changed without a thought.
#[tokio::test(start_paused = true)]
async fn revocations_count_with_and_without_the_final_slash_of_the_address() {
    let setup = UpstreamSetup::new();
    setup.provider.set_active("mine", json!({"sub": "bob"}));
    let node = async |name: &str, address: &str| {
        let builder = setup.builder(name);
        let builder = builder.upstream(address, Arc::clone(&setup.provider) as _, rules());
        builder.start().await.unwrap()
    };
    let with_slash = format!("{ISSUER}/");
    let plain = node("plain", ISSUER).await;
    let slashed = node("slashed", &with_slash).await;
    plain.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    slashed.revoke(Subject::new(&with_slash, "bob")).await.unwrap();
    for (mesh, token) in [(&slashed, "good"), (&plain, "mine")] {
        eventually("the other node refuses it", || is_revoked(mesh, token)).await;
    }
}
