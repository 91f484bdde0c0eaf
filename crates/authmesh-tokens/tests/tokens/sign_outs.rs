//! The SDK's sign-outs of another user and of one token, on a node with a provider and token records.

use std::time::Duration;

use authmesh_core::{AuthMesh, KeyRing, RevokeError, SignOutError};
use authmesh_testkit::{Op, TestIssuer};
use authmesh_tokens::{IssuedToken, NewToken};
use tokio::time::{sleep, timeout};

use crate::dropped_calls::Fixture;
use crate::setup::ISSUER;

#[tokio::test(start_paused = true)]
async fn a_subject_is_signed_out_by_its_exact_id_and_keeps_its_api_keys() {
    let it = Fixture::start().await;
    it.node.sign_out_subject("%61lice").tokens_only().await.unwrap();
    assert!(!it.rejects(&it.jwt).await);
    assert!(!it.has_ended(&it.session).await);

    it.node.sign_out_subject_at(ISSUER, "alice").await.unwrap();
    assert!(it.has_ended(&it.session).await);
    assert!(it.rejects(&it.signed).await);
    assert!(!it.rejects(&it.jwt).await);

    it.node.sign_out_subject("alice").tokens_only().await.unwrap();
    assert!(it.rejects(&it.jwt).await);
    assert!(!it.is_signed_out_at_provider().await);

    it.node.sign_out_subject("alice").await.unwrap();
    assert!(it.is_signed_out_at_provider().await);
    assert!(!it.rejects(&it.key.value).await);
}

#[tokio::test(start_paused = true)]
async fn only_the_callers_token_is_signed_out() {
    let it = Fixture::start().await;
    let other = it.cluster.issuer().token("alice");
    it.node.sign_out_token(&it.caller).await.unwrap();
    assert!(it.rejects(&it.jwt).await);
    assert!(!it.rejects(&other).await);

    let caller = it.cluster.verify(0, &it.key.value).await.unwrap();
    let receipt = it.node.sign_out_token(&caller).await.unwrap();
    assert_eq!(serde_json::to_value(receipt).unwrap()["records"], "ended");
    assert!(it.has_ended(&it.key).await);
    assert!(!it.has_ended(&it.session).await);
}

#[tokio::test(start_paused = true)]
async fn a_sign_out_that_could_miss_its_target_is_rejected() {
    let it = Fixture::start().await;
    let partner = TestIssuer::new();
    let builder = AuthMesh::builder()
        .key_ring(KeyRing::new([8; 32], [[9; 32]]).unwrap())
        .issuer("https://partner.example.com", partner.source(), partner.rules());
    let other_cluster = it.cluster.issuer().add_to(builder).start().await.unwrap();

    for (sign_out, reason) in [
        (it.node.sign_out_subject(""), "1 to 1,024 bytes"),
        (it.node.sign_out_subject(&it.jwt), "a whole token"),
        (other_cluster.sign_out_subject("alice"), "several issuers"),
        (other_cluster.sign_out_token(&it.caller), "another cluster"),
    ] {
        let error = sign_out.await.unwrap_err();
        assert!(
            matches!(error, SignOutError::Rejected(RevokeError::BadValue(text)) if text.contains(reason)),
            "{error}"
        );
    }
}

/// Gives alice so many sessions that a wait for Redis in each of them would outlast a sign-out.
async fn create_sessions(it: &Fixture) -> Vec<IssuedToken> {
    let mut sessions = Vec::new();
    for _ in 0..20 {
        sessions.push(it.tokens.create(NewToken::session("alice")).await.unwrap());
    }
    sessions
}

async fn assert_sign_out_ends(it: &Fixture, sessions: &[IssuedToken]) {
    let receipt = it.node.sign_out_subject_at(ISSUER, "alice").await.unwrap();
    assert_eq!(serde_json::to_value(receipt).unwrap()["records"], "ended");
    for session in sessions {
        assert!(it.has_ended(session).await);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_commits_do_not_keep_a_sign_out_from_ending_records() {
    let it = Fixture::start().await;
    let sessions = create_sessions(&it).await;
    let redis = it.cluster.node(0).redis_faults();
    redis.clear();
    redis.on(Op::Commit).delay(Duration::from_millis(400));

    assert_sign_out_ends(&it, &sessions).await;
}

#[tokio::test(start_paused = true)]
async fn holds_without_a_response_do_not_keep_a_sign_out_from_ending_records() {
    let it = Fixture::start().await;
    let sessions = create_sessions(&it).await;
    let redis = it.cluster.node(0).redis_faults();
    redis.clear();
    redis.on(Op::Hold).hang();

    assert_sign_out_ends(&it, &sessions).await;
}

#[tokio::test(start_paused = true)]
async fn records_that_ended_without_a_hold_leave_the_cache_of_another_node() {
    let it = Fixture::start().await;
    let sessions = create_sessions(&it).await;
    it.cluster.node(0).redis_faults().on(Op::Hold).hang();
    let live_sessions = async || it.other_tokens.list_live("alice", Some("session")).await.unwrap();

    // The other node keeps refilling its cache while the records end.
    let read_until_none_is_live = async {
        while !live_sessions().await.is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    let both = async { tokio::join!(assert_sign_out_ends(&it, &sessions), read_until_none_is_live) };
    timeout(Duration::from_secs(3), both).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_stopping_node_finishes_its_sign_outs() {
    let it = Fixture::start().await;
    timeout(Duration::from_millis(1), it.node.sign_out_user(&it.caller))
        .await
        .unwrap_err();
    it.node.leave().await;
    assert!(it.is_signed_out_at_provider().await);
}
