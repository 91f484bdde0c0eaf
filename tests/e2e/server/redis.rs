//! Tests processes that share a Redis: revocations apply to all of them, and outages do not invalidate tokens.

use std::path::Path;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::dev::DevCluster;
use authmesh_test_support::eventually;
use authmesh_test_support::idp::Idp;
use authmesh_test_support::node_builder::NodeBuilder;
use authmesh_test_support::redis_server::RedisServer;
use serde_json::{Value, json};

use super::steps::{
    REFUND, assert_has, authmesh, coherent, expect_exit, is_blind, is_not_ready, log_line, recovered, revoke,
    revoke_subject, until, wait_for_status,
};

fn node(cluster: &Cluster<Idp>, name: &str) -> NodeBuilder {
    cluster.node(name).sections(REFUND)
}

#[tokio::test]
async fn snapshots_preserve_revocations_without_redis() {
    let cluster = Cluster::with_real_provider().await;
    let place = |name: &str| cluster.folder().join(format!("marks-{name}"));
    let start = async |name: &'static str| {
        let more = format!("\n[revocations]\nsnapshot = \"{}\"\n", place(name).display());
        cluster.node(name).sections(&more).start().await
    };
    let mut nodes = [start("a").await, start("b").await, start("c").await];
    let token = cluster.token("alice").await;
    assert_eq!(nodes[0].verify(&token).await.status, 200);
    let receipt = nodes[0].revoke(&json!({"token": token, "why": "stolen"})).await;
    assert_eq!(receipt["state"], "committed", "{receipt}");
    for node in &mut nodes {
        // The other entry is the lifetime that the cluster guarantees.
        log_line(node, "wrote the revocation snapshot marks=2").await;
    }
    // Kill the nodes.
    drop(nodes);
    assert_eq!(cluster.redis.cli(&["FLUSHALL"]).trim(), "OK");

    let again = start("b").await;
    assert_eq!(again.verify(&token).await.status, 401);
    // Redis receives it again, for nodes without a snapshot.
    let new = node(&cluster, "d").start().await;
    wait_for_status(&new, &token, 401, "the revocation is in Redis again").await;
}

