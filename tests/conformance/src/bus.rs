//! Tests the contract of [`Bus`](authmesh_core::ports::Bus), which notifies subscribers of each entry in the revocation
//! log.
//!
//! A broken connection may lose notifications, which the bus reports as [`BusEvent::Broken`]. A check then retries,
//! which should not happen in practice.

use authmesh_core::ports::{BusEvent, BusStream};
use authmesh_proto::ident::{ChannelId, Nonce};
use authmesh_proto::log::{LogEntry, Payload};
use authmesh_proto::record::Stored;
use tokio_stream::StreamExt;

use super::fixture::{channel, commit, entry_name, epoch, invalidation_commit, nonce, revocation, revocation_commit};
use super::log::{read_all, table};
use super::{ClusterFactory, Peer, TestEnv, checks};

/// Runs every check of the port.
pub async fn suite(factory: &dyn ClusterFactory) {
    checks!(
        TestEnv::new(factory).await,
        commits_notify_with_the_bytes_of_their_entry,
        new_epochs_notify,
        one_stream_has_the_notifications_of_all_channels,
        subscriptions_are_active_when_they_resolve,
        subscribers_are_independent,
        failed_commits_do_not_notify,
        notifications_follow_the_effect_and_the_entry,
    );
}

const MAX_ATTEMPTS: usize = 5;

async fn subscribe(peer: &Peer) -> BusStream {
    peer.bus.subscribe().await.expect("could not subscribe")
}

/// Returns the next notification, or `None` if the bus may have lost some.
async fn next_notification(env: &TestEnv, notifications: &mut BusStream) -> Option<LogEntry> {
    match env
        .before_timeout("a notification", notifications.next())
        .await
        .expect("the stream does not end")
    {
        BusEvent::Bell(bytes) => Some(LogEntry::decode(&bytes).expect("notifications are log entries")),
        BusEvent::Broken => None,
    }
}

/// Waits for the notification with this nonce. Skips others, because notifications may be duplicated and out of order.
async fn wait_for_notification(env: &TestEnv, notifications: &mut BusStream, nonce: Nonce) -> Option<LogEntry> {
    loop {
        let entry = next_notification(env, notifications).await?;
        if entry.head.position.nonce == nonce {
            return Some(entry);
        }
    }
}

/// Runs `act`, which appends a log entry and returns its nonce and a result, and waits for the notification.
async fn expect_notification<T>(
    env: &TestEnv,
    notifications: &mut BusStream,
    mut act: impl AsyncFnMut() -> (Nonce, T),
) -> (LogEntry, T) {
    for _ in 0..MAX_ATTEMPTS {
        let (nonce, result) = act().await;
        if let Some(notification) = wait_for_notification(env, notifications, nonce).await {
            return (notification, result);
        }
    }
    panic!("the bus broke {MAX_ATTEMPTS} times in a row");
}

async fn commits_notify_with_the_bytes_of_their_entry(env: TestEnv) {
    let c = channel(30);
    let mut notifications = subscribe(&env.b).await;
    for n in 0..4 {
        let request = || match n % 2 {
            0 => invalidation_commit(entry_name(c, n)),
            _ => revocation_commit(c, &revocation(1, n, 1)),
        };
        let (notification, committed) = expect_notification(&env, &mut notifications, async || {
            let request = request();
            (request.nonce, env.a.commit(request).await.entry)
        })
        .await;
        assert_eq!(notification, committed);
    }
}

async fn new_epochs_notify(env: TestEnv) {
    let c = channel(31);
    let mut notifications = subscribe(&env.b).await;
    let mut expected = None;
    for _ in 0..2 {
        let (notification, new) = expect_notification(&env, &mut notifications, async || {
            let new = epoch();
            let nonce = nonce();
            // If the connection broke, the previous epoch started anyway.
            expected = env.a.heads().await[c.index()].map(|head| head.epoch());
            assert_eq!(env.a.log.mint(c, expected, new, nonce).await, Ok(true));
            (nonce, new)
        })
        .await;
        assert_eq!((notification.channel, notification.head.epoch()), (c, new));
        assert_eq!(notification.payload, Payload::Mint);
        assert_eq!(read_all(&env.a, c).await.last(), Some(&notification));
    }
}

