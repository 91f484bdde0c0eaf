//! Tests single-flight locks. A node needs the lock to store a value in L2. An invalidation or a new epoch of the
//! entry's channel ends the lock.

use authmesh_core::ports::LeaseOutcome;
use authmesh_proto::ident::{EntryName, Nonce};
use authmesh_proto::record::{Content, Stored};

use super::fixture::{LONG_TTL, SHORT_TTL, channel, entry_name, invalidation_commit, nonce, outlast_first_ttl, record};
use super::{ClusterFactory, Peer, TestEnv, checks};

pub(super) async fn suite(factory: &dyn ClusterFactory) {
    checks!(
        TestEnv::new(factory).await,
        locks_need_a_log,
        locks_contain_the_epoch_and_generation,
        locks_are_exclusive_and_idempotent,
        only_one_of_concurrent_requests_gets_the_lock,
        only_the_holder_can_store_and_only_once,
        valid_values_prevent_locks,
        locks_can_replace_a_value_found_invalid,
        locks_replace_outdated_values,
        locks_replace_invalid_bytes,
        no_stale_fill_after_an_invalidation,
        no_stale_fill_after_a_new_epoch,
        locks_expire,
        renewed_locks_last_longer,
        only_the_holder_can_renew_a_lock,
        released_locks_are_free,
        releasing_other_locks_has_no_effect,
    );
}

async fn renew(peer: &Peer, name: EntryName, nonce: Nonce) -> bool {
    peer.store
        .renew(name, nonce, LONG_TTL)
        .await
        .expect("the store answers")
}

async fn release(peer: &Peer, name: EntryName, nonce: Nonce) {
    peer.store.release(name, nonce).await.expect("the store answers");
}

async fn locks_need_a_log(env: TestEnv) {
    let name = entry_name(channel(0), 1);
    assert_eq!(env.a.request_lock(name, nonce(), LONG_TTL).await, LeaseOutcome::NoLog);
    assert_eq!(env.b.value(name).await, None);
    env.a.create_log(channel(0)).await;
    env.b.take_lock(name).await;
}

async fn locks_can_replace_a_value_found_invalid(env: TestEnv) {
    let (_, head, name) = env.channel_with_log(30).await;
    env.a.fill(name, "void").await;
    let found = env.b.value(name).await;
    let lock = async |invalid_value| {
        let outcome = env.b.store.lease(name, nonce(), invalid_value, LONG_TTL).await;
        outcome.expect("could not request a lock")
    };
    assert_eq!(lock(Some(record(&head, "something else"))).await, LeaseOutcome::Present);
    let taken = LeaseOutcome::Taken(head.epoch(), head.generation);
    assert_eq!(lock(found.clone()).await, taken);
    let again = lock(found).await;
    assert!(
        matches!(again, LeaseOutcome::Held(_)),
        "the lock must replace the invalid value: {again:?}"
    );
}

async fn locks_contain_the_epoch_and_generation(env: TestEnv) {
    let c = channel(1);
    env.a.create_log(c).await;
    for n in 0..3 {
        let name = entry_name(c, n);
        let nonce = nonce();
        let head = env.a.head(c).await;
        let outcome = env.a.request_lock(name, nonce, LONG_TTL).await;
        assert_eq!(outcome, LeaseOutcome::Taken(head.epoch(), head.generation));
        let bytes = env.b.value(name).await.expect("the lock is stored as the value");
        let lock = Stored {
            epoch: head.epoch(),
            generation: head.generation,
            content: Content::Lock(nonce),
        };
        assert_eq!(Stored::decode(&bytes), Ok(lock));
        env.a.start_epoch(c).await;
    }
}

async fn locks_are_exclusive_and_idempotent(env: TestEnv) {
    let (c, head, name) = env.channel_with_log(2).await;
    let holder = env.a.take_lock(name).await;
    assert_eq!(
        env.b.request_lock(name, nonce(), LONG_TTL).await,
        LeaseOutcome::Held(holder)
    );
    // A client that sends a request again must not wait for its own lock.
    let again = env.b.request_lock(name, holder, LONG_TTL).await;
    assert_eq!(again, LeaseOutcome::Taken(head.epoch(), head.generation));
    assert!(env.a.store_value(name, holder, record(&head, "v")).await);
    env.b.take_lock(entry_name(c, 2)).await;
}

