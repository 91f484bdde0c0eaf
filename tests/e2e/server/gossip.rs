//! Tests processes that gossip, without Redis and while it is unavailable.

use std::time::Duration;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::dev::DevCluster;
use authmesh_test_support::eventually;
use authmesh_test_support::idp::Idp;
use authmesh_test_support::ports::Port;
use authmesh_test_support::redis_server::RedisServer;
use serde_json::{Value, json};

use super::steps::{REFUND, assert_has, coherent, expect_exit, is_blind, is_not_ready, recovered};

const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Exit code of a node that the others have forgotten.
const EXIT_FORGOTTEN: i32 = 3;

/// Three nodes with reserved ports for gossip.
pub(super) struct GossipNodes {
    pub(super) cluster: Cluster<Idp, Option<RedisServer>>,
    /// The last one is for the third node, if it returns at another address.
    ports: [Port; 4],
}

impl GossipNodes {
    pub(super) async fn new(redis: Option<RedisServer>) -> Self {
        Self {
            cluster: Cluster::new(Idp::start().await, redis),
            ports: [(); 4].map(|()| Port::reserve()),
        }
    }

    async fn node(&self, at: usize) -> Authmesh {
        self.node_with(["a", "b", "c"][at], at, "").await
    }

    /// Starts a node, which becomes ready when it has found the others. `at` selects its address, and `cluster` has
    /// further settings of that section.
    pub(super) async fn node_with(&self, name: &str, at: usize, cluster: &str) -> Authmesh {
        // Like a headless service, the seeds list the nodes that are there now, including this one.
        let there = if at == 3 { [0, 1, 3] } else { [0, 1, 2] };
        let seeds = there.map(|at: usize| self.ports[at].address().to_string());
        let founding = match self.cluster.redis.is_none() {
            true => format!("seeds = {seeds:?}\nexpect = 3\n"),
            // With Redis, nodes find each other by their registration.
            false => String::new(),
        };
        let gossip = format!("\n[gossip]\nbind = \"{}\"\n{founding}", self.ports[at].address());
        let node = self.cluster.node(name).cluster(cluster);
        node.sections(&gossip).sections(REFUND).unready().start().await
    }

    async fn nodes(&self) -> [Authmesh; 3] {
        tokio::join!(self.node(0), self.node(1), self.node(2)).into()
    }
}

/// Returns how a node lists a member, or `Null` if there is not exactly one with this name.
async fn member(node: &Authmesh, name: &str) -> Value {
    let list = node.admin_json("/v1/members").await;
    let mut rows = list["members"].as_array().unwrap().iter();
    let row = rows.find(|row| row["node"] == name).cloned();
    if rows.any(|row| row["node"] == name) {
        return Value::Null;
    }
    row.unwrap_or_default()
}

/// Returns the names in a list of members.
fn names(list: &Value) -> Vec<&str> {
    let list = list.as_array().unwrap();
    list.iter().map(|member| member["node"].as_str().unwrap()).collect()
}

