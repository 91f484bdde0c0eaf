//! How many calls unknown tokens may cause.

use std::time::Duration;

use authmesh_core::ports::UpstreamFault;
use tokio::time::Instant;

use crate::support::{outcome, outcome_of, pass};
use crate::upstreams::provider::{LIFETIME, Response, SECOND, UpstreamSetup, rules_with, spawn_outcome};

#[tokio::test(start_paused = true)]
async fn a_flood_is_bounded_in_calls_and_waiting_callers() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    setup.provider.block();
    let flood: Vec<_> = (0..1000)
        .map(|n| {
            let mesh = mesh.clone();
            tokio::spawn(async move {
                let began = Instant::now();
                (outcome(&mesh, &format!("garbage-{n}")).await, began.elapsed())
            })
        })
        .collect();
    setup.provider.until_called(64).await;
    pass(SECOND).await;
    assert_eq!(setup.provider.calls(), 64, "at once");
    setup.provider.unblock();
    let mut refused = 0;
    let mut asked = 0;
    for one in flood {
        match one.await.unwrap() {
            ("could_not_ask", Duration::ZERO) => refused += 1,
            ("inactive", _) => asked += 1,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!((asked, refused), (64 + 256, 1000 - 64 - 256));
    assert_eq!(mesh.stats().counts.upstream_skipped(), refused);
}

/// Some calls are reserved for tokens that were active before.
#[tokio::test(start_paused = true)]
async fn a_flood_does_not_delay_calls_for_known_tokens() {
    let setup = UpstreamSetup::new();
    let mesh = setup
        .node_with("a", rules_with(|rules| rules.stale_for = Duration::ZERO))
        .await;
    outcome(&mesh, "good").await;
    pass(LIFETIME - SECOND).await;
    setup.provider.set_delay(5 * SECOND);
    for n in 0..2000 {
        spawn_outcome(&mesh, format!("garbage-{n}"));
    }
    pass(2 * SECOND).await;
    let began = Instant::now();
    let fresh = mesh.verifier().max_age(Duration::ZERO);
    assert_eq!(outcome_of(&fresh, "good").await, "verified");
    assert_eq!(began.elapsed(), 5 * SECOND);
}

/// A stranger can provoke errors, so they open the circuit breaker for unknown tokens only.
#[tokio::test(start_paused = true)]
async fn failures_of_unknown_tokens_do_not_block_known_ones() {
    let (setup, mesh) = UpstreamSetup::with_warm_node().await;
    for n in 0..50 {
        let token = format!("odd-{n}");
        setup
            .provider
            .set_response(&token, Response::fails(UpstreamFault::InvalidResponse));
        assert_eq!(outcome(&mesh, &token).await, "could_not_ask");
    }
    assert!(setup.provider.calls() <= 6);
    assert!(mesh.health().upstreams[0].circuit_open());
    let fresh = mesh.verifier().max_age(Duration::ZERO);
    assert_eq!(outcome_of(&fresh, "good").await, "verified");
    // The answer closes the circuit breaker.
    assert!(!mesh.health().upstreams[0].circuit_open());
}

/// A caller takes the cluster's lock for a token only when its turn has come.
#[tokio::test(start_paused = true)]
async fn a_caller_that_waits_for_its_turn_blocks_no_other_node() {
    let setup = UpstreamSetup::new();
    let crowded = setup.node_with("a", rules_with(|rules| rules.calls = 1)).await;
    let free = setup.node("b").await;
    setup.provider.set_delay(4 * SECOND);
    for n in 0..20 {
        spawn_outcome(&crowded, format!("garbage-{n}"));
    }
    pass(SECOND).await;
    let waiting = spawn_outcome(&crowded, "good");
    // Within the lifetime of a lock that is not renewed.
    pass(SECOND / 10).await;
    setup.provider.set_delay(Duration::ZERO);
    let began = Instant::now();
    assert_eq!(outcome(&free, "good").await, "verified");
    assert!(began.elapsed() < SECOND / 10, "{:?}", began.elapsed());
    waiting.abort();
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_turn_counts_toward_the_ten_seconds() {
    let setup = UpstreamSetup::new();
    let mesh = setup.node_with("a", rules_with(|rules| rules.calls = 1)).await;
    setup.provider.set_delay(9 * SECOND);
    spawn_outcome(&mesh, "garbage");
    setup.provider.until_called(1).await;
    let began = Instant::now();
    assert_eq!(outcome(&mesh, "good").await, "could_not_ask");
    assert_eq!(began.elapsed(), 10 * SECOND);
    // The call still goes on.
    pass(9 * SECOND).await;
    assert_eq!(outcome(&mesh, "good").await, "hit");
}