async fn only_one_of_concurrent_requests_gets_the_lock(env: TestEnv) {
    let (_, _, name) = env.channel_with_log(3).await;
    let mut tasks = tokio::task::JoinSet::new();
    for n in 0..32 {
        let peer = if n % 2 == 0 { env.a.clone() } else { env.b.clone() };
        let nonce = nonce();
        tasks.spawn(async move { (nonce, peer.request_lock(name, nonce, LONG_TTL).await) });
    }
    let all = env.before_timeout("32 lock requests", tasks.join_all()).await;
    let taken = |outcome: &LeaseOutcome| matches!(outcome, LeaseOutcome::Taken(..));
    let winners: Vec<Nonce> = all
        .iter()
        .filter(|(_, outcome)| taken(outcome))
        .map(|(nonce, _)| *nonce)
        .collect();
    assert_eq!(winners.len(), 1, "one request must get the lock");
    for (_, outcome) in all.iter().filter(|(_, outcome)| !taken(outcome)) {
        assert_eq!(*outcome, LeaseOutcome::Held(winners[0]));
    }
}

async fn only_the_holder_can_store_and_only_once(env: TestEnv) {
    let (c, head, name) = env.channel_with_log(4).await;
    assert!(!env.a.store_value(name, nonce(), record(&head, "without a lock")).await);
    assert_eq!(env.a.value(name).await, None);
    let holder = env.a.take_lock(name).await;
    assert!(!env.b.store_value(name, nonce(), record(&head, "other holder")).await);
    assert!(
        !env.b
            .store_value(entry_name(c, 2), holder, record(&head, "elsewhere"))
            .await,
        "a lock is only valid for one entry"
    );
    let value = record(&head, "the holder's");
    assert!(env.a.store_value(name, holder, value.clone()).await);
    assert!(
        !env.a.store_value(name, holder, record(&head, "again")).await,
        "the lock can only be used once"
    );
    assert_eq!(env.b.value(name).await, Some(value));
    assert_eq!(env.b.value(entry_name(c, 2)).await, None);
}

async fn valid_values_prevent_locks(env: TestEnv) {
    let (c, _, name) = env.channel_with_log(5).await;
    let value = env.a.fill(name, "v").await;
    assert_eq!(env.b.request_lock(name, nonce(), LONG_TTL).await, LeaseOutcome::Present);
    // Commits to other entries do not affect the value.
    env.a.commit(invalidation_commit(entry_name(c, 2))).await;
    assert_eq!(env.b.request_lock(name, nonce(), LONG_TTL).await, LeaseOutcome::Present);
    assert_eq!(env.b.value(name).await, Some(value));
}

async fn locks_replace_outdated_values(env: TestEnv) {
    // Otherwise, a value of the old epoch would prevent new ones for its key.
    let (c, _, name) = env.channel_with_log(6).await;
    env.a.fill(name, "of the old epoch").await;
    let head = env.a.start_epoch(c).await;
    let new = nonce();
    let outcome = env.b.request_lock(name, new, LONG_TTL).await;
    assert_eq!(outcome, LeaseOutcome::Taken(head.epoch(), head.generation));
    let value = record(&head, "of the new epoch");
    assert!(env.b.store_value(name, new, value.clone()).await);
    assert_eq!(env.a.value(name).await, Some(value));
}

async fn locks_replace_invalid_bytes(env: TestEnv) {
    // Anyone with access to Redis could write these bytes. Here, the holder of a lock does.
    let c = channel(7);
    env.a.create_log(c).await;
    for (n, garbage) in [
        &b""[..],
        b"\x00",
        b"\x01\x02",
        b"not a value at all, and longer than a lock is",
    ]
    .iter()
    .enumerate()
    {
        let name = entry_name(c, n as u8);
        let nonce = env.a.take_lock(name).await;
        assert!(env.a.store_value(name, nonce, garbage.to_vec()).await);
        assert_eq!(
            env.b.value(name).await.as_deref(),
            Some(*garbage),
            "the store does not validate values"
        );
        env.b.take_lock(name).await;
    }
}

