//! A busy cluster goes without Redis for almost the hour that gossip covers, in virtual time and with default limits.
//! The counting allocator applies to the whole binary.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::alloc::System;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::{AuthMesh, Cache, CacheValue, CommitState, Namespace, Policy, Subject, UpstreamRules, VerifyError};
use authmesh_testkit::{Op, TestClock, TestIssuer, TestMesh};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::task::JoinSet;
use tokio::time::{Interval, interval};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const OUTAGE_MINUTES: usize = 55;
const JOIN_MINUTE: usize = 20;
const WRITES_PER_SECOND: usize = 200;
const WRITES_PER_TAG: usize = 10;
const TAGS: usize = 1000;
const WRITES_PER_SIGN_OUT: usize = 1000;
const FIRST_NODES: usize = 3;
/// How many values of each kind, and how many tokens, are cached before the outage.
const CACHED: usize = 200;
const LIFETIME: Duration = Duration::from_secs(2 * 3600);

fn heap_bytes() -> usize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated - stats.bytes_deallocated
}

fn cache(node: &AuthMesh) -> Cache<usize> {
    node.cache(Namespace::new("rows").lifetime(LIFETIME)).unwrap()
}

struct Site {
    mesh: TestMesh,
    provider: TestIssuer,
    opaque_tokens: Vec<String>,
    pace: Interval,
    write_count: usize,
}

impl Site {
    async fn start() -> Self {
        let clock = Arc::new(TestClock::default());
        let provider = TestIssuer::named("https://opaque.test", Arc::clone(&clock) as _);
        let mut rules = UpstreamRules::for_audiences([provider.audience()]);
        rules.lifetime = LIFETIME;

        let url = provider.url().to_owned();
        let source = provider.introspection();
        let builder = TestMesh::builder().nodes(FIRST_NODES + 1).clock(clock);
        let builder = builder.customize(move |_, node| {
            // Otherwise the verifier asks the provider again after five minutes.
            let policy = Policy {
                max_verdict_age: LIFETIME,
                ..Policy::default()
            };
            node.log_reader(LogReaderConfig::default()).policy(policy).upstream(
                &url,
                Arc::clone(&source),
                rules.clone(),
            )
        });
        let mut mesh = builder.start().await;
        mesh.stop(FIRST_NODES).await;
        mesh.wait_until_coherent().await;

        Self {
            mesh,
            opaque_tokens: (0..CACHED)
                .map(|_| provider.mint().lifetime(LIFETIME).opaque())
                .collect(),
            provider,
            pace: interval(Duration::from_secs(1) / WRITES_PER_SECOND as u32),
            write_count: 0,
        }
    }

    fn nodes(&self) -> Vec<&AuthMesh> {
        let running = self.mesh.nodes().filter(|node| node.is_running());
        running.map(|node| node.mesh()).collect()
    }

    async fn fill_caches(&self) {
        for node in self.nodes() {
            for (number, token) in self.opaque_tokens.iter().enumerate() {
                node.verifier().verify(token).await.unwrap();
                for kind in ["untouched", "removed", "tagged"] {
                    let key = format!("{kind}-{number}");
                    let value = CacheValue::new(number).tag(&key);
                    cache(node)
                        .get_or_load(key, || async { Ok::<_, ()>(value) })
                        .await
                        .unwrap();
                }
            }
        }
    }

    /// No later invalidation names these values, so only a flush can remove them from L2.
    async fn invalidate_cached_values(&self) {
        for number in 0..CACHED {
            let cache = cache(self.nodes()[number % FIRST_NODES]);
            assert_eq!(
                cache.remove(format!("removed-{number}")).await,
                Ok(CommitState::Committed)
            );
            assert_eq!(
                cache.invalidate_tag(&format!("tagged-{number}")).await,
                Ok(CommitState::Committed)
            );
        }
    }

    async fn run_load(&mut self, seconds: usize) {
        let mut writes = JoinSet::new();
        for _ in 0..seconds * WRITES_PER_SECOND {
            self.pace.tick().await;
            self.write_count += 1;
            let number = self.write_count;
            let node = self.nodes()[number % FIRST_NODES];

            writes.spawn(write(cache(node), number));
            if number.is_multiple_of(WRITES_PER_SIGN_OUT) {
                self.sign_out(node, &format!("user-{number}")).await;
            }
        }
        writes.join_all().await;
    }

    async fn sign_out(&self, node: &AuthMesh, user: &str) {
        let issuer = self.mesh.issuer();
        let token = issuer.token(user);
        let receipt = node.revoke(Subject::new(issuer.url(), user)).await.unwrap();
        assert_eq!(receipt.state, CommitState::Committed, "{user}");

        for node in self.nodes() {
            let result = node.verifier().verify(&token).await;
            assert!(matches!(result, Err(VerifyError::Revoked(_))), "{user}: {result:?}");
        }
    }

    async fn check_caches(&self) {
        for (index, node) in self.nodes().into_iter().enumerate() {
            let cache = cache(node);
            for (number, token) in self.opaque_tokens.iter().enumerate() {
                assert_eq!(cache.get(format!("removed-{number}")).await, None, "node {index}");
                assert_eq!(cache.get(format!("tagged-{number}")).await, None, "node {index}");
                if index < FIRST_NODES {
                    assert!(cache.try_hit(format!("untouched-{number}")).is_some(), "node {index}");
                    node.verifier().verify(token).await.unwrap();
                }
            }
        }
    }

    fn provider_calls(&self) -> u64 {
        self.provider.introspection_faults().calls(Op::AskToken)
    }
}

async fn write(cache: Cache<usize>, number: usize) {
    let outcome = cache
        .write([format!("row-{number}")], || async { Ok::<_, ()>(()) })
        .await
        .unwrap();
    assert!(outcome.committed, "write {number}");
    if number.is_multiple_of(WRITES_PER_TAG) {
        let tag = format!("list-{}", number / WRITES_PER_TAG % TAGS);
        assert_eq!(
            cache.invalidate_tag(&tag).await,
            Ok(CommitState::Committed),
            "write {number}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_cluster_outlasts_an_outage_of_redis() {
    let mut site = Site::start().await;
    site.run_load(10).await;
    site.fill_caches().await;
    let provider_calls = site.provider_calls();
    site.run_load(1).await;

    site.mesh.cluster().set_available(false);
    site.invalidate_cached_values().await;
    let mut heap_by_minute = Vec::new();
    for minute in 0..OUTAGE_MINUTES {
        if minute == JOIN_MINUTE {
            site.mesh.restart(FIRST_NODES).await;
        }
        site.run_load(60).await;
        site.check_caches().await;
        assert_eq!(site.provider_calls(), provider_calls, "minute {minute}");
        heap_by_minute.push(heap_bytes());
        println!("minute {minute}: {} MiB", heap_bytes() >> 20);
    }

    site.mesh.cluster().set_available(true);
    for _ in 0..30 {
        site.check_caches().await;
        site.run_load(1).await;
    }
    assert_eq!(site.provider_calls(), provider_calls);
    for node in site.nodes() {
        assert_eq!(node.stats().outbox, 0);
    }

    // The new node has filled its buffers by then.
    let (earlier, later) = heap_by_minute.split_at(JOIN_MINUTE + 15);
    let [earlier_peak, later_peak] = [earlier, later].map(|heaps| *heaps.iter().max().unwrap());
    assert!(later_peak <= earlier_peak + earlier_peak / 20, "{heap_by_minute:?}");
}