async fn one_stream_has_the_notifications_of_all_channels(env: TestEnv) {
    let mut notifications = subscribe(&env.b).await;
    for id in ChannelId::all() {
        let (notification, head) = expect_notification(&env, &mut notifications, async || {
            let head = env.a.create_log(id).await;
            (head.position.nonce, head)
        })
        .await;
        assert_eq!((notification.channel, notification.head), (id, head));
    }
}

async fn subscriptions_are_active_when_they_resolve(env: TestEnv) {
    // Commit immediately, and repeat this, because an inactive subscription would miss a notification.
    for n in 0..32 {
        let mut notifications = subscribe(&env.b).await;
        expect_notification(&env, &mut notifications, async || {
            let head = env.a.create_log(channel(n)).await;
            (head.position.nonce, ())
        })
        .await;
    }
}

async fn subscribers_are_independent(env: TestEnv) {
    let c = channel(32);
    let mut dropped_stream = subscribe(&env.a).await;
    let mut kept_stream = subscribe(&env.a).await;
    let mut other_connection_stream = subscribe(&env.b).await;
    let unread = subscribe(&env.b).await;
    let act = async || {
        let head = env.a.create_log(c).await;
        (head.position.nonce, ())
    };
    for notifications in [&mut dropped_stream, &mut kept_stream, &mut other_connection_stream] {
        expect_notification(&env, notifications, act).await;
    }
    drop(dropped_stream);
    for notifications in [&mut kept_stream, &mut other_connection_stream] {
        expect_notification(&env, notifications, act).await;
    }
    drop(unread);
}

async fn failed_commits_do_not_notify(env: TestEnv) {
    let c = channel(33);
    env.a.create_log(c).await;
    let mut notifications = subscribe(&env.b).await;
    let lost = nonce();
    let refused = commit(c, authmesh_core::ports::Effect::Drop(entry_name(c, 1)), vec![]);
    assert_eq!(env.a.log.mint(c, None, epoch(), lost).await, Ok(false));
    assert!(env.a.log.commit(refused.clone()).await.is_err());
    // Read all notifications up to a later commit. Those of the failed ones would be among them.
    let last = env.a.create_log(c).await.position.nonce;
    while let Some(notification) = next_notification(&env, &mut notifications).await {
        let nonce = notification.head.position.nonce;
        assert_ne!(nonce, lost, "a failed commit sent a notification");
        assert_ne!(nonce, refused.nonce, "a failed commit sent a notification");
        if nonce == last {
            break;
        }
    }
}

async fn notifications_follow_the_effect_and_the_entry(env: TestEnv) {
    let c = channel(34);
    env.a.create_log(c).await;
    let mut notifications = subscribe(&env.b).await;
    for n in 0..16 {
        let name = entry_name(c, n);
        env.a.fill(name, "old").await;
        let request = invalidation_commit(name);
        let nonce = request.nonce;
        let peer = env.a.clone();
        // Commit in another task, so that this one checks the value as soon as the notification arrives, and not after
        // the response to the commit.
        let commit = tokio::spawn(async move { peer.commit(request).await });
        if wait_for_notification(&env, &mut notifications, nonce).await.is_some() {
            let remaining = env.b.value(name).await.and_then(|bytes| Stored::decode(&bytes).ok());
            assert_eq!(remaining, None, "the value must be removed before the notification");
            let entries = read_all(&env.b, c).await;
            assert!(
                entries.iter().any(|entry| entry.head.position.nonce == nonce),
                "the entry must exist before the notification"
            );
        }
        commit.await.expect("the commit does not panic");

        let revocation = revocation(2, n, 1);
        let request = revocation_commit(c, &revocation);
        let nonce = request.nonce;
        let peer = env.a.clone();
        let commit = tokio::spawn(async move { peer.commit(request).await });
        if wait_for_notification(&env, &mut notifications, nonce).await.is_some() {
            assert!(
                table(&env.b, c).await.marks.contains(&revocation),
                "the revocation must be stored before the notification"
            );
        }
        commit.await.expect("the commit does not panic");
    }
}
