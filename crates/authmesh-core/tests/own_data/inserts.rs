//! An insert knows whether the other nodes have got its value.

use authmesh_core::WriteOptions;
use authmesh_core::internal::{InsertOutcome, insert_with_outcome};
use authmesh_testkit::{Call, Op};

use super::hanging_redis::{LONG_OUTAGE, hang_shard, key_on_healthy_shard};
use super::pair::{Peer, Transport, channel_of, channel_of_tag, pair};
use super::*;
use crate::support::Testbed;

const TRANSPORTS: [Transport; 2] = [Transport::Redis, Transport::RedisAndGossip];

impl Peer {
    async fn put(&self, key: &str, text: &str) -> InsertOutcome {
        let outcome = insert_with_outcome(&self.cache, key.as_bytes(), value(text)).await;
        outcome.unwrap()
    }

    fn unshared(&self) -> u64 {
        self.mesh.stats().namespaces[0].unshared
    }
}

#[tokio::test(start_paused = true)]
async fn a_stored_value_reaches_the_other_node() {
    for transport in TRANSPORTS {
        let (_testbed, [a, b]) = pair(transport).await;
        assert_eq!(a.put(KEY, "new").await, InsertOutcome::Stored);
        assert_eq!(b.get(KEY).await.as_deref(), Some("new"));
        assert_eq!(a.unshared(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn one_slow_call_fails_the_insert_and_not_the_next_one() {
    for op in [Op::Lease, Op::StoreValue] {
        let (_testbed, [a, b]) = pair(Transport::Redis).await;
        a.wire.faults().on(op).once().hang();
        assert_eq!(a.put(KEY, "first").await, InsertOutcome::Failed, "{op:?}");
        assert_eq!(a.unshared(), 1);

        assert_eq!(a.put(KEY, "second").await, InsertOutcome::Stored, "{op:?}");
        assert_eq!(b.get(KEY).await.as_deref(), Some("second"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_commit_fails_the_insert_with_or_without_an_old_value() {
    for transport in TRANSPORTS {
        for key in [KEY, "absent"] {
            let (_testbed, [a, _b]) = pair(transport).await;
            a.put(KEY, "old").await;
            a.wire.faults().on(Op::Commit).hang();
            assert_eq!(a.put(key, "new").await, InsertOutcome::Failed, "{transport:?}, {key}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_late_log_entry_of_an_earlier_write_fails_the_insert_quickly() {
    let (_testbed, [a, b]) = pair(Transport::RedisAndGossip).await;
    b.wire.faults().on(Op::Commit).hang();
    assert!(b.cache.remove(KEY).await.unwrap().is_committed());

    let outcome = tokio::time::timeout(SECOND, a.put(KEY, "new")).await;
    assert_eq!(outcome, Ok(InsertOutcome::Failed));
}

#[tokio::test(start_paused = true)]
async fn a_held_key_takes_no_value() {
    let (_testbed, [a, b]) = pair(Transport::Redis).await;
    let hold = b
        .cache
        .write_with(WriteOptions::default().linger(SECOND), [KEY], no_change);
    assert!(hold.await.unwrap().held);

    assert_eq!(a.put(KEY, "new").await, InsertOutcome::Held);
    assert_eq!(a.get(KEY).await, None);
}

#[tokio::test(start_paused = true)]
async fn losing_to_a_concurrent_insert_is_no_failure() {
    for op in [Op::Lease, Op::StoreValue] {
        let (_testbed, [a, b]) = pair(Transport::Redis).await;
        a.wire.faults().on(op).delay(100 * MS);
        let later_insert = async {
            pass(50 * MS).await;
            b.put(KEY, "second").await
        };

        let outcomes = tokio::join!(a.put(KEY, "first"), later_insert);
        assert_eq!(outcomes, (InsertOutcome::Superseded, InsertOutcome::Stored), "{op:?}");
        assert_eq!(a.get(KEY).await.as_deref(), Some("second"));
    }
}

#[tokio::test(start_paused = true)]
async fn in_a_known_outage_only_this_node_has_the_value() {
    for transport in TRANSPORTS {
        let (testbed, [a, _b]) = pair(transport).await;
        testbed.cluster.set_available(false);
        assert_eq!(a.put("early", "new").await, InsertOutcome::Failed, "{transport:?}");
        pass(LONG_OUTAGE).await;

        assert_eq!(a.put(KEY, "new").await, InsertOutcome::Local, "{transport:?}");
        assert_eq!(a.get(KEY).await.as_deref(), Some("new"));
        assert_eq!(a.unshared(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_redis_that_has_rejected_commits_for_a_lease_is_down() {
    let (testbed, [a, _b]) = pair(Transport::Redis).await;
    a.put(KEY, "old").await;
    testbed.cluster.set_accepts_commits(false);
    assert_eq!(a.put(KEY, "first").await, InsertOutcome::Failed);
    pass(LONG_OUTAGE).await;

    assert_eq!(a.put(KEY, "second").await, InsertOutcome::Local);
    assert_eq!(a.get(KEY).await.as_deref(), Some("second"));
}

#[tokio::test(start_paused = true)]
async fn a_hanging_shard_fails_no_insert_on_another_shard() {
    let (_testbed, [a, b]) = pair(Transport::RedisAndGossip).await;
    hang_shard(&a);
    // Gossip confirms the invalidation first.
    a.wire.faults().on(Op::Commit).delay(100 * MS);
    pass(LONG_OUTAGE).await;

    let key = key_on_healthy_shard();
    assert_eq!(a.put(&key, "new").await, InsertOutcome::Stored);
    assert_eq!(b.get(&key).await.as_deref(), Some("new"));
    assert_eq!(a.put(KEY, "new").await, InsertOutcome::Local);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_redis_has_no_one_to_share_with() {
    let mesh = Testbed::new().builder("alone").start().await.unwrap();
    let cache = mesh.cache(plain()).unwrap();
    let outcome = insert_with_outcome(&cache, b"key", value("new").lifetime(MS)).await;
    assert_eq!(outcome, Ok(InsertOutcome::Stored));
}

#[tokio::test(start_paused = true)]
async fn an_insert_whose_lock_has_expired_has_lost_to_no_one() {
    let (_testbed, [a, b]) = pair(Transport::Redis).await;
    let slow_response = a.wire.faults().on(Op::Lease).once().hang_response();
    let mut put = std::pin::pin!(a.put(KEY, "new"));
    tokio::select! {
        _ = &mut put => panic!("the insert has not asked for its lock"),
        () = slow_response.wait_for_held(1) => {}
    }

    // The task gets no CPU time, and then finds the response before its timeout.
    slow_response.lift();
    pass(2 * SECOND).await;
    assert_eq!(put.await, InsertOutcome::Failed);
    assert_eq!(b.get(KEY).await, None);
}

#[tokio::test(start_paused = true)]
async fn the_first_timeout_of_a_shard_fails_no_insert_on_another_shard() {
    // The insert begins just before and just after the timeout.
    for start in [200 * MS, 251 * MS] {
        let (_testbed, [a, _b]) = pair(Transport::RedisAndGossip).await;
        a.wire.faults().on(Op::Heads).fail();
        hang_shard(&a);
        for op in [Op::Commit, Op::ReadValue] {
            a.wire.faults().on(op).delay(100 * MS);
        }

        let insert = async {
            pass(start).await;
            a.put(&key_on_healthy_shard(), "new").await
        };
        let (_, outcome) = tokio::join!(a.get(KEY), insert);
        assert_eq!(outcome, InsertOutcome::Stored, "{start:?}");
    }
}

/// Its invalidations go to the shard that [`hang_shard`] hangs.
fn tag_on_hanging_shard() -> String {
    let mut tags = (0..u32::MAX).map(|n| format!("tag-{n}"));
    tags.find(|tag| channel_of_tag(Some(tag)) == channel_of(KEY)).unwrap()
}

async fn put_after_invalidating(peer: &Peer, tag: &str, pause: Duration) -> InsertOutcome {
    let insert = async {
        pass(pause).await;
        let value = CacheValue::new("new".to_owned()).tag(tag);
        insert_with_outcome(&peer.cache, key_on_healthy_shard().as_bytes(), value).await
    };
    tokio::join!(peer.cache.invalidate_tag(tag), insert).1.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_tag_on_a_hanging_shard_fails_no_insert_on_another_shard() {
    for transport in TRANSPORTS {
        for pause in [MS, LONG_OUTAGE] {
            let (_testbed, [a, b]) = pair(transport).await;
            hang_shard(&a);
            // Otherwise it takes over the commit.
            hang_shard(&b);
            let outcome = put_after_invalidating(&a, &tag_on_hanging_shard(), pause).await;
            assert_eq!(outcome, InsertOutcome::Local, "{transport:?}, {pause:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_commit_of_a_tag_fails_the_insert_while_its_shard_responds() {
    let (_testbed, [a, _b]) = pair(Transport::Redis).await;
    let is_of_tag = |call: &Call| matches!(call, Call::Commit(commit) if commit.channel == channel_of(KEY));
    a.wire.faults().when(is_of_tag).delay(500 * MS);

    let outcome = put_after_invalidating(&a, &tag_on_hanging_shard(), MS).await;
    assert_eq!(outcome, InsertOutcome::Failed);
}
