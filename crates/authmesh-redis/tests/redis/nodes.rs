//! Nodes that share a real Redis: when one revokes a token, the other refuses it, also after a fault of the server.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::proto::log_reader::FollowerConfig;
use authmesh_core::{AuthMesh, CommitState, Outcome, Subject, VerifyError};
use authmesh_redis::RedisAdapter;
use authmesh_testkit::{ISSUER, TestIssuer, key_ring};

use crate::fixture::eventually;
use crate::server::Server;

pub(crate) async fn node(name: &str, adapter: RedisAdapter, issuer: &TestIssuer) -> AuthMesh {
    // Polls Redis and recreates a lost log sooner than by default, but keeps the default lease.
    let log_reader = FollowerConfig {
        watermark_period: Duration::from_millis(100),
        mint_period: Duration::from_millis(500),
        ..FollowerConfig::default()
    };
    AuthMesh::builder()
        .name(name)
        .key_ring(key_ring())
        .follower(log_reader)
        .issuer(issuer.url(), issuer.source(), issuer.rules())
        .join(Arc::new(adapter))
        .start()
        .await
        .unwrap()
}

async fn nodes(server: &Server, issuer: &TestIssuer) -> [AuthMesh; 2] {
    let adapter = || RedisAdapter::lazy(server.config()).unwrap();
    [node("a", adapter(), issuer).await, node("b", adapter(), issuer).await]
}

/// Two coherent nodes, and valid tokens of Alice, Bob and Carol.
async fn coherent_nodes(server: &Server, issuer: &TestIssuer) -> ([AuthMesh; 2], [String; 3]) {
    let nodes = nodes(server, issuer).await;
    let tokens = ["alice", "bob", "carol"].map(|subject| issuer.token(subject));
    for mesh in &nodes {
        eventually("the node is coherent", async || {
            for token in &tokens {
                if !accepts(mesh, token).await {
                    return false;
                }
            }
            true
        })
        .await;
    }
    (nodes, tokens)
}

pub(crate) async fn accepts(mesh: &AuthMesh, token: &str) -> bool {
    mesh.verifier().sensitive().verify(token).await.is_ok()
}

pub(crate) async fn refuses(mesh: &AuthMesh, token: &str) -> bool {
    let verdict = mesh.verifier().verify(token).await;
    matches!(verdict, Err(VerifyError::Revoked(_)))
}

/// Revokes on `by`, which must be coherent, and waits until `on` refuses the token.
async fn revoke(by: &AuthMesh, on: &AuthMesh, subject: &str, token: &str) {
    let receipt = by.revoke(Subject::new(ISSUER, subject)).await.unwrap();
    assert_eq!(receipt.state, CommitState::Committed);
    assert!(!receipt.single_copy, "the other node has it");
    assert!(refuses(by, token).await);
    eventually("the other node refuses", async || refuses(on, token).await).await;
}

async fn assert_blind(mesh: &AuthMesh, good: &str, revoked: &str) {
    eventually("the node knows that it is blind", async || !mesh.health().coherent).await;
    let sensitive = mesh.verifier().sensitive().verify(good).await.unwrap_err();
    assert!(
        matches!(sensitive, VerifyError::Blind { blind_for: Some(_) }),
        "{sensitive:?}"
    );
    let ordinary = mesh.verifier().answer(good).await.unwrap();
    assert_eq!(ordinary.outcome, Outcome::Blind, "served, and reported as blind");
    assert!(refuses(mesh, revoked).await, "a known revocation still applies");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_revoked_by_one_node_are_refused_by_the_other() {
    let (server, issuer) = (Server::start().await, TestIssuer::new());
    let ([a, b], [alice, bob, _]) = coherent_nodes(&server, &issuer).await;
    revoke(&a, &b, "alice", &alice).await;
    assert!(
        accepts(&a, &bob).await && accepts(&b, &bob).await,
        "only Alice is revoked"
    );
    // A new node loads the table.
    let [c, _] = nodes(&server, &issuer).await;
    eventually("the new node refuses", async || refuses(&c, &alice).await).await;
    eventually("the new node is coherent", async || accepts(&c, &bob).await).await;
    eventually("members see each other", async || {
        a.members().await.is_ok_and(|members| members.len() >= 3)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_are_blind_while_the_server_is_frozen() {
    let (server, issuer) = (Server::start().await, TestIssuer::new());
    let ([a, b], tokens) = coherent_nodes(&server, &issuer).await;
    let [alice, bob, carol] = &tokens;
    revoke(&a, &b, "alice", alice).await;
    server.freeze();
    for mesh in [&a, &b] {
        assert_blind(mesh, carol, alice).await;
    }
    let receipt = a.revoke(Subject::new(ISSUER, "bob")).await.unwrap();
    assert_eq!(receipt.state, CommitState::Unconfirmed);
    assert!(refuses(&a, bob).await, "the revoking node refuses at once");

    server.thaw();
    for mesh in [&a, &b] {
        eventually("the node has recovered", async || accepts(mesh, carol).await).await;
        eventually("the revocation has arrived", async || refuses(mesh, bob).await).await;
        assert!(refuses(mesh, alice).await);
    }
    revoke(&b, &a, "carol", carol).await;
}

/// The nodes commit all revocations again, so that new nodes learn them too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_server_gets_every_revocation_again() {
    let (mut server, issuer) = (Server::start().await, TestIssuer::new());
    let ([a, b], tokens) = coherent_nodes(&server, &issuer).await;
    let [alice, bob, carol] = &tokens;
    revoke(&a, &b, "alice", alice).await;
    server.kill();
    for mesh in [&a, &b] {
        assert_blind(mesh, carol, alice).await;
    }
    // A new node that cannot load revocations answers nothing.
    let [late, _] = nodes(&server, &issuer).await;
    let nothing = late.verifier().verify(alice).await.unwrap_err();
    assert_eq!(nothing, VerifyError::Blind { blind_for: None });

    server.restart().await;
    for mesh in [&a, &b] {
        eventually("the node has recovered", async || accepts(mesh, carol).await).await;
        assert!(refuses(mesh, alice).await);
    }
    eventually("the new table has the revocation", async || refuses(&late, alice).await).await;
    eventually("the late node is coherent", async || accepts(&late, carol).await).await;
    revoke(&b, &a, "bob", bob).await;
    eventually("the late node refuses too", async || refuses(&late, bob).await).await;
}
