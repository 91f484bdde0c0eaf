//! Cached values, which use the cluster client of the `redis` crate, while single connections and servers fail.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{LeaseOutcome, Log, PortError, Store};
use authmesh_proto::ident::EntryName;
use authmesh_redis::RedisAdapter;
use authmesh_test_support::redis_cluster::{NODES, RedisCluster};

use super::{adapter, config, shared};
use crate::fixture::{LONG_TTL, SLOT, commit_ok, entry, eventually, invalidation, nonce, soon};

/// An entry that has another primary than those of [`entry`], wherever earlier tests have moved them.
async fn entry_on_other_primary(cluster: &RedisCluster) -> EntryName {
    let primary = cluster.primary_of(SLOT).await;
    for channel in 1..64 {
        if cluster.primary_of(u16::from(channel) * 256 + 128).await != primary {
            return EntryName([channel << 2; 32]);
        }
    }
    panic!("one primary serves all channels");
}

/// Closes the connections for cached values to all nodes. Returns how many there were.
async fn kill_value_connections(cluster: &RedisCluster) -> usize {
    let mut cut = 0;
    for n in 0..NODES {
        let clients = cluster.cli(n, &["CLIENT", "LIST"]).await.unwrap();
        for client in clients
            .lines()
            .filter(|client| client.contains(" name=authmesh-values "))
        {
            let id = client.split(' ').next().and_then(|id| id.strip_prefix("id=")).unwrap();
            cluster.cli(n, &["CLIENT", "KILL", "ID", id]).await.unwrap();
            cut += 1;
        }
    }
    cut
}

async fn can_read(adapter: &RedisAdapter, other: EntryName) -> bool {
    Store::read(adapter, entry(1)).await.is_ok() && Store::read(adapter, other).await.is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn a_connection_that_is_cut_is_replaced_and_delays_no_proof() {
    let cluster = shared().await;
    let other = entry_on_other_primary(&cluster).await;
    let adapter = adapter(config(&cluster)).await;
    commit_ok(&adapter, invalidation(1)).await;
    assert!(can_read(&adapter, other).await);
    for _ in 0..3 {
        assert_eq!(kill_value_connections(&cluster).await, 2, "one to each primary in use");
        adapter.heads().await.expect("heads have a connection of their own");
        eventually("values are read", async || can_read(&adapter, other).await).await;
    }
    let taken = adapter.lease(entry(1), nonce(), None, LONG_TTL).await.unwrap();
    assert!(matches!(taken, LeaseOutcome::Taken(..)), "{taken:?}");
}

/// The frozen server keeps its connections and sends no redirection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn frozen_primary_blocks_only_its_own_values_until_failover() {
    let cluster = shared().await;
    let other = entry_on_other_primary(&cluster).await;
    let adapter = adapter(config(&cluster)).await;
    assert!(can_read(&adapter, other).await);
    let primary = cluster.primary_of(SLOT).await;
    cluster.pause(primary);
    let held_up = {
        let adapter = Arc::clone(&adapter);
        tokio::spawn(async move { Store::read(&*adapter, entry(1)).await })
    };
    for _ in 0..20 {
        Store::read(&*adapter, other).await.expect("another server has it");
    }
    assert!(!held_up.is_finished(), "the frozen server does not answer");
    let result = soon("an answer", held_up).await.unwrap();
    assert!(matches!(result, Err(PortError::Unknown(_))), "{result:?}");
    // The node notices by the heads, which it reads every second.
    eventually("the replica has the values", async || {
        let _ = adapter.heads().await;
        can_read(&adapter, other).await
    })
    .await;
    assert!(!cluster.runs(primary));
    cluster.resume(primary);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn new_connections_use_a_rotated_password() {
    let cluster = shared().await;
    let other = entry_on_other_primary(&cluster).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    let replace = async |password: &str| {
        std::fs::write(&file, password).unwrap();
        let password = format!(">{password}");
        for n in 0..NODES {
            let user = [
                "ACL", "SETUSER", "rotated", "reset", "on", &password, "~*", "&*", "+@all",
            ];
            cluster.cli(n, &user).await.unwrap();
        }
    };
    replace("one").await;
    let adapter = adapter(config(&cluster).username("rotated").password_file(&file)).await;
    assert!(can_read(&adapter, other).await);
    replace("two").await;
    assert!(can_read(&adapter, other).await, "open connections stay in use");
    kill_value_connections(&cluster).await;
    eventually("new connections have the new password", async || {
        can_read(&adapter, other).await
    })
    .await;
    drop(adapter);
    for n in 0..NODES {
        cluster.cli(n, &["ACL", "DELUSER", "rotated"]).await.unwrap();
    }
}

/// A caller that waits less than the limit of a reply must not keep a dead connection in use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_connection_is_replaced_although_its_callers_give_up() {
    let server = super::hostile::FakeNode::start(|words, earlier_calls| match words[0].as_str() {
        "MGET" if earlier_calls == 0 => super::hostile::SILENCE.to_owned(),
        "MGET" => "*1\r\n$-1\r\n".to_owned(),
        _ => "*0\r\n".to_owned(),
    })
    .await;
    let config = server.config().response_timeout(Duration::from_millis(300));
    let adapter = RedisAdapter::lazy(config.replica_wait(Duration::from_millis(1))).unwrap();
    let read_with_timeout =
        async || tokio::time::timeout(Duration::from_millis(100), Store::read(&adapter, entry(1))).await;
    assert!(read_with_timeout().await.is_err(), "the server is silent");
    eventually("a new connection is answered", async || {
        matches!(read_with_timeout().await, Ok(Ok(_)))
    })
    .await;
}

/// It may have been carried out: a counter would count twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_client_never_retries_a_sent_request() {
    let server = super::hostile::FakeNode::start(|words, _| match words[0].as_str() {
        "EVALSHA" => super::hostile::HANG_UP.to_owned(),
        _ => "*0\r\n".to_owned(),
    })
    .await;
    let adapter = RedisAdapter::lazy(server.config()).unwrap();
    let result = soon("an answer", adapter.increment(entry(1).into(), 1, LONG_TTL)).await;
    assert!(matches!(result, Err(PortError::Unknown(_))), "{result:?}");
    assert_eq!(server.command_count("EVALSHA"), 1);
}

/// The task of the cluster client ends with the runtime that it was started on.
#[test]
fn an_adapter_outlives_its_first_runtime() {
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let servers = runtime();
    let server = servers.block_on(super::hostile::FakeNode::start(|words, _| match words[0].as_str() {
        "MGET" => "*1\r\n$-1\r\n".to_owned(),
        _ => "*0\r\n".to_owned(),
    }));
    let adapter = RedisAdapter::lazy(server.config()).unwrap();
    for _ in 0..2 {
        runtime().block_on(eventually("values are read", async || {
            Store::read(&adapter, entry(1)).await.is_ok()
        }));
    }
}
