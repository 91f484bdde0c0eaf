//! Invariant 1: once a node has applied a revocation, no path on that node accepts a token that it covers.

use std::pin::pin;
use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::{AuthMesh, Client, JwtId, KeyPolicy, Outcome, RevokeError, Session, Subject, Token, VerifyError};
use serde_json::json;

use crate::support::{
    TARGETS, TestIssuer, ToTarget, assert_all_revoked, builder, builder_with, es256, eventually, faulty_wire,
    is_revoked, join, manual_clock_node, node, node_through, node_with_faulty_wire, one_node, poll_once, refused,
    two_nodes, until, user_tokens, with_deadline, with_malleated_signature,
};

/// From memory, with a fresh signature check, and for a sensitive route.
async fn assert_refused_on_every_path(mesh: &AuthMesh, token: &str, kind: ScopeKind) {
    let verifier = mesh.verifier();
    for (path, verifier) in [
        ("default", verifier.clone()),
        ("fresh check", verifier.clone().max_age(Duration::ZERO)),
        ("sensitive", verifier.sensitive()),
    ] {
        let refused = verifier.verify(token).await.unwrap_err();
        assert_eq!(refused, VerifyError::Revoked(kind), "{path}");
    }
}

async fn assert_hit(mesh: &AuthMesh, token: &str) {
    mesh.verifier().verify(token).await.unwrap();
    assert_eq!(
        mesh.verifier().verify_detailed(token).await.unwrap().outcome,
        Outcome::Hit
    );
}

/// Revokes on one node what three nodes hold in memory, and checks all of them. The other issuer's token with the same
/// claims stays valid: a scope is a value of one issuer.
async fn revokes_everywhere(kind: ScopeKind, target: ToTarget) {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let other = issuer.other();
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        let node = builder(name, &issuer).issuer(other.url(), other.source(), other.rules());
        nodes.push(join(node, &cluster).await);
    }
    let more = json!({"jti": "j1", "sid": "s1", "client_id": "app"});
    let token = issuer.token_with(more.clone());
    let spared = other.token_with(more);
    for node in &nodes {
        assert_hit(node, &token).await;
        assert_hit(node, &spared).await;
    }

    nodes[0].revoke(target(issuer.url(), &token)).await.unwrap();

    assert_refused_on_every_path(&nodes[0], &token, kind).await;
    for node in &nodes[1..] {
        let what = format!("every node has the revocation of the {kind}");
        eventually(&what, || is_revoked(node, &token)).await;
        assert_refused_on_every_path(node, &token, kind).await;
    }
    for node in &nodes {
        assert_hit(node, &spared).await;
        node.verifier().max_age(Duration::ZERO).verify(&spared).await.unwrap();
    }
}

#[tokio::test]
async fn tokens_of_a_revoked_scope_are_refused() {
    for (kind, target) in TARGETS {
        revokes_everywhere(kind, target).await;
    }
}

/// A revocation covers one value of one kind, not every token that has a value of that kind.
#[tokio::test]
async fn a_revocation_spares_tokens_with_other_values() {
    let (_, issuer, mesh) = one_node().await;
    let bob = issuer.token_with(json!({"sub": "bob", "sid": "s2", "jti": "j2", "azp": "other"}));
    assert_hit(&mesh, &bob).await;

    mesh.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    mesh.revoke(Session::new(issuer.url(), "s1")).await.unwrap();
    mesh.revoke(JwtId::new(issuer.url(), "j1")).await.unwrap();
    mesh.revoke(Client::new(issuer.url(), "app")).await.unwrap();
    mesh.revoke(Token::new(issuer.token("bob"))).await.unwrap();

    assert_hit(&mesh, &bob).await;
}

