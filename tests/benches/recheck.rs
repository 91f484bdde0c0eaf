//! Measures what rechecks cost: calls to the provider, the time of a hit, and memory while the provider is overloaded.
//!
//! ```text
//! cargo bench -p authmesh-benches --bench recheck -- [--json FILE] [--quick] [--part calls|hit|overload]
//! ```
//!
//! The parts `calls` and `overload` run whole nodes with an in-process L2 in virtual time, so their figures are the
//! same on every machine. In `hit`, batches with and without rechecks alternate.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::hint::black_box;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_core::memory::{Cluster, Limits};
use authmesh_core::ports::{BoxFuture, TokenSource, TokenState, UpstreamError};
use authmesh_core::{AuthMesh, KeyRing, UpstreamRules, Verifier};
use authmesh_test_support::bench::issuer::{ISSUER, Issuer, builder};
use authmesh_test_support::bench::{self, Figure, median, per_item, runtime};
use authmesh_test_support::process::memory_kib;
use authmesh_test_support::rng::Rng;
use authmesh_testkit::TestClock;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const LIFETIME: Duration = Duration::from_secs(30);
const LATENCY: Duration = Duration::from_millis(100);
const BUSY_TOKENS: usize = 1_000;
/// Requests are sent in batches, at this interval.
const STEP: Duration = Duration::from_millis(100);

fn main() -> ExitCode {
    bench::run("recheck", |options| {
        let issuer = Issuer::quick();
        let lifetimes = if options.quick { 4 } else { 20 };
        let mut figures = Vec::new();
        if options.wants("hit") {
            figures.push(hit(&issuer, if options.quick { 300 } else { 3_000 }));
        }
        if options.wants("calls") {
            figures.extend(in_virtual_time(calls(&issuer, lifetimes)));
        }
        if options.wants("overload") {
            let tokens = if options.quick { 10_000 } else { 100_000 };
            figures.extend(in_virtual_time(overload(&issuer, tokens, lifetimes)));
        }
        figures
    })
}

fn in_virtual_time<T>(work: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().start_paused(true).build().unwrap().block_on(work)
}

/// Reports every token as active. Calls beyond its capacity wait.
#[derive(Debug)]
struct Provider {
    workers: Semaphore,
    responses: AtomicU64,
}

impl Provider {
    fn new(calls_per_second: u32) -> Arc<Self> {
        Arc::new(Self {
            workers: Semaphore::new((LATENCY * calls_per_second).as_secs() as usize),
            responses: AtomicU64::new(0),
        })
    }

    fn responses(&self) -> f64 {
        self.responses.load(Ordering::Relaxed) as f64
    }
}

impl TokenSource for Provider {
    fn ask<'a>(&'a self, _token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        Box::pin(async move {
            let _worker = self.workers.acquire().await;
            sleep(LATENCY).await;
            self.responses.fetch_add(1, Ordering::Relaxed);
            Ok(TokenState::Active(Box::default()))
        })
    }

    fn identity(&self) -> String {
        "introspection as orders-api".into()
    }
}

/// Starts the nodes of a cluster whose clock follows the virtual time.
async fn cluster(issuer: &Issuer, provider: &Arc<Provider>, count: usize) -> Vec<AuthMesh> {
    let clock = Arc::new(TestClock::at(authmesh_test_support::now()));
    let cluster = Cluster::with(Limits::default(), Arc::clone(&clock) as _);
    let mut nodes = Vec::new();
    for n in 0..count {
        let node = builder(&issuer.ed_jwks().to_string())
            .name(format!("node-{n}"))
            .key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap())
            .clock(Arc::clone(&clock) as _)
            .join(Arc::new(cluster.clone()))
            .verdict_bytes(256 << 20)
            .recheck(
                ISSUER,
                Arc::clone(provider) as _,
                UpstreamRules::recheck_every(LIFETIME),
            );
        nodes.push(node.start().await.unwrap());
    }
    nodes
}

/// The results of requests.
#[derive(Debug, Default)]
struct RequestCounts {
    failed: u64,
    waited: u64,
}