/// Checks that the log of the node contains no keys.
fn assert_no_keys_in_log(node: &mut Authmesh, ring: &Path) {
    let log = node.process().log();
    for key in std::fs::read_to_string(ring)
        .unwrap()
        .split('"')
        .filter(|part| part.len() == 44)
    {
        assert!(!log.contains(key), "the log contains a key");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn revocations_apply_to_all_processes() {
    let cluster = Cluster::with_real_provider().await;
    let mut a = node(&cluster, "a").start().await;
    let b = node(&cluster, "b").start().await;
    let alice = cluster.token("alice").await;
    let bob = cluster.token("bob").await;
    coherent(&[&a, &b], &alice).await;
    coherent(&[&a, &b], &bob).await;

    revoke(&a, "alice").await;
    a.verify(&alice).await.expect(401, "immediately on this node");
    until(&b, "/", &alice, 401, 503).await;
    b.verify(&bob).await.expect(200, "other users are not affected");

    eventually("`status` lists both nodes", async || {
        let (code, status, _) = b.command(&["status"]);
        let rows = status.lines().filter(|line| line.contains("127.0.0.1:")).count();
        code == 0 && rows >= 2
    })
    .await;

    // New nodes load the existing revocations.
    let c = node(&cluster, "c").start().await;
    coherent(&[&c], &bob).await;
    c.verify(&alice).await.expect(401, "revoked before the node started");
    assert_no_keys_in_log(&mut a, cluster.key_ring());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_receipt_waits_for_a_node_that_has_stopped() {
    let cluster = Cluster::start().await;
    let a = cluster.node("a").start().await;
    let mut b = cluster.node("b").start().await;
    eventually("the other node confirms a revocation", async || {
        let receipt = revoke_subject(&a, "alice").await;
        receipt["confirmed_by"][0]["node"] == "b" && receipt["missing"] == json!([])
    })
    .await;
    b.stop().await;
    assert_eq!(revoke_subject(&a, "bob").await["missing"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_recover_after_redis_was_suspended() {
    let cluster = Cluster::with_real_provider().await;
    let a = node(&cluster, "a").start().await;
    let b = node(&cluster, "b").start().await;
    let [alice, bob, carol] = &cluster.tokens().await;
    coherent(&[&a, &b], bob).await;
    coherent(&[&a, &b], carol).await;
    revoke(&a, "alice").await;
    until(&b, "/", alice, 401, 503).await;

    cluster.redis.freeze();
    for node in [&a, &b] {
        is_blind(node, carol, alice).await;
    }
    let late = node(&cluster, "late").unready().start().await;
    is_not_ready(&late, carol, alice).await;
    // During the outage, a revocation only applies to this node. The others learn about it when Redis recovers.
    let receipt = revoke_subject(&a, "bob").await;
    assert_eq!(receipt["state"], "unconfirmed", "{receipt}");
    a.verify(bob).await.expect(401, "immediately on this node");

    cluster.redis.thaw();
    recovered(&[&a, &b, &late], carol, &[alice, bob]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_restore_revocations_in_an_empty_redis() {
    let mut cluster = Cluster::with_real_provider().await;
    let a = node(&cluster, "a").start().await;
    let b = node(&cluster, "b").start().await;
    let alice = cluster.token("alice").await;
    let carol = cluster.token("carol").await;
    coherent(&[&a, &b], &carol).await;
    coherent(&[&a, &b], &alice).await;
    revoke(&a, "alice").await;
    until(&b, "/", &alice, 401, 503).await;

    cluster.redis.kill();
    for node in [&a, &b] {
        is_blind(node, &carol, &alice).await;
    }
    let late = node(&cluster, "late").unready().start().await;
    is_not_ready(&late, &carol, &alice).await;

    cluster.redis.restart().await;
    recovered(&[&a, &b, &late], &carol, &[&alice]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_can_be_rotated_without_a_restart() {
    let cluster = Cluster::with_real_provider().await;
    let mut a = node(&cluster, "a").start().await;
    let b = node(&cluster, "b").start().await;
    let [alice, bob, carol] = cluster.tokens().await;
    coherent(&[&a, &b], &carol).await;
    coherent(&[&a, &b], &alice).await;
    revoke(&a, "alice").await;
    let ring = cluster.key_ring().to_str().unwrap();
    let ids = || -> Vec<String> {
        let (code, output) = authmesh(&["keyring", "status", ring]);
        assert_eq!(code, 0, "{output}");
        let rows = output.lines().skip(2);
        rows.filter_map(|row| row.split_whitespace().next().map(str::to_owned))
            .collect()
    };
    let old = ids()[0].clone();

    // With an invalid file, the node keeps its current key ring.
    let good = std::fs::read(ring).unwrap();
    std::fs::write(ring, "naming = 1").unwrap();
    a.process().signal("HUP");
    log_line(&mut a, "Keeping the current key ring").await;
    std::fs::write(ring, good).unwrap();

    let (code, output) = authmesh(&["keyring", "generate", "--add", ring]);
    assert_eq!(code, 0, "{output}");
    let new = ids()[0].clone();
    assert_ne!(new, old);
    a.process().signal("HUP");
    log_line(&mut a, "the key ring was reloaded").await;
    // The other node notices the change by itself after a few seconds.
    revoke(&a, "bob").await;
    for node in [&a, &b] {
        until(node, "/", &bob, 401, 403).await;
        until(node, "/", &alice, 401, 403).await;
        until(node, "/refund", &carol, 200, 401).await;
    }
    eventually("nothing needs the old key", async || {
        let status = expect_exit(&a, 0, &["keyring", "status"]);
        let row = |id: &str| -> Vec<String> {
            let row = status.lines().find(|line| line.starts_with(id)).unwrap();
            row.split_whitespace().map(str::to_owned).collect()
        };
        let new = row(&new);
        let old = row(&old);
        // The columns are the key, its use, and the numbers of revocations, members and log entries. Nodes also store
        // how long revocations live.
        new[1..4] == ["encrypts", "3", "2"] && old[1..4] == ["decrypts", "0", "0"]
    })
    .await;
    assert_no_keys_in_log(&mut a, cluster.key_ring());
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_finds_problems_with_redis() {
    let mut cluster = Cluster::new(
        Idp::start().await,
        RedisServer::start(&["--maxmemory-policy", "allkeys-lru"]).await,
    );
    // The node also refuses this Redis, so it does not become ready.
    let mut node = node(&cluster, "a").unready().start().await;
    let output = expect_exit(&node, 1, &["doctor"]);
    let finding = "FAIL  maxmemory-policy allkeys-lru may evict revocations.   Set it to volatile-lru or noeviction.";
    assert_has(&output, &[finding]);
    log_line(&mut node, "maxmemory-policy allkeys-lru").await;
    assert_eq!(node.get("/readyz").await.status, 503);

    cluster
        .redis
        .cli(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    eventually("the node notices the new setting by itself", async || {
        node.get("/readyz").await.status == 200
    })
    .await;
    // A ready node still reports the error of its last registration, until it has retried that and is coherent.
    let alice = cluster.token("alice").await;
    coherent(&[&node], &alice).await;
    let output = expect_exit(&node, 0, &["doctor"]);
    assert!(output.starts_with("warn  ") || output.starts_with("ok    "), "{output}");
    for part in [
        "ok    key ring ",
        ", one server, 0 replicas\n",
        "ok    maxmemory-policy volatile-lru never evicts revocations\n",
        "has all required permissions",
        "info  gossip is off, so nodes are blind while Redis is unavailable and cannot detect a Redis that withholds",
        " keys, found by discovery\n",
        "agrees with this machine's",
        "ok    the node is connected to Redis\n",
        "ok    the node has loaded the current version of ",
    ] {
        assert!(output.contains(part), "{part}\n{output}");
    }

    let (code, json, _) = node.command(&["doctor", "--json"]);
    let report: Value = serde_json::from_str(&json).unwrap_or_else(|error| panic!("{error}: {json}"));
    assert_eq!((code, report["result"].as_str()), (0, Some("ok")), "{report}");
    let checks = report["checks"].as_array().unwrap();
    assert!(checks.iter().all(|check| check["level"] != "fail"));

    // Use a different key ring than the other nodes.
    revoke(&node, "alice").await;
    let ring = cluster.key_ring();
    std::fs::remove_file(ring).unwrap();
    authmesh(&["keyring", "generate", ring.to_str().unwrap()]);
    let output = expect_exit(&node, 1, &["doctor"]);
    assert_has(&output, &["with a key that is not in the key ring"]);

    cluster.redis.kill();
    cluster.idp.stop();
    let output = expect_exit(&node, 1, &["doctor"]);
    // What the node itself says depends on when it has noticed.
    let failed = output.lines().filter(|line| line.starts_with("FAIL"));
    let from_here = failed.filter(|line| !line.to_lowercase().contains("the node "));
    assert_eq!(from_here.count(), 2, "Redis and the issuer: {output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn development_mode_supports_redis() {
    let redis = RedisServer::start(&[]).await;
    let cluster = DevCluster::start_with(2, &["--redis", &redis.url()]).await;
    let other = DevCluster::start_with(1, &["--redis", &redis.url()]).await;
    let tried = cluster.printed().run_commands().await;
    assert_eq!(tried.last().unwrap().response.status, 401, "{tried:#?}");
    let prefixes: std::collections::BTreeSet<String> = redis
        .cli(&["KEYS", "*"])
        .lines()
        .filter_map(|key| key.split(':').next().map(str::to_owned))
        .collect();
    assert_eq!(prefixes.len(), 2, "each run must use a separate prefix: {prefixes:?}");
    drop(other);

    let url = redis.url();
    drop(redis);
    let (code, output) = authmesh(&["serve", "--dev", "--port-base", "0", "--redis", &url]);
    assert_eq!(code, 2, "{output}");
    assert_has(&output, &["cannot be reached", "redis-server --port"]);
}