/// Both remove the verdict from memory. The next check is a fresh one, which looks at revocations too.
#[tokio::test]
async fn clear_and_invalidate_restore_no_revoked_token() {
    let (_, issuer, a, b) = two_nodes().await;
    let token = issuer.token_with(json!({}));
    assert_hit(&a, &token).await;
    assert_hit(&b, &token).await;
    a.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    eventually("b has the revocation", || is_revoked(&b, &token)).await;

    a.clear().await.unwrap();
    assert_refused_on_every_path(&a, &token, ScopeKind::Subject).await;
    a.verifier().invalidate(&token).await.unwrap();
    assert_refused_on_every_path(&a, &token, ScopeKind::Subject).await;
    let applied = b.stats().counts.statements_applied;
    b.clear().await.unwrap();
    assert!(b.stats().counts.statements_applied > applied, "b has applied the clear");
    assert_refused_on_every_path(&b, &token, ScopeKind::Subject).await;
}

#[tokio::test]
async fn a_key_rotation_restores_no_revoked_token() {
    let (_, issuer, mesh) = one_node().await;
    let token = issuer.token_with(json!({}));
    assert_hit(&mesh, &token).await;
    mesh.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();

    issuer.rotate();
    mesh.refresh_keys(issuer.url()).await.unwrap().unwrap();
    // The new set is in use: it verifies a token that only the new key signed.
    mesh.verifier().verify(issuer.token("bob")).await.unwrap();
    assert_refused_on_every_path(&mesh, &token, ScopeKind::Subject).await;
}

/// This includes a revocation that the node makes while Redis is down: it applies here before it is committed.
#[tokio::test]
async fn a_blind_node_refuses_what_it_knows_is_revoked() {
    let (clock, cluster, issuer, mesh) = manual_clock_node().await;
    let before = issuer.token_with(json!({}));
    let during = issuer.token("bob");
    let kept = issuer.token("carol");
    for token in [&before, &during, &kept] {
        assert_hit(&mesh, token).await;
    }
    mesh.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();

    cluster.set_available(false);
    clock.advance(Duration::from_secs(4));
    // The node is blind and still serves.
    assert_eq!(
        mesh.verifier().verify_detailed(&kept).await.unwrap().outcome,
        Outcome::Blind
    );
    let revoked = VerifyError::Revoked(ScopeKind::Subject);
    assert_eq!(refused(&mesh, &before).await, revoked);
    let fresh = mesh.verifier().max_age(Duration::ZERO);
    assert_eq!(fresh.verify(&before).await.unwrap_err(), revoked);

    // A revocation that cannot be committed applies here from its first poll.
    let revoking = mesh.revoke(Subject::new(issuer.url(), "bob"));
    assert!(poll_once(revoking).await.is_none());
    assert_eq!(refused(&mesh, &during).await, revoked);
    assert_eq!(fresh.verify(&during).await.unwrap_err(), revoked);
}

/// Every ES256 signature has a second valid form, (r, n - s): other bytes, same claims. So a token's scope is the hash
/// of what was signed, not of the whole token.
#[tokio::test]
async fn both_forms_of_an_es256_signature_are_revoked() {
    let cluster = Cluster::new();
    let issuer = es256();
    let mesh = node("a", &cluster, &issuer).await;
    let token = issuer.token_with(json!({}));
    let twin = with_malleated_signature(&token);
    assert_ne!(token, twin);
    assert_hit(&mesh, &token).await;
    assert_hit(&mesh, &twin).await;

    mesh.revoke(Token::new(&*token)).await.unwrap();
    assert_refused_on_every_path(&mesh, &token, ScopeKind::Token).await;
    assert_refused_on_every_path(&mesh, &twin, ScopeKind::Token).await;
}

