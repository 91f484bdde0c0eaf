//! Tests the contract of [`Store`](authmesh_core::ports::Store), the L2 cache.
//!
//! This file tests values and counters. `locks.rs` tests locks, `waiting.rs` waiting for them, and `holds.rs` holds.

use authmesh_core::ports::{CounterAccess, CounterKey, LeaseOutcome, PortError};
use authmesh_proto::ident::{EntryName, ScopeId};

use super::fixture::{LONG_TTL, SHORT_TTL, channel, entry_name, invalidation_commit, nonce, record};
use super::{ClusterFactory, Peer, TestEnv, checks, holds, locks, waiting};

/// Runs all checks of the port.
pub async fn suite(factory: &dyn ClusterFactory) {
    checks!(
        TestEnv::new(factory).await,
        missing_values_only_return_the_head,
        values_are_returned_unchanged_with_the_head,
        values_expire,
        insertions_do_not_replace_values,
        insertions_replace_locks,
        insertions_replace_outdated_values,
        inserted_values_expire,
        only_one_of_concurrent_insertions_succeeds,
        insertions_can_replace_a_value_found_invalid,
        insertions_need_a_log,
        a_refresh_replaces_only_the_record_that_it_has_read,
        counters_increase_and_decrease,
        counters_saturate,
        concurrent_increments_are_all_counted,
        counters_are_separate_from_values,
        a_counter_is_read_and_deleted,
        a_clear_deletes_the_earlier_counters_of_its_group,
        increments_do_not_extend_the_lifetime,
    );
    holds::suite(factory).await;
    locks::suite(factory).await;
    waiting::suite(factory).await;
}

async fn insert(peer: &Peer, name: EntryName, value: &[u8]) -> bool {
    let inserted = peer.store.insert_if_absent(name, value.to_vec(), None, LONG_TTL).await;
    inserted.expect("the store answers")
}

async fn add(peer: &Peer, name: EntryName, by: i64) -> i64 {
    peer.store
        .increment(name.into(), by, LONG_TTL)
        .await
        .expect("the store answers")
}

async fn missing_values_only_return_the_head(env: TestEnv) {
    let name = entry_name(channel(40), 1);
    let before = env.a.store.read(name).await.expect("could not read a value");
    assert_eq!((before.head, before.value), (None, None));
    let head = env.a.create_log(channel(40)).await;
    let after = env.b.store.read(name).await.expect("could not read a value");
    assert_eq!((after.head, after.value), (Some(head), None));
}

async fn values_are_returned_unchanged_with_the_head(env: TestEnv) {
    let c = channel(41);
    let head = env.a.create_log(c).await;
    let every_byte: Vec<u8> = (0..=255).collect();
    let long: Vec<u8> = every_byte.iter().copied().cycle().take(100_000).collect();
    for (n, content) in [vec![], every_byte, long].into_iter().enumerate() {
        let name = entry_name(c, n as u8);
        let value = record(&head, content);
        let nonce = env.a.take_lock(name).await;
        assert!(env.a.store_value(name, nonce, value.clone()).await);
        let read = env.b.store.read(name).await.expect("could not read a value");
        assert_eq!(read.value, Some(value));
        assert_eq!(read.head, Some(head));
    }
    let moved = env.a.commit(invalidation_commit(entry_name(c, 9))).await.entry.head;
    let read = env
        .b
        .store
        .read(entry_name(c, 0))
        .await
        .expect("could not read a value");
    assert_eq!(
        read.head,
        Some(moved),
        "reads return the current head, not that of the value"
    );
    assert!(read.value.is_some());
}

async fn a_refresh_replaces_only_the_record_that_it_has_read(env: TestEnv) {
    let (c, head, name) = env.channel_with_log(43).await;
    let new = record(&head, "new");
    let replace = async |old: &[u8], ttl| {
        let replaced = env.b.store.replace(name, old.to_vec(), new.clone(), ttl).await;
        replaced.expect("the store answers")
    };

    let old = env.a.fill(name, "old").await;
    assert!(!replace(&record(&head, "other"), LONG_TTL).await);
    assert!(replace(&old, LONG_TTL).await);
    assert_eq!(env.a.value(name).await.as_ref(), Some(&new));
    assert!(replace(&new, SHORT_TTL).await);
    env.until("the end of a value", async || env.a.value(name).await.is_none())
        .await;

    let old = env.a.fill(name, "old").await;
    env.a.commit(invalidation_commit(name)).await;
    assert!(!replace(&old, LONG_TTL).await, "the key was invalidated");
    assert_eq!(env.a.value(name).await, None);

    let old = env.a.fill(name, "old").await;
    env.a.start_epoch(c).await;
    assert!(!replace(&old, LONG_TTL).await, "the record is outdated");

    env.a
        .store
        .hold(name, nonce(), LONG_TTL)
        .await
        .expect("the store answers");
    let hold = env.a.value(name).await.expect("the hold is stored");
    assert!(!replace(&hold, LONG_TTL).await, "a hold is no record");
}

