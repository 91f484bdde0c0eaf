//! Tests processes that share a Redis: revocations apply to all of them, and outages do not invalidate tokens.

use std::path::{Path, PathBuf};

use authmesh_test_support::authmesh::{Authmesh, NodeSettings};
use authmesh_test_support::dev::DevCluster;
use authmesh_test_support::eventually;
use authmesh_test_support::fleet::key_ring;
use authmesh_test_support::idp::{Idp, Order};
use authmesh_test_support::process::command;
use authmesh_test_support::redis_server::RedisServer;
use authmesh_test_support::tools;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::steps::{assert_has, expect_exit, log_line, revoke_subject, wait_for_status};

/// A sensitive route. All other paths are ordinary.
pub(crate) const REFUND: &str = "\n[[routes]]\npath = \"/refund\"\nsensitive = true\n";

/// An identity provider, a Redis, and the folder of the nodes.
pub(crate) struct World {
    pub(crate) idp: Idp,
    pub(crate) redis: RedisServer,
    folder: TempDir,
}

impl World {
    pub(crate) async fn new(redis: &[&str]) -> Self {
        let world = Self {
            idp: Idp::start().await,
            redis: RedisServer::start(redis).await,
            folder: tempfile::tempdir().unwrap(),
        };
        key_ring(world.folder.path());
        world
    }

    pub(crate) fn ring(&self) -> PathBuf {
        self.folder.path().join("keyring")
    }

    async fn node(&self, name: &str, unready: bool) -> Authmesh {
        node(&self.idp, &[self.redis.url()], &self.ring(), name, unready).await
    }

    /// Starts a node with further sections of the configuration.
    pub(crate) async fn node_with(&self, name: &str, more: &str) -> Authmesh {
        start(&self.idp, &[self.redis.url()], &self.ring(), name, more, false).await
    }

    pub(crate) async fn token(&self, client: &str) -> String {
        token(&self.idp, client).await
    }
}

#[tokio::test]
async fn snapshots_preserve_revocations_without_redis() {
    let world = World::new(&[]).await;
    let place = |name: &str| world.folder.path().join(format!("marks-{name}"));
    let start = async |name: &'static str| {
        let more = format!("\n[marks]\nsnapshot = \"{}\"\n", place(name).display());
        world.node_with(name, &more).await
    };
    let mut nodes = [start("a").await, start("b").await, start("c").await];
    let token = world.token("alice").await;
    assert_eq!(nodes[0].verify(&token).await.status, 200);
    let receipt = nodes[0].revoke(&json!({"token": token, "why": "stolen"})).await;
    assert_eq!(receipt["state"], "committed", "{receipt}");
    for node in &mut nodes {
        // The other entry is the lifetime that the cluster guarantees.
        log_line(node, "wrote the revocation snapshot marks=2").await;
    }
    // Kill the nodes.
    drop(nodes);
    assert_eq!(world.redis.cli(&["FLUSHALL"]).trim(), "OK");

    let again = start("b").await;
    assert_eq!(again.verify(&token).await.status, 401);
    // Redis receives it again, for nodes without a snapshot.
    let new = world.node("d", false).await;
    wait_for_status(&new, &token, 401, "the revocation is in Redis again").await;
}

pub(crate) async fn node(idp: &Idp, redis: &[String], ring: &Path, name: &str, unready: bool) -> Authmesh {
    start(idp, redis, ring, name, REFUND, unready).await
}

/// Starts a node of a cluster with further sections of the configuration.
async fn start(idp: &Idp, redis: &[String], ring: &Path, node: &str, more: &str, unready: bool) -> Authmesh {
    let shared = NodeSettings {
        node,
        redis,
        key_ring: ring.to_str().unwrap(),
        more,
        unready,
        ..NodeSettings::default()
    };
    Authmesh::start_with_settings(&idp.issuer(), shared).await
}

/// Gets tokens for alice, bob and carol.
pub(crate) async fn tokens(idp: &Idp) -> [String; 3] {
    [
        token(idp, "alice").await,
        token(idp, "bob").await,
        token(idp, "carol").await,
    ]
}

pub(crate) async fn token(idp: &Idp, client: &str) -> String {
    idp.token(Order::client(client)).await
}

/// Runs a command without a node. Returns its exit code and output.
pub(crate) fn authmesh(arguments: &[&str]) -> (i32, String) {
    let output = command(tools::authmesh_binary()).args(arguments).output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (
        output.status.code().unwrap(),
        String::from_utf8_lossy(&printed).into_owned(),
    )
}

/// Waits until the node returns `status` for `path`. It must not return `never` before.
pub(crate) async fn until(node: &Authmesh, path: &str, token: &str, status: u16, never: u16) {
    eventually(&format!("{status} on {path}"), async || {
        let answer = node.verify_path(path, token).await;
        assert_ne!(answer.status, never, "{answer:?}");
        answer.status == status
    })
    .await;
}

/// Waits until the nodes are coherent, so that they serve a sensitive route.
pub(crate) async fn coherent(nodes: &[&Authmesh], token: &str) {
    for node in nodes {
        until(node, "/refund", token, 200, 401).await;
    }
}

pub(crate) async fn revoke(node: &Authmesh, subject: &str) {
    let receipt = revoke_subject(node, subject).await;
    assert_eq!(receipt["state"], "committed", "{receipt}");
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
    let world = World::new(&[]).await;
    let (mut a, b) = (world.node("a", false).await, world.node("b", false).await);
    let (alice, bob) = (world.token("alice").await, world.token("bob").await);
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
    let c = world.node("c", false).await;
    coherent(&[&c], &bob).await;
    c.verify(&alice).await.expect(401, "revoked before the node started");
    assert_no_keys_in_log(&mut a, &world.ring());
}