/// Any revocation that covers a token counts, whatever other revocations spare.
#[tokio::test]
async fn an_exception_spares_one_session_and_no_more() {
    let (_, issuer, mesh) = one_node().await;
    let session = |sid| issuer.token_with(json!({"sid": sid}));
    let kept = session("s1");
    let lost = session("s2");
    let none = issuer.token_with(json!({}));
    for token in [&kept, &lost, &none] {
        assert_hit(&mesh, token).await;
    }
    let subject = || Subject::new(issuer.url(), "alice");

    mesh.revoke(subject()).except_session("s1").await.unwrap();
    assert_hit(&mesh, &kept).await;
    assert_refused_on_every_path(&mesh, &lost, ScopeKind::Subject).await;
    assert_refused_on_every_path(&mesh, &none, ScopeKind::Subject).await;

    // An earlier "all" stays in force beside a later "all but s1".
    mesh.revoke(subject()).not_before(issuer.now() - 60).await.unwrap();
    let old = issuer.token_with(json!({"sid": "s1", "iat": issuer.now() - 90}));
    assert_refused_on_every_path(&mesh, &old, ScopeKind::Subject).await;
    assert_hit(&mesh, &kept).await;

    mesh.revoke(subject()).await.unwrap();
    assert_refused_on_every_path(&mesh, &kept, ScopeKind::Subject).await;
    // Revocations merge by maximum: a later one that reaches less far takes nothing back.
    mesh.revoke(subject()).not_before(issuer.now() - 60).await.unwrap();
    assert_refused_on_every_path(&mesh, &kept, ScopeKind::Subject).await;
}

/// Revocations are checked after the wait for keys, not before it.
#[tokio::test]
async fn a_check_that_began_earlier_sees_the_revocation() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let fetches = issuer.hang();
    let mesh = join(builder_with(&issuer, KeyPolicy::default(), issuer.rules()), &cluster).await;
    let alice = issuer.token_with(json!({}));
    let bob = issuer.token("bob");
    let verifier = mesh.verifier();
    let mut revoked = pin!(verifier.verify(&alice));
    let mut control = pin!(verifier.verify(&bob));
    assert!(poll_once(revoked.as_mut()).await.is_none(), "it waits for the keys");
    assert!(poll_once(control.as_mut()).await.is_none(), "it waits for the keys");
    fetches.wait_for_held(1).await;

    mesh.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    fetches.lift();

    let refused = with_deadline("the check ends", revoked).await.unwrap_err();
    assert_eq!(refused, VerifyError::Revoked(ScopeKind::Subject));
    with_deadline("the other check ends", control).await.unwrap();
    assert_refused_on_every_path(&mesh, &alice, ScopeKind::Subject).await;
}

/// A key that left the issuer's set invalidates what it signed, in memory too. Tokens of the other keys stay valid.
#[tokio::test]
async fn tokens_of_a_removed_key_are_refused() {
    let (_, issuer, mesh) = one_node().await;
    let old = issuer.token_with(json!({}));
    issuer.rotate();
    let new = issuer.token_with(json!({}));
    for token in [&old, &new] {
        mesh.verifier().verify(token).await.unwrap();
        assert_hit(&mesh, token).await;
    }
    issuer.retire_old_keys();
    mesh.refresh_keys(issuer.url()).await.unwrap().unwrap();
    assert_eq!(mesh.verifier().verify(&old).await.unwrap_err(), VerifyError::UnknownKey);
    assert_eq!(
        mesh.verifier().verify_detailed(&new).await.unwrap().outcome,
        Outcome::Hit
    );
}

