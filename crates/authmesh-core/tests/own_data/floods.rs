//! Any number of writes may start at once.

use authmesh_core::{CommitState, Subject};
use authmesh_testkit::Op;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::task::JoinSet;

use super::pair::{Peer, Transport, pair};
use super::*;

/// More than a node's turns.
const BURST: usize = 200;

/// Starts writes that keep all turns, because their futures are not polled again.
fn take_all_turns(peer: &Peer) -> Vec<impl Future> {
    let mut writes = Vec::from_iter((0..BURST).map(|key| Box::pin(peer.cache.remove(key.to_string()))));
    assert!(writes.iter_mut().all(|write| write.now_or_never().is_none()));
    writes
}

#[tokio::test(start_paused = true)]
async fn a_waiting_write_is_in_force_on_its_node_and_completes_without_its_caller() {
    for scope in ["key", "tag", "namespace", "insert"] {
        let (_testbed, [a, b]) = pair(Transport::Redis).await;
        a.cache.insert(KEY, value("old")).await.unwrap();
        assert_eq!(b.get(KEY).await.as_deref(), Some("old"));

        let _earlier = take_all_turns(&a);
        let submitted = a.mesh.stats().counts.statements_made;
        let is_done = match scope {
            "key" => a.cache.remove(KEY).now_or_never().is_some(),
            "tag" => a.cache.invalidate_tag(TAG).now_or_never().is_some(),
            "namespace" => a.cache.clear().now_or_never().is_some(),
            _ => a.cache.insert(KEY, value("new")).now_or_never().is_some(),
        };
        assert!(
            !is_done && a.mesh.stats().counts.statements_made == submitted,
            "{scope}"
        );
        assert_eq!(a.get(KEY).await, None, "{scope}");

        pass(SECOND).await;
        assert_eq!(b.get(KEY).await, None, "{scope}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_submits_the_waiting_writes() {
    let (_testbed, [a, b]) = pair(Transport::Redis).await;
    b.cache.insert(KEY, value("old")).await.unwrap();
    let _earlier = take_all_turns(&a);
    assert!(a.cache.remove(KEY).now_or_never().is_none());

    a.mesh.shutdown().await;
    pass(MS).await;
    assert_eq!(b.get(KEY).await, None);
}

#[tokio::test(start_paused = true)]
async fn nested_writes_do_not_wait_for_each_others_turns() {
    let (_testbed, [a, _b]) = pair(Transport::Redis).await;
    let nest = |key: usize| {
        let cache = a.cache.clone();
        let inner = move || async move { cache.write([format!("inner-{key}")], no_change).await };
        a.cache.write([key.to_string()], inner)
    };
    let (outcomes, elapsed) = timed(join_all((0..BURST).map(nest))).await;
    assert!(
        outcomes
            .into_iter()
            .all(|outcome| outcome.unwrap().into_result().unwrap().held)
    );
    assert!(elapsed < SECOND, "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_flood_does_not_queue_up_at_redis_ahead_of_a_sign_out() {
    let (testbed, [a, _b]) = pair(Transport::Redis).await;
    let free_at = Mutex::new(Instant::now());
    a.wire.faults().on(Op::Commit).decide(move |_| {
        let mut free_at = free_at.lock().unwrap();
        *free_at = Instant::now().max(*free_at) + 2 * MS;
        authmesh_testkit::Action::Delay(*free_at - Instant::now())
    });

    let mut writes = JoinSet::new();
    for key in 0..2000 {
        let cache = a.cache.clone();
        writes.spawn(async move { cache.remove(key.to_string()).await.unwrap() });
    }
    pass(500 * MS).await;
    let receipt = a.mesh.revoke(Subject::new(testbed.issuer.url(), "alice")).await;
    assert_eq!(receipt.unwrap().state, CommitState::Committed);
    assert!(writes.join_all().await.into_iter().all(CommitState::is_committed));
}

#[tokio::test(start_paused = true)]
async fn one_write_takes_10_000_keys_and_flushes_nothing() {
    let (_testbed, [a, b]) = pair(Transport::Redis).await;
    for key in [KEY, "9999"] {
        b.cache.insert(key, value("old")).await.unwrap();
    }
    a.wire.faults().on(Op::Commit).delay(5 * MS);

    let written = a
        .cache
        .write((0..10_000).map(|key| key.to_string()), no_change)
        .await
        .unwrap();
    assert!(written.held && written.committed);
    assert_eq!(b.get("9999").await, None);
    assert_eq!(a.get(KEY).await.as_deref(), Some("old"));
}
