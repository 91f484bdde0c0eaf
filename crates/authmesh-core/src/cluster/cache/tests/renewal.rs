//! Entries that nobody reads outlive the invalidation history.

use std::future::ready;
use std::time::Duration;

use authmesh_proto::freshness::NAMES_PER_RENEWAL;
use authmesh_proto::ident::EntryName;

use super::{CacheValue, Cluster, load, node, users};

#[tokio::test(start_paused = true)]
async fn an_idle_entry_survives_more_writes_than_the_history_holds() {
    let mesh = node(&Cluster::new()).await;
    let cache = users(&mesh);
    load(&cache, "idle", "kept").await;
    let tagged = CacheValue::new("old".to_owned()).tag("team");
    cache
        .get_or_load("changed", || ready(Ok::<_, ()>(tagged)))
        .await
        .unwrap();
    assert!(cache.invalidate_tag("team").await.unwrap().is_committed());

    let invalidations = &mesh.node().validity.invalidations;
    for number in 1..=6 * NAMES_PER_RENEWAL {
        // Fibonacci hashing spreads the names evenly over the slots.
        let mut name = [0; 32];
        name[..8].copy_from_slice(&number.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes());
        invalidations.invalidate_entry(&EntryName(name));
        if number.is_multiple_of(1_000) {
            // Paused time advances only when the background tasks are idle.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    assert!(cache.try_hit("idle").is_some());
    assert!(!cache.holds(&cache.name(b"changed")), "its memory is free");
}