/// A token can be revoked though it is revoked already, or though the node is blind and cannot judge it.
#[tokio::test]
async fn revoking_a_token_needs_only_a_valid_signature() {
    let (cluster, issuer, _, mesh) = node_with_faulty_wire().await;
    let token = issuer.token_with(json!({"jti": "j1"}));
    mesh.revoke(JwtId::new(issuer.url(), "j1")).await.unwrap();
    let receipt = mesh.revoke(Token::new(&*token)).await.unwrap();
    assert_eq!(receipt.scope, "token");

    let never = faulty_wire(&cluster);
    never.faults().cut();
    let blind = node_through("b", &never, &issuer).await;
    let other = issuer.token("bob");
    assert_eq!(refused(&blind, &other).await, VerifyError::Blind { blind_for: None });
    let revoking = blind.clone();
    let revoked = tokio::spawn(async move { revoking.revoke(Token::new(other)).await });
    until("the blind node has the revocation", || blind.stats().revocations() == 1).await;
    never.faults().clear();
    with_deadline("it is committed", revoked).await.unwrap().unwrap();
    // With another token's signature it is refused.
    let first = issuer.token_with(json!({}));
    let second = issuer.token("carol");
    let input = first.rsplit_once('.').unwrap().0;
    let signature = second.rsplit_once('.').unwrap().1;
    let forged = Token::new(format!("{input}.{signature}"));
    let refused = blind.revoke(forged).await.unwrap_err();
    assert_eq!(refused, RevokeError::Token(VerifyError::BadSignature));
}

/// Threads read the same tokens from their thread caches while one after the other is revoked.
#[tokio::test(flavor = "multi_thread")]
async fn no_thread_cache_serves_a_revoked_token() {
    const TOKENS: usize = 40;
    let (_, issuer, mesh) = one_node().await;
    let verifier = mesh.verifier();
    let tokens = user_tokens(&issuer, TOKENS);
    for token in &tokens {
        verifier.verify(token).await.unwrap();
    }
    // How many tokens are revoked, and how many threads have filled their caches.
    let revoked = AtomicUsize::new(0);
    let ready = AtomicUsize::new(0);
    let look = || {
        // Two reads bring a token into the thread cache, and the third is served from there.
        for token in tokens.iter().chain(&tokens).chain(&tokens) {
            assert!(verifier.try_hit(token).unwrap().is_ok());
        }
        ready.fetch_add(1, Ordering::AcqRel);
        let mut looks = 0;
        while revoked.load(Ordering::Acquire) < TOKENS {
            for (n, token) in tokens.iter().enumerate() {
                let since = revoked.load(Ordering::Acquire);
                if let Some(Ok(_)) = verifier.try_hit(token) {
                    assert!(n >= since, "user-{n} was revoked before this read");
                    looks += 1;
                }
            }
        }
        looks
    };
    let revoke_all = async {
        while ready.load(Ordering::Acquire) < 3 {
            tokio::task::yield_now().await;
        }
        for n in 0..TOKENS {
            let user = Subject::new(issuer.url(), format!("user-{n}"));
            mesh.revoke(user).await.unwrap();
            revoked.store(n + 1, Ordering::Release);
        }
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..3).map(|_| scope.spawn(look)).collect();
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(revoke_all));
        let looks: Vec<usize> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
        assert!(looks.iter().all(|looks| *looks > 0), "{looks:?}");
    });
    assert_all_revoked(&mesh, &tokens).await;
}

/// `invalidate` revokes nothing: the token stays valid, but every thread has to verify it again.
#[tokio::test(flavor = "multi_thread")]
async fn no_thread_cache_serves_an_invalidated_verdict() {
    let (_, issuer, mesh) = one_node().await;
    let verifier = mesh.verifier();
    let token = issuer.token_with(json!({}));
    let at_hand = || (0..4).map(|_| verifier.try_hit(&token).is_some()).collect::<Vec<_>>();
    for _ in 0..50 {
        verifier.verify(&token).await.unwrap();
        let warm = Barrier::new(3);
        let done = Barrier::new(3);
        std::thread::scope(|scope| {
            let look = || {
                assert_eq!(at_hand(), [true; 4]);
                warm.wait();
                done.wait();
                assert_eq!(at_hand(), [false; 4]);
            };
            for _ in 0..2 {
                scope.spawn(look);
            }
            warm.wait();
            let invalidated = verifier.invalidate(&token);
            let invalidated = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(invalidated));
            done.wait();
            assert!(invalidated.unwrap());
        });
    }
}
