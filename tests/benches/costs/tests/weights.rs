//! Tests that the size of verdicts, which limits the memory and appears in the stats, covers the allocated bytes. The
//! counting allocator applies to the whole binary. Real allocators round each block up, which the size includes.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::alloc::System;

use authmesh_core::AuthMesh;
use authmesh_testkit::TestIssuer;
use serde_json::{Value, json};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const ISSUER: &str = "https://login.example.com/realms/main";
const TOKENS: usize = 900;
const MAX_UNDERCOUNT_PERCENT: u64 = 2;
const MAX_OVERCOUNT_PERCENT: u64 = 25;
/// Maximum overhead per verdict of a common token beyond its claims, in bytes.
const MAX_OVERHEAD: u64 = 720;

/// Creates the claims of the n-th token at a given time.
type ClaimsFactory = fn(usize, u64) -> Value;

fn small(n: usize, now: u64) -> Value {
    json!({"iss": ISSUER, "aud": "orders-api", "sub": format!("{n}"), "iat": now - 10, "exp": now + 7_200})
}

/// A typical access token with about 400 bytes.
fn common(n: usize, now: u64) -> Value {
    json!({
        "iss": ISSUER, "aud": ["orders-api", "account"], "iat": now - 10, "exp": now + 7_200, "typ": "Bearer",
        "sub": format!("7f3a91c0-5d2e-4b6f-9a1d-{n:012x}"), "sid": format!("d4c8e2b1-0f6a-47c9-8e35-{n:012x}"),
        "jti": format!("a1b2c3d4-1111-4222-8333-{n:012x}"), "azp": "shop-web", "scope": "openid orders:read orders:write",
        "email": format!("user-{n}@example.com"), "acr": "1",
    })
}

/// Many scopes, roles and escaped characters.
fn rich(n: usize, now: u64) -> Value {
    let scopes: Vec<String> = (0..12).map(|scope| format!("service-{scope}:write")).collect();
    json!({
        "iss": ISSUER, "aud": ["orders-api", "b\"i\\lling", "account"], "iat": now - 10, "exp": now + 7_200,
        "sub": format!("Frau \"M\u{fc}ller\"\n{n}"), "sid": format!("\u{1f511}\t{n}"), "jti": format!("{n}"), "azp": "web",
        "scp": scopes, "roles": (0..20).map(|role| format!("role-{role}")).collect::<Vec<_>>(), "ctx": "x".repeat(500),
    })
}

fn tokens(issuer: &TestIssuer, shape: ClaimsFactory) -> (Vec<String>, u64) {
    let claims: Vec<Value> = (0..TOKENS).map(|n| shape(n, issuer.now())).collect();
    let bytes = claims.iter().map(|claims| claims.to_string().len() as u64).sum();
    let tokens = claims.iter().map(|claims| issuer.sign(json!({}), claims));
    (tokens.collect(), bytes)
}

// There is only one test, because the allocations of parallel ones would be counted too. On a single thread, the tasks
// of the node do not run during the measurements.
#[tokio::test]
async fn sizes_of_verdicts_match_the_allocated_bytes() {
    let issuer = TestIssuer::builder().url(ISSUER).audience("orders-api").build();
    let shapes: [(&str, ClaimsFactory); 3] = [("small", small), ("common", common), ("rich", rich)];
    let mut wrong = Vec::new();
    for (name, shape) in shapes {
        let (tokens, claims) = tokens(&issuer, shape);
        let builder = AuthMesh::builder().issuer(issuer.url(), issuer.source(), issuer.rules());
        // As in a full cache, most rows are beyond the window of new rows, in which they take less memory.
        let limit = 2 * (claims + TOKENS as u64 * MAX_OVERHEAD);
        let mesh = builder.verdict_bytes(limit).start().await.unwrap();
        let verifier = mesh.verifier();
        // Allocate one-time costs before the measurement.
        verifier.verify(&tokens[0]).await.unwrap();
        let size = |mesh: &AuthMesh| (mesh.stats().verdicts, mesh.stats().verdict_bytes);
        let (_, weight_before) = size(&mesh);
        let region = Region::new(ALLOCATOR);
        for token in &tokens[1..] {
            verifier.verify(token).await.unwrap();
        }
        let (count, weight) = size(&mesh);
        let change = region.change();
        assert_eq!(count, TOKENS as u64, "{name}: all verdicts are in memory");

        let each = |total: u64| total / (TOKENS as u64 - 1);
        let live = (change.bytes_allocated - change.bytes_deallocated) as u64;
        let weight = weight - weight_before;
        let overhead = each(live) - claims / TOKENS as u64;
        println!(
            "{name}: claims {} bytes, allocated {} in {} blocks, overhead {overhead}, counted {}",
            claims / TOKENS as u64,
            each(live),
            (change.allocations - change.deallocations) as f64 / (TOKENS - 1) as f64,
            each(weight),
        );
        if !(live * (100 - MAX_UNDERCOUNT_PERCENT)..=live * (100 + MAX_OVERCOUNT_PERCENT)).contains(&(weight * 100)) {
            wrong.push(format!("{name}: {} bytes are counted as {}", each(live), each(weight)));
        }
        if name == "common" && overhead > MAX_OVERHEAD {
            wrong.push(format!("{overhead} bytes of overhead beyond the claims"));
        }
        mesh.shutdown().await;
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}
