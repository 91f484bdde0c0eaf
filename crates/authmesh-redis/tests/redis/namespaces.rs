//! Nodes share the counters of their namespaces.

use authmesh_core::Namespace;
use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_test_support::redis_server::RedisServer;
use authmesh_testkit::{TestIssuer, eventually};

use crate::fixture::patient;
use crate::nodes::node;

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_node_adds_up_the_counters_of_running_members() {
    let server = RedisServer::start(&[]).await;
    let issuer = TestIssuer::new();
    let mut nodes = Vec::new();
    for name in ["a", "b"] {
        let adapter = RedisAdapter::connect(patient(RedisConfig::new(&server.url()).unwrap()))
            .await
            .unwrap();
        let mesh = node(name, adapter, &issuer).await;
        let cache = mesh.cache::<u8>(Namespace::new("profiles")).unwrap();
        cache.get_or_load(name, || async { Ok::<u8, ()>(1) }).await.unwrap();
        nodes.push(mesh);
    }

    let loads = || async { nodes[0].cluster_namespaces().await[0].loads };
    eventually("both nodes count", || async { loads().await == 2 }).await;
    nodes[1].shutdown().await;
    eventually("only the running node counts", || async { loads().await == 1 }).await;
}
