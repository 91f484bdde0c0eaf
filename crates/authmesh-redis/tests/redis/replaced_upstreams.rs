//! A proxy that replaces its own connections to Redis, and keeps its clients connected.

use authmesh_core::ports::{Log, Members};
use authmesh_redis::RedisConfig;

use crate::demoted::pair;
use crate::fixture::{commit_ok, eventually, head, invalidation, patient};
use crate::proxy::Proxy;
use crate::server::Server;
use crate::tracking::{create_logs, wait_until_cached};

/// The one line of `CLIENT LIST` that contains `text`.
async fn find_client(server: &Server, text: &str) -> String {
    let matching = || -> Vec<String> {
        let clients = server.cli(&["CLIENT", "LIST"]);
        let clients = clients.lines().filter(|line| line.contains(text));
        clients.map(str::to_owned).collect()
    };
    eventually("one client matches", async || matching().len() == 1).await;
    matching().remove(0)
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_commit_is_read_after_the_tracking_was_lost() {
    // Even if the proxy enables tracking again, Redis has forgotten which keys were read.
    for setup in [&[][..], &["CLIENT TRACKING ON OPTIN"]] {
        let (server, writer) = Server::connected().await;
        create_logs(&writer).await;
        let proxy = Proxy::to(&server).await;
        let reader = server.adapter(proxy.config()).await;
        wait_until_cached(&server, &reader).await;
        let tracker = find_client(&server, " name=authmesh-heads ").await;
        proxy.replace_upstream(&tracker, &server, setup).await;
        let newest = commit_ok(&writer, invalidation(1)).await;
        assert_eq!(head(&reader).await, Some(newest.head), "{setup:?}");
    }
}

/// The old primary is never told, and the connection for the cached heads stays with it.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_failover_of_only_the_shared_connection_is_followed() {
    let (old, new) = pair().await;
    create_logs(&*old.adapter(old.config()).await).await;
    let proxy = Proxy::to(&old).await;
    let reader = old.adapter(proxy.config()).await;
    wait_until_cached(&old, &reader).await;
    reader.is_registered(vec![1]).await.unwrap();
    let shared = find_client(&old, " cmd=hexists ").await;

    new.cli(&["REPLICAOF", "NO", "ONE"]);
    proxy.route_to(&new);
    proxy.replace_upstream(&shared, &new, &[]).await;
    let newest = commit_ok(&*new.adapter(new.config()).await, invalidation(1)).await;
    let registration = reader.is_registered(vec![1]).await;
    assert!(registration.is_err(), "this server has passed no checks");
    assert_eq!(head(&reader).await, Some(newest.head));
}

/// Redis takes a new replication ID when it gets its first replica.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_new_replication_id_of_the_same_process_fails_no_read() {
    let (server, adapter) = Server::connected().await;
    server.cli(&["DEBUG", "CHANGE-REPL-ID"]);
    adapter.heads().await.unwrap();
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_heads_come_from_the_configured_database() {
    let server = Server::start().await;
    // With keys in another database, the heads are not cached.
    server.cli(&["SET", "other", "1"]);
    let proxy = Proxy::to(&server).await;
    let config = |url: String| patient(RedisConfig::new(&format!("{url}/3")).unwrap());
    let reader = server.adapter(config(proxy.url())).await;
    reader.is_registered(vec![1]).await.unwrap();
    let shared = find_client(&server, " cmd=hexists ").await;
    proxy.replace_upstream(&shared, &server, &[]).await;
    let newest = commit_ok(&*server.adapter(config(server.url())).await, invalidation(1)).await;
    assert_eq!(head(&reader).await, Some(newest.head));
}
