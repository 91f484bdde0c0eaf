//! A server that freezes, dies and comes back.

use std::time::{Duration, Instant};

use authmesh_core::ports::{Log, PortError};
use authmesh_redis::{ConnectError, RedisAdapter, RedisConfig};
use authmesh_test_support::ports::Port;

use crate::fixture::{
    commit_ok, eventually, head, invalidation, soon, subscribe, wait_until_broken, wait_until_notified,
};
use crate::proxy::Proxy;
use crate::server::Server;

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_outcome_of_a_commit_to_a_frozen_server_is_unknown() {
    let server = Server::start().await;
    let adapter = server.adapter(server.config_with_default_timeouts()).await;
    commit_ok(&adapter, invalidation(1)).await;
    server.freeze();
    let since = Instant::now();
    let result = soon("a timeout", adapter.commit(invalidation(2))).await;
    assert!(matches!(result, Err(PortError::Unknown(_))), "{result:?}");
    assert!(
        since.elapsed() >= Duration::from_millis(900),
        "the commit waits for the timeout"
    );
    // There is no connection, so the next commit is not sent.
    let result = soon("an answer", adapter.commit(invalidation(3))).await;
    assert!(matches!(result, Err(PortError::Unavailable(_))), "{result:?}");
    server.thaw();
    eventually("commits succeed", async || {
        adapter.commit(invalidation(4)).await.is_ok()
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_dead_server_is_unavailable_until_it_restarts() {
    let (mut server, adapter) = Server::connected().await;
    commit_ok(&adapter, invalidation(1)).await;
    server.kill();
    eventually("the loss is noticed", async || {
        matches!(adapter.heads().await, Err(PortError::Unavailable(_)))
    })
    .await;
    let refused = RedisAdapter::connect(server.config()).await.unwrap_err();
    assert!(
        matches!(&refused, ConnectError::Unavailable(text) if text.contains("refused")),
        "{refused}"
    );
    server.restart().await;
    eventually("heads can be read", async || adapter.heads().await.is_ok()).await;
    assert_eq!(head(&adapter).await, None, "the new server is empty");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_caller_that_gives_up_does_not_cancel_connecting() {
    let server = Server::start().await;
    let proxy = Proxy::slow(&server, Duration::from_millis(300)).await;
    let adapter = RedisAdapter::lazy(proxy.config()).unwrap();
    let read_with_timeout = async || tokio::time::timeout(Duration::from_millis(200), adapter.heads()).await;
    assert!(read_with_timeout().await.is_err(), "connecting takes longer");
    eventually("an impatient caller is answered", async || {
        matches!(read_with_timeout().await, Ok(Ok(_)))
    })
    .await;
}

#[tokio::test]
async fn a_node_can_start_while_the_server_is_unavailable() {
    let port = Port::reserve();
    let config = RedisConfig::new(&format!("redis://{}", port.address())).unwrap();
    let adapter = RedisAdapter::lazy(config).unwrap();
    for _ in 0..3 {
        let result = soon("an answer", adapter.heads()).await;
        assert!(matches!(result, Err(PortError::Unavailable(_))), "{result:?}");
    }
}

/// Redis pauses writes during a planned failover, and that includes the checks of a new connection.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_server_that_pauses_writes_rules_out_an_outage() {
    let server = Server::start().await;
    server.cli(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    let adapter = RedisAdapter::lazy(server.config_with_default_timeouts()).unwrap();
    assert!(!adapter.has_replied());
    eventually("the handshake counts as a reply", async || {
        adapter.heads().await.unwrap_err();
        adapter.has_replied()
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_bus_notices_a_frozen_server_and_recovers() {
    let (server, adapter) = Server::connected().await;
    let mut notifications = subscribe(&adapter).await;
    wait_until_notified(&adapter, &mut notifications).await;
    server.freeze();
    wait_until_broken(&mut notifications).await;
    server.thaw();
    // Notifications in between were missed.
    wait_until_broken(&mut notifications).await;
    wait_until_notified(&adapter, &mut notifications).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_bus_survives_a_dead_server_and_a_killed_connection() {
    let (mut server, adapter) = Server::connected().await;
    let mut notifications = subscribe(&adapter).await;
    // This comes first, because a restart also renews the connection that it kills.
    eventually("the bus has one connection of its own", async || {
        server.cli(&["CLIENT", "LIST", "TYPE", "pubsub"]).lines().count() == 1
    })
    .await;
    assert_eq!(server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]), "1");
    wait_until_broken(&mut notifications).await;
    wait_until_broken(&mut notifications).await;
    wait_until_notified(&adapter, &mut notifications).await;

    server.kill();
    wait_until_broken(&mut notifications).await;
    server.restart().await;
    wait_until_broken(&mut notifications).await;
    wait_until_notified(&adapter, &mut notifications).await;

    drop(notifications);
    eventually("the connection closes with the stream", async || {
        server.cli(&["CLIENT", "LIST", "TYPE", "pubsub"]).is_empty()
    })
    .await;
}

/// A node that starts together with a Redis that has much data to load must not exit.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_server_that_is_loading_refuses_until_it_is_ready() {
    let folder = tempfile::TempDir::new().unwrap();
    // Loading a thousand keys takes half a second, and the server replies meanwhile.
    let slow = [
        "--key-load-delay",
        "500",
        "--loading-process-events-interval-bytes",
        "1024",
    ];
    let mut server = Server::with(&[&["--dir", folder.path().to_str().unwrap()][..], &slow].concat()).await;
    server.cli(&["DEBUG", "POPULATE", "10000"]);
    server.cli(&["SAVE"]);
    server.kill();
    server.restart().await;
    let adapter = server.adapter(server.config()).await;
    let heads = soon("an answer", adapter.heads()).await;
    assert!(
        matches!(&heads, Err(PortError::Refused(text)) if text.contains("loading")),
        "{heads:?}"
    );
    eventually("the server has loaded its data", async || adapter.heads().await.is_ok()).await;
}
