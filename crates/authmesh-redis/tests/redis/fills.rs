//! The read of a fill also takes the lock, but only if the key is empty.

use std::convert::Infallible;
use std::time::Duration;

use authmesh_core::Namespace;
use authmesh_core::ports::{LeaseOutcome, Store};
use authmesh_proto::ident::Nonce;
use authmesh_proto::log::Head;
use authmesh_redis::RedisAdapter;
use authmesh_test_support::eventually;
use authmesh_testkit::TestIssuer;

use crate::fixture::{commit_ok, entry, invalidation, nonce};
use crate::inserts::record;
use crate::nodes::{accepts, node};
use crate::server::Server;
use crate::tracking::count_calls;

const TTL: Duration = Duration::from_secs(600);

/// Returns the value, and whether the read has taken the lock.
async fn read(adapter: &RedisAdapter, head: Head, nonce: Nonce) -> (Option<Vec<u8>>, bool) {
    let call = adapter.read_and_lease(entry(1), head.place(), nonce, TTL);
    let (read, is_locked) = call.await.unwrap();
    (read.value, is_locked)
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_lock_of_a_read_excludes_others_until_an_invalidation() {
    let (_server, adapter) = Server::connected().await;
    let head = commit_ok(&adapter, invalidation(1)).await.head;
    let lock = nonce();
    assert_eq!(read(&adapter, head, lock).await, (None, true));
    assert!(!read(&adapter, head, nonce()).await.1);
    let outcome = adapter.lease(entry(1), nonce(), None, TTL).await.unwrap();
    assert_eq!(outcome, LeaseOutcome::Held(lock));

    commit_ok(&adapter, invalidation(1)).await;
    assert!(!adapter.store(entry(1), lock, record(&head, 1), TTL).await.unwrap());
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_value_or_a_hold_stays_and_a_full_redis_still_serves_reads() {
    let (server, adapter) = Server::connected().await;
    let head = commit_ok(&adapter, invalidation(1)).await.head;
    let lock = nonce();
    read(&adapter, head, lock).await;
    assert!(adapter.store(entry(1), lock, record(&head, 1), TTL).await.unwrap());
    for limit in ["0", "1", "0"] {
        server.cli(&["CONFIG", "SET", "maxmemory", limit]);
        assert_eq!(read(&adapter, head, nonce()).await, (Some(record(&head, 1)), false));
    }

    adapter.hold(entry(1), lock, TTL).await.unwrap();
    assert!(!read(&adapter, head, nonce()).await.1);
    let outcome = adapter.lease(entry(1), nonce(), None, TTL).await.unwrap();
    assert_eq!(outcome, LeaseOutcome::OnHold);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_reader_with_another_generation_gets_no_lock_and_blocks_nobody() {
    let (_server, adapter) = Server::connected().await;
    let head = commit_ok(&adapter, invalidation(1)).await.head;
    let generation = head.generation + 1;
    assert_eq!(
        read(&adapter, Head { generation, ..head }, nonce()).await,
        (None, false)
    );

    let outcome = adapter.lease(entry(1), nonce(), None, TTL).await.unwrap();
    assert_eq!(outcome, LeaseOutcome::Taken(head.epoch(), head.generation));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_load_runs_one_script_and_shares_its_value() {
    const KEYS: usize = 200;
    let server = Server::start().await;
    let issuer = TestIssuer::new();
    let start = async |name| node(name, RedisAdapter::connect(server.config()).await.unwrap(), &issuer).await;
    let meshes = [start("a").await, start("b").await];
    let namespace = Namespace::new("numbers").lifetime(TTL);
    let [a, b] = meshes
        .each_ref()
        .map(|mesh| mesh.cache::<usize>(namespace.clone()).unwrap());
    let token = issuer.token("alice");
    for mesh in &meshes {
        eventually("the node is coherent", async || accepts(mesh, &token).await).await;
    }

    // Each script for an entry runs one GET. The hundreds of scripts that a new node runs for its logs have none.
    let scripts = || count_calls(&server.cli(&["INFO", "commandstats"]), "get");
    let before = scripts();
    for key in 0..KEYS {
        let load = move || async move { Ok::<_, Infallible>(key) };
        a.get_or_load(key.to_string(), load).await.unwrap();
    }
    for key in 0..KEYS {
        eventually("the other node has the value", async || b.exists(key.to_string()).await).await;
    }
    let ran = scripts() - before;
    // The nodes also store a few entries of their own.
    assert!(ran < KEYS * 2, "{ran} scripts");
}
