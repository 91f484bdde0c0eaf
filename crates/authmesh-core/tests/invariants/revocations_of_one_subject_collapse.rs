//! Invariant 10 for a user who logs in and out in a loop: the number of revocations stays bounded, and no later login
//! is revoked. While the table has plenty of room, no other token is revoked at all.

use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::proto::time::Unix;
use authmesh_core::{
    AuthMesh, CommitState, EffectStatus, KeyPolicy, Receipt, RevocationRequest, Subject, Token, VerifyError,
};
use serde_json::json;

use crate::support::{
    START, TestIssuer, assert_all_revoked, builder, builder_with, eventually, join, manual_clock_cluster,
};

/// 64 revocations fill a quarter of this table.
const SMALL_TABLE: usize = 256;

async fn node(name: &str, cluster: &Cluster, issuer: &TestIssuer) -> AuthMesh {
    join(builder(name, issuer).max_revocations(SMALL_TABLE), cluster).await
}

fn token(issuer: &TestIssuer, user: &str, n: usize, issued_at: Unix) -> String {
    issuer.token_with(json!({"sub": user, "jti": format!("{user}-{n}"), "iat": issued_at, "exp": issued_at + 7200}))
}

async fn log_out(mesh: &AuthMesh, token: &str) -> Receipt {
    mesh.revoke(Token::new(token)).await.unwrap()
}

