//! A server that refuses commits cannot prove that a node is current.

use std::time::Duration;

use authmesh_core::ports::{Log, PortError};
use authmesh_redis::RedisAdapter;

use crate::fixture::{
    channel, commit_ok, eventually, head, invalidation, revocation, revocation_commit, subscribe, table,
    wait_until_broken, wait_until_notified,
};
use crate::proxy::Proxy;
use crate::server::Server;

/// A primary and a replica that is in sync.
pub(crate) async fn pair() -> (Server, Server) {
    let quick = ["--repl-diskless-sync-delay", "0"];
    let primary = Server::with(&quick).await;
    let replica = Server::with(&quick).await;
    replica.follow(&primary);
    eventually("the replica follows", async || {
        replica.cli(&["INFO", "replication"]).contains("master_link_status:up")
    })
    .await;
    (primary, replica)
}

/// Checks that all reads that could renew the lease fail, and that the reason contains this word.
async fn assert_proofs_fail(adapter: &RedisAdapter, word: &str) {
    let contains_word = |error: PortError| assert!(format!("{error}").contains(word), "{error}");
    let from = authmesh_proto::ident::Position {
        id: Default::default(),
        nonce: crate::fixture::nonce(),
    };
    contains_word(adapter.heads().await.unwrap_err());
    contains_word(Log::read(adapter, channel(), from, 10).await.unwrap_err());
    contains_word(adapter.load(channel(), None).await.unwrap_err());
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn after_a_demotion_the_address_is_followed() {
    let (old, new) = pair().await;
    let proxy = Proxy::to(&old).await;
    let adapter = old.adapter(proxy.config()).await;
    let mut notifications = subscribe(&adapter).await;
    commit_ok(&adapter, invalidation(1)).await;
    let direct = new.config();

    new.cli(&["REPLICAOF", "NO", "ONE"]);
    old.follow(&new);
    let refused = adapter.heads().await;
    assert!(matches!(refused, Err(PortError::Unavailable(_))), "{refused:?}");
    // The address still leads to the old one.
    assert!(adapter.heads().await.is_err());
    assert!(adapter.commit(invalidation(2)).await.is_err());

    let newest = commit_ok(&*new.adapter(direct).await, invalidation(3)).await;
    proxy.route_to(&new);
    eventually("the new primary is read", async || adapter.heads().await.is_ok()).await;
    assert_eq!(head(&adapter).await, Some(newest.head));
    wait_until_broken(&mut notifications).await;
    wait_until_notified(&adapter, &mut notifications).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_planned_failover_is_noticed() {
    let (old, new) = pair().await;
    let proxy = Proxy::to(&old).await;
    let adapter = old.adapter(proxy.config()).await;
    commit_ok(&adapter, invalidation(1)).await;
    proxy.route_to(&new);
    old.cli(&["FAILOVER"]);
    eventually("the roles have changed", async || {
        old.cli(&["INFO", "replication"]).contains("role:slave")
            && new.cli(&["INFO", "replication"]).contains("role:master")
    })
    .await;
    let newest = commit_ok(&*new.adapter(new.config()).await, invalidation(2)).await;
    eventually("reads succeed", async || adapter.heads().await.is_ok()).await;
    assert_eq!(head(&adapter).await, Some(newest.head), "the head of the new primary");
}

/// After `SENTINEL FAILOVER`, the old primary has lost its replicas, but is not demoted yet.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_primary_without_replicas_is_left_for_the_new_primary() {
    for is_committing in [false, true] {
        let old = Server::start().await;
        let new = Server::start().await;
        let proxy = Proxy::to(&old).await;
        let adapter = old.adapter(proxy.config()).await;
        old.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
        proxy.route_to(&new);
        // Counts attempts instead of time. They end long before the routine renewal after 25 s.
        let mut attempts = 0;
        while match is_committing {
            true => adapter.commit(invalidation(1)).await.is_err(),
            false => adapter.heads().await.is_err(),
        } {
            attempts += 1;
            assert!(attempts < 100, "the adapter stays with the old primary");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn rejected_writes_do_not_cause_a_connection_each() {
    let (server, adapter) = Server::connected().await;
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    let connections = || -> u128 {
        let stats = server.cli(&["INFO", "stats"]);
        let mut lines = stats.lines();
        let count = lines.find_map(|line| line.strip_prefix("total_connections_received:"));
        count.unwrap().trim().parse().unwrap()
    };
    let began = std::time::Instant::now();
    let before = connections();
    for _ in 0..200 {
        adapter.commit(invalidation(1)).await.unwrap_err();
    }
    // One of the connections reads the counter.
    let opened = connections() - before - 1;
    assert!(opened <= 1 + began.elapsed().as_millis() / 500, "{opened} connections");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_writable_replica_proves_nothing() {
    let (primary, other) = pair().await;
    let proxy = Proxy::to(&primary).await;
    let adapter = other.adapter(proxy.config()).await;
    commit_ok(&adapter, invalidation(1)).await;
    primary.cli(&["CONFIG", "SET", "replica-read-only", "no"]);
    other.cli(&["REPLICAOF", "NO", "ONE"]);
    primary.follow(&other);
    assert_proofs_fail(&adapter, "replica").await;
}

/// The address leads to another server, while the old one still believes that it is the primary.
#[tokio::test]
#[ignore = "needs Redis"]
async fn an_address_that_moved_is_followed_in_time() {
    let old = Server::start().await;
    let new = Server::start().await;
    let proxy = Proxy::to(&old).await;
    let adapter = old
        .adapter(proxy.config().reconnect_after(Duration::from_secs(1)))
        .await;
    let mut notifications = subscribe(&adapter).await;
    commit_ok(&adapter, invalidation(1)).await;
    let there = commit_ok(&*new.adapter(new.config()).await, invalidation(2)).await;
    proxy.route_to(&new);
    eventually("the adapter uses the other server", async || {
        let heads = adapter.heads().await;
        heads.is_ok_and(|heads| heads.heads[channel().index()] == Some(there.head))
    })
    .await;
    wait_until_notified(&adapter, &mut notifications).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn without_enough_replicas_a_primary_proves_nothing() {
    let (server, adapter) = Server::connected().await;
    let kept = revocation(1);
    commit_ok(&adapter, revocation_commit(&kept)).await;
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    assert_proofs_fail(&adapter, "min-replicas-to-write").await;
    assert!(matches!(
        adapter.commit(invalidation(1)).await,
        Err(PortError::Unavailable(_))
    ));
    let (read, proves) = adapter.load_unproven(channel(), None).await.unwrap();
    assert_eq!((read.marks, proves), (vec![kept.clone()], false));
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    assert!(adapter.heads().await.is_ok());
    assert_eq!(table(&adapter).await, [kept]);
}

/// As with a full disk, Redis cannot save and refuses writes.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_server_that_cannot_save_proves_nothing() {
    let folder = tempfile::TempDir::new().unwrap();
    let gone = folder.path().join("gone");
    std::fs::create_dir(&gone).unwrap();
    let server = Server::with(&["--dir", gone.to_str().unwrap()]).await;
    let adapter = server.adapter(server.config()).await;
    commit_ok(&adapter, invalidation(1)).await;
    server.cli(&["CONFIG", "SET", "save", "3600 1"]);
    std::fs::remove_dir(&gone).unwrap();
    server.cli(&["BGSAVE"]);
    eventually("saving has failed", async || {
        server
            .cli(&["INFO", "persistence"])
            .contains("rdb_last_bgsave_status:err")
    })
    .await;
    assert_proofs_fail(&adapter, "MISCONF").await;
    assert!(
        adapter
            .load_unproven(channel(), None)
            .await
            .is_ok_and(|(_, proves)| !proves)
    );
}

/// Commits with replicas use separate connections. If one was closed while idle, sending the commit on another is safe.
#[tokio::test]
#[ignore = "needs Redis"]
async fn an_idle_commit_connection_that_was_closed_is_replaced() {
    let (primary, _replica) = pair().await;
    let adapter = primary.adapter(primary.config()).await;
    commit_ok(&adapter, invalidation(1)).await;
    let mut raw = primary.raw().await;
    let killed: i64 = redis::cmd("CLIENT")
        .arg(&["KILL", "TYPE", "normal", "SKIPME", "yes"])
        .query_async(&mut raw)
        .await
        .unwrap();
    assert!(killed >= 2, "the shared connection and that for commits: {killed}");
    // After this round trip the client has noticed the closed connections.
    let () = redis::cmd("PING").exec_async(&mut raw).await.unwrap();
    let committed = adapter.commit(invalidation(2)).await;
    assert!(committed.is_ok(), "{committed:?}");
}
