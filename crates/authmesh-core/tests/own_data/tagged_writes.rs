//! A write invalidates its tags however it ends.

use authmesh_core::{WriteError, WriteOptions};
use tokio::time::timeout;

use super::pair::{Transport, pair};
use super::*;

async fn change_for(duration: Duration) -> Result<(), ()> {
    pass(duration).await;
    Ok(())
}

async fn panicking_change() -> Result<(), ()> {
    panic!("the change has run")
}

#[tokio::test(start_paused = true)]
async fn a_dropped_caller_leaves_no_list_that_was_cached_during_its_write() {
    let (_testbed, [a, b]) = pair(Transport::RedisAndGossip).await;
    timeout(MS, a.cache.write_tagged(["row"], [TAG], || change_for(SECOND)))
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

    let written = a.cache.write_tagged([], [TAG], panicking_change);
    assert_eq!(written.await.err(), Some(WriteError::NoAnswer));
    assert_eq!(a.get("list").await, None);
    assert_eq!(b.get("list").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_the_tags_of_a_short_write() {
    let (_testbed, [a, b]) = pair(Transport::Redis).await;
    b.cache.insert("list", value("old")).await.unwrap();
    timeout(MS, a.cache.write_tagged([], [TAG], || change_for(500 * MS)))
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

    let refused = a.cache.write_tagged([], tags.clone(), no_change).await;
    assert_eq!(refused, Err(WriteError::Tags { most: 64 }));

    let written = a.cache.write_tagged([], tags.take(64), no_change).await;
    assert!(written.unwrap().committed);
    assert_eq!(a.get("list").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_write_of_tags_reports_an_outage() {
    let (testbed, [a, _b]) = pair(Transport::Redis).await;
    testbed.cluster.set_available(false);

    let written = a.cache.write_tagged([], [TAG], no_change).await.unwrap();
    assert!(!written.committed);
    assert!(!written.held);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_the_tags_of_a_write_that_is_shorter_than_its_hold() {
    let (_testbed, [a, b]) = pair(Transport::Redis).await;
    timeout(MS, a.cache.write_tagged([], [TAG], || change_for(9 * SECOND)))
        .await
        .unwrap_err();

    let cache_old_list = async {
        pass(8 * SECOND).await;
        b.cache.insert("list", value("old")).await.unwrap();
    };
    tokio::join!(a.mesh.shutdown(), cache_old_list);
    pass(MS).await;
    assert_eq!(b.get("list").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_gives_up_on_a_write_after_its_hold() {
    let (_testbed, [a, _b]) = pair(Transport::Redis).await;
    let write = a
        .cache
        .write_with(WriteOptions::default().hold(2 * SECOND), [KEY], || change_for(FOREVER));
    let shut_down = async {
        pass(MS).await;
        a.mesh.shutdown().await;
    };

    let both = timeout(3 * SECOND, async { tokio::join!(write, shut_down) }).await;
    assert_eq!(both, Ok((Err(WriteError::StillRunning), ())));
}

#[tokio::test(start_paused = true)]
async fn a_tag_of_16_bytes_also_invalidates_its_text_as_a_uuid() {
    let (_testbed, [a, _b]) = pair(Transport::Redis).await;
    let random_id = 0x6f1c_2b9e_3d47_4a58_9b0e_7c2d_5e8f_1a34_u128.to_be_bytes();
    for (bytes, text) in [
        (random_id, "6f1c2b9e-3d47-4a58-9b0e-7c2d5e8f1a34"),
        // This UUID is valid UTF-8 too.
        (7_u128.to_be_bytes(), "00000000-0000-0000-0000-000000000007"),
        (*b"tenant:acme-corp", "tenant:acme-corp"),
    ] {
        a.cache.insert("list", value("old").tag(text)).await.unwrap();
        assert!(a.cache.write_tagged([], [bytes], no_change).await.unwrap().committed);
        assert_eq!(a.get("list").await, None, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_uuid_counts_as_one_tag() {
    let (_testbed, [a, _b]) = pair(Transport::Redis).await;
    let ids = (0..64_u128).map(u128::to_be_bytes);
    assert!(a.cache.write_tagged([], ids, no_change).await.unwrap().committed);
}

#[tokio::test(start_paused = true)]
async fn a_tag_that_no_value_can_have_fails_before_the_change() {
    let (_testbed, [a, _b]) = pair(Transport::Redis).await;
    let written = a
        .cache
        .write_tagged([], [1000_u64.to_be_bytes()], panicking_change)
        .await;
    assert_eq!(written.err(), Some(WriteError::InvalidTag));
}
