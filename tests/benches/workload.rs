//! Measures the hit rate under a realistic load in virtual time, with Zipf-distributed users, sessions, and verdicts
//! that are valid for 5 minutes.
//!
//! ```text
//! cargo bench -p authmesh-benches --bench workload -- [--json FILE] [--quick]
//! ```
//!
//! Four nodes share an L2, and a load balancer sends each call to a random one. Tokens are opaque, so without a cache,
//! every call would need introspection (RFC 7662). Virtual time stands still while tasks run, so the figures are the
//! same on every machine.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::HashMap;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_core::memory::{Cluster, Limits};
use authmesh_core::ports::{ActiveToken, BoxFuture, Clock, TokenSource, TokenState, UpstreamError};
use authmesh_core::proto::time::{Moment, Now};
use authmesh_core::{AuthMesh, KeyRing, Level, UpstreamRules};
use authmesh_test_support::bench::{self, Figure};
use authmesh_test_support::rng::{Rng, Zipf};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const ISSUER: &str = "https://login.example.com";
const START: u64 = 1_800_000_000;
const NODES: usize = 4;
/// Number of users. Their activity follows Zipf's law with exponent 1.
const USERS: usize = 20_000;
/// Mean time between the starts of two sessions of any users, in seconds.
const MEAN_SESSION_GAP_SECS: f64 = 2.0;
const MEAN_SESSION_SECS: f64 = 600.0;
const MEAN_PAGE_SECS: f64 = 20.0;
const CALLS_PER_PAGE: usize = 5;
/// Lifetime of tokens in seconds. Returning users send the same token until it expires.
const TOKEN_LIFETIME_SECS: u64 = 3_600;
const PROVIDER_LATENCY: Duration = Duration::from_millis(40);
/// Users with at least this number of calls are active.
const MIN_ACTIVE_CALLS: u64 = 20;

fn main() -> ExitCode {
    bench::run("workload", |options| {
        let minutes = if options.quick { 5 } else { 60 };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(measure(Duration::from_secs(minutes * 60)))
    })
}

/// Derives both clocks from the virtual time of the runtime.
#[derive(Debug)]
struct RuntimeClock(Instant);

impl Clock for RuntimeClock {
    fn now(&self) -> Now {
        let since = self.0.elapsed();
        Now {
            boot: Moment::ORIGIN.plus(Duration::from_secs(5_000) + since),
            wall: START + since.as_secs(),
        }
    }
}

/// A provider that accepts every token and counts the requests. A token consists of the user and the time of issue.
#[derive(Debug, Default)]
struct Provider(AtomicU64);

impl TokenSource for Provider {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        Box::pin(async move {
            self.0.fetch_add(1, Ordering::Relaxed);
            sleep(PROVIDER_LATENCY).await;
            let (user, issued_at) = token.split_once('@').expect("a token of this benchmark");
            let issued_at: u64 = issued_at.parse().expect("a time");
            Ok(TokenState::Active(Box::new(ActiveToken {
                subject: Some(user.to_owned()),
                audiences: Some(vec!["orders-api".to_owned()]),
                issued_at: Some(issued_at),
                expires_at: Some(issued_at + TOKEN_LIFETIME_SECS),
                claims: format!(r#"{{"active":true,"sub":"{user}"}}"#).into_bytes(),
                ..ActiveToken::default()
            })))
        })
    }

    fn identity(&self) -> String {
        "introspection as orders-api".into()
    }
}

/// The calls of a user.
#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    calls: u64,
    l1: u64,
    l2: u64,
}

#[derive(Default)]
struct Users {
    /// The time of issue of each user's token.
    tokens: HashMap<usize, u64>,
    counts: HashMap<usize, Counts>,
}

