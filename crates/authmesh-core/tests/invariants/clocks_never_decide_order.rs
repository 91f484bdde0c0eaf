//! Invariant 6: order comes from positions and counters; times of issue are compared in the issuer's time.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::clock::ManualClock;
use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::proto::time::Unix;
use authmesh_core::{AuthMesh, Outcome, Subject, VerifyError};
use serde_json::json;

use crate::support::{
    LaggingClock, START, TestIssuer, accepted, advance_until_coherent, builder, builder_with, cache, eventually,
    is_revoked, join, load, manual_clock, manual_clock_cluster, manual_clock_node, node, refused, until,
    until_invalidated,
};

const HOUR: u64 = 3600;

/// Two nodes of a cluster. The first has a clock of its own, which shows `wall`; the second has that of the issuer.
async fn two_clocks(wall: Unix) -> (TestIssuer, [Arc<ManualClock>; 2], [AuthMesh; 2]) {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let own = manual_clock();
    own.jump_to(wall);
    let a = join(builder("a", &issuer).clock(Arc::clone(&own) as _), &cluster).await;
    let b = node("b", &cluster, &issuer).await;
    (issuer, [own, clock], [a, b])
}

/// Waits until a node knows that its clock is so many seconds behind that of Redis.
async fn until_known_behind(mesh: &AuthMesh, by: u64) {
    let is_known = || mesh.stats().clock_ahead_seconds == Some(-i64::try_from(by).unwrap());
    until("the node has compared its clock with Redis", is_known).await;
}

fn long_lived(issuer: &TestIssuer) -> String {
    issuer.token_with(json!({"exp": START + 12 * HOUR}))
}

#[tokio::test]
async fn a_clock_jump_restores_no_revoked_token() {
    let (issuer, [own, _], [b, a]) = two_clocks(START).await;
    let token = long_lived(&issuer);
    let control = issuer.token_with(json!({"sub": "bob", "exp": START + 12 * HOUR}));
    b.verifier().verify(&token).await.unwrap();
    a.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    eventually("b has the revocation", || is_revoked(&b, &token)).await;

    for wall in [START + HOUR, START - HOUR, START] {
        own.jump_to(wall);
        for verifier in [b.verifier(), b.verifier().max_age(Duration::ZERO)] {
            match verifier.verify(&token).await.unwrap_err() {
                VerifyError::Revoked(ScopeKind::Subject) => {}
                // An hour earlier, the token is from the future.
                VerifyError::NotYetValid { .. } if wall < START => {}
                error => panic!("at {wall}: {error}"),
            }
        }
    }
    b.verifier().verify(&control).await.unwrap();
}

/// The revoking node's clock is wrong. The tokens that it has accepted make up for up to 5 minutes.
#[tokio::test]
async fn a_wrong_clock_weakens_no_revocation() {
    for jump in [START + HOUR, START - 300] {
        let (issuer, [wrong, _], [a, b]) = two_clocks(START).await;
        let token = long_lived(&issuer);
        for mesh in [&a, &b] {
            mesh.verifier().verify(&token).await.unwrap();
        }
        wrong.jump_to(jump);
        let receipt = a.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
        // The issuer's time is at least the newest `iat` that was accepted.
        assert!(receipt.not_before >= Some(START));
        eventually("b has the revocation", || is_revoked(&b, &token)).await;
        wrong.jump_to(START);
        assert!(is_revoked(&a, &token).await);
    }
}

/// Invalidation versions decide the order of an invalidation and a fill, whatever the clocks say.
#[tokio::test]
async fn a_node_with_a_slow_clock_can_invalidate_newer_values() {
    let (_, [behind, _], [a, b]) = two_clocks(START).await;
    for mesh in [&a, &b] {
        until_known_behind(mesh, 0).await;
    }

    for (hours, clears_all) in [(1, false), (1, true), (48, false), (48, true), (144, true)] {
        behind.jump_to(START - hours * HOUR);
        assert_eq!(load(&b, "key", "old").await, "old");
        if clears_all {
            cache(&a).clear().await.unwrap();
        } else {
            cache(&a).remove("key").await.unwrap();
        }
        until_invalidated(&b, "key").await;
        assert_eq!(cache(&a).get("key").await, None);
    }
}

/// A revocation is removed only when the wall clock and the monotonic clock both say that it is past.
#[tokio::test]
async fn a_clock_jump_removes_no_revocation() {
    let (clock, _, issuer, mesh) = manual_clock_node().await;
    let token = long_lived(&issuer);
    mesh.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    // One round of removal at these clocks. The same tick renews the lease, which shows that the round is over.
    let collect = async |by: Duration, wall: u64| {
        clock.advance(by);
        clock.jump_to(wall);
        assert!(!mesh.health().coherent);
        advance_until_coherent(&mesh, &clock, Duration::from_millis(1)).await;
    };

    collect(Duration::from_secs(70), START + 100 * HOUR).await;
    assert_eq!(mesh.stats().revocations(), 1, "only the wall clock jumped");
    collect(Duration::from_secs(100 * HOUR), START + 70).await;
    assert_eq!(mesh.stats().revocations(), 1, "only the monotonic clock went on");
    assert!(is_revoked(&mesh, &token).await);
}

