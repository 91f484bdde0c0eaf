//! A call does what it reports.

use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::{Builder, CommitState, Subject, WriteError};
use authmesh_testkit::Op;

use super::pair::{Transport, channel_of, keys_in, pair, pair_with};
use super::*;
use crate::support::{moderate_polling, namer, rare_polling, until};

const LAG: Duration = Duration::from_millis(20);
const COMMIT_WAIT: Duration = Duration::from_secs(2);

#[tokio::test(start_paused = true)]
async fn a_write_counts_a_repeated_key_once() {
    let (_testbed, [a, _]) = pair(Transport::Redis).await;
    a.cache.insert("63", value("old")).await.unwrap();
    let twice = |count: u64| (0..count).flat_map(|n| [n.to_string(), n.to_string()]);

    assert!(a.cache.write(twice(64), no_change).await.unwrap().committed);
    assert_eq!(a.get("63").await, None);
    for count in [10_001, u64::MAX] {
        let refused = a.cache.write(twice(count), no_change).await;
        assert_eq!(refused, Err(WriteError::Keys { most: 10_000 }));
    }
}

#[tokio::test(start_paused = true)]
#[expect(unused_must_use, reason = "the lint fails if the compiler does not warn")]
async fn dropping_the_result_of_a_write_is_a_warning() {
    let node = Setup::new().warm_node().await;
    node.cache.write([KEY], || async { Err::<(), _>(DOWN) }).await.unwrap();
    assert_eq!(node.cache.get(KEY).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_late_commit_does_not_delete_an_inserted_value() {
    for failures in [0, 1] {
        let (_testbed, [a, b]) = pair(Transport::RedisAndGossip).await;
        a.wire.faults().on(Op::Commit).times(failures).fail();
        a.wire.faults().on(Op::Commit).delay(10 * LAG);
        a.cache.insert(KEY, value("new")).await.unwrap();

        pass(SECOND).await;
        assert_eq!(a.get(KEY).await.as_deref(), Some("new"));
        assert_eq!(b.get(KEY).await.as_deref(), Some("new"));
    }
}

#[tokio::test(start_paused = true)]
async fn one_insert_wins_after_an_invalidation_that_gossip_has_confirmed() {
    // An audit that reads the table before the delayed commit would invalidate the tag a second time.
    let without_audits = |builder: Builder| {
        builder.log_reader(LogReaderConfig {
            audit_period: Duration::from_secs(600),
            ..moderate_polling()
        })
    };
    for how in ["key", "tag", "namespace", "write"] {
        let (_testbed, [a, b]) = pair_with(Transport::RedisAndGossip, without_audits).await;
        a.wire.faults().on(Op::Commit).delay(20 * LAG);
        b.wire.faults().on(Op::Bell).delay(LAG);
        assert!(match how {
            "key" => a.cache.remove(KEY).await.unwrap().is_committed(),
            "tag" => a.cache.invalidate_tag(TAG).await.unwrap().is_committed(),
            "namespace" => a.cache.clear().await.unwrap().is_committed(),
            _ => a.cache.write([KEY], no_change).await.unwrap().committed,
        });

        assert!(b.cache.insert_if_absent(KEY, value("first")).await.unwrap(), "{how}");
        pass(SECOND).await;
        assert!(!a.cache.insert_if_absent(KEY, value("second")).await.unwrap(), "{how}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_insert_wins_while_an_invalidation_would_delete_its_value() {
    let (testbed, [a, b]) = pair(Transport::RedisAndGossip).await;
    testbed.cluster.set_accepts_commits(false);
    let (removed, took) = timed(a.cache.remove(KEY)).await;
    assert!(removed.unwrap().is_committed());
    assert!(took < COMMIT_WAIT / 4, "{took:?}");

    for peer in [a, b] {
        let inserted = peer.cache.insert_if_absent(KEY, value("new")).await;
        assert!(matches!(inserted, Err(CacheError::Store(_))), "{inserted:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn with_gossip_a_hanging_redis_delays_no_sign_out_and_only_the_first_cache_calls() {
    let (testbed, [a, _b]) = pair(Transport::RedisAndGossip).await;
    a.wire.faults().all().hang();
    let (receipt, took) = timed(a.mesh.revoke(Subject::new(testbed.issuer.url(), "alice"))).await;
    assert_eq!(receipt.unwrap().state, CommitState::Committed);
    assert!(took < COMMIT_WAIT / 4, "{took:?}");

    pass(3 * SECOND).await;
    let (removed, took) = timed(a.cache.remove(KEY)).await;
    assert!(removed.unwrap().is_committed());
    assert!(took < COMMIT_WAIT / 4, "{took:?}");
    assert_eq!(timed(a.get(KEY)).await, (None, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_behind_a_log_catches_up_and_finds_the_value() {
    let of_namespace = namer().scope(ScopeKind::Tag, SPACE, b"").slot().channel;
    for channel in [channel_of(KEY), of_namespace] {
        for delay in [LAG, FOREVER] {
            let (_testbed, [a, b]) = pair_with(Transport::Redis, |builder| builder.log_reader(rare_polling())).await;
            a.cache.clear().await.unwrap();
            pass(LAG).await;
            b.wire.faults().on(Op::Bell).delay(delay);
            a.cache.remove(keys_in(channel).next().unwrap()).await.unwrap();

            assert!(a.cache.insert_if_absent(KEY, value("new")).await.unwrap());
            assert_eq!(b.get(KEY).await.as_deref(), Some("new"), "{channel}, {delay:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_gives_up_catching_up_after_250_ms() {
    let (_testbed, [a, b]) = pair(Transport::Redis).await;
    b.wire.faults().on([Op::Bell, Op::ReadLog]).hang();
    a.cache.insert(KEY, value("new")).await.unwrap();
    assert_eq!(timed(b.get(KEY)).await, (None, 250 * MS));
}

#[tokio::test(start_paused = true)]
async fn without_gossip_only_sign_outs_wait_for_commits_that_have_failed_for_a_lease() {
    let (testbed, [a, _b]) = pair(Transport::Redis).await;
    let remove = async || a.cache.remove(KEY).await.unwrap().is_committed();
    let write = async || a.cache.write([KEY], no_change).await.unwrap().committed;
    let sign_out = || a.mesh.revoke(Subject::new(testbed.issuer.url(), "alice"));
    testbed.cluster.set_available(false);
    assert_eq!(timed(remove()).await, (false, COMMIT_WAIT));
    assert_eq!(timed(write()).await, (false, COMMIT_WAIT));

    for _ in 0..4 {
        assert_eq!(timed(remove()).await, (false, Duration::ZERO));
        assert_eq!(timed(write()).await, (false, Duration::ZERO));
        assert!(timed(sign_out()).await.1 >= COMMIT_WAIT);
    }

    testbed.cluster.set_available(true);
    until("the node is coherent", || a.mesh.health().coherent).await;
    assert!(remove().await);
}

#[tokio::test(start_paused = true)]
async fn no_node_serves_a_value_past_its_own_lifetime() {
    let setup = Setup::new();
    let a = setup.node(plain()).await;
    let b = setup.node(plain()).await;
    for tenths in 0..10 {
        a.cache.insert(KEY, value("new").lifetime(3 * SECOND)).await.unwrap();
        pass(tenths * 100 * MS).await;
        assert!(b.cache.exists(KEY).await);

        pass((20 - tenths) * 100 * MS).await;
        assert!(b.cache.try_hit(KEY).is_some(), "read after {tenths} tenths");
        pass(SECOND).await;
        assert_eq!(b.cache.get(KEY).await, None, "read after {tenths} tenths");
    }
}
