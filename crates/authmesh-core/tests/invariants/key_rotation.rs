//! Rotation of the key ring on running nodes: no order of the steps loses anything, and a node that cannot open what
//! another node writes is not coherent.

use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::ports::Log as _;
use authmesh_core::proto::crypto::{Kind, key_of};
use authmesh_core::proto::ident::ChannelId;
use authmesh_core::{AuthMesh, KeyRing, LogReaderConfig, Subject};
use authmesh_testkit::Op;
use serde_json::json;

use crate::support::{
    TestIssuer, assert_all_revoked, builder, eventually, faulty_wire, join, load, manual_clock_node, node_through,
    one_node, ring, two_nodes, until, until_cached, until_revoked,
};

/// The key of [`ring`].
const OLD: [u8; 32] = [2; 32];
const NEW: [u8; 32] = [3; 32];

fn ring_of(keys: &[[u8; 32]]) -> KeyRing {
    KeyRing::new([1; 32], keys.iter().copied()).unwrap()
}

async fn until_coherent(mesh: &AuthMesh, token: &str) {
    eventually("the node is coherent", || async {
        mesh.verifier().sensitive().verify(token).await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn a_rotation_in_steps_blinds_no_node() {
    let (_, issuer, a, b) = two_nodes().await;
    let bystander = issuer.token("bystander");
    for (step, ring) in [ring_of(&[OLD, NEW]), ring_of(&[NEW, OLD]), ring_of(&[NEW])]
        .iter()
        .enumerate()
    {
        for mesh in [&a, &b] {
            mesh.set_key_ring(ring).unwrap();
            // Revoked while one of the two nodes is a step ahead.
            let subject = format!("user-{step}-{}", mesh.stats().node);
            let token = issuer.token_with(json!({"sub": subject}));
            a.revoke(Subject::new(issuer.url(), &subject)).await.unwrap();
            until_revoked(&b, &token).await;
        }
    }
    for mesh in [&a, &b] {
        until_coherent(mesh, &bystander).await;
        // Every statement could be opened when it came.
        assert_eq!(mesh.stats().counts.decryption_failures(), 0, "{}", mesh.stats().node);
    }
}

#[tokio::test]
async fn a_node_is_blind_until_it_has_the_new_key() {
    let (_, issuer, a, b) = two_nodes().await;
    let [alice, bystander] = ["alice", "bystander"].map(|user| issuer.token(user));
    until_coherent(&b, &bystander).await;

    a.set_key_ring(&ring_of(&[NEW, OLD])).unwrap();
    a.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    until("b knows that it has missed something", || !b.health().coherent).await;
    assert!(b.stats().counts.decryption_failures() > 0);

    b.set_key_ring(&ring_of(&[OLD, NEW])).unwrap();
    until_revoked(&b, &alice).await;
    until_coherent(&b, &bystander).await;
}

#[tokio::test]
async fn a_ring_with_another_naming_key_is_refused() {
    let (_, issuer, a, b) = two_nodes().await;
    let other = KeyRing::new([9; 32], [NEW]).unwrap();
    let refused = a.set_key_ring(&other).unwrap_err().to_string();
    assert!(refused.contains("a different naming key"), "{refused}");
    a.set_key_ring(&ring()).unwrap();

    let alice = issuer.token("alice");
    a.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    until_revoked(&b, &alice).await;
}

async fn start_with_keys(name: &str, keys: &[[u8; 32]], cluster: &Cluster, issuer: &TestIssuer) -> AuthMesh {
    join(builder(name, issuer).key_ring(ring_of(keys)), cluster).await
}

/// Whether any revocation in the cluster is encrypted with `key`.
async fn is_needed(cluster: &Cluster, key: [u8; 32]) -> bool {
    let id = ring_of(&[key]).key_ids().next();
    for channel in ChannelId::all() {
        let revocations = cluster.load(channel, None).await.unwrap().marks;
        if revocations
            .iter()
            .any(|revocation| key_of(Kind::Revocation, &revocation.sealed).ok() == id)
        {
            return true;
        }
    }
    false
}

async fn revoke_users(mesh: &AuthMesh, issuer: &TestIssuer) -> Vec<String> {
    let mut tokens = Vec::new();
    for n in 0..20 {
        let user = format!("user {n}");
        tokens.push(issuer.token(&user));
        mesh.revoke(Subject::new(issuer.url(), user)).await.unwrap();
    }
    tokens
}

async fn assert_knows_all(mesh: &AuthMesh, revoked: &[String], bystander: &str) {
    until_coherent(mesh, bystander).await;
    assert_all_revoked(mesh, revoked).await;
}

#[tokio::test]
async fn after_a_rotation_nothing_needs_the_old_key() {
    let (cluster, issuer, a, b) = two_nodes().await;
    let revoked = revoke_users(&a, &issuer).await;
    for ring in [ring_of(&[OLD, NEW]), ring_of(&[NEW, OLD])] {
        a.set_key_ring(&ring).unwrap();
        b.set_key_ring(&ring).unwrap();
    }
    eventually("all revocations are encrypted with the new key", || async {
        !is_needed(&cluster, OLD).await
    })
    .await;
    a.shutdown().await;
    b.shutdown().await;
    let c = start_with_keys("c", &[NEW], &cluster, &issuer).await;
    assert_knows_all(&c, &revoked, &issuer.token("bystander")).await;
}

#[tokio::test(start_paused = true)]
async fn latency_does_not_drag_out_a_rotation() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let wire = faulty_wire(&cluster);
    let with_real_periods = builder("a", &issuer).log_reader(LogReaderConfig::default());
    let a = with_real_periods
        .join(std::sync::Arc::clone(&wire))
        .start()
        .await
        .unwrap();
    revoke_users(&a, &issuer).await;
    let _latency = wire.faults().on(Op::Load).delay(Duration::from_millis(50));
    a.set_key_ring(&ring_of(&[NEW, OLD])).unwrap();
    // The node first gives the others time to get the key. It then reads 64 tables, with a pause after each.
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert!(!is_needed(&cluster, OLD).await);
}

/// After a theft no one waits until the nodes have encrypted everything again.
#[tokio::test]
async fn a_key_that_is_removed_at_once_blinds_no_new_node() {
    let (cluster, issuer, a, b) = two_nodes().await;
    let revoked = revoke_users(&a, &issuer).await;
    a.set_key_ring(&ring_of(&[NEW])).unwrap();
    b.set_key_ring(&ring_of(&[NEW])).unwrap();
    let c = start_with_keys("c", &[NEW], &cluster, &issuer).await;
    assert_knows_all(&c, &revoked, &issuer.token("bystander")).await;
    // A node is coherent without the entry that says how long revocations live, so it may be re-encrypted later.
    eventually("nothing needs the old key", || async {
        !is_needed(&cluster, OLD).await
    })
    .await;
}

#[tokio::test]
async fn values_of_a_removed_key_are_replaced() {
    let (cluster, issuer, a, b) = two_nodes().await;
    load(&a, "key", "old").await;
    until_cached(&b, "key").await;
    a.shutdown().await;
    b.shutdown().await;

    let c = start_with_keys("c", &[OLD], &cluster, &issuer).await;
    c.set_key_ring(&ring_of(&[NEW])).unwrap();
    assert_eq!(load(&c, "key", "new").await, "new");
    let d = start_with_keys("d", &[NEW], &cluster, &issuer).await;
    until_cached(&d, "key").await;
}

/// Redis removes expired revocations only during later commits, so they can stay for weeks in a quiet cluster.
#[tokio::test]
async fn expired_revocations_need_no_key() {
    let (clock, cluster, issuer, a) = manual_clock_node().await;
    revoke_users(&a, &issuer).await;
    a.shutdown().await;
    clock.advance(Duration::from_secs(27 * 3600));
    let b = start_with_keys("b", &[NEW], &cluster, &issuer).await;
    until_coherent(&b, &issuer.token("bystander")).await;
    assert!(is_needed(&cluster, OLD).await, "they are still there");
    assert_eq!(b.health().current_error(), None);
}

/// No node holds the revocations any more, and the key is gone.
#[tokio::test]
async fn a_node_that_lacks_a_key_says_so_until_it_is_back() {
    let (cluster, issuer, a) = one_node().await;
    let revoked = revoke_users(&a, &issuer).await;
    a.shutdown().await;
    let b = start_with_keys("b", &[NEW], &cluster, &issuer).await;
    let missing = ring_of(&[OLD]).key_ids().next().unwrap().to_string();
    until("b says which key is missing", || {
        b.health()
            .current_error()
            .is_some_and(|trouble| trouble.contains(&missing))
    })
    .await;
    assert!(!b.health().coherent);
    assert!(!b.is_ready());

    b.set_key_ring(&ring_of(&[NEW, OLD])).unwrap();
    assert_knows_all(&b, &revoked, &issuer.token("bystander")).await;
    assert_eq!(b.health().current_error(), None);
    eventually("the key can leave", || async { !is_needed(&cluster, OLD).await }).await;
}

/// In the middle of a rotation nodes have the keys in different orders, for a minute or until the next deployment.
#[tokio::test]
async fn nodes_with_different_rings_do_not_undo_each_others_work() {
    let (cluster, issuer, a) = one_node().await;
    let wire = faulty_wire(&cluster);
    let b = node_through("b", &wire, &issuer).await;
    revoke_users(&a, &issuer).await;
    b.set_key_ring(&ring_of(&[OLD, NEW])).unwrap();
    a.set_key_ring(&ring_of(&[NEW, OLD])).unwrap();
    eventually("a has encrypted all revocations again", || async {
        !is_needed(&cluster, OLD).await
    })
    .await;
    let loads = || wire.faults().calls(Op::Load);
    let before = loads();
    until("b has read every table twice", || loads() > before + 128).await;
    assert!(!is_needed(&cluster, OLD).await);
}
