//! Compares the repeated verification of a token. Crates without a cache check the signature again.

use std::hint::black_box;
use std::time::Instant;

use authmesh_tests::bench::issuer::{Issuer, TOKEN_BYTES, node};
use authmesh_tests::bench::{Figure, Scatter, runtime};

use crate::Effort;
use crate::verifiers::{
    ByHand, Checker, Moka, Quick, Store, guarded, hit, hit_by_future, jwt_authorizer, ready, through,
};
use crate::workers::{BATCH, Batch, Begin, Turn, figures, take_turns};

/// Number of tokens in the small working set.
const HOT: usize = 1_000;
/// Signature checks per batch.
const CHECKS: usize = 8;

const OURS: &str = "authmesh, try_hit";
const ASYNC: &str = "authmesh, verify().await";
const MOKA: &str = "moka by SHA-256, by hand";
const QUICK: &str = "quick_cache by SHA-256, by hand";
const CHECK: &str = "jsonwebtoken, RS256";
const AUTHORIZER: &str = "jwt-authorizer, RS256";
const TOWER: &str = "tower-oauth2-resource-server, RS256";

/// Copies random tokens of a set, so that they are in the processor's cache, like tokens from a socket.
fn some(set: &[String], count: usize, rng: &mut Scatter) -> Vec<Vec<u8>> {
    (0..count)
        .map(|_| {
            let mut token = Vec::with_capacity(TOKEN_BYTES + 1);
            token.extend_from_slice(set[rng.below(set.len())].as_bytes());
            token
        })
        .collect()
}

/// A turn that calls `work` for random tokens.
fn each<'a>(name: &'static str, set: &'a [String], count: usize, work: impl Fn(&[u8]) + Sync + 'a) -> Turn<'a> {
    Turn::new(name, move |rng| {
        let tokens = some(set, count, rng);
        let begin = Begin::now();
        tokens.iter().for_each(|token| work(token));
        Batch {
            operations: count,
            spent: begin.elapsed(),
        }
    })
}

pub(crate) fn measure(effort: &Effort) -> Vec<Figure> {
    let issuer = Issuer::new();
    let keys = issuer.jwks();
    let hot: Vec<String> = (0..HOT).map(|n| issuer.rs256(n)).collect();
    let many: Vec<String> = (0..effort.tokens).map(|n| issuer.ed25519(n)).collect();

    // On a single thread, the tasks of the node do not run during the measurements. Hits do not need them.
    let runtime = runtime(0);
    let capacity = (effort.tokens + HOT) * 2;
    let (mesh, authorizer, service) = runtime.block_on(async {
        (
            node(&keys, 4 << 30).await,
            jwt_authorizer(&keys).await,
            guarded(&keys).await,
        )
    });
    let verifier = mesh.verifier();
    let moka = ByHand::new(Moka::new(capacity as u64), &keys);
    let quick = ByHand::new(Quick::new(capacity), &keys);
    let checker = Checker::new(&keys);
    runtime.block_on(async {
        for token in many.iter().chain(&hot) {
            verifier.verify(token).await.expect("the token is valid");
        }
    });
    fill(&moka, &quick, many.iter().chain(&hot));

    let turns = [
        each(OURS, &hot, BATCH, |token| hit(&verifier, token)),
        each(ASYNC, &hot, BATCH, |token| hit_by_future(&verifier, token)),
        each(QUICK, &hot, BATCH, |token| drop(black_box(quick.verify(token)))),
        each(MOKA, &hot, BATCH, |token| drop(black_box(moka.verify(token)))),
        each(CHECK, &hot, CHECKS, |token| drop(black_box(checker.check(token)))),
        each(AUTHORIZER, &hot, CHECKS, |token| {
            let token = std::str::from_utf8(token).expect("a token is text");
            black_box(ready(authorizer.check_auth(token)).expect("the token is valid"));
        }),
        Turn::new(TOWER, |rng| {
            let tokens = some(&hot, CHECKS, rng);
            Batch {
                operations: CHECKS,
                spent: through(&service, &tokens),
            }
        }),
    ];
    let rivals = [QUICK, MOKA, CHECK, AUTHORIZER, TOWER];
    let rates = take_turns(&turns, effort.cycles, effort.slice, runtime.handle());
    let mut all = figures("Hit, 1,000 hot tokens", &rates, &rivals);

    let turns = [
        each(OURS, &many, BATCH, |token| hit(&verifier, token)),
        each(QUICK, &many, BATCH, |token| drop(black_box(quick.verify(token)))),
        each(MOKA, &many, BATCH, |token| drop(black_box(moka.verify(token)))),
        // The size of the working set does not matter for signature checks.
        each(CHECK, &hot, CHECKS, |token| drop(black_box(checker.check(token)))),
    ];
    let rates = take_turns(&turns, effort.cycles, effort.slice, runtime.handle());
    all.extend(figures("Hit, uniform over 200,000 tokens", &rates, &rivals));
    all
}

/// Fills both caches in parallel, which needs a signature check for each of 200,000 tokens.
fn fill<'a>(moka: &ByHand<Moka>, quick: &ByHand<Quick>, tokens: impl Iterator<Item = &'a String> + Clone + Send) {
    fn every<'a, S: Store>(cache: &ByHand<S>, tokens: impl Iterator<Item = &'a String>) {
        tokens.for_each(|token| drop(cache.verify(token.as_bytes())));
    }
    let begin = Instant::now();
    std::thread::scope(|scope| {
        let also = tokens.clone();
        scope.spawn(move || every(moka, also));
        every(quick, tokens);
    });
    println!(
        "rivals: filled the other caches in {:.0} s",
        begin.elapsed().as_secs_f64()
    );
}