async fn is_revoked(mesh: &AuthMesh, token: &str) -> bool {
    match mesh.verifier().verify(token).await {
        Ok(_) => false,
        Err(VerifyError::Revoked(_)) => true,
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn other_devices_stay_signed_in_until_the_table_is_a_quarter_full() {
    let issuer = TestIssuer::new();
    let a = join(builder("a", &issuer).max_revocations(400), &Cluster::new()).await;
    let now = issuer.now();
    let other_device = token(&issuer, "alice", 900, now - 200);
    for n in 0..100 {
        assert!(
            !log_out(&a, &token(&issuer, "alice", n, now - 100)).await.collapsed,
            "{n}"
        );
    }
    assert!(!is_revoked(&a, &other_device).await);

    let last = token(&issuer, "alice", 100, now - 100);
    let caller = a.verifier().verify(&last).await.unwrap();
    let receipt = a.sign_out_token(&caller).await.unwrap();
    assert!(receipt.revocation().collapsed);
    let widened = receipt
        .list_effects()
        .into_iter()
        .find(|effect| effect.name == "widened");
    assert_eq!(widened.unwrap().status, EffectStatus::Warning);
    assert_all_revoked(&a, &[last, other_device]).await;
}

/// The revocation of the subject reaches no further than the newest revoked token.
#[tokio::test]
async fn beyond_64_revoked_tokens_their_subject_is_revoked() {
    let (clock, _, issuer) = manual_clock_cluster();
    let cluster = Cluster::new();
    let a = node("a", &cluster, &issuer).await;
    let b = node("b", &cluster, &issuer).await;
    // One token older than the revoked ones, two newer ones, and one of another user.
    let at = |seconds: u64| START - 1000 + seconds;
    let older = token(&issuer, "alice", 900, at(0));
    let newer = token(&issuer, "alice", 901, at(201));
    let other = token(&issuer, "bob", 902, at(0));
    let newest = token(&issuer, "alice", 903, at(1000));
    let mut gone = Vec::new();
    for n in 0..64 {
        let token = token(&issuer, "alice", n, at(100 + n as u64));
        let receipt = log_out(&a, &token).await;
        assert_eq!((receipt.scope, receipt.collapsed), ("token", false));
        gone.push(token);
    }
    assert_eq!(a.stats().revocations(), 64);
    assert!(!is_revoked(&a, &older).await, "so far each revocation covers one token");
    // Revoking the same token again adds nothing.
    assert!(!log_out(&a, &gone[0]).await.collapsed);

    for n in 64..200 {
        let issued_at = if n == 64 { at(50) } else { at(200) };
        let token = token(&issuer, "alice", n, issued_at);
        let receipt = log_out(&a, &token).await;
        assert_eq!((receipt.scope, receipt.collapsed), ("subject", true));
        let newest_revoked = if n == 64 { at(163) } else { at(200) };
        assert_eq!(receipt.not_before, Some(newest_revoked));
        assert_eq!(receipt.state, CommitState::Committed);
        gone.push(token);
    }
    assert_eq!(a.stats().revocations(), 65, "no more, however many tokens are revoked");
    for mesh in [&a, &b] {
        for token in &gone {
            eventually("each of them is revoked", || is_revoked(mesh, token)).await;
        }
        eventually("an older token is revoked too", || is_revoked(mesh, &older)).await;
        // Issued after all of them, or another user's.
        for token in [&newer, &newest, &other] {
            assert!(!is_revoked(mesh, token).await);
        }
    }
    // Expired revocations make room again.
    clock.advance(Duration::from_secs(3 * 86_400));
    let later = token(&issuer, "alice", 904, START + 3 * 86_400);
    assert!(!log_out(&a, &later).await.collapsed);
}

#[tokio::test]
async fn revocations_of_one_batch_collapse_too() {
    let issuer = TestIssuer::new();
    let a = node("a", &Cluster::new(), &issuer).await;
    let now = issuer.now();
    let others = (0..64).map(|n| Subject::new(issuer.url(), format!("user-{n}")));
    a.revoke_all(others).await.unwrap();
    let tokens: Vec<_> = (0..80).map(|n| token(&issuer, "alice", n, now - 100)).collect();
    let batch = tokens.iter().map(|token| Token::new(token.as_str()));
    let receipts = a.revoke_all(batch).await.unwrap();
    assert_eq!(receipts.iter().filter(|receipt| receipt.collapsed).count(), 16);
    assert_eq!(a.stats().revocations(), 64 + 65);
    assert_all_revoked(&a, &tokens).await;
}

#[tokio::test]
async fn a_revocation_with_an_exception_does_not_collapse() {
    let issuer = TestIssuer::new();
    let a = node("a", &Cluster::new(), &issuer).await;
    let now = issuer.now();
    for n in 0..65 {
        log_out(&a, &token(&issuer, "alice", n, now - 100)).await;
    }
    let spared = token(&issuer, "alice", 900, now - 50);
    let order = RevocationRequest::new(Token::new(token(&issuer, "alice", 901, now - 40))).except_session("s1");
    let receipts = a.revoke_all([order]).await.unwrap();
    assert_eq!((receipts[0].scope, receipts[0].collapsed), ("token", false));
    assert!(!is_revoked(&a, &spared).await);
    // Here the caller asks for the subject.
    let receipt = a.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    assert_eq!((receipt.scope, receipt.collapsed), ("subject", false));
}

/// The revocation of a subject covers every token without `iat`, however new.
#[tokio::test]
async fn nothing_collapses_where_tokens_may_lack_iat() {
    let issuer = TestIssuer::new();
    let rules = issuer.rules().danger_without_issued_at();
    let builder = builder_with(&issuer, KeyPolicy::default(), rules);
    let a = join(builder.max_revocations(SMALL_TABLE), &Cluster::new()).await;
    let now = issuer.now();
    for n in 0..66 {
        assert!(!log_out(&a, &token(&issuer, "alice", n, now - 100)).await.collapsed);
    }
    assert!(!is_revoked(&a, &token(&issuer, "alice", 900, now - 100)).await);
}

#[tokio::test]
async fn a_sub_that_all_users_share_is_never_revoked() {
    let issuer = TestIssuer::new();
    let rules = issuer.rules().named_claim("subject", "/user_id");
    let builder = builder_with(&issuer, KeyPolicy::default(), rules);
    let a = join(builder.max_revocations(SMALL_TABLE), &Cluster::new()).await;
    let token = |user, n: usize| issuer.token_with(json!({"sub": "app", "user_id": user, "jti": n.to_string()}));
    let bystander = token(Some("ben"), 0);
    for user in [Some("ann"), None] {
        for n in 1..=65 {
            assert_eq!(log_out(&a, &token(user, n)).await.collapsed, n == 65 && user.is_some());
        }
        assert!(!is_revoked(&a, &bystander).await);
    }
}
