//! Nodes that share a real Redis: receipts without missing nodes, and cached responses that survive a flush of Redis.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{AuthMesh, CommitState, Confirm, Receipt, Subject, UpstreamRules, VerifyError};
use authmesh_redis::RedisAdapter;
use authmesh_testkit::{AUDIENCE, Faulty, ISSUER, TestIssuer, key_ring};

use crate::fixture::eventually;
use crate::nodes::{accepts, node, refuses};
use crate::server::Server;

async fn revoke(by: &AuthMesh, subject: &str) -> Receipt {
    let receipt = by.revoke(Subject::new(ISSUER, subject)).await.unwrap();
    assert_eq!(receipt.state, CommitState::Committed);
    receipt
}

/// A node that has just started cannot tell who else there is.
async fn wait_for_membership(mesh: &AuthMesh) {
    eventually("the receipt names no missing node", async || {
        revoke(mesh, "nobody").await.missing.is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn no_node_accepts_a_token_after_its_receipt() {
    let server = Server::start().await;
    let issuer = TestIssuer::new();
    // Nothing may be lost while connections are replaced.
    let config = || server.config().reconnect_after(Duration::from_secs(1));
    let adapter = || RedisAdapter::lazy(config()).unwrap();
    let nodes = [
        node("a", adapter(), &issuer).await,
        node("b", adapter(), &issuer).await,
        node("c", adapter(), &issuer).await,
    ];
    for mesh in &nodes {
        wait_for_membership(mesh).await;
    }
    for n in 0..300 {
        let subject = format!("user-{n}");
        let token = issuer.token(&subject);
        for mesh in &nodes {
            assert!(accepts(mesh, &token).await);
        }
        let by = n % nodes.len();
        let receipt = revoke(&nodes[by], &subject).await;
        for mesh in &nodes {
            assert!(refuses(mesh, &token).await, "{subject}: {receipt:?}");
        }
        assert_eq!(
            (receipt.missing.len(), receipt.confirmed_by.len()),
            (0, 2),
            "{receipt:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn a_receipt_names_the_node_that_did_not_confirm() {
    let server = Server::start().await;
    let issuer = TestIssuer::new();
    let adapter = || RedisAdapter::lazy(server.config()).unwrap();
    let a = node("a", adapter(), &issuer).await;
    let cut_off = Faulty::new(Arc::new(adapter()));
    let b = AuthMesh::builder()
        .name("b")
        .key_ring(key_ring())
        .join(Arc::clone(&cut_off));
    let b = b
        .issuer(issuer.url(), issuer.source(), issuer.rules())
        .start()
        .await
        .unwrap();
    let token = issuer.token("alice");
    eventually("b is coherent", async || accepts(&b, &token).await).await;
    wait_for_membership(&a).await;

    cut_off.faults().cut();
    let receipt = revoke(&a, "alice").await;
    let missing: BTreeSet<&str> = receipt.missing.iter().map(|member| &*member.node).collect();
    assert_eq!(missing, BTreeSet::from(["b"]), "{receipt:?}");

    // After one lease no coherent node accepts it.
    let bob = issuer.token("bob");
    let receipt = a
        .revoke(Subject::new(ISSUER, "bob"))
        .confirm(Confirm::AllLive)
        .await
        .unwrap();
    assert_eq!(receipt.missing.len(), 1, "{receipt:?}");
    let blind = b.verifier().sensitive().verify(&bob).await;
    assert!(matches!(blind, Err(VerifyError::Blind { .. })), "{blind:?}");
}

const USERS: usize = 600;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn flushing_redis_causes_no_provider_calls() {
    let server = Server::start().await;
    let issuer = TestIssuer::new();
    let adapter = Arc::new(RedisAdapter::lazy(server.config()).unwrap());
    let mesh = AuthMesh::builder().name("a").key_ring(key_ring()).join(adapter);
    let rules = UpstreamRules::for_audiences([AUDIENCE]);
    let mesh = mesh.upstream(issuer.url(), issuer.introspection(), rules);
    let mesh = mesh.start().await.unwrap();
    eventually("the node is coherent", async || mesh.health().coherent).await;
    let tokens: Vec<String> = (0..USERS).map(|_| issuer.mint().opaque()).collect();
    let all_are_accepted = async || {
        for token in &tokens {
            mesh.verifier().verify(token).await.unwrap();
        }
    };
    all_are_accepted().await;
    let adopted = mesh.stats().counts.epoch_changes();

    let refused = issuer.introspection_faults().all().fail();
    assert_eq!(server.cli(&["FLUSHALL"]).trim(), "OK");
    eventually("every channel follows a new epoch", async || {
        all_are_accepted().await;
        mesh.stats().counts.epoch_changes() >= adopted + 64 && mesh.health().coherent
    })
    .await;
    all_are_accepted().await;
    assert_eq!(refused.hits(), 0);
}
