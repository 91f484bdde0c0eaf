//! A write invalidates its tags however it ends.

use authmesh_core::WriteError;
use tokio::time::timeout;

use super::pair::{Transport, pair};
use super::*;

#[tokio::test(start_paused = true)]
async fn a_dropped_caller_leaves_no_list_that_was_cached_during_its_write() {
    let (_testbed, [a, b]) = pair(Transport::RedisAndGossip).await;
    timeout(MS, a.cache.write_tagged(["row"], [TAG], || pass(SECOND)))
        .await
        .unwrap_err();
    b.cache.insert("list", value("old")).await.unwrap();
    assert_eq!(b.get("list").await.unwrap(), "old");

    pass(2 * SECOND).await;
    assert_eq!(b.get("list").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_panic_invalidates_the_tags() {
    let (_testbed, [a, b]) = pair(Transport::Redis).await;
    a.cache.insert("list", value("old")).await.unwrap();

    let written = a.cache.write_tagged([], [TAG], || async { panic!("after the change") });
    assert_eq!(written.await.err(), Some(WriteError::NoAnswer));
    assert_eq!(a.get("list").await, None);
    assert_eq!(b.get("list").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_the_tags_of_a_short_write() {
    let (_testbed, [a, b]) = pair(Transport::Redis).await;
    b.cache.insert("list", value("old")).await.unwrap();
    timeout(MS, a.cache.write_tagged([], [TAG], || pass(500 * MS)))
        .await
        .unwrap_err();

    a.mesh.shutdown().await;
    pass(MS).await;
    assert_eq!(b.get("list").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_write_invalidates_64_tags_and_refuses_more() {
    let (_testbed, [a, _b]) = pair(Transport::Redis).await;
    let tags = (0_u64..).map(|tag| tag.to_string());
    a.cache.insert("list", value("old").tag("63")).await.unwrap();

    let refused = a.cache.write_tagged([], tags.clone(), || async {}).await;
    assert_eq!(refused, Err(WriteError::Tags { most: 64 }));

    let written = a.cache.write_tagged([], tags.take(64), || async {}).await;
    assert!(written.unwrap().committed);
    assert_eq!(a.get("list").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_write_of_tags_reports_an_outage() {
    let (testbed, [a, _b]) = pair(Transport::Redis).await;
    testbed.cluster.set_available(false);

    let written = a.cache.write_tagged([], [TAG], || async {}).await.unwrap();
    assert!(!written.committed);
    assert!(!written.held);
}
