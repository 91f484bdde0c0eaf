//! A revocation lives as long as the longest token that any node accepts. After a limit was raised, tokens from before
//! keep the former one.

use std::time::Duration;

use crate::support::{
    START, TestIssuer, accepted, builder_with, eventually, fast_log_reader, join, manual_clock_cluster, refused,
};
use authmesh_core::memory::Cluster;
use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::{AuthMesh, RevocationQuery, Subject, VerifyError};

const HOUR: u64 = 3600;

fn hours(hours: u64) -> Duration {
    Duration::from_secs(hours * HOUR)
}

/// A node that accepts tokens that live for so many hours.
async fn node(name: &str, limit: u64, cluster: &Cluster, issuer: &TestIssuer) -> AuthMesh {
    let mut rules = issuer.rules();
    rules.max_token_lifetime = hours(limit);
    let builder = builder_with(issuer, TestIssuer::eager_keys(), rules);
    join(builder.name(name).log_reader(fast_log_reader()), cluster).await
}

fn token(issuer: &TestIssuer, subject: &str, lifetime: u64) -> String {
    issuer.mint().subject(subject).lifetime(hours(lifetime)).sign()
}

async fn expires(mesh: &AuthMesh, issuer: &TestIssuer) -> u64 {
    mesh.revoke(Subject::new(issuer.url(), "alice")).await.unwrap().expires
}

#[tokio::test]
async fn the_longest_limit_of_any_node_decides() {
    let (_, cluster, issuer) = manual_clock_cluster();
    let short = node("short", 1, &cluster, &issuer).await;
    assert_eq!(expires(&short, &issuer).await, START + 2 * HOUR);
    let long = node("long", 168, &cluster, &issuer).await;
    assert_eq!(expires(&long, &issuer).await, START + 169 * HOUR);
    eventually("the other node knows", || async {
        expires(&short, &issuer).await == START + 169 * HOUR
    })
    .await;
}

#[tokio::test]
async fn tokens_from_before_a_raised_limit_keep_the_former_one() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let before = node("a", 24, &cluster, &issuer).await;
    let old = token(&issuer, "alice", 100);
    let short = token(&issuer, "bob", 20);
    let too_long = VerifyError::LifetimeTooLong { limit: hours(24) };
    assert_eq!(refused(&before, &old).await, too_long);
    assert_eq!(before.verifier().explain(&old).await.hint, None);
    expires(&before, &issuer).await;
    before.shutdown().await;

    clock.advance(Duration::from_secs(60));
    let after = node("a", 168, &cluster, &issuer).await;
    accepted(&after, token(&issuer, "carol", 100)).await;
    accepted(&after, &short).await;
    let other = token(&issuer, "dave", 100);
    assert_eq!(refused(&after, &old).await, too_long);
    let hint = after.verifier().explain(&old).await.hint;
    assert!(hint.unwrap().contains("earlier limit applies"));
    after.shutdown().await;
    // Another start with the same limit accepts what the first one accepted.
    let again = node("a", 168, &cluster, &issuer).await;
    accepted(&again, &other).await;
    assert_eq!(refused(&again, &old).await, too_long);

    let key_sets = RevocationQuery {
        kind: Some(ScopeKind::KeySet),
        ..RevocationQuery::default()
    };
    assert_eq!(
        again.revocations(key_sets).revocations(),
        [],
        "what nodes tell each other is no one's revocation"
    );
}

#[tokio::test]
async fn the_first_nodes_of_a_cluster_accept_tokens_from_before() {
    let (_, cluster, issuer) = manual_clock_cluster();
    let old = issuer.mint().issued_at(START - 90 * HOUR).lifetime(hours(100)).sign();
    accepted(&node("a", 168, &cluster, &issuer).await, &old).await;
}
