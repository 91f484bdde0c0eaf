//! Tests holds, which keep nodes from storing a stale value in L2 during a write.

use authmesh_core::ports::{HoldOutcome, LeaseOutcome};
use authmesh_proto::ident::{EntryName, Nonce};
use authmesh_proto::record::MAX_HOLDERS;

use super::fixture::{LONG_TTL, SHORT_TTL, channel, entry_name, invalidation_commit, nonce, outlast_first_ttl, record};
use super::{ClusterFactory, Peer, TestEnv, checks};

pub(super) async fn suite(factory: &dyn ClusterFactory) {
    checks!(
        TestEnv::new(factory).await,
        holds_need_a_log,
        holds_replace_values_and_locks,
        holds_prevent_locks_stores_and_inserts,
        holds_survive_invalidations,
        holds_expire,
        holders_can_extend_their_hold,
        holders_can_shorten_their_hold,
        holds_end_with_their_last_holder,
        expired_holders_do_not_affect_others,
        number_of_holders_is_limited,
        ending_other_holds_has_no_effect,
        holds_end_with_the_epoch,
    );
}

async fn hold(peer: &Peer, name: EntryName, nonce: Nonce) -> HoldOutcome {
    peer.store.hold(name, nonce, LONG_TTL).await.expect("the store answers")
}

async fn unhold(peer: &Peer, name: EntryName, nonce: Nonce) {
    peer.store.unhold(name, nonce).await.expect("the store answers");
}

async fn is_on_hold(peer: &Peer, name: EntryName) -> bool {
    // If there is no hold, this takes a lock. That is harmless, because a later hold removes it.
    peer.request_lock(name, nonce(), SHORT_TTL).await == LeaseOutcome::OnHold
}

async fn holds_need_a_log(env: TestEnv) {
    let name = entry_name(channel(20), 1);
    assert_eq!(hold(&env.a, name, nonce()).await, HoldOutcome::NoLog);
    unhold(&env.a, name, nonce()).await;
    assert_eq!(env.a.value(name).await, None);
}

async fn holds_replace_values_and_locks(env: TestEnv) {
    let c = channel(21);
    let head = env.a.create_log(c).await;
    let filled = entry_name(c, 1);
    let locked = entry_name(c, 2);
    let value = env.b.fill(filled, "v").await;
    let lock = env.b.take_lock(locked).await;
    for name in [filled, locked] {
        assert_eq!(hold(&env.a, name, nonce()).await, HoldOutcome::Taken);
        assert!(is_on_hold(&env.b, name).await);
    }
    assert_ne!(env.b.value(filled).await, Some(value));
    assert!(
        !env.b.store_value(locked, lock, record(&head, "late")).await,
        "the hold must remove the lock"
    );
}

async fn holds_prevent_locks_stores_and_inserts(env: TestEnv) {
    let (_, head, name) = env.channel_with_log(22).await;
    let holder = nonce();
    hold(&env.a, name, holder).await;
    for nonce in [holder, nonce()] {
        assert_eq!(env.a.request_lock(name, nonce, LONG_TTL).await, LeaseOutcome::OnHold);
        assert!(!env.a.store_value(name, nonce, record(&head, "stored")).await);
        assert!(
            !env.a
                .store
                .renew(name, nonce, LONG_TTL)
                .await
                .expect("the store answers")
        );
    }
    let held = env.b.value(name).await.expect("the hold is stored as the value");
    // Expecting the bytes of the hold does not help.
    for expected in [None, Some(held.clone())] {
        let inserted = env
            .b
            .store
            .insert_if_absent(name, record(&head, "new"), expected.clone(), LONG_TTL);
        assert!(!inserted.await.expect("the store answers"));
        let locked = env.b.store.lease(name, nonce(), expected, LONG_TTL).await;
        assert_eq!(locked.expect("the store answers"), LeaseOutcome::OnHold);
    }
    env.b.store.release(name, holder).await.expect("the store answers");
    assert_eq!(env.b.value(name).await, Some(held), "nothing has changed");
    unhold(&env.a, name, holder).await;
    assert_eq!(env.b.value(name).await, None);
    env.b.take_lock(name).await;
}

async fn holds_survive_invalidations(env: TestEnv) {
    let c = channel(23);
    env.a.create_log(c).await;
    let name = entry_name(c, 1);
    let other = entry_name(c, 2);
    let holder = nonce();
    hold(&env.a, name, holder).await;
    env.b.fill(other, "v").await;
    for invalidated in [name, other] {
        env.b.commit(invalidation_commit(invalidated)).await;
    }
    assert!(is_on_hold(&env.b, name).await);
    assert_eq!(hold(&env.a, name, holder).await, HoldOutcome::Renewed);
    assert_eq!(env.b.value(other).await, None, "entries without a hold are invalidated");
}

