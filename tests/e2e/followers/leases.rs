//! Tests that a follower with `deny` accepts no token later than 3 s after its last lease was sent, whichever process
//! is frozen.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::cluster::{Cluster, NoRedis};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::relay::Relay;
use serde_json::json;

use super::slow_link::SlowLink;
use super::watcher::Watchers;
use super::{Packages, SETTINGS, node, secret};

const MAX_LEASE_MILLIS: u128 = 3000;

fn now_millis() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()
}

async fn revoke(node: &Authmesh) {
    let receipt = node.revoke(&json!({ "subject": "alice", "why": "a test" })).await;
    assert_eq!(receipt["state"], "committed");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_token_passes_after_the_last_lease() {
    let idp = MockProvider::start().await;
    let packages = Packages::install();
    let cluster = Cluster::new(&idp, NoRedis);
    let (mut node, secret) = node(&cluster).await;
    let link = SlowLink::to(node.address()).await;
    let token = idp.token("alice");
    let watchers = Watchers::start(&packages, &[&link.url(), &secret, &token]);
    watchers.until("accepted").await;

    // Freeze the node, and resume it.
    node.process().signal("STOP");
    let stopped = now_millis();
    let last = watchers.until("blind").await;
    assert!(last <= stopped + MAX_LEASE_MILLIS, "{} ms later", last - stopped);
    node.process().signal("CONT");
    watchers.until("accepted").await;

    // What arrives is too old.
    link.delay(Duration::from_secs(4));
    let delayed = now_millis();
    let last = watchers.until("blind").await;
    assert!(last <= delayed + MAX_LEASE_MILLIS, "{} ms later", last - delayed);
    tokio::time::sleep(Duration::from_secs(9)).await;
    assert_eq!(watchers.until("blind").await, last, "no late answer counts");
    link.delay(Duration::ZERO);
    watchers.until("accepted").await;

    // The service is frozen while the token is revoked.
    watchers.signal("STOP");
    let stopped = now_millis();
    revoke(&node).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    watchers.signal("CONT");
    let last = watchers.until("revoked").await;
    assert!(last <= stopped, "{} ms later", last - stopped);

    // A killed node leaves one lease. What is known to be revoked stays so, also without a node.
    let bystanders = Watchers::start(&packages, &[&link.url(), &secret, &idp.token("bob")]);
    bystanders.until("accepted").await;
    node.process().kill();
    let killed = now_millis();
    let others = Watchers::start(&packages, &[&link.url(), &secret, &token]);
    let accepted = bystanders.until("blind").await;
    assert!(accepted <= killed + MAX_LEASE_MILLIS, "{} ms later", accepted - killed);
    assert_eq!(
        (watchers.until("revoked").await, others.until("blind").await),
        (last, 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_from_redis_hides_no_revocation() {
    let cluster = Cluster::start().await;
    let packages = Packages::install();
    let link = SlowLink::to(cluster.redis.address()).await;
    let node = |name| cluster.node(name).server(SETTINGS);
    let cut = node("cut").redis(&[link.relay.url("redis")]).start().await;
    let other = node("other").start().await;
    let secret = secret(&cut);
    let token = cluster.idp.token("alice");
    let balancer = Relay::to(cut.address()).await;
    balancer.route_to(&[cut.address(), other.address()]);
    // They take turns, so both nodes are followed.
    let watchers = Watchers::start(&packages, &[&balancer.url("http"), &secret, &token]);
    let stuck = Watchers::start(&packages, &[&format!("http://{}", cut.address()), &secret, &token]);
    watchers.until("accepted").await;
    stuck.until("accepted").await;
    link.delay(Duration::from_secs(3600));
    let cut_off = now_millis();
    revoke(&other).await;
    let last = watchers.until("revoked").await;
    assert!(last <= cut_off + MAX_LEASE_MILLIS, "{} ms later", last - cut_off);
    stuck.until_logged("it has lost Redis").await;
}
