//! Invariants 3 to 5 for statements that arrive by gossip before the log has them, and so have no position yet.

use std::time::Duration;

use authmesh_core::{CommitState, Subject};
use authmesh_testkit::{Op, Reply};
use serde_json::json;

use crate::support::{Site, Testbed, cache, eventually, is_revoked, load, node, pass, until, until_cached};

const KEY: &str = "alice";

/// How many statements a node has that the log lacks.
fn unpositioned(site: &Site) -> usize {
    site.mesh.stats().gossip.unwrap().invalidations_ahead_of_log()
}

/// The gossip copy of an invalidation arrives while Redis still has the old value.
#[tokio::test(start_paused = true)]
async fn l2_is_a_miss_until_the_log_has_a_gossiped_invalidation() {
    let (_place, [a, b]) = Testbed::with_sites().await;
    assert_eq!(load(&a.mesh, KEY, "old").await, "old");
    until_cached(&b.mesh, KEY).await;

    a.wire.faults().on(Op::Commit).fail();
    b.wire.faults().on(Op::Commit).fail();
    let invalidation = tokio::spawn({
        let cache = cache(&a.mesh);
        async move { cache.remove(KEY).await.unwrap() }
    });
    until("b has received the drop", || b.mesh.stats().counts.gossip_applied == 1).await;
    // Redis still has the old value.
    assert_eq!(unpositioned(&b), 1);
    assert_eq!(cache(&b.mesh).get(KEY).await, None);
    let loads = b.mesh.stats().counts.cache_loads;
    assert_eq!(load(&b.mesh, KEY, "new").await, "new");
    assert_eq!(b.mesh.stats().counts.cache_loads, loads + 1);
    assert!(
        invalidation.await.unwrap().is_committed(),
        "both members have applied it"
    );

    a.wire.faults().clear();
    b.wire.faults().clear();
    until("the log has it", || unpositioned(&a) + unpositioned(&b) == 0).await;
    assert_eq!(load(&b.mesh, KEY, "newer").await, "newer");
    until_cached(&a.mesh, KEY).await;
    assert_eq!(*cache(&a.mesh).get(KEY).await.unwrap(), "newer");
}

/// Every node that holds a statement tries to commit it until the log has it.
#[tokio::test(start_paused = true)]
#[ignore = "needs an optimized build: cargo xtask release-check"]
async fn lengthy_a_statement_outlives_its_origin_and_an_outage_of_redis() {
    let (testbed, [a, b, c]) = Testbed::with_sites().await;
    let token = testbed.issuer.token_with(json!({"exp": testbed.issuer.now() + 7200}));
    assert_eq!(load(&b.mesh, KEY, "old").await, "old");
    testbed.cluster.set_available(false);
    let receipt = a
        .mesh
        .revoke(Subject::new(testbed.issuer.url(), "alice"))
        .await
        .unwrap();
    assert_eq!(receipt.state, CommitState::Committed);
    assert!(cache(&a.mesh).remove(KEY).await.unwrap().is_committed());
    // It is dead: no other node can reach it.
    testbed.isolate(&a, &[&b, &c]);
    // Longer than gossip remembers statements that have a position.
    pass(Duration::from_secs(700)).await;
    assert_eq!(unpositioned(&b), 1, "it does not expire");

    testbed.cluster.set_available(true);
    until("the log has them", || unpositioned(&b) + unpositioned(&c) == 0).await;
    let other = node("without-gossip", &testbed.cluster, &testbed.issuer).await;
    eventually("a node without gossip learns it from Redis", || {
        is_revoked(&other, &token)
    })
    .await;
    assert_eq!(cache(&other).get(KEY).await, None, "the old value came back with Redis");
}

/// The members' own commits must not make the origin seem busy with its backlog.
#[tokio::test(start_paused = true)]
async fn members_do_not_wait_for_a_dead_origins_backlog() {
    const BACKLOG: usize = 200;
    let (testbed, [a, b, c]) = Testbed::with_sites().await;
    pass(Duration::from_secs(20)).await;
    testbed.cluster.set_available(false);
    for key in 0..BACKLOG {
        assert!(cache(&a.mesh).remove(key.to_string()).await.unwrap().is_committed());
    }

    testbed.isolate(&a, &[&b, &c]);
    pass(Duration::from_secs(20)).await;
    assert_eq!(unpositioned(&b), BACKLOG);

    testbed.cluster.set_available(true);
    // The next retry takes up to 2 s, and the members' random wait up to 6 s.
    pass(Duration::from_secs(10)).await;
    assert_eq!([&b, &c].map(unpositioned), [0, 0]);
}

/// Starts a node that gets the statements of `writes` only by gossip. Returns when it has loaded the logs after them.
async fn joiner_with_late_load(testbed: &Testbed, writes: impl AsyncFnOnce()) -> Site {
    let joiner = testbed.site_with("c", |builder, wire| {
        wire.faults().on(Op::Load).fail();
        builder
    });
    let joiner = joiner.await;
    until("c has synced", || joiner.is_coherent()).await;
    writes().await;
    joiner.wire.faults().clear();
    until("c has loaded the logs", || {
        joiner.mesh.health().gossip.unwrap().coherent_by_redis
    })
    .await;
    joiner
}

