//! A new node uses the values in L2 that are newer than the invalidations of their tags.

use authmesh_proto::internal::HISTORY_ENTRIES;
use authmesh_testkit::{Call, Op};

use super::pair::{Transport, keys_in, pair};
use super::*;
use crate::support::Wire;

/// Invalidates the tag, and returns an unrelated key whose invalidations go to the same log.
async fn invalidate_tag(cache: &Cache<String>, wire: &Wire) -> String {
    wire.faults().record();
    assert!(cache.invalidate_tag(TAG).await.unwrap().is_committed());
    let channel = wire.faults().recorded().into_iter().rev().find_map(|call| match call {
        Call::Commit(commit) => Some(commit.channel),
        _ => None,
    });
    keys_in(channel.unwrap()).next().unwrap()
}

/// The tag was invalidated, then the value was loaded, and then the tag's log got further entries.
async fn busy_cluster(further_entries: usize) -> (Setup, Reader) {
    let setup = Setup::new();
    let node = setup.node(with_stale()).await;
    let neighbor = invalidate_tag(&node.cache, &node.wire).await;
    node.cache.remove(&neighbor).await.unwrap();
    assert_eq!(node.text().await, "old");
    for _ in 0..further_entries {
        node.cache.remove(&neighbor).await.unwrap();
    }
    (setup, node)
}

#[tokio::test(start_paused = true)]
async fn a_value_is_loaded_again_only_if_it_is_older_than_the_history() {
    for (further_entries, expected) in [(1, "old"), (HISTORY_ENTRIES - 1, "old"), (HISTORY_ENTRIES, "new")] {
        let (setup, _old_node) = busy_cluster(further_entries).await;
        setup.respond(Duration::ZERO, Ok(value("new")));
        for _ in 0..2 {
            assert_eq!(setup.node(with_stale()).await.text().await, expected);
            pass(MS).await;
        }
        assert_eq!(setup.calls(), u64::from(expected == "new"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalidated_value_is_not_even_served_stale() {
    let (setup, old_node) = busy_cluster(1).await;
    let neighbor = invalidate_tag(&old_node.cache, &old_node.wire).await;
    old_node.cache.remove(neighbor).await.unwrap();
    setup.respond(Duration::ZERO, Err(DOWN));

    assert_eq!(setup.node(with_stale()).await.text().await, DOWN);
}

#[tokio::test(start_paused = true)]
async fn a_failed_load_leaves_the_record_to_the_nodes_that_can_use_it() {
    let (setup, old_node) = busy_cluster(1).await;
    let witness = setup.node(with_stale()).await;
    let wire = faulty_wire(&setup.cluster);
    wire.faults().on(Op::ReadLogUntil).fail();
    let new_node = setup.node_with(wire, with_stale()).await;
    old_node.mesh.shutdown().await;
    pass(LIFETIME).await;
    setup.respond(Duration::ZERO, Err(DOWN));

    assert_eq!(new_node.text().await, DOWN);
    assert_eq!(witness.text().await, "stale old");
}

#[tokio::test(start_paused = true)]
async fn the_first_read_waits_for_the_history() {
    let (setup, _old_node) = busy_cluster(1).await;
    setup.respond(Duration::ZERO, Ok(value("new")));
    let wire = faulty_wire(&setup.cluster);
    wire.faults().on(Op::ReadLogUntil).delay(200 * MS);

    assert_eq!(setup.node_with(wire, with_stale()).await.text().await, "old");
}

#[tokio::test(start_paused = true)]
async fn a_logged_invalidation_that_gossip_delivers_again_keeps_its_position() {
    let (testbed, [a, b]) = pair(Transport::RedisAndGossip).await;
    // This member does not learn that the log has the statement, so it passes the statement on.
    b.wire.faults().cut();
    let neighbor = invalidate_tag(&a.cache, &a.wire).await;
    a.cache.insert(KEY, value("kept")).await.unwrap();
    a.cache.remove(neighbor).await.unwrap();
    // A full sync with the origin would spare the new node the statement.
    a.mesh.leave().await;

    let builder = testbed.builder("c").join(faulty_wire(&testbed.cluster));
    let c = builder.gossip(Arc::new(testbed.hub.node()) as _).start().await.unwrap();
    pass(10 * SECOND).await;
    assert_ne!(c.stats().counts.gossip_applied, 0);
    assert_eq!(*c.cache::<String>(plain()).unwrap().get(KEY).await.unwrap(), "kept");
}
