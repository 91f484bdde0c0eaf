//! The ID of a server, and the stamp beside a log.

use authmesh_core::ports::{Log as _, LogStamp, PortError, ServerId};
use authmesh_redis::{RedisAdapter, Secret};
use authmesh_test_support::redis_server::{RedisServer, SENTINEL_PRIMARY};

use crate::demoted::pair;
use crate::fixture::{SLOT, channel, commit_ok, eventually, invalidation};
use crate::hosted::Cloud;
use crate::server::{Server, listed_permissions};
use crate::{cluster, sentinel};

/// Stamps the log with the server's ID, after checking that all kinds of read report that ID.
async fn stamp(adapter: &RedisAdapter) -> ServerId {
    let position = commit_ok(adapter, invalidation(1)).await.head.position;
    let server = adapter.heads().await.unwrap().servers[channel().index()];
    assert_ne!(server, ServerId::UNKNOWN);
    assert_eq!(adapter.read(channel(), position, 1).await.unwrap().server, server);
    assert_eq!(adapter.load(channel(), None).await.unwrap().server, server);

    adapter.write_stamp(channel(), server).await.unwrap();
    let stamp = server;
    assert_eq!(adapter.read_stamp(channel()).await, Ok(LogStamp { stamp, server }));
    server
}

async fn until_another_server_has(adapter: &RedisAdapter, stamp: ServerId) {
    eventually("another server has the stamp", async || {
        let read = adapter.read_stamp(channel()).await;
        read.is_ok_and(|read| read.stamp == stamp && ![stamp, ServerId::UNKNOWN].contains(&read.server))
    })
    .await;
}

async fn restart_from_a_dump(server: &mut Server) {
    assert_eq!(server.cli(&["SAVE"]), "OK");
    server.kill();
    server.restart_with_dump().await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_restart_from_a_dump_keeps_the_stamp_and_changes_the_id() {
    let (mut server, adapter) = Server::connected().await;
    let before = stamp(&adapter).await;
    restart_from_a_dump(&mut server).await;
    until_another_server_has(&adapter, before).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_failover_by_sentinel_keeps_the_stamp_and_changes_the_id() {
    let (old, new) = pair().await;
    let sentinel = RedisServer::start_sentinel(old.address(), 1, &[]).await;
    let adapter = old.adapter(sentinel::config(&[&sentinel])).await;
    let before = stamp(&adapter).await;
    eventually("the replica has the stamp", async || {
        !new.cli(&["KEYS", "*:stamp"]).is_empty()
    })
    .await;

    eventually("the failover begins", async || {
        sentinel.cli(&["SENTINEL", "FAILOVER", SENTINEL_PRIMARY]) == "OK"
    })
    .await;
    until_another_server_has(&adapter, before).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn a_stamp_follows_its_log_through_a_failover_and_a_migration_in_a_cluster() {
    let cluster = cluster::shared().await;
    let adapter = cluster::adapter(cluster::config(&cluster)).await;
    let first = stamp(&adapter).await;

    let from = cluster.replica_of(cluster.primary_of(SLOT).await).await;
    cluster.failover(from, false).await;
    cluster.healthy().await;
    until_another_server_has(&adapter, first).await;

    let to = cluster.primaries().await.into_iter().find(|n| *n != from).unwrap();
    for (from, to) in [(from, to), (to, from)] {
        let before = stamp(&adapter).await;
        cluster.begin_move(SLOT, from, to).await;
        cluster.move_keys(SLOT, from, to, None).await;
        cluster.end_move(SLOT, from, to).await;
        cluster.healthy().await;
        until_another_server_has(&adapter, before).await;
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_full_redis_takes_a_stamp() {
    let (server, adapter) = Server::connected().await;
    let id = stamp(&adapter).await;
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    assert!(server.cli(&["SET", "other", "value"]).contains("OOM"));

    adapter.write_stamp(channel(), ServerId(7)).await.unwrap();
    let read = adapter.read_stamp(channel()).await.unwrap();
    assert_eq!((read.stamp, read.server), (ServerId(7), id));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_listed_permissions_allow_the_stamp_and_a_forbidden_one_counts_as_missing() {
    let server = Server::start().await;
    let user = ["ACL", "SETUSER", "node"];
    server.cli(&[&user[..], &["on", ">s3cret"], &listed_permissions()].concat());
    let config = server.config().username("node").password(Secret::new("s3cret"));
    let adapter = server.adapter(config).await;
    let id = stamp(&adapter).await;

    assert_eq!(server.cli(&[&user[..], &["resetkeys", "~*[^p]"]].concat()), "OK");
    let read = adapter.read_stamp(channel()).await.unwrap();
    assert_eq!((read.stamp, read.server), (ServerId::UNKNOWN, id));
    let written = adapter.write_stamp(channel(), id).await;
    assert!(matches!(written, Err(PortError::Refused(_))), "{written:?}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_hosted_service_has_an_id_unless_it_hides_its_replication_id() {
    let mut cloud = Cloud::without(&["run_id"]).await;
    let adapter = cloud.server.adapter(cloud.config()).await;
    let before = stamp(&adapter).await;
    restart_from_a_dump(&mut cloud.server).await;
    until_another_server_has(&adapter, before).await;

    let cloud = Cloud::without(&["master_replid"]).await;
    let adapter = cloud.server.adapter(cloud.config()).await;
    assert_eq!(adapter.read_stamp(channel()).await.unwrap().server, ServerId::UNKNOWN);
}
