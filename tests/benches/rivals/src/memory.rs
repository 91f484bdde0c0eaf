//! Measures the memory per verdict by the allocator and by the resident set of the process.
//!
//! ```text
//! authmesh-memory [--json FILE] [--quick]
//! ```
//!
//! This is a separate program, because its counting allocator would distort other measurements. It is not in the main
//! workspace because of the dependency for that allocator.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::alloc::System;
use std::process::ExitCode;
use std::time::Duration;

use authmesh_core::AuthMesh;
use authmesh_test_support::bench::issuer::{Issuer, node};
use authmesh_test_support::bench::{self, Figure, runtime};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

fn main() -> ExitCode {
    bench::run("memory", |options| {
        measure(if options.quick { 50_000 } else { 1_000_000 })
    })
}

/// Memory usage in bytes.
struct Use {
    allocated: f64,
    resident: f64,
}

impl Use {
    fn now() -> Self {
        let stats = ALLOCATOR.stats();
        // Both counters include reallocations.
        let allocated = stats.bytes_allocated as f64 - stats.bytes_deallocated as f64;
        let pages = std::fs::read_to_string("/proc/self/statm").expect("Linux");
        let pages: f64 = pages
            .split(' ')
            .nth(1)
            .and_then(|n| n.parse().ok())
            .expect("a number of pages");
        Self {
            allocated,
            resident: pages * rustix::param::page_size() as f64,
        }
    }

    fn since(&self, before: &Self, verdicts: usize) -> Self {
        Self {
            allocated: (self.allocated - before.allocated) / verdicts as f64,
            resident: (self.resident - before.resident) / verdicts as f64,
        }
    }
}

fn measure(verdicts: usize) -> Vec<Figure> {
    let issuer = Issuer::new();
    let claims = claims_of(&issuer.ed25519(0));
    let runtime = runtime(2);
    let mesh = runtime.block_on(node(&issuer.jwks(), 64 << 30));
    // Allocate one-time costs before the measurement.
    fill(&runtime, &mesh, &issuer, 0..1_000);
    let before = Use::now();
    fill(&runtime, &mesh, &issuer, 1_000..1_000 + verdicts);
    // Further requests finish pending maintenance of the cache.
    std::thread::sleep(Duration::from_secs(2));
    fill(&runtime, &mesh, &issuer, 0..1_000);
    let each = Use::now().since(&before, verdicts);
    let counts = mesh.stats().counts;
    let sample = (1_000..1_000 + verdicts).step_by(997);
    runtime.block_on(verify(&mesh, &issuer, sample));
    assert_eq!(
        mesh.stats().counts.verified,
        counts.verified,
        "some verdicts are no longer in memory"
    );
    println!("memory: {verdicts} verdicts, each of a token with {claims} bytes of claims");
    vec![
        Figure::new("a verdict in L1, allocated", each.allocated, "bytes").beside("its claims as JSON", claims),
        Figure::new(
            "a verdict in L1, allocated, without its claims",
            each.allocated - claims,
            "bytes",
        )
        .at_most(200.0),
        Figure::new("a verdict in L1, resident", each.resident, "bytes").beside("its claims as JSON", claims),
        Figure::new(
            "a verdict in L1, resident, without its claims",
            each.resident - claims,
            "bytes",
        )
        .at_most(200.0),
    ]
}

/// Verifies tokens on two threads, without storing the tokens.
fn fill(runtime: &tokio::runtime::Runtime, mesh: &AuthMesh, issuer: &Issuer, numbers: std::ops::Range<usize>) {
    let middle = numbers.start + numbers.len() / 2;
    std::thread::scope(|scope| {
        scope.spawn(|| runtime.block_on(verify(mesh, issuer, numbers.start..middle)));
        runtime.block_on(verify(mesh, issuer, middle..numbers.end));
    });
}

async fn verify(mesh: &AuthMesh, issuer: &Issuer, numbers: impl Iterator<Item = usize>) {
    let verifier = mesh.verifier();
    for n in numbers {
        verifier.verify(issuer.ed25519(n)).await.expect("the token is valid");
    }
}

/// Returns the size of a token's claims in bytes.
fn claims_of(token: &str) -> f64 {
    let payload = token.split('.').nth(1).expect("a payload");
    URL_SAFE_NO_PAD.decode(payload).expect("base64url").len() as f64
}
