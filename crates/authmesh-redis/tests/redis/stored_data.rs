//! A node opens the key rings, snapshots and Redis dumps in `tests/stored-data`, which the oldest builds wrote.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use authmesh_core::memory::FixedKeys;
use authmesh_core::{AuthMesh, Builder, Rules, VerifyError};
use authmesh_redis::WithRedis as _;
use authmesh_test_support::redis_server::RedisServer;
use authmesh_test_support::{eventually, repository};
use authmesh_testkit::TestClock;
use serde_json::Value;
use tempfile::TempDir;

const BUILDS: [&str; 2] = ["4b633e2", "a88deed7"];

fn fixture(build: &str, name: &str) -> PathBuf {
    repository::root().join("tests/stored-data").join(build).join(name)
}

/// Nodes and Redis may write to their files, so they get a copy.
fn copy_of(build: &str, name: &str) -> TempDir {
    let folder = TempDir::new().unwrap();
    fs::copy(fixture(build, name), folder.path().join(name)).unwrap();
    folder
}

/// Starts a node at the time of the fixture, and checks that it decides on each token as the build did.
async fn assert_same_verdicts(build: &str, builder: Builder) {
    let expected: Value = serde_json::from_slice(&fs::read(fixture(build, "revocations.json")).unwrap()).unwrap();
    let keys = Arc::new(FixedKeys::new(expected["jwks"].to_string().into_bytes()));
    let rules = Rules::for_audiences(["orders-api"]).named_claim("tenant", "/org");
    let mesh = builder
        .cluster("orders")
        .key_ring_file(fixture(build, "key-ring.toml"))
        .clock(Arc::new(TestClock::at(expected["written_at"].as_u64().unwrap())))
        .issuer(expected["issuer"].as_str().unwrap(), keys, rules)
        .start()
        .await
        .unwrap();
    eventually("the node is ready", async || mesh.is_ready()).await;

    for (name, token) in expected["revoked"].as_object().unwrap() {
        let result = mesh.verifier().verify(token.as_str().unwrap()).await;
        assert!(
            matches!(result, Err(VerifyError::Revoked(_))),
            "{build}, {name}: {result:?}"
        );
    }
    for (name, token) in expected["accepted"].as_object().unwrap() {
        let result = mesh.verifier().verify(token.as_str().unwrap()).await;
        assert!(result.is_ok(), "{build}, {name}: {result:?}");
    }
    mesh.shutdown().await;
}

#[tokio::test]
async fn the_revocations_in_an_old_snapshot_stay_in_effect() {
    for build in BUILDS {
        let folder = copy_of(build, "snapshot.bin");
        assert_same_verdicts(build, AuthMesh::builder().snapshot(folder.path().join("snapshot.bin"))).await;
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_revocations_in_an_old_redis_stay_in_effect() {
    for build in BUILDS {
        let folder = copy_of(build, "redis.rdb");
        let redis = RedisServer::start(&["--dir", folder.path().to_str().unwrap(), "--dbfilename", "redis.rdb"]).await;
        assert_same_verdicts(build, AuthMesh::builder().redis(redis.url()).existing_cluster(true)).await;
    }
}
