//! Invariant 2: a node answers only while it is coherent, or as its route's rule for blindness allows.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::{CommitState, Outcome, Subject, VerifyError, WhenBlind};
use serde_json::json;

use crate::support::{
    TestIssuer, accepted_token, all_accepted, builder, eventually, faulty_wire, manual_clock, manual_clock_cluster,
    manual_clock_node, node, node_through, until, user_tokens,
};

const LEASE: Duration = Duration::from_secs(3);
const AT_MOST: Duration = Duration::from_secs(60);

/// The rule also covers fresh signature checks, since they say nothing about revocations.
#[tokio::test]
async fn after_its_lease_a_cut_off_node_obeys_its_route() {
    let (clock, cluster, issuer, mesh) = manual_clock_node().await;
    let serve = mesh.verifier().when_blind(WhenBlind::Serve { at_most: AT_MOST });
    let fresh = serve.clone().max_age(Duration::ZERO);
    let deny = mesh.verifier().when_blind(WhenBlind::Deny);
    let fresh_deny = deny.clone().max_age(Duration::ZERO);
    let token = issuer.token_with(json!({}));
    serve.verify(&token).await.unwrap();

    cluster.set_available(false);
    clock.advance(LEASE - Duration::from_millis(1));
    for verifier in [&serve, &deny] {
        let answer = verifier.verify_detailed(&token).await.unwrap();
        assert_eq!((answer.outcome, answer.blind_for), (Outcome::Hit, None));
    }
    assert_eq!(
        fresh_deny.verify_detailed(&token).await.unwrap().outcome,
        Outcome::Verified
    );
    assert!(mesh.health().coherent);

    clock.advance(Duration::from_millis(1));
    assert!(!mesh.health().coherent);
    for since in [Duration::ZERO, AT_MOST] {
        clock.advance(since);
        let blind = VerifyError::Blind { blind_for: Some(since) };
        for verifier in [&serve, &fresh] {
            let answer = verifier.verify_detailed(&token).await.unwrap();
            assert_eq!((answer.outcome, answer.blind_for), (Outcome::Blind, Some(since)));
        }
        for verifier in [&deny, &fresh_deny, &mesh.verifier().sensitive()] {
            assert_eq!(verifier.verify_detailed(&token).await.unwrap_err(), blind);
        }
    }

    clock.advance(Duration::from_millis(1));
    let blind = VerifyError::Blind {
        blind_for: Some(AT_MOST + Duration::from_millis(1)),
    };
    for verifier in [&serve, &fresh, &deny, &fresh_deny] {
        assert_eq!(verifier.verify_detailed(&token).await.unwrap_err(), blind);
    }
    assert!(mesh.is_ready(), "a node that has loaded its revocations stays ready");
}

/// No rule for blindness applies yet: without revocations, every revoked token would pass a fresh check.
#[tokio::test]
async fn a_node_does_not_serve_before_the_revocations_are_loaded() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    cluster.set_available(false);
    let mesh = node("a", &cluster, &issuer).await;
    let token = issuer.token_with(json!({}));
    let verifiers = [
        mesh.verifier().when_blind(WhenBlind::Deny),
        mesh.verifier().when_blind(WhenBlind::Serve { at_most: Duration::MAX }),
        mesh.verifier().max_age(Duration::ZERO),
    ];
    for verifier in &verifiers {
        // The second call may find a verdict in memory.
        for _ in 0..2 {
            let refused = verifier.verify(&token).await.unwrap_err();
            assert_eq!(refused, VerifyError::Blind { blind_for: None });
        }
    }
    assert!(!mesh.is_ready());

    cluster.set_available(true);
    until("the node has recovered", || mesh.health().coherent).await;
    for verifier in &verifiers {
        assert_eq!(verifier.verify_detailed(&token).await.unwrap().blind_for, None);
    }
    assert!(mesh.is_ready());
}

#[tokio::test]
async fn a_blind_node_recovers_by_itself() {
    let (clock, cluster, issuer, mesh) = manual_clock_node().await;
    let token = accepted_token(&mesh, &issuer).await;
    cluster.set_available(false);
    clock.advance(Duration::from_secs(20));
    assert!(mesh.verifier().sensitive().verify(&token).await.is_err());

    cluster.set_available(true);
    eventually("the node has recovered", || async {
        clock.advance(Duration::from_millis(20));
        mesh.verifier().sensitive().verify(&token).await.is_ok()
    })
    .await;
}

/// The bound itself: an answer that is given as coherent takes every revocation from before the end of the cut into
/// account.
#[tokio::test]
async fn a_node_catches_up_before_it_is_coherent_again() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let wire = faulty_wire(&cluster);
    let a = node("a", &cluster, &issuer).await;
    let b = node_through("b", &wire, &issuer).await;
    let tokens = user_tokens(&issuer, 20);
    all_accepted(&b, &tokens).await;

    wire.faults().cut();
    let users = (0..tokens.len()).map(|n| Subject::new(issuer.url(), format!("user-{n}")));
    let receipts = a.revoke_all(users).await.unwrap();
    assert!(receipts.iter().all(|receipt| receipt.state == CommitState::Committed));
    all_accepted(&b, &tokens).await;
    clock.advance(LEASE);
    for token in &tokens {
        assert_eq!(
            b.verifier().verify_detailed(token).await.unwrap().outcome,
            Outcome::Blind
        );
    }

    wire.faults().clear();
    eventually("b is coherent and has every revocation", || async {
        clock.advance(Duration::from_millis(20));
        let mut all = true;
        for token in &tokens {
            match b.verifier().verify_detailed(token).await {
                Ok(answer) => {
                    assert!(answer.blind_for.is_some(), "revoked long ago, but served as coherent");
                    all = false;
                }
                Err(error) => assert!(matches!(error, VerifyError::Revoked(_)), "{error}"),
            }
        }
        all && b.health().coherent
    })
    .await;
}

/// Only the node itself can revoke, so there is nothing that it could miss.
#[tokio::test]
async fn a_node_without_a_cluster_is_always_coherent() {
    let clock = manual_clock();
    let issuer = TestIssuer::at(Arc::clone(&clock) as _);
    let mesh = builder("alone", &issuer).start().await.unwrap();
    let token = issuer.token_with(json!({"exp": issuer.now() + 7200}));
    clock.advance(Duration::from_secs(3600));
    let answer = mesh.verifier().sensitive().verify_detailed(&token).await.unwrap();
    assert_eq!(answer.blind_for, None);
}
