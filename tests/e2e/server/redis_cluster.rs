//! Tests processes that share a Redis Cluster with three primaries and three replicas.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{Answer, http, send};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::gateway::{Gateway, Kind};
use authmesh_test_support::idp::Idp;
use authmesh_test_support::redis_cluster::RedisCluster;
use authmesh_test_support::upstream::Upstream;

use super::steps::{
    REFUND, assert_has, coherent, expect_exit, is_blind, is_not_ready, recovered, revoke, revoke_subject, until,
};

/// Nodes must behave like with a single server, even if a primary fails.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_survive_the_failure_of_a_primary() {
    let cluster = Cluster::new(Idp::start().await, RedisCluster::start().await);
    let redis = &cluster.redis;
    let urls = cluster.redis.urls();
    let node = |name| cluster.node(name).sections(REFUND);
    let a = node("a").start().await;
    // Configure only one address, which belongs to a replica. The node discovers the others.
    let b = node("b").redis(&urls[3..4]).start().await;
    let [alice, bob, carol] = cluster.tokens().await;
    for token in [&alice, &bob, &carol] {
        coherent(&[&a, &b], token).await;
    }
    revoke(&a, "alice").await;
    a.verify(&alice).await.expect(401, "immediately on this node");
    until(&b, "/", &alice, 401, 503).await;
    coherent(&[&a, &b], &carol).await;

    let output = expect_exit(&a, 0, &["doctor"]);
    assert_has(
        &output,
        &[
            ", cluster, 3 primaries, 3 replicas\n",
            "everything in Redis is encrypted with keys of the key ring",
        ],
    );
    expect_exit(&b, 0, &["doctor"]);

    let primary = redis.primaries().await[0];
    redis.kill(primary);
    // Until the replica takes over, nodes may be blind, but must not accept revoked tokens.
    revoke_during_failover(&b, "bob").await;
    recovered(&[&a, &b], &carol, &[&alice, &bob]).await;
    let late = node("late").start().await;
    recovered(&[&late], &carol, &[&alice, &bob]).await;
    // The doctor reports the failed server, but succeeds.
    let output = expect_exit(&a, 0, &["doctor"]);
    let dead = format!("127.0.0.1:{}", redis.port(primary));
    let warns_of_it = |line: &str| line.starts_with("warn") && line.contains(&dead);
    assert!(output.lines().any(warns_of_it), "{output}");
    assert_has(&output, &["this primary has no replica"]);
}

/// nginx with a node and a service.
struct NginxStack {
    nginx: Gateway,
    _service: Upstream,
}

impl NginxStack {
    async fn before(node: &Authmesh) -> Self {
        let service = Upstream::start().await;
        Self {
            nginx: Gateway::start(Kind::Nginx, node.address(), service.address()).await,
            _service: service,
        }
    }

    async fn get(&self, path: &str, token: &str) -> Answer {
        send(http().get(self.nginx.url(path)).bearer_auth(token)).await
    }

    /// Waits until clients get `status` for `path`. They must not get `never` before.
    async fn until(&self, path: &str, token: &str, status: u16, never: u16) {
        eventually(&format!("{status} on {path}, through nginx"), async || {
            let answer = self.get(path, token).await;
            assert_ne!(answer.status, never, "{answer:?}");
            answer.status == status
        })
        .await;
    }
}

/// Tests the complete setup: an identity provider, two nodes with nginx, and an outage of a Redis Cluster.
#[tokio::test(flavor = "multi_thread")]
async fn clients_of_nginx_during_an_outage_of_redis() {
    let cluster = Cluster::new(Idp::start().await, RedisCluster::start().await);
    let redis = &cluster.redis;
    let urls = cluster.redis.urls();
    let node = |name| cluster.node(name).sections(REFUND);
    let a = node("a").start().await;
    let b = node("b").start().await;
    let [at_a, at_b] = [NginxStack::before(&a).await, NginxStack::before(&b).await];
    let [alice, carol] = [cluster.token("alice").await, cluster.token("carol").await];
    for gate in [&at_a, &at_b] {
        for token in [&alice, &carol] {
            gate.until("/refund", token, 200, 401).await;
        }
    }

    revoke(&a, "alice").await;
    at_a.get("/", &alice).await.expect(401, "immediately on this node");
    at_b.until("/", &alice, 401, 503).await;

    for n in 0..urls.len() {
        redis.pause(n);
    }
    for (node, gate) in [(&a, &at_a), (&b, &at_b)] {
        // When the lease expires, sensitive routes refuse requests. Revoked tokens are always refused.
        gate.until("/refund", &carol, 503, 401).await;
        is_blind(node, &carol, &alice).await;
        gate.get("/", &carol).await.expect(200, "an ordinary route");
        gate.get("/", &alice).await.expect(401, "revoked");
        gate.get("/refund", &alice).await.expect(401, "revoked");
    }
    let late = node("late").unready().start().await;
    let at_late = NginxStack::before(&late).await;
    is_not_ready(&late, &carol, &alice).await;
    at_late
        .get("/", &carol)
        .await
        .expect(503, "the node has no revocations yet");

    for n in 0..urls.len() {
        redis.resume(n);
    }
    redis.healthy().await;
    recovered(&[&a, &b, &late], &carol, &[&alice]).await;
    for gate in [&at_a, &at_b, &at_late] {
        gate.until("/refund", &carol, 200, 401).await;
        gate.get("/", &alice).await.expect(401, "revocations must not be lost");
    }
}

/// Revokes a subject. During a failover, the receipt may arrive before the commit.
async fn revoke_during_failover(node: &Authmesh, subject: &str) {
    let receipt = revoke_subject(node, subject).await;
    let state = receipt["state"].as_str().unwrap_or_default();
    assert!(["committed", "unconfirmed"].contains(&state), "{receipt}");
}
