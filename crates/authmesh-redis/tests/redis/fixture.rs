//! Entry names, commits and revocations for the tests.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_core::ports::{Bus, BusEvent, BusStream, Commit, Effect, Log, PortError, StoredRevocation};
use authmesh_proto::ident::{ChannelId, Digest, EntryName, Epoch, Nonce};
use authmesh_proto::log::{Head, LogEntry};
use authmesh_redis::RedisAdapter;
pub(crate) use authmesh_test_support::eventually;
use tokio_stream::StreamExt;

pub(crate) use crate::server::patient;

/// Far more than any step needs, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(30);
/// Longer than any test.
pub(crate) const LONG_TTL: Duration = Duration::from_secs(600);

/// Waits, at most [`DEADLINE`].
pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(DEADLINE, future).await {
        Ok(value) => value,
        Err(_) => panic!("not within {DEADLINE:?}: {what}"),
    }
}

/// Bytes that this process has not used before.
pub(crate) fn unique() -> [u8; 16] {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let n = NEXT.fetch_add(1, Ordering::Relaxed);
    let mut bytes = [7; 16];
    bytes[..8].copy_from_slice(&n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
    bytes
}

pub(crate) fn nonce() -> Nonce {
    Nonce(unique())
}

/// The channel of tests that need only one.
pub(crate) fn channel() -> ChannelId {
    ChannelId::new(0).unwrap()
}

/// The slot of [`channel`] in a Redis Cluster, from the tag `14`.
pub(crate) const SLOT: u16 = 115;
/// The key of the log of [`channel`].
pub(crate) const LOG: &str = "authmesh:1:authmesh:{14}:log";

/// The entry `n` of [`channel`].
pub(crate) fn entry(n: u8) -> EntryName {
    let mut name = [n; 32];
    name[0] = 0;
    EntryName(name)
}

fn commit(effect: Effect) -> Commit {
    Commit {
        channel: channel(),
        nonce: nonce(),
        birth: Epoch(unique()),
        now: 0,
        effect,
        statement: b"a sealed statement".to_vec(),
        bare_done: false,
    }
}

pub(crate) fn invalidation(n: u8) -> Commit {
    commit(Effect::Drop(entry(n)))
}

/// An invalidation in another channel than [`channel`].
pub(crate) fn invalidation_in(channel: u8) -> Commit {
    let name = (0..=u8::MAX)
        .map(|byte| EntryName([byte; 32]))
        .find(|name| name.slot().channel.number() == channel)
        .unwrap();
    Commit {
        channel: name.slot().channel,
        ..commit(Effect::Drop(name))
    }
}

/// A revocation with a unique digest.
pub(crate) fn revocation(field: u8) -> StoredRevocation {
    StoredRevocation {
        hour: 40,
        field: [field; 33],
        rank: 1,
        digest: Digest(unique()),
        sealed: b"a sealed revocation".to_vec(),
    }
}

pub(crate) fn revocation_commit(revocation: &StoredRevocation) -> Commit {
    commit(Effect::Mark(revocation.clone()))
}

/// Commits, and expects success.
pub(crate) async fn commit_ok(adapter: &RedisAdapter, commit: Commit) -> LogEntry {
    adapter.commit(commit).await.expect("the commit succeeds").entry
}

/// Starts a new epoch of the log after the expected one.
pub(crate) async fn start_epoch(adapter: &RedisAdapter, expected: Option<Epoch>) -> Result<bool, PortError> {
    adapter.mint(channel(), expected, Epoch(unique()), nonce()).await
}

pub(crate) async fn head(adapter: &RedisAdapter) -> Option<Head> {
    adapter.heads().await.expect("heads can be read").heads[channel().index()]
}

/// The revocations of [`channel`], sorted by field, after checking them against the digest in the head.
pub(crate) async fn table(adapter: &RedisAdapter) -> Vec<StoredRevocation> {
    let mut table = adapter.load(channel(), None).await.expect("the table can be loaded");
    let root = table
        .marks
        .iter()
        .fold(Digest::EMPTY, |root, revocation| root.toggled(revocation.digest));
    assert_eq!(
        table.head.map(|head| head.root),
        Some(root),
        "the head has the digest of this table"
    );
    table.marks.sort_by_key(|revocation| revocation.field);
    table.marks
}

pub(crate) async fn subscribe(adapter: &RedisAdapter) -> BusStream {
    adapter.subscribe().await.expect("a subscription can be made")
}

pub(crate) async fn next(notifications: &mut BusStream) -> BusEvent {
    soon("an event of the bus", notifications.next())
        .await
        .expect("the stream is open")
}

/// Skips notifications until the bus reports that some may be missing.
pub(crate) async fn wait_until_broken(notifications: &mut BusStream) {
    while next(notifications).await != BusEvent::Broken {}
}

/// Commits until the notification of a commit arrives.
pub(crate) async fn wait_until_notified(adapter: &RedisAdapter, notifications: &mut BusStream) {
    let notified = async {
        loop {
            let Ok(done) = adapter.commit(invalidation(9)).await else {
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            };
            let notification = BusEvent::Bell(done.entry.encode());
            let heard = async { while notifications.next().await != Some(notification.clone()) {} };
            if tokio::time::timeout(Duration::from_millis(500), heard).await.is_ok() {
                return;
            }
        }
    };
    soon("a notification", notified).await;
}
