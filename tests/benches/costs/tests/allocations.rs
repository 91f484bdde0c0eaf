//! Tests that cache hits do not allocate memory. The counting allocator applies to the whole binary.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::alloc::System;
use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use authmesh_core::{AuthMesh, Cache, Namespace, Outcome, Verifier};
use authmesh_testkit::TestIssuer;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const TOKENS: usize = 200;
const HITS_PER_TOKEN: usize = 50;

fn tokens(issuer: &TestIssuer) -> Vec<String> {
    let token = |n: usize| {
        let token = issuer
            .mint()
            .subject(format!("user-{n}"))
            .scope("orders:read orders:write");
        token
            .lifetime(Duration::from_secs(7_200))
            .claim("ctx", "x".repeat(400))
            .sign()
    };
    (0..TOKENS).map(token).collect()
}

async fn mesh(issuer: &TestIssuer, verdict_bytes: u64) -> AuthMesh {
    let builder = AuthMesh::builder().issuer(issuer.url(), issuer.source(), issuer.rules());
    builder.verdict_bytes(verdict_bytes).start().await.unwrap()
}

/// Returns the result of a future that must be ready immediately.
fn ready<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("cache hits must not wait"),
    }
}

/// Counts the allocations during `work`.
fn blocks(work: impl FnOnce()) -> usize {
    let region = Region::new(ALLOCATOR);
    work();
    let change = region.change();
    change.allocations + change.reallocations
}

fn hit(verifier: &Verifier, token: &str) {
    let answer = verifier.try_hit(token).expect("the verdict is in memory").unwrap();
    assert_eq!(answer.outcome, Outcome::Hit);
}

// There is only one test, because the allocations of parallel ones would be counted too. On a single thread, the tasks
// of the node do not run during the measurements.
#[tokio::test]
async fn cache_hits_do_not_allocate() {
    let issuer = TestIssuer::new();
    let tokens = tokens(&issuer);
    let spacious = mesh(&issuer, 64 << 20).await;
    let verifier = spacious.verifier();
    // Little more memory than the verdicts need, so that mini-moka records hits.
    let crowded = mesh(&issuer, TOKENS as u64 * 1_300).await.verifier();
    for token in &tokens {
        verifier.verify(token).await.unwrap();
        crowded.verify(token).await.unwrap();
    }
    let cached_tokens: Vec<&String> = tokens.iter().filter(|token| crowded.try_hit(token).is_some()).collect();
    assert!(cached_tokens.len() > TOKENS / 2);
    let cache: Cache<String> = spacious.cache(Namespace::new("permissions").l2(false)).unwrap();
    let keys: Vec<String> = (0..TOKENS)
        .map(|n| format!("customer:{n:08}:{}", "k".repeat(46)))
        .collect();
    for key in &keys {
        // `insert` would invalidate the key first, and with it all keys that share its invalidation version.
        let value = format!("value of {key}");
        cache.get_or_load(key, || async { Ok::<_, ()>(value) }).await.unwrap();
    }

    let of_tokens = || tokens.iter().cycle().take(TOKENS * HITS_PER_TOKEN);
    let of_cached = || cached_tokens.iter().cycle().take(TOKENS * HITS_PER_TOKEN);
    let of_keys = || keys.iter().cycle().take(TOKENS * HITS_PER_TOKEN);
    let load = || async { Err::<String, ()>(()) };
    let rounds = || {
        [
            (
                "try_hit",
                blocks(|| of_tokens().for_each(|token| hit(&verifier, token))),
            ),
            (
                "try_hit with full memory",
                blocks(|| of_cached().for_each(|token| hit(&crowded, token))),
            ),
            (
                "verify",
                blocks(|| of_tokens().for_each(|token| drop(ready(verifier.verify(token)).unwrap()))),
            ),
            (
                "get",
                blocks(|| of_keys().for_each(|key| drop(ready(cache.get(key)).unwrap()))),
            ),
            (
                "get_or_load",
                blocks(|| of_keys().for_each(|key| drop(ready(cache.get_or_load(key, load)).unwrap()))),
            ),
        ]
    };
    // The first round may allocate: it creates the cache of the thread, and the aliases of entries.
    let _first = rounds();
    for (what, blocks) in rounds() {
        assert_eq!(blocks, 0, "{what}");
    }
    // The counter works.
    assert!(blocks(|| drop(tokens.clone())) > TOKENS);
}