/// Sends `per_step` requests in each step for `time`, each with a random token to a random node.
async fn load(nodes: &[AuthMesh], tokens: &[Arc<str>], per_step: usize, time: Duration) -> RequestCounts {
    let verifiers: Vec<Verifier> = nodes.iter().map(AuthMesh::verifier).collect();
    let began = Instant::now();
    let mut requests = JoinSet::new();
    let mut counts = RequestCounts::default();
    let mut rng = Rng::new(time.as_secs() | 1, &[]);
    let mut count = |(is_ok, wait): (bool, Duration)| {
        counts.failed += u64::from(!is_ok);
        counts.waited += u64::from(!wait.is_zero());
    };
    while began.elapsed() < time {
        for _ in 0..per_step {
            let verifier = &verifiers[rng.below(nodes.len())];
            let token = &tokens[rng.below(tokens.len())];
            if let Some(result) = verifier.try_hit(token.as_bytes()) {
                count((result.is_ok(), Duration::ZERO));
                continue;
            }
            let verifier = verifier.clone();
            let token = Arc::clone(token);
            requests.spawn(async move {
                let began = Instant::now();
                (verifier.verify(token.as_bytes()).await.is_ok(), began.elapsed())
            });
        }
        sleep(STEP).await;
        while let Some(result) = requests.try_join_next() {
            count(result.unwrap());
        }
    }
    requests.join_all().await.into_iter().for_each(count);
    counts
}

fn tokens(issuer: &Issuer, count: usize) -> Vec<Arc<str>> {
    (0..count).map(|n| issuer.ed25519(n).into()).collect()
}

/// Eight nodes share tokens that get 8 requests per second each.
async fn calls(issuer: &Issuer, lifetimes: u32) -> Vec<Figure> {
    let tokens = tokens(issuer, BUSY_TOKENS);
    let provider = Provider::new(5_000);
    let nodes = cluster(issuer, &provider, 8).await;
    let counts = load(&nodes, &tokens, BUSY_TOKENS * 8 / 10, LIFETIME * lifetimes).await;
    let calls = provider.responses() / f64::from(lifetimes) / BUSY_TOKENS as f64;
    vec![
        Figure::new("recheck.calls", calls, "calls per token and lifetime").at_most(1.3),
        Figure::new("recheck.waits", counts.waited as f64, "requests").at_most(0.0),
        Figure::new("recheck.failures", counts.failed as f64, "requests").at_most(0.0),
    ]
}

/// Two nodes share tokens that get a request every 20 s each, and the provider answers only 50 calls per second.
async fn overload(issuer: &Issuer, count: usize, lifetimes: u32) -> Vec<Figure> {
    let tokens = tokens(issuer, count);
    let provider = Provider::new(50);
    let nodes = cluster(issuer, &provider, 2).await;
    let half = LIFETIME * lifetimes / 2;
    let first = load(&nodes, &tokens, count / 200, half).await;
    let memory_before = resident_mib();
    let second = load(&nodes, &tokens, count / 200, half + STEP).await;
    let lags = nodes.iter().map(|node| node.health().rechecks[0].lag_seconds);
    let rate = provider.responses() / (2 * half).as_secs_f64();
    vec![
        Figure::new(
            "recheck.overload.failures",
            (first.failed + second.failed) as f64,
            "requests",
        )
        .at_most(0.0),
        Figure::new("recheck.overload.responses", rate, "per second"),
        Figure::new("recheck.overload.lag", lags.max().unwrap() as f64, "s").at_least(1.0),
        Figure::new("recheck.overload.memory", resident_mib(), "MiB")
            .beside("after half the time", memory_before)
            .at_most_times(1.1),
    ]
}

fn resident_mib() -> f64 {
    memory_kib(std::process::id(), "VmRSS") as f64 / 1024.0
}

fn hit(issuer: &Issuer, rounds: usize) -> Figure {
    let tokens = tokens(issuer, BUSY_TOKENS);
    let runtime = runtime(1);
    let verifiers = [false, true].map(|has_rechecks| {
        runtime.block_on(async {
            let mut node = builder(&issuer.ed_jwks().to_string());
            if has_rechecks {
                // Long enough that no recheck becomes due during the measurement.
                let rules = UpstreamRules::recheck_every(Duration::from_secs(300));
                node = node.recheck(ISSUER, Provider::new(50), rules);
            }
            let mesh = node.start().await.unwrap();
            for token in &tokens {
                mesh.verifier().verify(token.as_bytes()).await.unwrap();
            }
            (mesh.verifier(), mesh)
        })
    });
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..rounds {
        for ((verifier, _), times) in verifiers.iter().zip(&mut times) {
            times.push(per_item(&tokens, |token| {
                black_box(verifier.try_hit(black_box(token.as_bytes())).unwrap().unwrap());
            }));
        }
    }
    Figure::new("recheck.hit", median(&times[1]), "ns")
        .beside("a hit without rechecks", median(&times[0]))
        .at_most_times(1.1)
}
