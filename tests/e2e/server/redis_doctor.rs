//! What `doctor` says about a Redis that works: its Sentinels, its persistence and its other clusters.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::redis_server::{RedisServer, SENTINEL_PRIMARY};

fn doctor(node: &Authmesh) -> String {
    node.command(&["doctor"]).1
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_and_doctor_find_the_primary_through_sentinel() {
    let cluster = Cluster::start().await;
    let sentinel = RedisServer::start_sentinel(cluster.redis.address(), 1, &[]).await;
    // The permissions that the manual lists.
    let user =
        "ACL SETUSER node on >s3cret &+switch-master +subscribe +sentinel|master +sentinel|get-master-addr-by-name";
    assert_eq!(sentinel.cli(&Vec::from_iter(user.split(' '))), "OK");
    sentinel.cli(&["ACL", "SETUSER", "default", "-sentinel", "-subscribe"]);
    let password = cluster.write("password", "s3cret");
    let settings = format!(
        "sentinel_primary = {SENTINEL_PRIMARY:?}\nsentinel_username = \"node\"\nsentinel_password_file = {password:?}\n"
    );
    let node = cluster
        .node("a")
        .redis(&[sentinel.url()])
        .sections(&settings)
        .start()
        .await;
    let output = doctor(&node);
    let finding = format!("1 Sentinel names {} as the primary", cluster.redis.address());
    assert!(
        output.contains(&finding) && output.contains("the node is connected to Redis"),
        "{output}"
    );
    assert!(sentinel.cli(&["CLIENT", "LIST"]).contains(" sub=1 "));
}

#[tokio::test(flavor = "multi_thread")]
async fn periodic_saves_do_not_count_as_persistence() {
    let cluster = Cluster::start().await;
    cluster.redis.cli(&["CONFIG", "SET", "save", "3600 1"]);
    let node = cluster.node("a").start().await;
    assert!(doctor(&node).contains("Set appendonly yes"));
    cluster.redis.cli(&["CONFIG", "SET", "appendonly", "yes"]);
    assert!(!doctor(&node).contains("appendonly"));
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_name_gets_a_warning() {
    let cluster = Cluster::start().await;
    let node = cluster.node("a").cluster("name = \"orders\"\n").start().await;
    assert!(!doctor(&node).contains("cluster name"));
    let _other = cluster.node("b").cluster("name = \"orders-prod\"\n").start().await;
    eventually("the other node has subscribed", async || {
        cluster.redis.cli(&["PUBSUB", "SHARDCHANNELS"]).contains("orders-prod")
    })
    .await;
    let output = doctor(&node);
    let is_warning = |line: &str| line.starts_with("warn") && line.contains("with \"orders\": orders-prod");
    assert!(output.lines().any(is_warning), "{output}");
}
