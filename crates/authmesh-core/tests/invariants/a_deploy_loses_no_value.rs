//! A new node is not sent the invalidations that the logs have, so it neither misses nor deletes a value.

use std::time::Duration;

use authmesh_core::internal::{InsertOutcome, insert_with_outcome};
use authmesh_core::proto::gossip::GossipConfig;
use authmesh_core::{CacheValue, Subject};
use authmesh_testkit::Op;

use crate::support::{SPACE, Site, Testbed, cache, entry, node, pass, until};

const KEY: &str = "cart";
/// More than the response to a poll can carry.
const MANY: usize = 100;
/// Covers a search of the logs, and the wait before a node commits another node's statement.
const SETTLED_WITHIN: Duration = Duration::from_secs(20);
/// Longer than an origin remembers an invalidation in order to repeat it.
const PAST_REPEATS: Duration = Duration::from_secs(65);

async fn store(site: &Site, value: &str) {
    let value = CacheValue::new(value.to_owned());
    cache(&site.mesh).insert(KEY, value).await.unwrap();
}

/// Two nodes that have written the key this often. Its log has only the last write.
async fn cluster_with_trimmed_log(writes: usize) -> (Testbed, [Site; 2]) {
    let (testbed, [a, b]) = Testbed::with_sites().await;
    for _ in 0..writes {
        store(&a, "kept").await;
    }
    pass(SETTLED_WITHIN).await;
    testbed.cluster.trim(entry(SPACE, KEY).slot().channel, 1);
    (testbed, [a, b])
}

async fn assert_value_survives(new_node: &Site) {
    pass(SETTLED_WITHIN).await;
    assert!(new_node.is_coherent());
    let value = cache(&new_node.mesh).get(KEY).await;
    assert_eq!(value.as_deref().map(String::as_str), Some("kept"));
}