async fn values_expire(env: TestEnv) {
    let c = channel(42);
    let head = env.a.create_log(c).await;
    let short = entry_name(c, 1);
    let long = entry_name(c, 2);
    let value = record(&head, "v");
    let nonce = env.a.take_lock(short).await;
    assert_eq!(
        env.a.store.store(short, nonce, value.clone(), SHORT_TTL).await,
        Ok(true)
    );
    env.a.fill(long, "v").await;
    env.until("the end of a value", async || env.b.value(short).await.is_none())
        .await;
    assert!(env.b.value(long).await.is_some(), "values have separate lifetimes");
    env.a.take_lock(short).await;
}

async fn insertions_do_not_replace_values(env: TestEnv) {
    let (_, head, name) = env.channel_with_log(43).await;
    let first = record(&head, "first");
    let second = record(&head, "second");
    assert!(insert(&env.a, name, &first).await);
    assert!(!insert(&env.b, name, &second).await);
    assert_eq!(env.b.value(name).await, Some(first));
    let outcome = env.b.request_lock(name, super::fixture::nonce(), LONG_TTL).await;
    assert_eq!(outcome, LeaseOutcome::Present, "inserted values prevent locks");
    env.a.commit(invalidation_commit(name)).await;
    assert!(
        insert(&env.b, name, &second).await,
        "invalidated values do not prevent insertions"
    );
    assert_eq!(env.a.value(name).await, Some(second));
}

async fn insertions_replace_locks(env: TestEnv) {
    let (_, head, name) = env.channel_with_log(44).await;
    let nonce = env.a.take_lock(name).await;
    let inserted = record(&head, "inserted");
    assert!(insert(&env.b, name, &inserted).await);
    assert!(
        !env.a.store_value(name, nonce, record(&head, "late")).await,
        "the insertion must remove the lock"
    );
    assert_eq!(env.a.value(name).await, Some(inserted));
}

async fn insertions_replace_outdated_values(env: TestEnv) {
    let (c, _, name) = env.channel_with_log(45).await;
    env.a.fill(name, "of the old epoch").await;
    let head = env.a.start_epoch(c).await;
    let value = record(&head, "of the new epoch");
    assert!(insert(&env.b, name, &value).await);
    assert_eq!(env.a.value(name).await, Some(value.clone()));
    assert!(!insert(&env.a, name, &value).await);
}

async fn inserted_values_expire(env: TestEnv) {
    let (_, head, name) = env.channel_with_log(46).await;
    let value = record(&head, "v");
    assert_eq!(
        env.a.store.insert_if_absent(name, value.clone(), None, SHORT_TTL).await,
        Ok(true)
    );
    env.until("the end of a value", async || env.b.value(name).await.is_none())
        .await;
    assert!(insert(&env.b, name, &value).await);
}

async fn insertions_can_replace_a_value_found_invalid(env: TestEnv) {
    let c = channel(39);
    let head = env.a.create_log(c).await;
    let name = entry_name(c, 1);
    let value = record(&head, "void");
    let new = record(&head, "new");
    assert!(insert(&env.a, name, &value).await);
    let store = &env.b.store;
    let other = store
        .insert_if_absent(name, new.clone(), Some(record(&head, "other")), LONG_TTL)
        .await;
    assert_eq!(other, Ok(false), "a different value must not be replaced");
    assert_eq!(
        store
            .insert_if_absent(name, new.clone(), Some(value.clone()), LONG_TTL)
            .await,
        Ok(true)
    );
    assert_eq!(env.a.value(name).await, Some(new.clone()));
    assert_eq!(
        store.insert_if_absent(name, value.clone(), Some(value), LONG_TTL).await,
        Ok(false),
        "the value has been replaced already"
    );
}

async fn insertions_need_a_log(env: TestEnv) {
    let name = entry_name(channel(38), 1);
    let inserted = env.a.store.insert_if_absent(name, b"v".to_vec(), None, LONG_TTL).await;
    assert!(matches!(inserted, Err(PortError::Refused(_))), "{inserted:?}");
    assert_eq!(env.b.value(name).await, None);
}

