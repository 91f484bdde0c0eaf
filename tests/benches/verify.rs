//! Compares cache hits with signature checks of the same tokens.
//!
//! ```text
//! cargo bench -p authmesh-benches --bench verify -- [--json FILE] [--quick]
//! ```
//!
//! Batches of both alternate, so that changes of the machine's speed affect both. Figures are medians of the batches.
//! Each batch first copies its tokens into a small buffer, because tokens from a socket are also in the processor's
//! cache. Entries and verdicts are in it as far as the working set allows.
//!
//! The tokens of the large working set are signed with Ed25519, because 200,000 RSA signatures take minutes. This does
//! not matter for hits, which never check signatures, and the tokens have the same length. The reference is always
//! RS256.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::hint::black_box;
use std::process::ExitCode;
use std::sync::Barrier;
use std::time::{Duration, Instant};

use authmesh_core::{Outcome, Verifier};
use authmesh_test_support::bench::issuer::{AUDIENCE, ISSUER, Issuer, TOKEN_BYTES, node};
use authmesh_test_support::bench::{self, Figure, median, per_item, runtime};
use authmesh_test_support::rng::Rng;
use aws_lc_rs::digest::{SHA256, digest};
use highway::{HighwayHash as _, HighwayHasher, Key};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde::Deserialize;

/// Number of tokens in the small working set.
const HOT_TOKENS: usize = 1_000;
/// Hits per timed batch. Their tokens fit into the processor's cache with everything else.
const BATCH_SIZE: usize = 64;
/// Signature checks per timed batch.
const CHECKS_PER_BATCH: usize = 8;

/// The amount of work.
struct RunSize {
    /// Number of tokens in the large working set.
    cached: usize,
    /// Number of batches per figure.
    rounds: usize,
    /// Duration of the measurement with two threads.
    parallel: Duration,
}

const FULL: RunSize = RunSize {
    cached: 200_000,
    rounds: 3_000,
    parallel: Duration::from_secs(3),
};
const QUICK: RunSize = RunSize {
    cached: 20_000,
    rounds: 300,
    parallel: Duration::from_millis(300),
};

fn main() -> ExitCode {
    bench::run("verify", |options| measure(if options.quick { &QUICK } else { &FULL }))
}

fn measure(run_size: &RunSize) -> Vec<Figure> {
    let issuer = Issuer::new();
    let hot: Vec<String> = (0..HOT_TOKENS).map(|n| issuer.rs256(n)).collect();
    let many: Vec<String> = (0..run_size.cached).map(|n| issuer.ed25519(n)).collect();

    // On a single thread, the tasks of the node do not run during the measurements. Hits do not need them.
    let runtime = runtime(0);
    let verifier = runtime.block_on(async {
        let verifier = node(&issuer.jwks(), 2 << 30).await.verifier();
        for token in many.iter().chain(&hot) {
            verifier.verify(token).await.unwrap();
        }
        verifier
    });

    let mut figures = hits(&verifier, &issuer, &hot, &many, run_size);
    figures.extend(parallel(&verifier, &hot, run_size));
    figures.extend(digests(&hot[0], run_size));
    figures
}

/// A reused buffer for tokens, which stays in the processor's cache.
struct TokenBuffer(Vec<Vec<u8>>);

impl TokenBuffer {
    fn new() -> Self {
        Self((0..BATCH_SIZE).map(|_| Vec::with_capacity(TOKEN_BYTES + 1)).collect())
    }

    fn load<'a>(&mut self, tokens: impl Iterator<Item = &'a String>) -> &[Vec<u8>] {
        let mut count = 0;
        for (place, token) in self.0.iter_mut().zip(tokens) {
            place.clear();
            place.extend_from_slice(token.as_bytes());
            count += 1;
        }
        &self.0[..count]
    }
}

fn hit(verifier: &Verifier, token: &[u8]) {
    let result = verifier
        .try_hit(black_box(token))
        .expect("the verdict is in memory")
        .expect("the token is valid");
    debug_assert_eq!(result.outcome, Outcome::Hit);
    black_box(result);
}

/// The claims that the reference decodes. Fewer claims would not make it noticeably faster.
#[derive(Deserialize)]
struct Claims {
    #[allow(dead_code)]
    sub: String,
}

