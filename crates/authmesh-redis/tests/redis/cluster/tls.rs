//! A cluster that accepts only TLS, also between its nodes, and requires client certificates.

use std::time::Duration;

use authmesh_core::ports::Store;
use authmesh_redis::{ConnectError, RedisAdapter, RedisConfig};
use authmesh_test_support::certificates::Authority;
use authmesh_test_support::redis_cluster::RedisCluster;

use super::adapter;
use crate::fixture::{commit_ok, entry, invalidation, subscribe, wait_until_notified};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn each_connection_reads_and_checks_the_certificates() {
    let authority = Authority::new();
    let cluster = RedisCluster::start_tls(&authority).await;
    let own = authority.sign("client");
    let untrusted = Authority::new();
    let urls = cluster.urls();
    let config = || {
        let config = RedisConfig::new(&urls[0]).unwrap().seeds(&urls[1..]).unwrap();
        // On a busy machine, a TLS handshake can exceed the default.
        config.connect_timeout(Duration::from_secs(20))
    };
    let trusting = || config().ca_file(authority.certificate());

    for (why, config) in [
        ("no authority is configured", config()),
        (
            "another authority is configured",
            config()
                .ca_file(untrusted.certificate())
                .client_certificate(&own.certificate, &own.key),
        ),
        ("the client certificate is missing", trusting()),
    ] {
        let refused = RedisAdapter::connect(config).await.unwrap_err();
        assert!(matches!(refused, ConnectError::Refused(_)), "{why}: {refused}");
    }

    let links = tempfile::TempDir::new().unwrap();
    let certificate = links.path().join("c.pem");
    let key = links.path().join("c.key");
    std::fs::copy(&own.certificate, &certificate).unwrap();
    std::fs::copy(&own.key, &key).unwrap();
    let adapter = adapter(trusting().client_certificate(&certificate, &key)).await;
    let done = commit_ok(&adapter, invalidation(1)).await;
    assert_eq!(done.head.previous, None);
    let mut notifications = subscribe(&adapter).await;
    wait_until_notified(&adapter, &mut notifications).await;

    // The next connection reads the new files.
    let untrusted = untrusted.sign("stranger");
    std::fs::copy(&untrusted.certificate, &certificate).unwrap();
    std::fs::copy(&untrusted.key, &key).unwrap();
    assert_subscribe_fails(&adapter).await;
    let read = Store::read(&*adapter, entry(1)).await;
    assert!(read.is_err(), "so does that for cached values: {read:?}");
    std::fs::copy(&own.certificate, &certificate).unwrap();
    std::fs::copy(&own.key, &key).unwrap();
    Store::read(&*adapter, entry(1)).await.unwrap();
    wait_until_notified(&adapter, &mut subscribe(&adapter).await).await;
}

async fn assert_subscribe_fails(adapter: &RedisAdapter) {
    let refused = authmesh_core::ports::Bus::subscribe(adapter).await;
    assert!(refused.is_err(), "a new connection uses the current certificate");
}