async fn no_stale_fill_after_an_invalidation(env: TestEnv) {
    let (_, head, name) = env.channel_with_log(8).await;
    let stale = env.a.take_lock(name).await;
    env.b.commit(invalidation_commit(name)).await;
    assert_eq!(env.a.value(name).await, None, "invalidations also remove locks");
    assert!(!renew(&env.a, name, stale).await);
    assert!(
        !env.a
            .store_value(name, stale, record(&head, "from before the invalidation"))
            .await
    );
    assert_eq!(env.b.value(name).await, None);

    let fresh = env.b.take_lock(name).await;
    assert!(
        !env.a
            .store_value(name, stale, record(&head, "from before the invalidation"))
            .await,
        "other locks must not be replaced"
    );
    let value = record(&head, "from after the invalidation");
    assert!(env.b.store_value(name, fresh, value.clone()).await);
    assert_eq!(env.a.value(name).await, Some(value));
}

async fn no_stale_fill_after_a_new_epoch(env: TestEnv) {
    // After a loss of data, a lock from before must not allow a store.
    let c = channel(9);
    let old = env.a.create_log(c).await;
    let first = entry_name(c, 1);
    let second = entry_name(c, 2);
    let stale = env.a.take_lock(first).await;
    let other = env.a.take_lock(second).await;
    env.b.start_epoch(c).await;
    assert!(!env.a.store_value(first, stale, record(&old, "of the old epoch")).await);
    assert!(!renew(&env.a, second, other).await);
    env.b.take_lock(first).await;
    env.b.take_lock(second).await;
}

async fn locks_expire(env: TestEnv) {
    let (_, head, name) = env.channel_with_log(10).await;
    let late = nonce();
    assert!(matches!(
        env.a.request_lock(name, late, SHORT_TTL).await,
        LeaseOutcome::Taken(..)
    ));
    let next = nonce();
    env.until("the end of the lock", async || {
        matches!(env.b.request_lock(name, next, LONG_TTL).await, LeaseOutcome::Taken(..))
    })
    .await;
    assert!(!renew(&env.a, name, late).await);
    assert!(!env.a.store_value(name, late, record(&head, "too late")).await);
    assert!(env.b.store_value(name, next, record(&head, "v")).await);
}

async fn renewed_locks_last_longer(env: TestEnv) {
    let c = channel(11);
    let head = env.a.create_log(c).await;
    let nonce = nonce();
    let name = outlast_first_ttl(c, async |name, ttl| {
        env.a.request_lock(name, nonce, ttl).await;
        renew(&env.b, name, nonce).await
    })
    .await;
    assert!(
        env.a.store_value(name, nonce, record(&head, "v")).await,
        "the renewed lock must still be valid"
    );
}

async fn only_the_holder_can_renew_a_lock(env: TestEnv) {
    let (_, head, name) = env.channel_with_log(12).await;
    assert!(!renew(&env.a, name, nonce()).await, "there is no lock");
    assert_eq!(env.a.value(name).await, None, "renewals must not create locks");
    let holder = env.a.take_lock(name).await;
    assert!(!renew(&env.b, name, nonce()).await, "it is the lock of another holder");
    assert!(renew(&env.a, name, holder).await);
    assert!(env.a.store_value(name, holder, record(&head, "v")).await);
    assert!(!renew(&env.a, name, holder).await, "the lock has become a value");
}

async fn released_locks_are_free(env: TestEnv) {
    let (_, head, name) = env.channel_with_log(13).await;
    let holder = env.a.take_lock(name).await;
    release(&env.a, name, holder).await;
    assert_eq!(env.b.value(name).await, None);
    assert!(!env.a.store_value(name, holder, record(&head, "late")).await);
    env.b.take_lock(name).await;
}

async fn releasing_other_locks_has_no_effect(env: TestEnv) {
    let (_, head, name) = env.channel_with_log(14).await;
    release(&env.a, name, nonce()).await;
    let holder = env.a.take_lock(name).await;
    release(&env.b, name, nonce()).await;
    assert_eq!(
        env.b.request_lock(name, nonce(), LONG_TTL).await,
        LeaseOutcome::Held(holder)
    );
    let value = record(&head, "v");
    assert!(env.a.store_value(name, holder, value.clone()).await);
    release(&env.a, name, holder).await;
    assert_eq!(env.b.value(name).await, Some(value), "releasing must not remove values");
}
