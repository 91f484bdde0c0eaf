//! Invariants 1, 2, 3, 7, 8 and 9 for the responses of a provider.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{Store as _, UpstreamFault};
use authmesh_core::{AuthMesh, Fault, RevokeError, Subject, Token, VerifyError, WhenBlind};
use serde_json::json;

use crate::support::{
    TARGETS, accepted, eventually, faulty_wire, is_revoked, namer, outcome, outcome_of, pass, refused, until,
    with_deadline,
};
use crate::upstreams::provider::{ISSUER, LIFETIME, Response, SECOND, UpstreamSetup, active, rules, spawn_outcome};

/// Invariant 1 for each scope: from memory, in a new call, from L2, and as a stale answer.
#[tokio::test(start_paused = true)]
async fn a_revoked_token_is_refused_from_every_level() {
    for (kind, target) in TARGETS {
        let setup = UpstreamSetup::with_rare_polling();
        let a = setup.node("a").await;
        let b = setup.node("b").await;
        let c = setup.node("c").await;
        for mesh in [&a, &b] {
            outcome(mesh, "good").await;
        }
        a.revoke(target(ISSUER, "good")).await.unwrap();
        let revoked = async |mesh: &AuthMesh| {
            let error = VerifyError::Revoked(kind);
            let verifier = mesh.verifier();
            assert_eq!(verifier.verify("good").await.unwrap_err(), error);
            let asked = verifier.clone().max_age(Duration::ZERO);
            assert_eq!(asked.verify("good").await.unwrap_err(), error, "asked again");
            assert_eq!(verifier.sensitive().verify("good").await.unwrap_err(), error);
        };
        revoked(&a).await;
        eventually("b has the revocation", || is_revoked(&b, "good")).await;
        revoked(&b).await;
        // L2 gives `c` the provider's answer and not a verdict, so `c` checks revocations itself.
        until("c has the revocation", || c.stats().revocations() == 1).await;
        revoked(&c).await;
        pass(LIFETIME + SECOND).await;
        setup.provider.go_down();
        for mesh in [&a, &b, &c] {
            let code = outcome(mesh, "good").await;
            assert!(["revoked", "could_not_ask"].contains(&code), "{code}");
        }
    }
}

/// Invariant 1: an answer that was asked for before the revocation does not restore the token.
#[tokio::test(start_paused = true)]
async fn a_call_from_before_a_revocation_restores_no_token() {
    let (setup, a, b) = UpstreamSetup::with_two_nodes().await;
    setup.provider.block();
    let asking = spawn_outcome(&a, "good");
    setup.provider.until_called(1).await;
    b.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    until("a has the revocation", || a.stats().revocations() == 1).await;
    setup.provider.unblock();
    assert_eq!(with_deadline("the caller", asking).await.unwrap(), "revoked");
    for mesh in [&a, &b] {
        assert_eq!(outcome(mesh, "good").await, "revoked");
    }
}

/// Invariant 2: a node that is blind for longer than its rule allows gives no such answer either, stale or not.
#[tokio::test(start_paused = true)]
async fn the_rule_for_blindness_covers_responses_of_a_provider() {
    let setup = UpstreamSetup::new();
    let wire = faulty_wire(&setup.cluster);
    let builder = setup.builder("a").join(Arc::clone(&wire));
    let mesh = setup.start(builder, rules()).await;
    outcome(&mesh, "good").await;
    wire.faults().cut();
    pass(10 * SECOND).await;
    assert_eq!(outcome(&mesh, "good").await, "blind");
    assert_eq!(outcome_of(&mesh.verifier().sensitive(), "good").await, "blind");
    setup.provider.go_down();
    pass(LIFETIME).await;
    let bounded = mesh.verifier().when_blind(WhenBlind::Serve { at_most: 10 * SECOND });
    // The stale answer is not given either.
    assert_eq!(outcome_of(&bounded, "good").await, "blind");
}

/// Invariant 3: an answer that overlapped an invalidation of its token enters neither level.
#[tokio::test(start_paused = true)]
async fn response_is_not_cached_if_invalidated_during_the_call() {
    for clears_all in [false, true] {
        let (setup, a, b) = UpstreamSetup::with_two_nodes().await;
        setup.provider.block();
        let asking = tokio::spawn({
            let a = a.clone();
            async move { accepted(&a, "good").await.subject().map(str::to_owned) }
        });
        setup.provider.until_called(1).await;
        if clears_all {
            b.clear().await.unwrap();
        } else {
            b.verifier().invalidate("good").await.unwrap();
        }
        let applied = a.stats().counts.statements_applied;
        until("a has applied it", || {
            applied > 0 || a.stats().counts.statements_applied > applied
        })
        .await;
        setup.provider.unblock();
        let subject = with_deadline("the early caller", asking).await.unwrap();
        assert_eq!(subject.as_deref(), Some("alice"));
        // The provider has changed its answer, which everyone who asks from now on gets.
        setup.provider.set_active("good", json!({"sub": "bob"}));
        pass(SECOND).await;
        for mesh in [&a, &b, &setup.node("c").await] {
            let verdict = mesh.verifier().verify("good").await.unwrap();
            assert_eq!(verdict.subject(), Some("bob"), "clears_all: {clears_all}");
        }
        assert_eq!(setup.provider.calls(), 2);
    }
}

