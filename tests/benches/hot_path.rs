//! Measures the parts of a cache hit. `tests/benches/costs` counts its instructions.
//!
//! ```text
//! cargo bench -p authmesh-benches --bench hot_path -- [--json FILE] [--quick]
//! ```

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::future::Future as _;
use std::hint::black_box;
use std::process::ExitCode;
use std::sync::{Arc, Barrier};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use authmesh_core::clock::SystemClock;
use authmesh_core::ports::Clock as _;
use authmesh_core::{Cache, Namespace, Verifier};
use authmesh_test_support::bench::issuer::{Issuer, node};
use authmesh_test_support::bench::{self, Figure, median, per_item, runtime};
use authmesh_test_support::rng::Rng;

/// Keys of the generic cache.
const KEYS: usize = 1_000;
/// Hits per timed batch.
const BATCH_SIZE: usize = 64;

fn main() -> ExitCode {
    bench::run("hot_path", |options| figures(options.quick))
}

async fn verifier(issuer: &Issuer, tokens: &[String], verdict_bytes: u64) -> Verifier {
    let verifier = node(&issuer.ed_jwks(), verdict_bytes).await.verifier();
    for token in tokens {
        verifier.verify(token).await.unwrap();
    }
    verifier
}

fn keys(count: usize) -> Vec<String> {
    (0..count)
        .map(|n| format!("customer:{n:08}:permissions:{}", "k".repeat(34)))
        .collect()
}

async fn cache(issuer: &Issuer, keys: &[String]) -> Cache<String> {
    let mesh = node(&issuer.ed_jwks(), 64 << 20).await;
    let cache = mesh.cache(Namespace::new("permissions").l2(false)).unwrap();
    for key in keys {
        assert_eq!(key.len(), 64);
        // `insert` would invalidate the key first, and with it all keys that share its invalidation version.
        let value = format!("value of {key}");
        let load = || async { Ok::<_, ()>(value) };
        cache.get_or_load(key, load).await.unwrap();
    }
    cache
}

fn verify_hit(verifier: &Verifier, token: &str) {
    let result = verifier
        .try_hit(black_box(token))
        .expect("the entry is in memory")
        .expect("the token is valid");
    black_box(result);
}

fn cache_hit(cache: &Cache<String>, key: &str) {
    let get = std::pin::pin!(cache.get(black_box(key)));
    let Poll::Ready(Some(value)) = get.poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("the entry is in memory");
    };
    black_box(value);
}

fn figures(quick: bool) -> Vec<Figure> {
    let rounds = if quick { 300 } else { 3_000 };
    let duration = Duration::from_millis(if quick { 200 } else { 2_000 });
    let runtime = runtime(0);
    let issuer = Issuer::quick();
    let tokens: Vec<String> = (0..KEYS).map(|n| issuer.ed25519(n)).collect();
    let spacious = runtime.block_on(verifier(&issuer, &tokens, 1 << 30));
    // Verdicts take a little more than half of the memory, so that mini-moka records hits.
    let crowded = runtime.block_on(verifier(&issuer, &tokens, KEYS as u64 * 3_000));
    let cached_tokens: Vec<&String> = tokens.iter().filter(|token| crowded.try_hit(token).is_some()).collect();
    assert!(
        cached_tokens.len() > KEYS / 2,
        "only {} verdicts are in memory",
        cached_tokens.len()
    );
    let keys = keys(KEYS);
    let cache = runtime.block_on(cache(&issuer, &keys));
    let clock = SystemClock;
    let verdict = spacious.try_hit(&tokens[0]).unwrap().unwrap().verdict;

    let mut rng = Rng::new(1, &[]);
    let mut times: [Vec<f64>; 5] = Default::default();
    for round in 0..rounds + rounds / 10 {
        let indexes: Vec<usize> = (0..BATCH_SIZE).map(|_| rng.below(KEYS)).collect();
        let token_batch: Vec<String> = indexes.iter().map(|n| tokens[*n].clone()).collect();
        let cached_batch: Vec<String> = indexes
            .iter()
            .map(|n| cached_tokens[*n % cached_tokens.len()].clone())
            .collect();
        let key_batch: Vec<String> = indexes.iter().map(|n| keys[*n].clone()).collect();
        let measured = [
            per_item(&token_batch, |token| verify_hit(&spacious, token)),
            per_item(&cached_batch, |token| verify_hit(&crowded, token)),
            per_item(&key_batch, |key| cache_hit(&cache, key)),
            per_item(&indexes, |_| {
                black_box(clock.now());
            }),
            per_item(&indexes, |_| {
                black_box(Arc::clone(black_box(&verdict)));
            }),
        ];
        if round >= rounds / 10 {
            for (times, time) in times.iter_mut().zip(measured) {
                times.push(time);
            }
        }
    }
    let [hit, full, cached, now, count] = times.map(|times| median(&times));
    let alone = throughput(&cache, &keys, 1, duration);
    let both = throughput(&cache, &keys, 2, duration);
    vec![
        Figure::new("hit of a verdict, 1,000 tokens", hit, "ns"),
        Figure::new("the same with memory more than half full", full, "ns").beside("with free memory", hit),
        Figure::new("hit of the generic cache, 1,000 keys of 64 characters", cached, "ns"),
        Figure::new("part of each hit: both clocks", now, "ns"),
        Figure::new(
            "part of each hit: clone and drop of the returned Arc, 1 thread",
            count,
            "ns",
        ),
        Figure::new("hits of the generic cache, 2 threads in total", both, "hits/s").beside("1 thread", alone),
    ]
}

fn throughput(cache: &Cache<String>, keys: &[String], threads: usize, time: Duration) -> f64 {
    let begin = Barrier::new(threads);
    std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads)
            .map(|thread| {
                let begin = &begin;
                scope.spawn(move || {
                    let mut rng = Rng::new(thread as u64 + 1, &[]);
                    let mut hits = 0_u64;
                    begin.wait();
                    let from = Instant::now();
                    while from.elapsed() < time {
                        for _ in 0..BATCH_SIZE {
                            cache_hit(cache, &keys[rng.below(keys.len())]);
                        }
                        hits += BATCH_SIZE as u64;
                    }
                    hits as f64 / from.elapsed().as_secs_f64()
                })
            })
            .collect();
        running
            .into_iter()
            .map(|thread| thread.join().expect("the thread finishes"))
            .sum()
    })
}
