//! The builder's `redis` methods.

use std::sync::Arc;

use authmesh_core::proto::outage::SILENCE;
use authmesh_core::{AuthMesh, Builder};
use authmesh_redis::{RedisConfig, WithRedis as _};
use authmesh_testkit::{TestClock, TestIssuer, key_ring};

use crate::fixture::eventually;
use crate::server::Server;

fn builder(issuer: &TestIssuer) -> Builder {
    AuthMesh::builder()
        .issuer(issuer.url(), issuer.source(), issuer.rules())
        .key_ring(key_ring())
}

#[tokio::test]
async fn invalid_url_fails_the_start_and_is_not_echoed() {
    let start = builder(&TestIssuer::new())
        .redis("http://user:s3cret@redis.test")
        .start();
    let refused = start.await.unwrap_err();
    assert_eq!(refused.setting, "redis");
    assert!(refused.problem.contains("redis://"), "{refused}");
    assert!(!refused.problem.contains("s3cret"), "{refused}");
}

/// The cluster name of the builder replaces that of the settings, in any order of the calls.
#[tokio::test]
#[ignore = "needs Redis"]
async fn two_nodes_of_one_cluster_meet_in_redis() {
    let server = Server::start().await;
    let issuer = TestIssuer::new();
    let a = builder(&issuer)
        .name("a")
        .redis_with(server.config())
        .cluster("orders")
        .start()
        .await
        .unwrap();
    let settings = RedisConfig::cluster(server.config(), "another");
    let b = builder(&issuer)
        .name("b")
        .cluster("orders")
        .redis_with(settings)
        .start()
        .await
        .unwrap();
    eventually("both are members", async || {
        a.members().await.is_ok_and(|members| members.len() == 2)
    })
    .await;
    for mesh in [a, b] {
        mesh.shutdown().await;
    }
}

/// As in a Redis Cluster that is down, every call of the node fails. Only the adapter knows of the reply.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_new_node_assumes_no_outage_once_redis_has_replied() {
    let mut server = Server::start().await;
    let adapter = server.adapter(server.config()).await;
    server.kill();
    tokio::time::pause();
    let node = builder(&TestIssuer::new()).clock(Arc::new(TestClock::new()));
    let mesh = node.join(adapter).start().await.unwrap();
    tokio::time::sleep(3 * SILENCE).await;
    assert!(!mesh.is_ready());
}

#[tokio::test(start_paused = true)]
async fn unusable_files_are_problems_of_an_embedded_node() {
    let folder = tempfile::tempdir().unwrap();
    let paths = ["redis", "sentinel"].map(|name| folder.path().join(name));
    let write = |password: &str| paths.iter().for_each(|path| std::fs::write(path, password).unwrap());
    write("s3cret");
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", silent.local_addr().unwrap());
    let settings = RedisConfig::new(&url).unwrap().sentinel_primary("main");
    let settings = settings.password_file(&paths[0]).sentinel_password_file(&paths[1]);
    let mesh = builder(&TestIssuer::new()).redis_with(settings).start().await.unwrap();
    for (password, expected) in [("", 2), ("another", 0)] {
        write(password);
        tokio::time::sleep(std::time::Duration::from_secs(6)).await;
        let problems = mesh.health().problems;
        assert_eq!(
            problems
                .iter()
                .filter(|problem| problem.kind == "file_unusable")
                .count(),
            expected
        );
    }
}
