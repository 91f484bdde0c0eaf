//! A value is stored in one call only if nothing has happened in its channel since the caller's head.

use std::time::Duration;

use authmesh_core::ports::{LeaseOutcome, Store};
use authmesh_proto::ident::Nonce;
use authmesh_proto::log::Head;
use authmesh_proto::record::{Content, Stored};
use authmesh_redis::RedisAdapter;

use crate::fixture::{commit_ok, entry, invalidation, nonce};
use crate::server::Server;

const TTL: Duration = Duration::from_secs(600);
const LOCK_TTL: Duration = Duration::from_secs(60);

pub(crate) fn record(head: &Head, byte: u8) -> Vec<u8> {
    let content = Content::Record {
        expires: u64::MAX,
        sealed: vec![byte; 64],
    };
    let (epoch, generation) = head.place();
    Stored {
        epoch,
        generation,
        content,
    }
    .encode()
}

async fn store(adapter: &RedisAdapter, head: Head, byte: u8, nonce: Nonce) -> Option<LeaseOutcome> {
    let call = adapter.store_or_lease(entry(1), head, record(&head, byte), TTL, nonce, LOCK_TTL);
    call.await.unwrap()
}

async fn value(adapter: &RedisAdapter) -> Option<Vec<u8>> {
    adapter.read(entry(1)).await.unwrap().value
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_current_head_stores_the_value_with_its_lifetime() {
    let (server, adapter) = Server::connected().await;
    let head = commit_ok(&adapter, invalidation(1)).await.head;
    let keys_before = server.cli(&["KEYS", "*"]);
    assert_eq!(store(&adapter, head, 1, nonce()).await, None);
    assert_eq!(value(&adapter).await, Some(record(&head, 1)));

    let keys = server.cli(&["KEYS", "*"]);
    let key = keys.lines().find(|key| !keys_before.contains(key)).unwrap();
    let seconds: u64 = server.cli(&["TTL", key]).trim().parse().unwrap();
    assert!((LOCK_TTL.as_secs() + 1..=TTL.as_secs()).contains(&seconds), "{seconds}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_late_call_does_not_bring_back_a_deleted_value() {
    let (_server, adapter) = Server::connected().await;
    let head = commit_ok(&adapter, invalidation(1)).await.head;
    commit_ok(&adapter, invalidation(1)).await;

    let lock = nonce();
    let outcome = store(&adapter, head, 1, lock).await;
    assert_eq!(outcome, Some(LeaseOutcome::Taken(head.epoch(), head.generation)));
    let stored = Stored::decode(&value(&adapter).await.unwrap()).unwrap();
    assert_eq!(stored.content, Content::Lock(lock));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_lock_a_value_or_a_hold_stays() {
    let (_server, adapter) = Server::connected().await;
    let head = commit_ok(&adapter, invalidation(1)).await.head;
    let other = nonce();

    adapter.lease(entry(1), other, None, LOCK_TTL).await.unwrap();
    assert_eq!(store(&adapter, head, 1, nonce()).await, Some(LeaseOutcome::Held(other)));

    assert!(adapter.store(entry(1), other, record(&head, 2), TTL).await.unwrap());
    assert_eq!(store(&adapter, head, 1, nonce()).await, Some(LeaseOutcome::Present));
    assert_eq!(value(&adapter).await, Some(record(&head, 2)));

    adapter.hold(entry(1), other, LOCK_TTL).await.unwrap();
    assert_eq!(store(&adapter, head, 1, nonce()).await, Some(LeaseOutcome::OnHold));
}
