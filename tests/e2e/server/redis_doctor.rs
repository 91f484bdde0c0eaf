//! What `doctor` says about a Redis that works: its Sentinels, its persistence and its other clusters.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::redis_server::{RedisServer, SENTINEL_PRIMARY};

use super::steps::log_line;

fn doctor(node: &Authmesh) -> String {
    node.command(&["doctor"]).1
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_and_doctor_find_the_primary_through_sentinel() {
    let cluster = Cluster::start().await;
    let sentinel = RedisServer::start_sentinel(cluster.redis.address(), 1, &[]).await;
    // The permissions that the manual lists, without the optional `+sentinel|myid`.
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
    assert!(output.contains(&finding), "{output}");
    assert!(output.contains("the node is connected to Redis"), "{output}");
    assert!(sentinel.cli(&["CLIENT", "LIST"]).contains(" sub=1 "));
}

fn assert_warns(node: &Authmesh, parts: &[&str]) {
    let output = doctor(node);
    let mut warnings = output.lines().filter(|line| line.starts_with("warn"));
    assert!(
        warnings.any(|line| parts.iter().all(|part| line.contains(part))),
        "{parts:?}\n{output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn unusable_replicas_and_unlisted_sentinels_get_warnings() {
    let cluster = Cluster::start().await;
    let primary = cluster.redis.address();
    let replica = RedisServer::start(&["--replicaof", "127.0.0.1", &primary.port().to_string()]).await;
    let listed = RedisServer::start_sentinel(primary, 2, &[]).await;
    let _unlisted = RedisServer::start_sentinel(primary, 2, &[]).await;
    let user = ["ACL", "SETUSER", "node", "on", ">s3cret", "~*", "&*", "+@all"];
    cluster.redis.cli(&user);
    let password = cluster.write("password", "s3cret");
    let settings =
        format!("sentinel_primary = {SENTINEL_PRIMARY:?}\nusername = \"node\"\npassword_file = {password:?}\n");
    let node = cluster
        .node("a")
        .redis(&[listed.url()])
        .sections(&settings)
        .start()
        .await;
    eventually("all servers know each other", async || {
        listed.cli(&["INFO"]).contains("sentinels=2") && cluster.redis.cli(&["INFO"]).contains("slave0:")
    })
    .await;

    let address = replica.address().to_string();
    assert_warns(&node, &[&address, "does not accept the user name or password"]);
    assert_warns(&node, &["only 1 of the primary's 2 Sentinels"]);

    replica.cli(&[&user[..], &["-xadd"]].concat());
    assert_warns(&node, &[&address, "lacks permissions: xadd"]);

    replica.cli(&user);
    assert!(!doctor(&node).contains(&address));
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

#[tokio::test(flavor = "multi_thread")]
async fn a_starting_node_and_doctor_warn_if_the_logs_cannot_fit() {
    let cluster = Cluster::start().await;
    cluster.redis.cli(&["CONFIG", "SET", "maxmemory", "25mb"]);
    let mut node = cluster.node("a").log_level("info").start().await;

    let advice = "set redis.log_entries = 512";
    log_line(&mut node, advice).await;
    assert_warns(&node, &[advice]);
}