/// Waits until a node is blind, and checks its behavior: it serves ordinary routes, refuses sensitive ones, and never
/// accepts tokens that it knows to be revoked.
pub(crate) async fn is_blind(node: &Authmesh, good: &str, revoked: &str) {
    eventually("the node is blind", async || {
        node.verify(revoked).await.expect(401, "revoked tokens");
        let sensitive = node.verify_path("/refund", good).await;
        assert!([200, 503].contains(&sensitive.status), "{sensitive:?}");
        sensitive.status == 503
    })
    .await;
    let sensitive = node.verify_path("/refund", good).await;
    assert!(!sensitive.header("retry-after").is_empty(), "{sensitive:?}");
    let ordinary = node.verify(good).await;
    ordinary.expect(200, "an ordinary route of a blind node");
    assert_eq!(ordinary.header("x-authmesh-outcome"), "blind", "{ordinary:?}");
    expect_exit(node, 1, &["status"]);
}

/// Checks that a node that has never been coherent refuses all requests.
pub(crate) async fn is_not_ready(node: &Authmesh, good: &str, revoked: &str) {
    assert_eq!(node.get("/readyz").await.status, 503);
    for token in [good, revoked] {
        for path in ["/", "/refund"] {
            node.verify_path(path, token)
                .await
                .expect(503, "the node has no revocations yet");
        }
    }
}

pub(crate) async fn recovered(nodes: &[&Authmesh], good: &str, revoked: &[&str]) {
    for node in nodes {
        until(node, "/refund", good, 200, 401).await;
        assert_eq!(node.get("/readyz").await.status, 200);
        for token in revoked {
            until(node, "/", token, 401, 503).await;
            node.verify_path("/refund", token)
                .await
                .expect(401, "revocations must not be lost");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_recover_after_redis_was_suspended() {
    let world = World::new(&[]).await;
    let (a, b) = (world.node("a", false).await, world.node("b", false).await);
    let [alice, bob, carol] = &tokens(&world.idp).await;
    coherent(&[&a, &b], bob).await;
    coherent(&[&a, &b], carol).await;
    revoke(&a, "alice").await;
    until(&b, "/", alice, 401, 503).await;

    world.redis.freeze();
    for node in [&a, &b] {
        is_blind(node, carol, alice).await;
    }
    let late = world.node("late", true).await;
    is_not_ready(&late, carol, alice).await;
    // During the outage, a revocation only applies to this node. The others learn about it when Redis recovers.
    let receipt = revoke_subject(&a, "bob").await;
    assert_eq!(receipt["state"], "unconfirmed", "{receipt}");
    a.verify(bob).await.expect(401, "immediately on this node");

    world.redis.thaw();
    recovered(&[&a, &b, &late], carol, &[alice, bob]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_restore_revocations_in_an_empty_redis() {
    let mut world = World::new(&[]).await;
    let (a, b) = (world.node("a", false).await, world.node("b", false).await);
    let (alice, carol) = (world.token("alice").await, world.token("carol").await);
    coherent(&[&a, &b], &carol).await;
    coherent(&[&a, &b], &alice).await;
    revoke(&a, "alice").await;
    until(&b, "/", &alice, 401, 503).await;

    world.redis.kill();
    for node in [&a, &b] {
        is_blind(node, &carol, &alice).await;
    }
    let late = world.node("late", true).await;
    is_not_ready(&late, &carol, &alice).await;

    world.redis.restart().await;
    recovered(&[&a, &b, &late], &carol, &[&alice]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_can_be_rotated_without_a_restart() {
    let world = World::new(&[]).await;
    let (mut a, b) = (world.node("a", false).await, world.node("b", false).await);
    let [alice, bob, carol] = tokens(&world.idp).await;
    coherent(&[&a, &b], &carol).await;
    coherent(&[&a, &b], &alice).await;
    revoke(&a, "alice").await;
    let ring = world.ring();
    let ring = ring.to_str().unwrap();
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
        let (new, old) = (row(&new), row(&old));
        // The columns are the key, its use, and the numbers of revocations, members and log entries. Nodes also store
        // how long revocations live.
        new[1..4] == ["encrypts", "3", "2"] && old[1..4] == ["decrypts", "0", "0"]
    })
    .await;
    assert_no_keys_in_log(&mut a, &world.ring());
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_finds_problems_with_redis() {
    let mut world = World::new(&["--maxmemory-policy", "allkeys-lru"]).await;
    // The node also refuses this Redis, so it does not become ready.
    let mut node = world.node("a", true).await;
    let output = expect_exit(&node, 1, &["doctor"]);
    let finding = "FAIL  maxmemory-policy allkeys-lru may evict revocations.   Set it to volatile-lru or noeviction.";
    assert_has(&output, &[finding]);
    log_line(&mut node, "maxmemory-policy allkeys-lru").await;
    assert_eq!(node.get("/readyz").await.status, 503);

    world.redis.cli(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    eventually("the node notices the new setting by itself", async || {
        node.get("/readyz").await.status == 200
    })
    .await;
    // A ready node still reports the error of its last registration, until it has retried that and is coherent.
    let alice = world.token("alice").await;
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
    let ring = world.ring();
    std::fs::remove_file(&ring).unwrap();
    authmesh(&["keyring", "generate", ring.to_str().unwrap()]);
    let output = expect_exit(&node, 1, &["doctor"]);
    assert_has(&output, &["with a key that is not in the key ring"]);

    world.redis.kill();
    world.idp.stop();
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
