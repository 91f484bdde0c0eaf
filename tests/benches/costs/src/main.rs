//! Makes cache hits, so that `cargo xtask integration` can count their instructions with callgrind.
//!
//! ```text
//! hit-probe HITS
//! ```
//!
//! Callgrind counts only [`counted_hits`], because the cost of starting a node varies from run to run by as much as a
//! thousand hits.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::hint::black_box;

use authmesh_core::Verifier;
use authmesh_test_support::bench::issuer::{Issuer, node};
use authmesh_test_support::bench::runtime;

/// Enough that consecutive hits do not use the same data, but few enough to sign quickly.
const TOKENS: usize = 16;
/// Hits before the counted ones. They fill the thread cache.
const WARM_UP_HITS: usize = 1_000;

fn main() {
    let hits: usize = std::env::args()
        .nth(1)
        .and_then(|hits| hits.parse().ok())
        .expect("usage: hit-probe HITS");
    let issuer = Issuer::quick();
    let tokens: Vec<String> = (0..TOKENS).map(|n| issuer.ed25519(n)).collect();
    let runtime = runtime(0);
    let verifier = runtime.block_on(async {
        let mesh = node(&issuer.ed_jwks(), 64 << 20).await;
        for token in &tokens {
            mesh.verifier().verify(token).await.unwrap();
        }
        mesh.verifier()
    });
    make_hits(&verifier, &tokens, WARM_UP_HITS);
    counted_hits(&verifier, &tokens, hits);
    println!("{hits} hits");
}

/// `crates/xtask/src/instructions.rs` passes the name of this function to callgrind.
#[inline(never)]
fn counted_hits(verifier: &Verifier, tokens: &[String], hits: usize) {
    make_hits(verifier, tokens, hits);
}

fn make_hits(verifier: &Verifier, tokens: &[String], hits: usize) {
    for n in 0..hits {
        let answer = verifier.try_hit(black_box(&tokens[n % TOKENS]));
        black_box(answer.expect("the verdict is in memory").expect("the token is valid"));
    }
}