async fn measure(time: Duration) -> Vec<Figure> {
    let clock = Arc::new(RuntimeClock(Instant::now()));
    let cluster = Cluster::with(Limits::default(), Arc::clone(&clock) as _);
    let provider = Arc::new(Provider::default());
    let mut nodes = Vec::new();
    for n in 0..NODES {
        let mesh = AuthMesh::builder()
            .name(format!("node-{n}"))
            .key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap())
            .clock(Arc::clone(&clock) as _)
            .join(Arc::new(cluster.clone()))
            .upstream(
                ISSUER,
                Arc::clone(&provider) as _,
                UpstreamRules::for_audiences(["orders-api"]),
            );
        nodes.push(mesh.start().await.unwrap());
    }
    let nodes: Arc<[AuthMesh]> = nodes.into();
    let users = Arc::new(Mutex::new(Users::default()));

    let popular = Zipf::over(USERS);
    let mut rng = Rng::new(20, &[]);
    let begin = Instant::now();
    let mut sessions = JoinSet::new();
    while begin.elapsed() < time {
        sleep(exponential(&mut rng, MEAN_SESSION_GAP_SECS)).await;
        let user = popular.pick(&mut rng);
        let nodes = Arc::clone(&nodes);
        let users = Arc::clone(&users);
        let clock = Arc::clone(&clock);
        sessions.spawn(session(user, nodes, users, clock, Rng::new(rng.next_u64(), &[])));
        while sessions.try_join_next().is_some() {}
    }
    sessions.abort_all();

    let users = users.lock().unwrap();
    let sum = |of: fn(&Counts) -> u64, min_calls: u64| {
        let counts = users.counts.values().filter(|counts| counts.calls >= min_calls);
        counts.map(of).sum::<u64>() as f64
    };
    let calls = sum(|counts| counts.calls, 0);
    let requests = provider.0.load(Ordering::Relaxed) as f64;
    let active = sum(|counts| counts.calls, MIN_ACTIVE_CALLS);
    let memory = 100.0 * sum(|counts| counts.l1, MIN_ACTIVE_CALLS) / active;
    let any = 100.0 * sum(|counts| counts.l1 + counts.l2, MIN_ACTIVE_CALLS) / active;
    vec![
        Figure::new("workload: calls per hour", calls, ""),
        Figure::new("workload: share of calls by active users", 100.0 * active / calls, "%"),
        Figure::new("workload: calls by active users, answered from memory", memory, "%").at_least(90.0),
        Figure::new("workload: calls by active users, answered from memory or L2", any, "%").at_least(90.0),
        Figure::new("workload: calls to the provider", requests, "calls")
            .faster_than("without a cache", calls)
            .at_least_times(10.0),
    ]
}

/// Simulates a session: pages, each with several calls to random nodes.
async fn session(
    user: usize,
    nodes: Arc<[AuthMesh]>,
    users: Arc<Mutex<Users>>,
    clock: Arc<RuntimeClock>,
    mut rng: Rng,
) {
    let end = Instant::now() + exponential(&mut rng, MEAN_SESSION_SECS);
    while Instant::now() < end {
        let issued_at = {
            let mut users = users.lock().unwrap();
            let now = clock.now().wall;
            let token = users.tokens.entry(user).or_insert(now);
            // Clients renew their token before it expires.
            if now + 60 > *token + TOKEN_LIFETIME_SECS {
                *token = now;
            }
            *token
        };
        let token = format!("user-{user}@{issued_at}");
        for _ in 0..CALLS_PER_PAGE {
            let result = nodes[rng.below(NODES)].verifier().verify_detailed(&token).await;
            let level = result.expect("the token is valid").level;
            let mut users = users.lock().unwrap();
            let counts = users.counts.entry(user).or_default();
            counts.calls += 1;
            match level {
                Level::L1 => counts.l1 += 1,
                Level::L2 => counts.l2 += 1,
                _ => {}
            }
        }
        sleep(exponential(&mut rng, MEAN_PAGE_SECS)).await;
    }
}

/// Returns an exponentially distributed time with this mean in seconds.
fn exponential(rng: &mut Rng, mean: f64) -> Duration {
    Duration::from_secs_f64(-mean * (1.0 - rng.sample()).ln())
}