async fn holds_expire(env: TestEnv) {
    let (_, _, name) = env.channel_with_log(24).await;
    let held = env.a.store.hold(name, nonce(), SHORT_TTL).await;
    assert_eq!(held.expect("the store answers"), HoldOutcome::Taken);
    let has_expired = async || !is_on_hold(&env.b, name).await;
    env.until("the end of the hold", has_expired).await;
}

async fn holders_can_extend_their_hold(env: TestEnv) {
    let c = channel(25);
    env.a.create_log(c).await;
    let holder = nonce();
    let name = outlast_first_ttl(c, async |name, ttl| {
        assert_eq!(env.a.store.hold(name, holder, ttl).await, Ok(HoldOutcome::Taken));
        match hold(&env.a, name, holder).await {
            HoldOutcome::Renewed => true,
            HoldOutcome::Taken => false,
            outcome => panic!("the renewal gave {outcome:?}"),
        }
    })
    .await;
    assert!(is_on_hold(&env.b, name).await);
}

async fn holders_can_shorten_their_hold(env: TestEnv) {
    let (_, _, name) = env.channel_with_log(25).await;
    let holder = nonce();
    assert_eq!(hold(&env.a, name, holder).await, HoldOutcome::Taken);
    let shortened = env.a.store.hold(name, holder, SHORT_TTL).await;
    assert_eq!(shortened, Ok(HoldOutcome::Renewed));

    let has_expired = async || !is_on_hold(&env.b, name).await;
    env.until("the end of the shortened hold", has_expired).await;
}

async fn holds_end_with_their_last_holder(env: TestEnv) {
    let (_, _, name) = env.channel_with_log(26).await;
    let one = nonce();
    let two = nonce();
    assert_eq!(hold(&env.a, name, one).await, HoldOutcome::Taken);
    assert_eq!(hold(&env.b, name, two).await, HoldOutcome::Taken);
    assert_eq!(hold(&env.a, name, one).await, HoldOutcome::Renewed);
    unhold(&env.a, name, one).await;
    assert!(is_on_hold(&env.a, name).await);
    unhold(&env.b, name, two).await;
    assert!(!is_on_hold(&env.a, name).await);
}

async fn expired_holders_do_not_affect_others(env: TestEnv) {
    let (_, _, name) = env.channel_with_log(27).await;
    let long = nonce();
    let short = nonce();
    hold(&env.a, name, long).await;
    env.b
        .store
        .hold(name, short, SHORT_TTL)
        .await
        .expect("the store answers");
    tokio::time::sleep(SHORT_TTL * 2).await;
    assert!(is_on_hold(&env.b, name).await);
    assert_eq!(hold(&env.a, name, long).await, HoldOutcome::Renewed);
    // The expired holder is forgotten.
    assert_eq!(hold(&env.b, name, short).await, HoldOutcome::Taken);
}

async fn number_of_holders_is_limited(env: TestEnv) {
    let (_, _, name) = env.channel_with_log(28).await;
    let first = nonce();
    assert_eq!(hold(&env.a, name, first).await, HoldOutcome::Taken);
    for _ in 1..MAX_HOLDERS {
        assert_eq!(hold(&env.a, name, nonce()).await, HoldOutcome::Taken);
    }
    assert_eq!(hold(&env.b, name, nonce()).await, HoldOutcome::TooManyWriters);
    assert_eq!(hold(&env.b, name, first).await, HoldOutcome::Renewed);
    assert!(is_on_hold(&env.b, name).await);
}

async fn ending_other_holds_has_no_effect(env: TestEnv) {
    let c = channel(29);
    env.a.create_log(c).await;
    let filled = entry_name(c, 1);
    let locked = entry_name(c, 2);
    let held = entry_name(c, 3);
    let value = env.a.fill(filled, "v").await;
    let lock = env.a.take_lock(locked).await;
    hold(&env.a, held, nonce()).await;
    for (name, nonce) in [
        (filled, nonce()),
        (locked, lock),
        (held, nonce()),
        (entry_name(c, 4), nonce()),
    ] {
        unhold(&env.b, name, nonce).await;
    }
    assert_eq!(env.a.value(filled).await, Some(value));
    assert_eq!(
        env.b.request_lock(locked, nonce(), LONG_TTL).await,
        LeaseOutcome::Held(lock)
    );
    assert!(is_on_hold(&env.b, held).await);
}

async fn holds_end_with_the_epoch(env: TestEnv) {
    let (c, _, name) = env.channel_with_log(30).await;
    let holder = nonce();
    hold(&env.a, name, holder).await;
    env.a.start_epoch(c).await;
    assert!(!is_on_hold(&env.b, name).await);
    assert_eq!(
        hold(&env.a, name, holder).await,
        HoldOutcome::Taken,
        "the holder must notice that it lost the hold"
    );
}
