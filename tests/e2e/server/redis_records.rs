//! A name in `redis.url` with several DNS records, as with a headless Service.

use std::net::TcpListener;

use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::redis_server::{RedisServer, SENTINEL_PRIMARY};
use authmesh_test_support::tools;

use super::steps::{REFUND, coherent};

#[tokio::test(flavor = "multi_thread")]
async fn hung_records_do_not_hide_a_working_sentinel() {
    tools::require_linux("namespaces");
    tools::require("unshare");
    let cluster = Cluster::start().await;
    let sentinel =
        RedisServer::start_sentinel(cluster.redis.address(), 1, &["--bind", "127.0.0.1", "127.0.0.16"]).await;
    let port = sentinel.address().port();
    // With so many, a client that takes the first record to accept a connection rarely succeeds by chance.
    let _hung = Vec::from_iter((2..16).map(|n| TcpListener::bind(format!("127.0.0.{n}:{port}")).unwrap()));
    let records = Vec::from_iter((2..=16).map(|n| format!("127.0.0.{n} sentinels.test\n")));
    let hosts = cluster.write("hosts", &records.concat());

    // Only the node sees this file.
    let shell = format!(
        r#"RESOLV_MULTI=on exec unshare --map-root-user --mount sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' {hosts:?} "$@""#
    );
    let mut node = cluster
        .node("a")
        .redis(&[format!("redis://sentinels.test:{port}")])
        .sections(&format!("sentinel_primary = {SENTINEL_PRIMARY:?}\n"))
        .sections("connect_timeout = \"4s\"\n")
        .sections(REFUND)
        .shell(&shell)
        .start()
        .await;
    coherent(&[&node], &cluster.idp.token("alice")).await;
    let log = node.process().log();
    assert!(!log.contains("cannot be reached"), "{log}");
}
