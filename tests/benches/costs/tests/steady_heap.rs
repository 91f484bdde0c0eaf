//! A node gets ever-new tokens, keys and tags for three days, in virtual time and with default limits. The counting
//! allocator applies to the whole binary, so the heap includes the node's in-memory Redis.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::alloc::System;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::{Cluster, Limits};
use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::{Cache, CacheValue, CommitState, Namespace, UpstreamRules, VerifyError};
use authmesh_testkit::{TestClock, TestIssuer, TestMesh};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::time::interval;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const DAYS: usize = 3;
/// Enough to fill each set that only its size limits within two days.
const VISITS_PER_HOUR: usize = 2_400;
const VISITS_PER_SIGN_OUT: usize = 5;
/// Less than one digest, so that no set can keep something of each visit.
const MAX_BYTES_PER_VISIT: usize = 12;
/// The in-memory Redis frees nothing below its limits. With the defaults, it would hide the node's share of the heap.
const REDIS_LIMITS: Limits = Limits {
    log_entries: 64,
    values: 1_024,
    members: 16,
};

fn heap_bytes() -> usize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated - stats.bytes_deallocated
}

struct Site {
    mesh: TestMesh,
    provider: TestIssuer,
    cache: Cache<usize>,
}

impl Site {
    async fn start() -> Self {
        let clock = Arc::new(TestClock::default());
        let provider = TestIssuer::named("https://opaque.test", Arc::clone(&clock) as _);
        let upstream = provider.clone();
        let redis = Arc::new(Cluster::with(REDIS_LIMITS, Arc::clone(&clock) as _));
        let builder = TestMesh::builder().nodes(1).redis(false).clock(clock);
        let builder = builder.customize(move |_, node| {
            let rules = UpstreamRules::for_audiences([upstream.audience()]);
            node.join(Arc::clone(&redis))
                .log_reader(LogReaderConfig::default())
                .upstream(upstream.url(), upstream.introspection(), rules)
        });

        let mesh = builder.start().await;
        let cache = mesh.node(0).mesh().cache(Namespace::new("rows")).unwrap();
        Self { mesh, provider, cache }
    }

    async fn use_new_tokens(&self, visit: usize) {
        let user = format!("user-{visit}");
        let jwt = self.mesh.issuer().mint().subject(&user).session(&user).sign();
        let opaque = self.provider.mint().subject(&user).opaque();
        let caller = self.mesh.verify(0, &jwt).await.unwrap();
        self.mesh.verify(0, &opaque).await.unwrap();
        // Otherwise the provider's own memory would grow.
        self.provider.opaque_tokens().revoke(&opaque);

        if visit.is_multiple_of(VISITS_PER_SIGN_OUT) {
            self.mesh.node(0).mesh().sign_out_user(&caller).await.unwrap();
            let result = self.mesh.verify(0, &jwt).await;
            assert!(matches!(result, Err(VerifyError::Revoked(_))), "{user}: {result:?}");
        }
    }

    async fn use_new_key_and_tag(&self, visit: usize) {
        let key = format!("row-{visit}");
        let tag = format!("list-{visit}");
        let cache = &self.cache;
        let value = CacheValue::new(visit).tag(&tag);
        cache.get_or_load(&key, || async { Ok::<_, ()>(value) }).await.unwrap();

        // A value ends by a write, by its tag, or by its lifetime.
        match visit % 3 {
            0 => assert!(
                cache
                    .write([&key], || async { Ok::<_, ()>(()) })
                    .await
                    .unwrap()
                    .committed
            ),
            1 => assert_eq!(cache.invalidate_tag(&tag).await, Ok(CommitState::Committed)),
            _ => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_heap_levels_off_under_ever_new_tokens_keys_and_tags() {
    let site = Site::start().await;
    let mut pace = interval(Duration::from_secs(3_600) / VISITS_PER_HOUR as u32);
    let mut heap_by_hour = Vec::new();
    for hour in 0..DAYS * 24 {
        for visit in hour * VISITS_PER_HOUR..(hour + 1) * VISITS_PER_HOUR {
            pace.tick().await;
            site.use_new_tokens(visit).await;
            site.use_new_key_and_tag(visit).await;
        }

        heap_by_hour.push(heap_bytes());
        println!("hour {}: {} KiB", hour + 1, heap_bytes() >> 10);
    }

    // Revocations and invalidated tags last for a little over a day, so the third day shows the steady state.
    let last_day = &heap_by_hour[(DAYS - 1) * 24 - 1..];
    let growth = last_day.iter().max().unwrap() - last_day[0];
    assert!(growth <= 24 * VISITS_PER_HOUR * MAX_BYTES_PER_VISIT, "{last_day:?}");
}
