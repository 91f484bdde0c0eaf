//! Invariant 9: an unavailable provider is an error of its own, never "invalid token", and is never cached.

use std::time::Duration;

use authmesh_core::clock::ManualClock;
use authmesh_core::{AuthMesh, Fault, KeyPolicy, Outcome, VerifyError};
use authmesh_testkit::forge::with_broken_signature;
use serde_json::json;

use crate::support::{
    TestIssuer, accepted, accepted_token, builder_with, eventually, join, manual_clock_cluster, manual_clock_node,
    node, refused, until,
};

fn could_not_ask(result: Result<impl Sized, VerifyError>) -> bool {
    match result {
        Ok(_) => false,
        Err(error) => {
            // It is a 503 with a time to retry. Every other error blames the token.
            let asked = matches!(error, VerifyError::CouldNotAsk { .. });
            assert_eq!(
                asked,
                error.fault() == Fault::Service && error.retry_after() >= Some(Duration::from_secs(1))
            );
            asked
        }
    }
}

/// Waits until the node accepts a token. Until then no answer may be a verdict.
async fn accepted_later(mesh: &AuthMesh, clock: &ManualClock, token: &str) {
    eventually("the key is available", || async {
        clock.advance(Duration::from_millis(50));
        let answer = mesh.verifier().verify(token).await;
        let is_accepted = answer.is_ok();
        assert!(is_accepted || could_not_ask(answer));
        is_accepted
    })
    .await;
}

/// Without keys a node cannot tell a valid token from a forged one, so both get a 503.
#[tokio::test]
async fn missing_keys_at_startup_are_no_verdict() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    issuer.fail();
    let mesh = node("a", &cluster, &issuer).await;
    let token = issuer.token_with(json!({}));
    let forged = issuer.token("bob");
    let forged = with_broken_signature(&forged);
    for _ in 0..3 {
        for token in [&token, &forged] {
            assert!(could_not_ask(mesh.verifier().verify(token).await));
        }
        clock.advance(Duration::from_millis(400));
    }
    assert!(mesh.stats().counts.upstream_unavailable() >= 6);
    assert_eq!(mesh.stats().counts.refused, 0);

    issuer.recover();
    accepted_later(&mesh, &clock, &token).await;
    assert_eq!(refused(&mesh, &forged).await, VerifyError::BadSignature);
}

/// While the issuer is down, a `kid` that the node cannot look up must not be remembered as absent.
#[tokio::test]
async fn an_unknown_kid_during_an_outage_is_no_verdict() {
    let (clock, _, issuer, mesh) = manual_clock_node().await;
    let known = accepted_token(&mesh, &issuer).await;
    issuer.fail();
    issuer.new_key();
    let unknown = issuer.token_with(json!({}));
    for _ in 0..5 {
        assert!(could_not_ask(mesh.verifier().verify(&unknown).await));
        // The known key keeps working, from memory and in fresh checks.
        assert_eq!(
            mesh.verifier().verify_detailed(&known).await.unwrap().outcome,
            Outcome::Hit
        );
        mesh.verifier().max_age(Duration::ZERO).verify(&known).await.unwrap();
        clock.advance(Duration::from_millis(300));
        until("coherent again", || mesh.health().coherent).await;
    }

    issuer.publish();
    issuer.recover();
    accepted_later(&mesh, &clock, &unknown).await;
    accepted(&mesh, &known).await;
}

/// When the budget for unknown `kid`s is spent, the answer is "could not ask": a real rotation may wait behind the
/// flood.
#[tokio::test]
async fn an_empty_fetch_budget_is_no_verdict() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let policy = KeyPolicy {
        unknown_kid_burst: 3,
        reserve: 0,
        ..TestIssuer::eager_keys()
    };
    let mesh = join(builder_with(&issuer, policy, issuer.rules()), &cluster).await;
    let known = accepted_token(&mesh, &issuer).await;
    let with_kid = |n: u32| issuer.sign(json!({"kid": format!("made-up-{n}")}), issuer.claims(json!({})));
    for n in 0..3 {
        assert_eq!(refused(&mesh, with_kid(n)).await, VerifyError::UnknownKey);
    }
    let fetches = issuer.requests();
    for n in 3..20 {
        assert!(could_not_ask(mesh.verifier().verify(with_kid(n)).await));
    }
    // A `kid` that is known to be absent needs no fetch.
    assert_eq!(refused(&mesh, with_kid(0)).await, VerifyError::UnknownKey);
    // A rotation meets the empty budget. That is no verdict, and works as soon as there is budget again.
    issuer.rotate();
    let rotated = issuer.token_with(json!({}));
    assert!(could_not_ask(mesh.verifier().verify(&rotated).await));
    assert_eq!(issuer.requests(), fetches);
    accepted(&mesh, &known).await;

    clock.advance(policy.unknown_kid_period);
    until("coherent again", || mesh.health().coherent).await;
    accepted(&mesh, &rotated).await;
}
