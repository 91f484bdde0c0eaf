//! Revocations, partitions, restarts and crashes in a test mesh.
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{Confirm, Policy, Subject, VerifyError, WhenBlind};
use authmesh_testkit::{MeshBuilder, Op, TestClock, TestIssuer, TestMesh, eventually, forge};

fn alice(mesh: &TestMesh) -> Subject {
    Subject::new(mesh.issuer().url(), "alice")
}

/// Nodes that refuse all tokens while they are blind.
fn strict() -> MeshBuilder {
    TestMesh::builder().customize(|_, builder| {
        builder.policy(Policy {
            when_blind: WhenBlind::Deny,
            ..Policy::default()
        })
    })
}

fn is_revoked<T>(answer: Result<T, VerifyError>) -> bool {
    matches!(answer, Err(VerifyError::Revoked(_)))
}

fn is_blind<T>(answer: Result<T, VerifyError>) -> bool {
    matches!(answer, Err(VerifyError::Blind { .. }))
}

#[tokio::test(start_paused = true)]
async fn a_single_node_works_with_every_transport() {
    for (redis, gossip) in [(true, true), (true, false), (false, true)] {
        let mesh = TestMesh::builder().nodes(1).redis(redis).gossip(gossip).start().await;
        let token = mesh.issuer().token("alice");
        mesh.verify(0, &token).await.unwrap();
        mesh[0].revoke(alice(&mesh)).await.unwrap();
        // It is in force as soon as `revoke` returns.
        let refused = mesh.verify(0, &token).await;
        assert!(is_revoked(refused), "redis: {redis}, gossip: {gossip}");
        mesh.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_revocation_reaches_every_node_on_every_transport() {
    for (redis, gossip) in [(true, true), (true, false), (false, true)] {
        let mesh = TestMesh::builder().redis(redis).gossip(gossip).start().await;
        let token = mesh.issuer().token("alice");
        for node in 0..3 {
            mesh.verify(node, &token).await.unwrap();
        }
        let receipt = mesh[0].revoke(alice(&mesh)).confirm(Confirm::AllLive).await.unwrap();
        assert!(receipt.missing.is_empty(), "redis: {redis}, gossip: {gossip}");
        for node in 0..3 {
            mesh.wait_until_revoked(node, &token).await;
        }
        if redis {
            // The keys were fetched once for the cluster.
            assert_eq!(mesh.issuer().requests(), 1);
        }
        mesh.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_without_a_transport_are_isolated() {
    let mesh = TestMesh::builder().redis(false).gossip(false).nodes(2).start().await;
    let token = mesh.issuer().token("alice");
    mesh[0].revoke(alice(&mesh)).await.unwrap();
    mesh.wait_until_revoked(0, &token).await;
    mesh.clock().advance(Duration::from_secs(60)).await;
    assert!(mesh.verify(1, &token).await.is_ok());
    mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_node_goes_blind_and_catches_up_later() {
    let mesh = strict().start().await;
    let token = mesh.issuer().token("alice");
    for node in 0..3 {
        mesh.verify(node, &token).await.unwrap();
    }
    mesh.partition(&[0], &[1, 2]);
    mesh[2].revoke(alice(&mesh)).await.unwrap();
    mesh.wait_until_revoked(1, &token).await;
    // Longer than the lease.
    mesh.clock().advance(Duration::from_secs(4)).await;
    assert!(is_blind(mesh.verify(0, &token).await));
    assert!(mesh.verify(1, &mesh.issuer().token("bob")).await.is_ok());

    mesh.heal();
    mesh.wait_until_coherent().await;
    assert!(is_revoked(mesh.verify(0, &token).await));
    mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn without_redis_gossip_keeps_nodes_coherent() {
    let mesh = strict().start().await;
    mesh.cut_from_redis(&[0]);
    mesh.clock().advance(Duration::from_secs(20)).await;
    let token = mesh.issuer().token("alice");
    assert!(mesh.verify(0, &token).await.is_ok());
    assert!(mesh.node(0).redis_faults().calls(Op::Heads) > 0);
    mesh.cluster().set_available(false);
    mesh.clock().advance(Duration::from_secs(20)).await;
    for node in 0..3 {
        assert!(mesh.verify(node, &token).await.is_ok());
    }
    mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_has_an_empty_cache_but_all_revocations() {
    let mut mesh = TestMesh::of(3).await;
    let token = mesh.issuer().token("alice");
    let fresh = mesh.issuer().token("bob");
    mesh[0].revoke(alice(&mesh)).await.unwrap();
    mesh.verify(2, &fresh).await.unwrap();
    let before = origins(&mesh, 2).await;

    mesh.stop(2).await;
    assert!(!mesh.node(2).is_running());
    mesh.wait_until_coherent().await;
    mesh.restart(2).await;
    mesh.wait_until_coherent().await;
    assert_ne!(origins(&mesh, 2).await, before);
    assert_eq!(mesh[2].stats().counts.hits, 0);
    assert!(is_revoked(mesh.verify(2, &token).await));
    mesh.verify(2, &fresh).await.unwrap();
    mesh.shutdown().await;
}

async fn origins(mesh: &TestMesh, node: usize) -> Vec<String> {
    let mut members = mesh[node].members().await.unwrap();
    members.retain(|member| member.node == format!("node-{node}"));
    members.into_iter().map(|member| member.incarnation).collect()
}

#[tokio::test(start_paused = true)]
async fn a_crashed_node_stays_in_the_member_list() {
    let mut mesh = TestMesh::of(3).await;
    mesh.crash(2).await;
    let members = mesh[0].members().await.unwrap();
    assert!(members.iter().any(|member| member.node == "node-2"), "{members:?}");
    assert!(!mesh.node(2).is_running());
    mesh.restart(2).await;
    let token = mesh.issuer().token("alice");
    mesh.wait_until_accepted(2, &token).await;
    mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn all_nodes_and_the_issuer_use_the_clock_of_the_mesh() {
    let clock = Arc::new(TestClock::at(1_800_000_000));
    let mesh = TestMesh::builder().nodes(2).clock(Arc::clone(&clock)).start().await;
    let token = mesh.issuer().mint().lifetime(Duration::from_secs(10)).sign();
    assert_eq!(forge::claims(&token)["iat"], 1_800_000_000);
    mesh.verify(0, &token).await.unwrap();
    clock.advance(Duration::from_secs(41)).await;
    assert!(matches!(mesh.verify(0, &token).await, Err(VerifyError::Expired { .. })));
    mesh.shutdown().await;
}

#[tokio::test]
async fn a_mesh_works_in_real_time() {
    let mesh = TestMesh::builder().issuer(TestIssuer::new()).start().await;
    let token = mesh.issuer().token("alice");
    mesh.verify(1, &token).await.unwrap();
    mesh[0].revoke(alice(&mesh)).await.unwrap();
    mesh.wait_until_revoked(1, &token).await;
    mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_does_not_refuse_tokens() {
    let mesh = TestMesh::of(2).await;
    let slow = mesh.node(1).redis_faults().all().delay(Duration::from_millis(200));
    let token = mesh.issuer().token("alice");
    mesh.verify(1, &token).await.unwrap();
    eventually("a delayed call", || async { slow.hits() > 0 }).await;
    mesh.shutdown().await;
}
