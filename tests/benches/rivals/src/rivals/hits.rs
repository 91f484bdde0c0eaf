//! Compares the repeated verification of a token. Crates without a cache check the signature again.

use std::hint::black_box;

use authmesh_test_support::bench::issuer::{Issuer, TOKEN_BYTES, node};
use authmesh_test_support::bench::{Figure, runtime};
use authmesh_test_support::rng::Rng;

use crate::RunSize;
use crate::verifiers::{
    Checker, HandWrittenCache, Moka, Quick, QuickByToken, Store, guarded, hit, hit_by_future, jwt_authorizer,
    measure_batch, ready,
};
use crate::workers::{BATCH, Batch, Candidate, Stopwatch, figures, take_turns};

/// Number of tokens in the small working set.
const HOT: usize = 1_000;
/// Signature checks per batch.
const CHECKS: usize = 8;

const OURS: &str = "authmesh, try_hit";
const ASYNC: &str = "authmesh, verify().await";
const MOKA: &str = "moka by SHA-256, by hand";
const QUICK: &str = "quick_cache by SHA-256, by hand";
const BY_TOKEN: &str = "quick_cache by token, by hand";
const CHECK: &str = "jsonwebtoken, RS256";
const AUTHORIZER: &str = "jwt-authorizer, RS256";
const TOWER: &str = "tower-oauth2-resource-server, RS256";

/// Copies random tokens of a set, so that they are in the processor's cache, like tokens from a socket.
fn sample_tokens(set: &[String], count: usize, rng: &mut Rng) -> Vec<Vec<u8>> {
    (0..count)
        .map(|_| {
            let mut token = Vec::with_capacity(TOKEN_BYTES + 1);
            token.extend_from_slice(set[rng.below(set.len())].as_bytes());
            token
        })
        .collect()
}

/// A candidate that calls `work` for random tokens.
fn candidate<'a>(
    name: &'static str,
    set: &'a [String],
    count: usize,
    work: impl Fn(&[u8]) + Sync + 'a,
) -> Candidate<'a> {
    Candidate::new(name, move |rng| {
        let tokens = sample_tokens(set, count, rng);
        let begin = Stopwatch::start();
        tokens.iter().for_each(|token| work(token));
        Batch {
            operations: count,
            spent: begin.elapsed(),
        }
    })
}

pub(crate) fn measure(run_size: &RunSize) -> Vec<Figure> {
    let issuer = Issuer::new();
    let keys = issuer.jwks();
    let hot: Vec<String> = (0..HOT).map(|n| issuer.rs256(n)).collect();
    let many: Vec<String> = (0..run_size.tokens).map(|n| issuer.ed25519(n)).collect();

    // On a single thread, the tasks of the node do not run during the measurements. Hits do not need them.
    let runtime = runtime(0);
    let capacity = (run_size.tokens + HOT) * 2;
    let (mesh, authorizer, service) = runtime.block_on(async {
        (
            node(&keys, 4 << 30).await,
            jwt_authorizer(&keys).await,
            guarded(&keys).await,
        )
    });
    let verifier = mesh.verifier();
    let moka = HandWrittenCache::new(Moka::new(capacity as u64), &keys);
    let quick = HandWrittenCache::new(Quick::new(capacity), &keys);
    let by_token = HandWrittenCache::new(QuickByToken::new(capacity), &keys);
    let checker = Checker::new(&keys);
    runtime.block_on(async {
        for token in many.iter().chain(&hot) {
            verifier.verify(token).await.expect("the token is valid");
        }
    });
    std::thread::scope(|scope| {
        scope.spawn(|| fill(&moka, many.iter().chain(&hot)));
        scope.spawn(|| fill(&quick, many.iter().chain(&hot)));
        fill(&by_token, many.iter().chain(&hot));
    });

    let [mut candidates, caches_of_many] = [&hot, &many].map(|set| {
        vec![
            candidate(OURS, set, BATCH, |token| hit(&verifier, token)),
            candidate(ASYNC, set, BATCH, |token| hit_by_future(&verifier, token)),
            candidate(BY_TOKEN, set, BATCH, |token| drop(black_box(by_token.verify(token)))),
            candidate(QUICK, set, BATCH, |token| drop(black_box(quick.verify(token)))),
            candidate(MOKA, set, BATCH, |token| drop(black_box(moka.verify(token)))),
        ]
    });
    // The size of the working set does not matter for signature checks.
    candidates.extend([
        candidate(CHECK, &hot, CHECKS, |token| drop(black_box(checker.check(token)))),
        candidate(AUTHORIZER, &hot, CHECKS, |token| {
            let token = std::str::from_utf8(token).expect("a token is text");
            black_box(ready(authorizer.check_auth(token)).expect("the token is valid"));
        }),
        Candidate::new(TOWER, |rng| {
            let tokens = sample_tokens(&hot, CHECKS, rng);
            Batch {
                operations: CHECKS,
                spent: measure_batch(&service, &tokens),
            }
        }),
    ]);
    let rivals = [BY_TOKEN, QUICK, MOKA, CHECK, AUTHORIZER, TOWER];
    let rates = take_turns(&candidates, run_size.cycles, run_size.slice, runtime.handle());
    let mut all = figures("Hit, 1,000 hot tokens", &rates, &rivals);

    let rates = take_turns(&caches_of_many, run_size.cycles, run_size.slice, runtime.handle());
    all.extend(figures("Hit, uniform over 200,000 tokens", &rates, &rivals));
    all
}

fn fill<'a, S: Store>(cache: &HandWrittenCache<S>, tokens: impl Iterator<Item = &'a String>) {
    tokens.for_each(|token| drop(cache.verify(token.as_bytes())));
}
