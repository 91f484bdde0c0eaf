//! Runs the example for Redis with a real Redis Cluster with TLS.

use std::time::{Duration, Instant};

use authmesh::testkit::TestIssuer;
use authmesh_examples::Login;
use authmesh_test_support::certificates::Authority;
use authmesh_test_support::redis_cluster::RedisCluster;

use crate::{Example, redis_tls};

/// Ample time even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// Repeats the request until the answer has this status.
async fn until(app: &Example, token: &str, status: u16) {
    let started = Instant::now();
    loop {
        let answer = app.get("/", token).await;
        if answer.status == status {
            return;
        }
        assert!(
            started.elapsed() < DEADLINE,
            "expected {status} in time, got {}: {}",
            answer.status,
            answer.body
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn revocation_reaches_the_other_node() {
    let authority = Authority::new();
    let cluster = RedisCluster::start_tls(&authority).await;
    let own = authority.sign("client");
    let folder = tempfile::tempdir().unwrap();
    let ring = folder.path().join("ring.toml");
    std::fs::write(&ring, RING).unwrap();
    let redis = redis_tls::Redis {
        urls: cluster.urls(),
        ca: Some(authority.certificate().to_owned()),
        client: Some((own.certificate.clone(), own.key.clone())),
        ring,
    };
    let issuer = TestIssuer::new();
    let login = Login::Embedded(issuer.clone());
    let a = Example::start(|listener| redis_tls::run(redis.clone(), login.clone(), listener)).await;
    let b = Example::start(|listener| redis_tls::run(redis.clone(), login.clone(), listener)).await;
    let alice = issuer.token("alice");
    let bob = issuer.token("bob");
    for app in [&a, &b] {
        until(app, &alice, 200).await;
        until(app, &bob, 200).await;
    }
    a.post("/sign-out", &alice).await.expect(204, "sign out");
    a.get("/", &alice)
        .await
        .expect(401, "in force on the same node at once");
    until(&b, &alice, 401).await;
    until(&b, &bob, 200).await;
}

/// A public key, only for tests.
const RING: &str = r#"
naming = "GhoaGhoaGhoaGhoaGhoaGhoaGhoaGhoaGhoaGhoaGho="
sealing = ["KysrKysrKysrKysrKysrKysrKysrKysrKysrKysrKys="]
"#;
