//! Tests pods that crash and return at another address, here with other ports.

use std::time::{Duration, Instant};

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::eventually;
use authmesh_test_support::redis_server::RedisServer;
use serde_json::{Value, json};

use super::gossip::GossipNodes;
use super::steps::{assert_has, coherent, log_line, revoke_subject};

/// Time for the nodes to replace the former process. With Redis, they would drop it by themselves after 38 s.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);

async fn members(node: &Authmesh) -> Vec<(String, bool)> {
    let list = node.admin_json("/v1/members").await;
    let rows = list["members"].as_array().unwrap().iter();
    let row = |row: &Value| (row["node"].as_str().unwrap().to_owned(), row["in_view"] == true);
    rows.map(row).collect()
}

/// Ordinary requests are answered from the first 200 of `/readyz` on, also while the others still wait for the former
/// process.
async fn a_pod_returns(redis: Option<RedisServer>) {
    let setup = GossipNodes::new(redis).await;
    // Starts a node as a pod of a StatefulSet.
    let pod = async |name: &str, at: usize| setup.node_with(name, at, "unique_names = true\n").await;
    let alice = setup.cluster.token("alice").await;
    let carol = setup.cluster.token("carol").await;
    let (a, b, mut c) = tokio::join!(pod("a", 0), pod("b", 1), pod("c", 2));
    coherent(&[&a, &b, &c], &carol).await;
    let receipt = a.revoke(&json!({ "subject": "alice", "wait_for": "all_live" })).await;
    assert_eq!(receipt["state"], "committed", "{receipt}");

    c.process().kill();
    let killed = Instant::now();
    let again = pod("c", 3).await;
    let nodes = [&a, &b, &again];
    let mut is_ready = [true, true, false];
    loop {
        let mut replaced = true;
        for (node, is_ready) in nodes.iter().zip(&mut is_ready) {
            let ready = node.get("/readyz").await.status == 200;
            assert!(ready || !*is_ready, "a ready node stays ready");
            *is_ready |= ready;
            if *is_ready {
                node.verify(&carol)
                    .await
                    .expect(200, "an ordinary route of a ready node");
                node.verify(&alice).await.expect(401, "revoked before the pod returned");
            }
            replaced &= node.verify_path("/refund", &carol).await.status == 200;
            replaced &= members(node).await.len() == 3;
        }
        if replaced {
            break;
        }
        assert!(
            killed.elapsed() < REPLACEMENT_TIMEOUT,
            "the former process is still a member"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    eventually("each node has the others in its view", async || {
        let mut all = true;
        for node in nodes {
            let expected = ["a", "b", "c"].map(|name| (name.to_owned(), true));
            all &= members(node).await == expected;
        }
        all
    })
    .await;
    // Receipts need the new process, and not the former one.
    let receipt = b
        .revoke(&json!({ "subject": "carol", "wait_for": "all_live", "deadline_seconds": 20 }))
        .await;
    assert_eq!(
        (&receipt["state"], &receipt["missing"]),
        (&json!("committed"), &json!([])),
        "{receipt}"
    );
    again.verify(&carol).await.expect(401, "confirmed by all nodes");
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_return_at_another_address_without_redis() {
    a_pod_returns(None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_return_at_another_address_with_redis() {
    a_pod_returns(Some(RedisServer::start(&[]).await)).await;
}

/// As in a Deployment, the new pod has another name. It outlives the last node that knew the crashed one.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_pod_recovers_from_a_crash_before_its_start() {
    let setup = GossipNodes::new(Some(RedisServer::start(&[]).await)).await;
    let carol = setup.cluster.token("carol").await;
    let mut survivor = setup.node_with("survivor", 0, "").await;
    log_line(&mut survivor, "starts a new cluster").await;
    let mut crashed = setup.node_with("crashed", 1, "").await;
    coherent(&[&survivor, &crashed], &carol).await;

    crashed.process().kill();
    let mut new = setup.node_with("new", 2, "").await;
    assert_has(&log_line(&mut new, "stopped waiting for members").await, &["WARN"]);
    coherent(&[&new], &carol).await;

    survivor.stop().await;
    let receipt = revoke_subject(&new, "alice").await;
    assert_eq!(receipt["state"], "committed", "{receipt}");
    assert_eq!(receipt["missing"][0]["node"], "crashed", "{receipt}");
}