/// If the joiner committed the statements once more, each would invalidate on every node what was stored since.
#[tokio::test(start_paused = true)]
async fn a_joiner_commits_nothing_that_the_log_has() {
    let (testbed, [a, b]) = Testbed::with_sites().await;
    let users = ["alice", "bob", "carol", "dave"];
    let writes = async || {
        for user in users {
            a.mesh.revoke(Subject::new(testbed.issuer.url(), user)).await.unwrap();
            assert!(cache(&b.mesh).remove(user).await.unwrap().is_committed());
        }
        assert_eq!(load(&a.mesh, KEY, "stored since").await, "stored since");
    };

    let c = joiner_with_late_load(&testbed, writes).await;
    until("c has received everything", || {
        c.mesh.stats().counts.gossip_applied == 2 * users.len() as u64
    })
    .await;
    until("the log has all of it", || unpositioned(&c) == 0).await;
    pass(Duration::from_secs(30)).await;
    assert_eq!(c.wire.faults().calls(Op::Commit), 0);
    assert_eq!(*cache(&c.mesh).get(KEY).await.unwrap(), "stored since");
}

#[tokio::test(start_paused = true)]
async fn a_joiner_searches_the_log_only_as_far_back_as_it_must() {
    for empty_reads in 0..3 {
        let (testbed, [a, _b]) = Testbed::with_sites().await;
        let write = async || assert!(cache(&a.mesh).remove(KEY).await.unwrap().is_committed());
        let c = joiner_with_late_load(&testbed, write).await;
        let reads_before = c.wire.faults().calls(Op::ReadLog);
        // The IDs of this log do not follow the time, so an empty read stands for a statement that is further back.
        c.wire.faults().on(Op::ReadLog).times(empty_reads).alter(|_, reply| {
            if let Reply::Slice(Ok(slice)) = reply {
                slice.entries.clear();
            }
        });

        pass(Duration::from_secs(10)).await;
        assert_eq!(unpositioned(&c), 0, "{empty_reads}");
        assert_eq!(c.wire.faults().calls(Op::Commit), 0, "{empty_reads}");
        assert_eq!(c.wire.faults().calls(Op::ReadLog) - reads_before, empty_reads + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_joiner_repeats_a_failed_search() {
    let (testbed, [a, _b]) = Testbed::with_sites().await;
    let write = async || assert!(cache(&a.mesh).remove(KEY).await.unwrap().is_committed());
    let c = joiner_with_late_load(&testbed, write).await;
    assert_eq!(unpositioned(&c), 1);
    c.wire.faults().on(Op::ReadLog).times(1).fail();
    pass(Duration::from_secs(10)).await;
    assert_eq!(unpositioned(&c), 0);
    assert_eq!(c.wire.faults().calls(Op::Commit), 0);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_loads_long_after_its_start_searches_the_log_before_it_commits() {
    let (testbed, [a, _b]) = Testbed::with_sites().await;
    let writes = async || {
        for _ in 0..20 {
            assert!(cache(&a.mesh).remove(KEY).await.unwrap().is_committed());
        }
        pass(Duration::from_secs(30)).await;
    };

    let c = joiner_with_late_load(&testbed, writes).await;
    until("the log has all of it", || unpositioned(&c) == 0).await;
    assert_eq!(c.wire.faults().calls(Op::Commit), 0);
}

/// A node misses a loss of all data, and an invalidation in the new epoch. Returns whether it then commits anything.
async fn commits_after_a_missed_epoch(is_gossip_first: bool) -> bool {
    let (testbed, [a, b]) = Testbed::with_sites().await;
    pass(Duration::from_secs(20)).await;
    testbed.isolate(&b, &[&a]);
    testbed.cluster.wipe();
    pass(Duration::from_secs(10)).await;
    cache(&a.mesh).remove(KEY).await.unwrap();

    if !is_gossip_first {
        b.wire.faults().clear();
        pass(Duration::from_secs(3)).await;
    }
    testbed.heal(&[&a], &[&b]);
    until("b has the invalidation", || unpositioned(&b) == 1).await;
    b.wire.faults().clear();
    until("b has found it in the log", || unpositioned(&b) == 0).await;
    b.wire.faults().calls(Op::Commit) > 0
}

#[tokio::test(start_paused = true)]
async fn a_returning_node_searches_a_new_epoch_for_the_statements_that_it_holds() {
    let is_gossip_first = true;
    assert!(!commits_after_a_missed_epoch(is_gossip_first).await);
}

#[tokio::test(start_paused = true)]
async fn a_returning_node_searches_a_new_epoch_for_statements_that_arrive_later() {
    let is_gossip_first = false;
    assert!(!commits_after_a_missed_epoch(is_gossip_first).await);
}

#[tokio::test(start_paused = true)]
async fn a_late_commit_makes_no_running_node_search_the_log() {
    let (_testbed, [a, b]) = Testbed::with_sites().await;
    pass(Duration::from_secs(20)).await;
    let reads_before = b.wire.faults().calls(Op::ReadLog);

    a.wire.faults().on(Op::Commit).fail();
    cache(&a.mesh).remove(KEY).await.unwrap();
    pass(Duration::from_secs(10)).await;
    assert_eq!(unpositioned(&b), 0);
    assert_eq!(b.wire.faults().calls(Op::ReadLog), reads_before);
}
