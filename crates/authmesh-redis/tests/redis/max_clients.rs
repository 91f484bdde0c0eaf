//! A server that accepts no more clients, while its open connections work.

use std::time::Duration;

use authmesh_core::ports::{Log, Members};

use crate::demoted::pair;
use crate::fixture::{channel, commit_ok, eventually, head, invalidation, subscribe, wait_until_notified};
use crate::proxy::Proxy;
use crate::server::Server;

const MAX_AGE: Duration = Duration::from_secs(1);

fn reject_new_clients(server: &Server) {
    assert_eq!(server.cli(&["CONFIG", "SET", "maxclients", "1"]), "OK");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn open_connections_outlast_their_maximum_age() {
    let server = Server::start().await;
    let adapter = server.adapter(server.config().reconnect_after(MAX_AGE)).await;
    let mut notifications = subscribe(&adapter).await;
    reject_new_clients(&server);
    for n in 0..2 {
        tokio::time::sleep(MAX_AGE).await;
        let newest = commit_ok(&adapter, invalidation(n)).await;
        assert_eq!(head(&adapter).await, Some(newest.head));
    }
    wait_until_notified(&adapter, &mut notifications).await;
}

/// With a replica, a commit normally takes a connection of its own.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_commit_needs_no_new_connection() {
    let (primary, _replica) = pair().await;
    let adapter = primary.adapter(primary.config()).await;
    reject_new_clients(&primary);
    let committed = adapter.commit(invalidation(1)).await.unwrap();
    assert_eq!(committed.replicas, 0);
    assert_eq!(head(&adapter).await, Some(committed.entry.head));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_old_server_is_left_if_the_address_leads_to_another_that_is_full() {
    let old = Server::start().await;
    let new = Server::start().await;
    let there = commit_ok(&*new.adapter(new.config()).await, invalidation(1)).await;
    let mut admin = new.raw().await;
    reject_new_clients(&new);
    let proxy = Proxy::to(&old).await;
    let adapter = old.adapter(proxy.config().reconnect_after(MAX_AGE)).await;
    proxy.route_to(&new);
    tokio::time::sleep(MAX_AGE).await;
    assert!(adapter.is_registered(vec![1]).await.is_err());
    eventually("the old connection is closed", async || {
        old.cli(&["CLIENT", "LIST"]).lines().count() == 1
    })
    .await;

    let mut raise = redis::cmd("CONFIG");
    raise.arg(&["SET", "maxclients", "100"]);
    raise.exec_async(&mut admin).await.unwrap();
    eventually("the new server is read", async || {
        let heads = adapter.heads().await;
        heads.is_ok_and(|heads| heads.heads[channel().index()] == Some(there.head))
    })
    .await;
}
