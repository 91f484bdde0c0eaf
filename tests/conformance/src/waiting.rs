//! Tests `Store::gone`, which waits for the end of the lock of the node that fills an L2 cache entry.

use std::time::Duration;

use authmesh_core::ports::{LeaseOutcome, PortError};
use authmesh_proto::ident::{EntryName, Nonce};
use tokio::task::JoinHandle;

use super::fixture::{LONG_TTL, SHORT_TTL, channel, entry_name, invalidation_commit, nonce, record};
use super::{ClusterFactory, Peer, TestEnv, checks};

pub(super) async fn suite(factory: &dyn ClusterFactory) {
    checks!(
        TestEnv::new(factory).await,
        missing_locks_have_ended,
        waiters_wake_when_a_value_is_stored,
        waiters_wake_when_the_lock_is_released,
        waiters_wake_when_the_entry_is_invalidated,
        waiters_wake_when_a_value_is_inserted,
        waiters_wake_when_the_lock_expires,
        outdated_locks_have_ended,
        waiters_are_independent,
        other_events_do_not_wake_waiters,
    );
}

/// How long a waiter must keep waiting. A delay of the machine can only make these checks weaker, not wrong.
const MIN_WAIT: Duration = Duration::from_millis(40);

type Waiter = JoinHandle<Result<(), PortError>>;

fn spawn_waiter(peer: &Peer, name: EntryName, nonce: Nonce) -> Waiter {
    let peer = peer.clone();
    tokio::spawn(async move { peer.store.gone(name, nonce).await })
}

async fn assert_waits(waiter: &mut Waiter) {
    let early = tokio::time::timeout(MIN_WAIT, waiter).await;
    assert!(early.is_err(), "the waiter woke while the lock was held: {early:?}");
}

async fn assert_wakes(env: &TestEnv, why: &str, waiter: Waiter) {
    let woke = env
        .before_timeout(why, waiter)
        .await
        .expect("the waiter does not panic");
    assert_eq!(woke, Ok(()), "{why}");
}

/// Takes a lock, and starts a waiter for it on the other connection.
async fn lock_with_waiter(env: &TestEnv, name: EntryName) -> (Nonce, Waiter) {
    env.a.create_log(name.slot().channel).await;
    let nonce = env.a.take_lock(name).await;
    let mut waiter = spawn_waiter(&env.b, name, nonce);
    assert_waits(&mut waiter).await;
    (nonce, waiter)
}

async fn missing_locks_have_ended(env: TestEnv) {
    let missing = channel(15);
    let c = channel(16);
    env.a.create_log(c).await;
    let held = entry_name(c, 1);
    let filled = entry_name(c, 2);
    env.a.take_lock(held).await;
    env.a.fill(filled, "v").await;
    for name in [entry_name(missing, 1), entry_name(c, 3), held, filled] {
        let waiter = spawn_waiter(&env.b, name, nonce());
        assert_wakes(&env, "no such lock", waiter).await;
    }
}

async fn waiters_wake_when_a_value_is_stored(env: TestEnv) {
    let name = entry_name(channel(17), 1);
    let (nonce, waiter) = lock_with_waiter(&env, name).await;
    let value = record(&env.a.head(channel(17)).await, "v");
    assert!(env.a.store_value(name, nonce, value.clone()).await);
    assert_wakes(&env, "the store", waiter).await;
    assert_eq!(env.b.value(name).await, Some(value), "waiters must find the new value");
}

async fn waiters_wake_when_the_lock_is_released(env: TestEnv) {
    let name = entry_name(channel(18), 1);
    let (nonce, waiter) = lock_with_waiter(&env, name).await;
    env.a.store.release(name, nonce).await.expect("the store answers");
    assert_wakes(&env, "the release", waiter).await;
}

async fn waiters_wake_when_the_entry_is_invalidated(env: TestEnv) {
    let name = entry_name(channel(19), 1);
    let (_, waiter) = lock_with_waiter(&env, name).await;
    env.a.commit(invalidation_commit(name)).await;
    assert_wakes(&env, "the invalidation", waiter).await;
}

async fn waiters_wake_when_a_value_is_inserted(env: TestEnv) {
    let name = entry_name(channel(20), 1);
    let (_, waiter) = lock_with_waiter(&env, name).await;
    let value = record(&env.a.head(channel(20)).await, "v");
    assert_eq!(
        env.a.store.insert_if_absent(name, value, None, LONG_TTL).await,
        Ok(true)
    );
    assert_wakes(&env, "the insertion", waiter).await;
}

async fn waiters_wake_when_the_lock_expires(env: TestEnv) {
    let c = channel(21);
    env.a.create_log(c).await;
    let name = entry_name(c, 1);
    let nonce = nonce();
    assert!(matches!(
        env.a.request_lock(name, nonce, SHORT_TTL).await,
        LeaseOutcome::Taken(..)
    ));
    assert_wakes(&env, "the expiry", spawn_waiter(&env.b, name, nonce)).await;
    env.b.take_lock(name).await;
}

async fn outdated_locks_have_ended(env: TestEnv) {
    let (c, _, name) = env.channel_with_log(22).await;
    let nonce = env.a.take_lock(name).await;
    env.a.start_epoch(c).await;
    // The lock cannot be used any more, so others may take it now.
    assert_wakes(&env, "outdated", spawn_waiter(&env.b, name, nonce)).await;
}

async fn waiters_are_independent(env: TestEnv) {
    let name = entry_name(channel(23), 1);
    let (nonce, cancelled) = lock_with_waiter(&env, name).await;
    let mut waiters: Vec<Waiter> = (0..32)
        .map(|n| spawn_waiter(if n % 2 == 0 { &env.a } else { &env.b }, name, nonce))
        .collect();
    for waiter in &mut waiters[..2] {
        assert_waits(waiter).await;
    }
    cancelled.abort();
    let value = record(&env.a.head(channel(23)).await, "v");
    assert!(
        env.a.store_value(name, nonce, value).await,
        "waiters must not affect the holder"
    );
    for waiter in waiters {
        assert_wakes(&env, "the store", waiter).await;
    }
}

async fn other_events_do_not_wake_waiters(env: TestEnv) {
    let c = channel(24);
    let (nonce, mut waiter) = lock_with_waiter(&env, entry_name(c, 1)).await;
    env.a.fill(entry_name(c, 2), "v").await;
    env.a.commit(invalidation_commit(entry_name(c, 3))).await;
    assert_eq!(env.a.store.renew(entry_name(c, 1), nonce, LONG_TTL).await, Ok(true));
    assert_waits(&mut waiter).await;
    env.a
        .store
        .release(entry_name(c, 1), nonce)
        .await
        .expect("the store answers");
    assert_wakes(&env, "the release", waiter).await;
}