/// Invariant 3: callers share a call only at equal invalidation versions. Here the early call still hangs when the late
/// caller has its answer.
#[tokio::test(start_paused = true)]
async fn a_caller_after_an_invalidation_does_not_join_an_earlier_call() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    setup.provider.set_delay(5 * SECOND);
    let early = spawn_outcome(&mesh, "good");
    setup.provider.until_called(1).await;
    mesh.verifier().invalidate("good").await.unwrap();
    setup.provider.set_delay(Duration::ZERO);
    setup.provider.set_active("good", json!({"sub": "bob"}));
    let began = tokio::time::Instant::now();
    assert_eq!(mesh.verifier().verify("good").await.unwrap().subject(), Some("bob"));
    assert!(began.elapsed() < SECOND, "{:?}", began.elapsed());
    assert_eq!(with_deadline("the early caller", early).await.unwrap(), "verified");
    assert_eq!(setup.provider.calls(), 2);
}

/// Invariant 7: garbage evicts no verdict, makes no revocation and no statement, and causes one call for each token.
#[tokio::test(start_paused = true)]
async fn garbage_evicts_nothing_and_makes_no_statement() {
    let setup = UpstreamSetup::new();
    let builder = setup.builder("a").verdict_bytes(256 << 10).entry_bytes(256 << 10);
    let mesh = setup.start(builder, rules()).await;
    let good: Vec<String> = (0..50).map(|n| format!("good-{n}")).collect();
    for token in &good {
        setup.provider.set_active(token, json!({}));
        assert_eq!(outcome(&mesh, token).await, "verified");
    }
    for token in &good {
        assert_eq!(outcome(&mesh, token).await, "hit");
    }
    let before = mesh.stats();
    for n in 0..5000 {
        let garbage = format!("garbage-{n}");
        assert_eq!(refused(&mesh, &garbage).await, VerifyError::Inactive);
        if n % 999 == 0 {
            let revoked = mesh.revoke(Token::new(garbage)).await;
            assert!(matches!(revoked, Err(RevokeError::Token(_))));
        }
    }
    for token in &good {
        assert_eq!(outcome(&mesh, token).await, "hit");
    }
    let after = mesh.stats();
    assert_eq!((after.revocations(), after.outbox), (0, 0));
    assert_eq!((after.verdicts, after.entries), (50, 50));
    assert_eq!(after.counts.statements_made, before.counts.statements_made);
    assert_eq!(setup.provider.calls(), 50 + 5000);
}

/// Invariant 8: L2 holds neither the token nor the answer in the clear, not even as the name of the entry.
#[tokio::test(start_paused = true)]
async fn the_store_reveals_no_token_and_no_claim() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    let token = "a-token-that-stays-secret";
    setup.provider.set_active(token, json!({"sub": "secret-subject-alice"}));
    outcome(&mesh, token).await;
    pass(SECOND).await;
    let identity = "introspection of idp.test as orders-api";
    let mut key = (identity.len() as u64).to_be_bytes().to_vec();
    key.extend_from_slice(identity.as_bytes());
    key.extend_from_slice(token.as_bytes());
    let name = namer().entry("authmesh/upstream", &key);
    let stored = setup.cluster.read(name).await.unwrap().value.unwrap();
    for secret in [token, "secret-subject-alice", ISSUER] {
        let mut windows = stored.windows(secret.len());
        assert!(!windows.any(|window| window == secret.as_bytes()), "{secret}");
        assert!(!format!("{mesh:?}{:?}", mesh.verifier()).contains("secret-subject"));
    }
}

/// Invariant 9: an outage is no verdict, and is not cached as one.
#[tokio::test(start_paused = true)]
async fn an_outage_of_the_provider_is_never_a_verdict() {
    for fault in [
        UpstreamFault::Unreachable,
        UpstreamFault::Timeout,
        UpstreamFault::InvalidResponse,
        UpstreamFault::Configuration,
    ] {
        let (setup, a, b) = UpstreamSetup::with_two_nodes().await;
        setup.provider.set_all_responses(Response::fails(fault));
        for _ in 0..3 {
            let error = refused(&a, "good").await;
            assert_eq!((error.fault(), error.code()), (Fault::Service, "could_not_ask"));
            assert!(error.retry_after() >= Some(SECOND));
        }
        let counts = a.stats().counts;
        assert_eq!(
            (counts.upstream_unavailable(), counts.refused, a.stats().verdicts),
            (3, 0, 0)
        );
        // The provider is back, and the next caller gets its answer, on this node and on others.
        setup.provider.set_all_responses(Response::Active(active()));
        assert_eq!(outcome(&a, "good").await, "verified");
        assert_eq!(outcome(&b, "good").await, "l2");
        // It fails again after it has refused a token. The refusal counts for its ten seconds, and then there is no
        // answer.
        setup.provider.set_all_responses(Response::Inactive);
        assert_eq!(outcome(&a, "ended").await, "inactive");
        setup.provider.set_all_responses(Response::fails(fault));
        pass(11 * SECOND).await;
        assert_eq!(outcome_of(&a.verifier(), "ended").await, "could_not_ask");
    }
}