/// The log keeps a past revocation until its next change there, and a node that was cut off reads it again.
#[tokio::test]
async fn an_expired_revocation_is_removed_permanently() {
    let (clock, _, issuer, mesh) = manual_clock_node().await;
    mesh.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    for _ in 0..2 {
        clock.advance(Duration::from_secs(100 * HOUR));
        // One channel a second is cleared, and one is compared with the log.
        for _ in 0..2 {
            clock.advance(Duration::from_secs(70));
            advance_until_coherent(&mesh, &clock, Duration::from_millis(50)).await;
        }
        eventually("the revocation is removed", || async {
            clock.advance(Duration::from_secs(1));
            mesh.stats().revocations() == 0
        })
        .await;
    }
}

/// The issuer's clock is 40 s ahead, and a token is revoked 30 s after its issue: a `not_before` by the node's clock
/// would spare it. The node learns the issuer's time from the `iat` of tokens and the `Date` of responses.
#[tokio::test]
async fn not_before_is_in_the_time_of_the_issuer() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let mut rules = issuer.rules();
    rules.leeway = Duration::from_secs(60);
    let start = async || {
        let node = builder_with(&issuer, TestIssuer::eager_keys(), rules.clone());
        join(node, &cluster).await
    };
    let stolen = |subject: &str| issuer.token_with(json!({"sub": subject, "iat": START + 40, "exp": START + HOUR}));
    let accepted = start().await;
    let alice = stolen("alice");
    let bob = stolen("bob");
    accepted.verifier().verify(&alice).await.unwrap();
    // This node has never seen a token of the issuer, only the `Date` of its responses.
    issuer.jwks_endpoint().date(Some(START + 40));
    let dated = start().await;
    dated.refresh_keys(issuer.url()).await.unwrap().unwrap();

    clock.advance(Duration::from_secs(30));
    issuer.jwks_endpoint().date(Some(START + 70));
    let receipt = accepted.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    assert_eq!(receipt.not_before, Some(START + 40));
    assert!(is_revoked(&accepted, &alice).await);
    eventually("the other node has the revocation", || is_revoked(&dated, &alice)).await;

    let receipt = dated.revoke(Subject::new(issuer.url(), "bob")).await.unwrap();
    assert_eq!(receipt.not_before, Some(START + 71), "`Date` is rounded down");
    assert!(is_revoked(&dated, &bob).await);
    eventually("the other node has the revocation", || is_revoked(&accepted, &bob)).await;
}

/// The node's clock, the tokens that it has seen and the issuer's `Date` would all spare newer tokens. Redis' clock,
/// which all nodes share, does not. Alone, it does not correct a node that is more than 5 min behind: that refuses new
/// tokens itself.
#[tokio::test]
async fn a_slow_clock_spares_no_token_from_a_revocation() {
    for (by, seen) in [(1, START), (300, START), (301, START - 301)] {
        let (issuer, clocks, [a, b]) = two_clocks(START - by).await;
        until_known_behind(&a, by).await;
        for clock in clocks {
            clock.advance(Duration::from_secs(5));
        }
        let token = long_lived(&issuer);
        b.verifier().verify(&token).await.unwrap();
        let receipt = a.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
        assert_eq!(receipt.not_before, Some(seen + 5), "{by} s behind");
        if seen == START {
            eventually("b has the revocation", || is_revoked(&b, &token)).await;
        }
    }
}

/// Redis and the issuer agree that the node's clock is behind, by whatever time. Then it revokes in their time, also
/// for the others.
#[tokio::test]
async fn two_clocks_correct_a_third_for_a_revocation() {
    for by in [301, 2 * HOUR, 3 * 24 * HOUR] {
        let (issuer, _, [a, b]) = two_clocks(START - by).await;
        issuer.jwks_endpoint().date(Some(START));
        a.refresh_keys(issuer.url()).await.unwrap().unwrap();
        until_known_behind(&a, by).await;
        let token = long_lived(&issuer);
        b.verifier().verify(&token).await.unwrap();
        let receipt = a.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
        assert_eq!(receipt.not_before, Some(START + 1), "{by} s behind");
        eventually("b has the revocation", || is_revoked(&b, &token)).await;
    }
}

/// `iat` counts whole seconds, so a token of the same second may be older than the revocation.
#[tokio::test]
async fn a_revocation_covers_the_second_in_which_it_is_made() {
    let (_, _, issuer, mesh) = manual_clock_node().await;
    let receipt = mesh.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    assert_eq!(receipt.not_before, Some(START));
    for (iat, covered) in [
        (json!(START - 1), true),
        (json!(START), true),
        (json!(START as f64 + 0.9), true),
        (json!(START + 1), false),
    ] {
        let token = issuer.token_with(json!({"iat": iat}));
        assert_eq!(is_revoked(&mesh, &token).await, covered, "iat {iat}");
        if !covered {
            assert_eq!(
                mesh.verifier().verify_detailed(&token).await.unwrap().outcome,
                Outcome::Hit
            );
        }
    }
}

/// Only a hit may read the coarse clock, and it leaves a token that seems too new to the exact one.
#[tokio::test]
async fn a_token_of_this_second_needs_no_leeway() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let mut rules = issuer.rules();
    rules.leeway = Duration::ZERO;
    let node = builder_with(&issuer, TestIssuer::eager_keys(), rules).clock(Arc::new(LaggingClock(clock)));
    let mesh = join(node, &cluster).await;
    for claim in ["iat", "nbf"] {
        let token = issuer.token_with(json!({claim: START}));
        for _ in 0..2 {
            assert_eq!(accepted(&mesh, &token).await.subject(), Some("alice"));
        }
        let error = refused(&mesh, issuer.token_with(json!({claim: START + 1}))).await;
        assert_eq!(
            error.to_string(),
            format!("the token is not valid yet: its {claim} is 1s in the future")
        );
    }
}