fn hits(verifier: &Verifier, issuer: &Issuer, hot: &[String], many: &[String], run_size: &RunSize) -> Vec<Figure> {
    let jwk = issuer.rsa_jwk();
    let member = |name: &str| jwk[name].as_str().expect("a member of an RSA key").to_owned();
    let key = DecodingKey::from_rsa_components(&member("n"), &member("e")).expect("an RSA key");
    let mut validation = Validation::new(Algorithm::RS256);
    validation.set_audience(&[AUDIENCE]);
    validation.set_issuer(&[ISSUER]);
    let check = |token: &Vec<u8>| {
        let data = jsonwebtoken::decode::<Claims>(black_box(token), &key, &validation).expect("the token is valid");
        black_box(data.claims);
    };

    let mut buffer = TokenBuffer::new();
    let mut rng = Rng::new(1, &[]);
    let mut hot_times = Vec::new();
    let mut many_times = Vec::new();
    let mut check_times = Vec::new();
    // The first rounds do not count. They warm up the processor and finish the cache's maintenance after it was filled.
    for round in 0..run_size.rounds + run_size.rounds / 10 {
        let mut from = |set: &[String], count: usize| (0..count).map(|_| rng.below(set.len())).collect::<Vec<_>>();
        let some_hot = from(hot, BATCH_SIZE);
        let some = from(many, BATCH_SIZE);
        let few = from(hot, CHECKS_PER_BATCH);
        let hot_time = per_item(buffer.load(some_hot.iter().map(|n| &hot[*n])), |token| {
            hit(verifier, token)
        });
        let check_time = per_item(buffer.load(few.iter().map(|n| &hot[*n])), check);
        let many_time = per_item(buffer.load(some.iter().map(|n| &many[*n])), |token| {
            hit(verifier, token)
        });
        if round >= run_size.rounds / 10 {
            hot_times.push(hot_time);
            many_times.push(many_time);
            check_times.push(check_time);
        }
    }
    let reference = median(&check_times);
    const CHECK: &str = "RS256 by jsonwebtoken on aws-lc-rs";
    let hot = format!("hit, {HOT_TOKENS} hot tokens of {TOKEN_BYTES} bytes");
    let uniform = format!("hit, random among {} tokens", many.len());
    vec![
        Figure::new(hot, median(&hot_times), "ns")
            .faster_than(CHECK, reference)
            .at_least_times(80.0),
        Figure::new(uniform, median(&many_times), "ns")
            .faster_than(CHECK, reference)
            .at_least_times(15.0),
    ]
}

/// Compares the hits of two threads with one.
fn parallel(verifier: &Verifier, hot: &[String], run_size: &RunSize) -> Vec<Figure> {
    let alone = throughput(verifier, hot, 1, run_size.parallel);
    let both = throughput(verifier, hot, 2, run_size.parallel);
    vec![Figure::new("hits of 2 threads in total", both, "hits/s").beside("1 thread", alone)]
}

fn throughput(verifier: &Verifier, hot: &[String], threads: usize, time: Duration) -> f64 {
    let begin = Barrier::new(threads);
    let rates = std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads)
            .map(|thread| {
                let begin = &begin;
                scope.spawn(move || {
                    let mut buffer = TokenBuffer::new();
                    let mut rng = Rng::new(thread as u64 + 1, &[]);
                    let mut hits = 0_u64;
                    let mut spent = Duration::ZERO;
                    begin.wait();
                    let end = Instant::now() + time;
                    while Instant::now() < end {
                        let some: Vec<usize> = (0..BATCH_SIZE).map(|_| rng.below(hot.len())).collect();
                        let tokens = buffer.load(some.iter().map(|n| &hot[*n]));
                        let from = Instant::now();
                        tokens.iter().for_each(|token| hit(verifier, token));
                        spent += from.elapsed();
                        hits += tokens.len() as u64;
                    }
                    hits as f64 / spent.as_secs_f64()
                })
            })
            .collect();
        running
            .into_iter()
            .map(|thread| thread.join().expect("the thread finishes"))
            .collect::<Vec<f64>>()
    });
    rates.iter().sum()
}

/// Compares the digest that identifies tokens in the cache with SHA-256.
fn digests(token: &str, run_size: &RunSize) -> Vec<Figure> {
    let keyed = HighwayHasher::new(Key([1, 2, 3, 4]));
    let tokens = vec![token.as_bytes(); BATCH_SIZE];
    let mut highway = Vec::new();
    let mut sha = Vec::new();
    for _ in 0..run_size.rounds {
        highway.push(per_item(&tokens, |token| {
            let mut hasher = keyed.clone();
            hasher.append(black_box(token));
            black_box(hasher.finalize256());
        }));
        sha.push(per_item(&tokens, |token| {
            black_box(digest(&SHA256, black_box(token)));
        }));
    }
    let name = format!("digest of {TOKEN_BYTES} bytes, keyed HighwayHash of 256 bits");
    vec![Figure::new(name, median(&highway), "ns").faster_than("SHA-256 by aws-lc-rs", median(&sha))]
}
