//! Invariants 1 and 2 for an answer that is kept, as the request scope keeps it: each use checks it again.

use std::time::Duration;

use authmesh_core::internal::RetainedVerification;
use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::{EndReason, Outcome, Rules, Subject, Verifier, VerifyError, WhenBlind};
use serde_json::json;

use crate::support::{
    TestIssuer, advance_until_coherent, builder, manual_clock, manual_clock_node, one_node, policy, two_nodes, until,
};

async fn kept(verifier: &Verifier, token: &str) -> RetainedVerification {
    verifier.keep(token, verifier.verify_detailed(token).await.unwrap())
}

/// What both ways of using a kept answer return now. They have to agree.
fn revalidate(verifier: &Verifier, token: &str, kept: &RetainedVerification) -> Result<Outcome, VerifyError> {
    let recalled = verifier.recall(token, kept).unwrap().map(|answer| answer.outcome);
    assert_eq!(kept.check_again().map(|answer| answer.outcome), recalled);
    recalled
}

#[tokio::test]
async fn a_revocation_invalidates_a_kept_answer() {
    let (_, issuer, a, b) = two_nodes().await;
    let alice = issuer.token_with(json!({}));
    let bob = issuer.token("bob");
    let verifier = a.verifier();
    let of_alice = kept(&verifier, &alice).await;
    let of_bob = kept(&verifier, &bob).await;
    assert_eq!(revalidate(&verifier, &alice, &of_alice), Ok(Outcome::Verified));
    b.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    until("a has the revocation", || a.stats().revocations() == 1).await;
    let refused = a.stats().counts.revoked;
    let revoked = VerifyError::Revoked(ScopeKind::Subject);
    assert_eq!(revalidate(&verifier, &alice, &of_alice), Err(revoked));
    assert_eq!(a.stats().counts.revoked, refused + 1, "it is counted");
    assert_eq!(revalidate(&verifier, &bob, &of_bob), Ok(Outcome::Verified));
    let answer = of_bob.check_again().unwrap();
    assert_eq!(answer.end_reason(), None);
    b.revoke(Subject::new(issuer.url(), "bob")).await.unwrap();
    until("a has the second revocation", || a.stats().revocations() == 2).await;
    assert_eq!(answer.end_reason(), Some(EndReason::Revoked(ScopeKind::Subject)));
}

#[tokio::test]
async fn a_kept_answer_expires_with_its_token() {
    let clock = manual_clock();
    let issuer = TestIssuer::at(clock.clone());
    let mesh = builder("a", &issuer).start().await.unwrap();
    let token = issuer.token_with(json!({}));
    let verifier = mesh.verifier();
    let of_alice = kept(&verifier, &token).await;
    clock.advance(Duration::from_secs(100));
    assert_eq!(of_alice.check_again().unwrap().age, Duration::from_secs(100));
    clock.advance(Duration::from_secs(530));
    let ago = Duration::from_secs(30);
    assert_eq!(of_alice.check_again().unwrap_err(), VerifyError::Expired { ago });
    assert!(verifier.recall(&token, &of_alice).is_none(), "too old to be used again");
}

#[tokio::test]
async fn a_removed_key_invalidates_a_kept_answer() {
    let (_, issuer, mesh) = one_node().await;
    let token = issuer.token_with(json!({}));
    let verifier = mesh.verifier();
    let of_alice = kept(&verifier, &token).await;
    issuer.new_key();
    issuer.retire_old_keys();
    mesh.refresh_keys(issuer.url()).await.unwrap().unwrap();
    assert_eq!(revalidate(&verifier, &token, &of_alice), Err(VerifyError::UnknownKey));
}

#[tokio::test]
async fn a_blind_node_applies_the_rule_of_the_current_caller() {
    let (clock, cluster, issuer, mesh) = manual_clock_node().await;
    let at_most = Duration::from_secs(60);
    let serve = mesh.verifier().when_blind(WhenBlind::Serve { at_most });
    let token = issuer.token_with(json!({}));
    let of_alice = kept(&serve, &token).await;
    cluster.set_available(false);
    clock.advance(Duration::from_secs(3));
    for since in [Duration::ZERO, at_most] {
        clock.advance(since);
        let answer = of_alice.check_again().unwrap();
        assert_eq!((answer.outcome, answer.blind_for), (Outcome::Blind, Some(since)));
        let strict = mesh.verifier().sensitive().recall(&token, &of_alice).unwrap();
        assert_eq!(strict.unwrap_err(), VerifyError::Blind { blind_for: Some(since) });
    }
    clock.advance(Duration::from_millis(1));
    assert!(matches!(
        revalidate(&serve, &token, &of_alice),
        Err(VerifyError::Blind { .. })
    ));
    cluster.set_available(true);
    advance_until_coherent(&mesh, &clock, Duration::from_millis(20)).await;
    assert_eq!(revalidate(&serve, &token, &of_alice), Ok(Outcome::Verified));
}

/// Otherwise another user's token, or a forged one, would pass in the same request.
#[tokio::test]
async fn a_kept_answer_counts_only_for_its_token_and_policy() {
    let (_, issuer, mesh) = one_node().await;
    let alice = issuer.token_with(json!({}));
    let bob = issuer.token("bob");
    let verifier = mesh.verifier();
    let of_alice = kept(&verifier, &alice).await;
    assert!(verifier.recall(&bob, &of_alice).is_none());
    let rules = Rules::for_audiences(["another"]);
    let other = mesh.verifier_for(policy(issuer.url(), rules)).unwrap();
    assert!(other.recall(&alice, &of_alice).is_none());
    assert!(other.recall_of_policy(&of_alice).is_none());
    assert!(verifier.recall_of_policy(&of_alice).unwrap().is_ok());
}

#[tokio::test]
async fn a_fresh_check_may_be_up_to_a_second_old() {
    let clock = manual_clock();
    let issuer = TestIssuer::at(clock.clone());
    let mesh = builder("a", &issuer).start().await.unwrap();
    let token = issuer.token_with(json!({}));
    let plain = mesh.verifier();
    let fresh = mesh.verifier().max_age(Duration::ZERO);
    let verified = kept(&plain, &token).await;
    let hit = kept(&plain, &token).await;
    assert!(fresh.recall(&token, &verified).is_some());
    assert!(
        fresh.recall(&token, &hit).is_none(),
        "an answer from memory is no fresh check"
    );
    assert!(plain.recall(&token, &hit).is_some());
    clock.advance(Duration::from_secs(1));
    assert!(fresh.recall(&token, &verified).is_none());
    assert!(plain.recall(&token, &verified).is_some());
    clock.advance(mesh.verifier().policy().max_verdict_age);
    assert!(plain.recall(&token, &verified).is_none());
}