async fn only_one_of_concurrent_insertions_succeeds(env: TestEnv) {
    let (_, head, name) = env.channel_with_log(47).await;
    let mut tasks = tokio::task::JoinSet::new();
    for n in 0..32_u8 {
        let peer = if n % 2 == 0 { env.a.clone() } else { env.b.clone() };
        let value = record(&head, [n]);
        tasks.spawn(async move { (insert(&peer, name, &value).await, value) });
    }
    let all = env.before_timeout("32 insertions", tasks.join_all()).await;
    let won: Vec<Vec<u8>> = all
        .into_iter()
        .filter(|(won, _)| *won)
        .map(|(_, value)| value)
        .collect();
    assert_eq!(won.len(), 1, "one insertion must succeed");
    assert_eq!(env.b.value(name).await.as_ref(), won.first());
}

async fn counters_increase_and_decrease(env: TestEnv) {
    // Counters do not need a log.
    let name = entry_name(channel(48), 1);
    let other = entry_name(channel(48), 2);
    assert_eq!(add(&env.a, name, 5).await, 5);
    assert_eq!(add(&env.b, name, 7).await, 12);
    assert_eq!(add(&env.a, name, -20).await, -8);
    assert_eq!(add(&env.a, name, 0).await, -8);
    assert_eq!(add(&env.a, other, 1).await, 1, "counters are independent");
}

async fn counters_saturate(env: TestEnv) {
    let up = entry_name(channel(49), 1);
    let down = entry_name(channel(49), 2);
    assert_eq!(add(&env.a, up, i64::MAX).await, i64::MAX);
    assert_eq!(add(&env.a, up, 1).await, i64::MAX);
    assert_eq!(
        add(&env.a, up, -1).await,
        i64::MAX - 1,
        "saturated counters can still change"
    );
    assert_eq!(add(&env.a, down, i64::MIN).await, i64::MIN);
    assert_eq!(add(&env.a, down, -1).await, i64::MIN);
}

async fn concurrent_increments_are_all_counted(env: TestEnv) {
    let name = entry_name(channel(50), 1);
    let mut tasks = tokio::task::JoinSet::new();
    for n in 1..=64 {
        let peer = if n % 2 == 0 { env.a.clone() } else { env.b.clone() };
        tasks.spawn(async move { add(&peer, name, n).await });
    }
    let mut sums = env.before_timeout("64 increments", tasks.join_all()).await;
    sums.sort_unstable();
    sums.dedup();
    assert_eq!(sums.len(), 64, "each increment must return a different sum");
    assert_eq!(add(&env.a, name, 0).await, (1..=64).sum::<i64>());
}

async fn counters_are_separate_from_values(env: TestEnv) {
    let (_, _, name) = env.channel_with_log(51).await;
    assert_eq!(add(&env.a, name, 1).await, 1);
    assert_eq!(env.a.value(name).await, None, "counters are not values");
    let value = env.a.fill(name, "v").await;
    assert_eq!(add(&env.b, name, 1).await, 2);
    assert_eq!(env.b.value(name).await, Some(value));
}

async fn a_counter_is_read_and_deleted(env: TestEnv) {
    let name = entry_name(channel(53), 1);
    let counter = async |access| {
        env.b
            .store
            .counter(name.into(), access)
            .await
            .expect("the store answers")
    };
    assert_eq!(counter(CounterAccess::Read).await, None);
    add(&env.a, name, 3).await;
    assert_eq!(counter(CounterAccess::Read).await, Some(3));
    assert_eq!(counter(CounterAccess::Take).await, Some(3));
    assert_eq!(counter(CounterAccess::Read).await, None);
    assert_eq!(add(&env.a, name, 1).await, 1, "it begins again");
}

async fn a_clear_deletes_the_earlier_counters_of_its_group(env: TestEnv) {
    let [read, incremented, unrelated] = [(1, 1), (2, 1), (3, 2)].map(|(name, group)| CounterKey {
        name: entry_name(channel(53), 10 + name),
        group: Some(ScopeId([group; 16])),
    });
    let add = async |key| env.a.store.increment(key, 1, LONG_TTL).await;
    for _ in 0..2 {
        for key in [read, incremented, unrelated] {
            add(key).await.expect("the store answers");
        }
        let cleared = env.b.store.clear_counters(channel(53), ScopeId([1; 16]), nonce());
        cleared.await.expect("the store answers");

        assert_eq!(env.a.store.counter(read, CounterAccess::Read).await, Ok(None));
        assert_eq!([add(incremented).await, add(incremented).await], [Ok(1), Ok(2)]);
    }
    assert_eq!(add(unrelated).await, Ok(3));
}

async fn increments_do_not_extend_the_lifetime(env: TestEnv) {
    let name = entry_name(channel(52), 1);
    // The increments are more frequent than the lifetime. If they extended it, the counter would never start again.
    let mut last = 0;
    env.until("the end of a counter", async || {
        let sum = env
            .a
            .store
            .increment(name.into(), 1, SHORT_TTL)
            .await
            .expect("the store answers");
        let restarted = sum == 1 && last > 1;
        last = sum;
        restarted
    })
    .await;
}