/// Waits until all nodes have accepted each other.
async fn joined(nodes: &[&Authmesh], good: &str) {
    coherent(nodes, good).await;
    for node in nodes {
        eventually("the nodes have accepted each other", async || {
            let health = node.admin_json("/v1/health").await;
            health["gossip"]["members"] == 2 && health["gossip"]["coherent_by_gossip"] == true
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_redis_nodes_wait_until_a_dead_one_is_forgotten() {
    let setup = GossipNodes::new(None).await;
    let [alice, carol] = [setup.cluster.token("alice").await, setup.cluster.token("carol").await];

    // Two of three expected nodes do not form a cluster yet.
    let (a, b) = tokio::join!(setup.node(0), setup.node(1));
    for node in [&a, &b] {
        eventually("the nodes find each other", async || {
            node.admin_json("/v1/stats").await["gossip"]["up"] == 1
        })
        .await;
        is_not_ready(node, &carol, &alice).await;
    }
    let mut c = setup.node(2).await;
    joined(&[&a, &b, &c], &carol).await;
    coherent(&[&a, &b, &c], &alice).await;

    let revoke = "revoke --subject alice --confirm all-live --deadline 20s --why end-to-end";
    let arguments: Vec<&str> = revoke.split(' ').collect();
    let output = expect_exit(&a, 0, &arguments);
    assert_has(&output, &["  acked by b, c\n"]);
    for node in [&a, &b, &c] {
        node.verify(&alice).await.expect(401, "confirmed by all nodes");
    }

    c.process().kill();
    for node in [&a, &b] {
        is_blind(node, &carol, &alice).await;
        eventually("c is considered dead", async || {
            member(node, "c").await["live"] == false
        })
        .await;
        let row = member(node, "c").await;
        assert_eq!((&row["in_view"], &row["found"]), (&json!(true), &json!(false)), "{row}");
    }
    let receipt = a
        .revoke(&json!({ "subject": "dave", "wait_for": "all_live", "deadline_seconds": 0.2 }))
        .await;
    assert_eq!(receipt["state"], "unconfirmed", "{receipt}");
    assert!(names(&receipt["missing"]).contains(&"c"), "{receipt}");

    assert_has(&expect_exit(&a, 1, &["status"]), &["members forget"]);

    // Live members cannot be forgotten by mistake.
    let output = expect_exit(&a, 1, &["members", "forget", "b", "--yes"]);
    assert_has(&output, &["b (", "is live"]);
    expect_exit(&a, 1, &["members", "forget", "a", "--yes"]);

    let output = expect_exit(&a, 0, &["members", "forget", "c", "--yes"]);
    assert!(output.starts_with("removed: c ("), "{output}");
    recovered(&[&a, &b], &carol, &[&alice]).await;
    for node in [&a, &b] {
        eventually("c is removed from all views", async || {
            member(node, "c").await.is_null()
        })
        .await;
        let status = expect_exit(node, 0, &["status"]);
        assert_has(
            &status,
            &[
                "  lease    held through gossip\n",
                "  view     1 other member, 1 reachable",
            ],
        );
    }

    // After a restart with the same address and name, it joins as a new member.
    let mut c = setup.node(2).await;
    joined(&[&a, &b, &c], &carol).await;
    c.verify(&alice).await.expect(401, "revoked before it started");

    // It also replaces its previous process if that was not forgotten.
    c.process().kill();
    is_blind(&a, &carol, &alice).await;
    let c = setup.node(2).await;
    joined(&[&a, &b, &c], &carol).await;
    c.verify(&alice).await.expect(401, "revoked before it started");
}

#[tokio::test(flavor = "multi_thread")]
async fn forgotten_processes_stop_with_an_explanation() {
    let setup = GossipNodes::new(None).await;
    let [a, b, mut c] = setup.nodes().await;
    let carol = setup.cluster.token("carol").await;
    joined(&[&a, &b, &c], &carol).await;

    c.process().signal("STOP");
    eventually("c is considered dead", async || member(&a, "c").await["live"] == false).await;
    expect_exit(&a, 0, &["members", "forget", "c", "--yes"]);
    recovered(&[&a, &b], &carol, &[]).await;

    c.process().signal("CONT");
    let ended = c.process().ended(EXIT_TIMEOUT).await;
    assert_eq!(ended.code(), Some(EXIT_FORGOTTEN), "{}", c.process().log());
    assert!(c.process().log().contains("the other nodes have forgotten this node"));

    // The supervisor restarts it.
    let c = setup.node(2).await;
    joined(&[&a, &b, &c], &carol).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gossip_keeps_nodes_coherent_without_redis() {
    let setup = GossipNodes::new(Some(RedisServer::start(&[]).await)).await;
    let nodes = setup.nodes().await;
    let [a, b, c] = &nodes;
    let [alice, bob, carol] = setup.cluster.tokens().await;
    joined(&[a, b, c], &carol).await;
    coherent(&[a, b, c], &bob).await;
    let receipt = a.revoke(&json!({ "subject": "alice", "wait_for": "all_live" })).await;
    assert_eq!(receipt["state"], "committed", "{receipt}");
    assert_eq!(receipt["single_copy"], false, "{receipt}");

    let redis = setup.cluster.redis.as_ref().unwrap();
    redis.freeze();
    // Wait for more than three times the duration of a lease.
    eventually("the proofs by Redis are outdated", async || {
        let mut all = true;
        for node in [a, b, c] {
            node.verify_path("/refund", &carol)
                .await
                .expect(200, "coherent by gossip");
            let gossip = &node.admin_json("/v1/health").await["gossip"];
            all &= gossip["redis_proof_age_seconds"].as_u64().unwrap() >= 10;
        }
        all
    })
    .await;
    let status = expect_exit(b, 1, &["status"]);
    assert_has(&status, &["degraded, coherent, ready, blind in 5", "redis_unavailable"]);
    assert_has(&status, &["  lease    held through gossip, last proof from Redis"]);

    let receipt = a
        .revoke(&json!({ "subject": "bob", "wait_for": "all_live", "deadline_seconds": 20 }))
        .await;
    assert_eq!(receipt["state"], "committed", "all members have it: {receipt}");
    assert_eq!(names(&receipt["confirmed_by"]), ["b", "c"], "{receipt}");
    for node in [a, b, c] {
        for token in [&alice, &bob] {
            node.verify(token).await.expect(401, "confirmed by all nodes");
        }
    }
    assert_eq!(
        a.admin_json("/v1/stats").await["outbox"],
        1,
        "the revocation waits for the log"
    );

    redis.thaw();
    eventually("the revocation is in the log", async || {
        a.admin_json("/v1/stats").await["outbox"] == 0
    })
    .await;
    eventually("Redis contains both revocations", async || {
        let (_, output, _) = b.command(&["keyring", "status"]);
        let active = output.lines().find(|line| line.contains("encrypts"));
        // The columns are the key, its use, the number of revocations, and others. Nodes also store how long these
        // live.
        active.and_then(|row| row.split_whitespace().nth(2)) == Some("3")
    })
    .await;
    recovered(&[a, b, c], &carol, &[&alice, &bob]).await;
    eventually("the lease by Redis is restored", async || {
        a.admin_json("/v1/health").await["gossip"]["coherent_by_redis"] == true
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn development_nodes_gossip_unless_disabled() {
    for (arguments, has_gossip) in [(&[][..], true), (&["--no-gossip"][..], false)] {
        let mut cluster = DevCluster::start_with(2, arguments).await;
        let output = cluster.process().log();
        assert_eq!(
            output.contains("2 nodes in one process, shared memory, gossip"),
            has_gossip,
            "{output}"
        );
        for tried in cluster.printed().run_commands().await {
            let expected: u16 = tried.expectation().split([' ', ',']).next().unwrap().parse().unwrap();
            assert_eq!(tried.response.status, expected, "{tried:?}");
        }
    }
}