#[tokio::test(start_paused = true)]
async fn a_new_node_repeats_no_invalidation_that_a_log_has_trimmed() {
    let (testbed, _sites) = cluster_with_trimmed_log(MANY).await;
    assert_value_survives(&testbed.site("c").await).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_node_takes_no_old_invalidation_from_the_response_to_a_poll() {
    let (testbed, _sites) = cluster_with_trimmed_log(3).await;
    assert_value_survives(&testbed.site("c").await).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_node_delays_its_full_sync_until_it_has_loaded_the_logs() {
    let (testbed, _sites) = cluster_with_trimmed_log(MANY).await;
    let c = testbed.site_with("c", |builder, wire| {
        wire.faults().on(Op::Load).delay(Duration::from_millis(200));
        builder
    });
    assert_value_survives(&c.await).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_node_waits_for_a_member_that_is_just_behind_a_log() {
    let (testbed, [a, b]) = cluster_with_trimmed_log(MANY).await;
    // The last write comes from a node without gossip, and `b` learns of it only with its next read of the heads.
    a.mesh.leave().await;
    b.wire.faults().on(Op::Bell).lose();
    let writer = node("writer", &testbed.cluster, &testbed.issuer).await;
    b.wire.faults().next_completion(Op::Heads).await;
    let value = CacheValue::new("kept".to_owned());
    cache(&writer).insert(KEY, value).await.unwrap();

    assert_value_survives(&testbed.site("c").await).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_node_repeats_no_invalidation_from_before_redis_was_emptied() {
    let (testbed, [a, _b]) = Testbed::with_sites().await;
    store(&a, "lost").await;
    pass(PAST_REPEATS).await;
    testbed.cluster.wipe();
    pass(SETTLED_WITHIN).await;
    store(&a, "kept").await;

    assert_value_survives(&testbed.site("c").await).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_node_gets_no_invalidation_from_just_before_a_loss() {
    let (testbed, [a, b]) = Testbed::with_sites().await;
    store(&a, "lost").await;
    a.mesh.leave().await;
    testbed.cluster.wipe();
    pass(SETTLED_WITHIN).await;
    store(&b, "kept").await;
    pass(SETTLED_WITHIN).await;

    let c = testbed.site("c").await;
    assert_value_survives(&c).await;
    assert_eq!(c.mesh.stats().counts.gossip_applied, 0);
}

/// Stores a value, perhaps removes it, and stops the only node.
async fn stopped_cluster(removes: bool) -> Testbed {
    let testbed = Testbed::new();
    let writer = node("writer", &testbed.cluster, &testbed.issuer).await;
    cache(&writer)
        .insert(KEY, CacheValue::new("kept".to_owned()))
        .await
        .unwrap();
    pass(SETTLED_WITHIN).await;
    if removes {
        cache(&writer).remove(KEY).await.unwrap();
    }
    writer.leave().await;
    testbed
}

#[tokio::test(start_paused = true)]
async fn the_first_node_after_a_power_cut_serves_no_removed_value() {
    let testbed = stopped_cluster(true).await;
    testbed.cluster.lose_newest(entry(SPACE, KEY).slot().channel, 1);
    let first = node("first", &testbed.cluster, &testbed.issuer).await;
    for _ in 0..10 {
        assert_eq!(cache(&first).get(KEY).await, None);
        pass(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_node_at_the_same_redis_finds_its_values() {
    let testbed = stopped_cluster(false).await;
    let first = node("first", &testbed.cluster, &testbed.issuer).await;
    assert!(cache(&first).get(KEY).await.is_some());
}

/// Returns the new node, which was spared the old one's invalidations.
async fn replace(testbed: &Testbed, old: Site) -> Site {
    let new = testbed.site("b").await;
    pass(SETTLED_WITHIN).await;
    old.mesh.leave().await;
    pass(SETTLED_WITHIN).await;
    new
}

/// The only member is a spared node. It has replaced a node that removed the key.
async fn cluster_after_deploy(testbed: &Testbed) -> Site {
    let a = testbed.site("a").await;
    until("a is coherent", || a.is_coherent()).await;
    for _ in 0..MANY {
        cache(&a.mesh).remove(KEY).await.unwrap();
    }
    replace(testbed, a).await
}

#[tokio::test(start_paused = true)]
async fn a_new_node_at_another_primary_serves_no_value_whose_invalidation_the_members_were_spared() {
    let mut testbed = Testbed::new();
    let deposed = Testbed::at(testbed.issuer.clock()).cluster;
    let writer = node("writer", &deposed, &testbed.issuer).await;
    let value = CacheValue::new("old".to_owned());
    cache(&writer).insert(KEY, value).await.unwrap();
    writer.leave().await;
    let _b = cluster_after_deploy(&testbed).await;

    testbed.cluster = deposed;
    let c = testbed.site("c").await;
    until("c is coherent", || c.is_coherent()).await;
    assert_eq!(cache(&c.mesh).get(KEY).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_member_at_another_primary_delays_a_start_by_one_poll() {
    let mut testbed = Testbed::new();
    let _a = testbed.site("a").await;
    pass(SETTLED_WITHIN).await;
    testbed.cluster = Testbed::at(testbed.issuer.clock()).cluster;
    let writer = node("writer", &testbed.cluster, &testbed.issuer).await;
    writer.leave().await;

    let started = tokio::time::Instant::now();
    let b = testbed.site("b").await;
    until("b is coherent", || b.is_coherent()).await;
    assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
}

/// The new node gets only anchors. If it got the invalidation, its commit could overtake its search of the log.
#[tokio::test(start_paused = true)]
async fn a_value_from_before_a_deploy_survives_a_start_in_an_outage() {
    let testbed = Testbed::new();
    let a = testbed.site("a").await;
    until("a is coherent", || a.is_coherent()).await;
    store(&a, "kept").await;
    let _b = replace(&testbed, a).await;

    testbed.cluster.set_available(false);
    let c = testbed.site("c").await;
    pass(SETTLED_WITHIN).await;
    testbed.cluster.set_available(true);
    assert_value_survives(&c).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_node_repeats_no_invalidation_that_a_flush_has_replaced() {
    let testbed = Testbed::new();
    let ring_cap = 2;
    let config = GossipConfig {
        ring_cap,
        ..GossipConfig::default()
    };
    let a = testbed.site_with("a", |builder, _| builder.gossip_config(config)).await;
    let commits = a.wire.faults().on(Op::Commit).fail();
    for _ in 0..=ring_cap {
        cache(&a.mesh).remove(KEY).await.unwrap();
    }
    let flushes = a.wire.faults().on(Op::FlushL2).fail();
    pass(SETTLED_WITHIN).await;
    flushes.lift();
    commits.lift();
    until("Redis has everything", || a.mesh.stats().outbox == 0).await;
    store(&a, "kept").await;

    assert_value_survives(&testbed.site("c").await).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_node_finds_a_stored_value_as_soon_as_it_is_coherent() {
    let (testbed, [a, _b]) = Testbed::with_sites().await;
    store(&a, "kept").await;
    pass(SETTLED_WITHIN).await;

    let c = testbed.site("c").await;
    until("c is coherent", || c.is_coherent()).await;
    assert!(cache(&c.mesh).get(KEY).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_new_node_is_sent_the_revocations_but_no_finished_write() {
    let (testbed, [a, _b]) = cluster_with_trimmed_log(MANY).await;
    let user = Subject::new(testbed.issuer.url(), "alice");
    a.mesh.revoke(user).await.unwrap();

    let c = testbed.site("c").await;
    pass(SETTLED_WITHIN).await;
    assert_eq!(c.mesh.stats().counts.gossip_applied, 1);
}

#[tokio::test(start_paused = true)]
async fn a_new_node_gets_an_invalidation_that_the_log_lacks() {
    let (testbed, [a, b]) = cluster_with_trimmed_log(MANY).await;
    let _outages = [&a, &b].map(|site| site.wire.faults().on(Op::Commit).fail());
    assert!(cache(&a.mesh).remove(KEY).await.unwrap().is_committed());

    let c = testbed.site("c").await;
    until("c is coherent", || c.is_coherent()).await;
    assert_eq!(cache(&c.mesh).get(KEY).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_failed_load_does_not_delay_the_full_sync() {
    let (testbed, _sites) = cluster_with_trimmed_log(MANY).await;
    let started = tokio::time::Instant::now();
    let c = testbed.site_with("c", |builder, wire| {
        wire.faults().on(Op::Load).fail();
        builder
    });
    let c = c.await;
    until("c is coherent", || c.is_coherent()).await;
    assert!(started.elapsed() < Duration::from_secs(2), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_new_node_that_has_synced_before_its_load_stores_a_value() {
    let (testbed, [a, _b]) = Testbed::with_sites().await;
    store(&a, "old").await;
    pass(SETTLED_WITHIN).await;

    let c = testbed.site_with("c", |builder, wire| {
        wire.faults().on(Op::Load).delay(Duration::from_millis(100));
        wire.faults().on(Op::Heads).once().fail();
        wire.faults().on(Op::ReadLog).delay(Duration::from_millis(900));
        builder
    });
    let c = c.await;
    until("c has synced", || c.is_coherent()).await;
    let value = CacheValue::new("new".to_owned());
    let outcome = insert_with_outcome(&cache(&c.mesh), KEY.as_bytes(), value).await;
    assert_eq!(outcome, Ok(InsertOutcome::Stored));
}
