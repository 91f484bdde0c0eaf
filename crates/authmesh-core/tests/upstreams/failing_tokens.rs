//! A token for which the provider fails blocks no other token, and an outage still opens the circuit breaker.

use std::time::Duration;

use authmesh_core::AuthMesh;
use authmesh_core::ports::UpstreamFault;
use authmesh_test_support::rng::Rng;
use serde_json::json;

use crate::support::{outcome, pass};
use crate::upstreams::provider::{LIFETIME, Response, SECOND, UpstreamSetup, active, active_with, rules_with};

const STEP: Duration = Duration::from_millis(100);

async fn assert_new_token_passes(setup: &UpstreamSetup, mesh: &AuthMesh, token: &str) {
    setup.provider.set_active(token, json!({}));
    assert_eq!(outcome(mesh, token).await, "verified", "{token}");
}

#[tokio::test(start_paused = true)]
async fn rejected_and_oversized_tokens_fail_no_valid_one() {
    let oversized = Response::Active(active_with(json!({"groups": "x".repeat(70_000)})));
    for seed in 0..4 {
        let mut rng = Rng::new(seed, &[]);
        let (setup, mesh) = UpstreamSetup::with_node().await;
        for number in 0..30 {
            for _ in 0..=rng.below(20) {
                // Some of them return often, and some are new.
                let user = rng.below(if number % 2 == 0 { 3 } else { 1000 });
                let response = match user % 2 {
                    0 => oversized.clone(),
                    _ => Response::fails(UpstreamFault::TokenSpecific),
                };
                let token = format!("odd-{user}");
                setup.provider.set_response(&token, response);
                assert_eq!(outcome(&mesh, &token).await, "could_not_ask");
            }
            assert_new_token_passes(&setup, &mesh, &format!("valid-{seed}-{number}")).await;
            pass(STEP).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_that_keeps_failing_backs_off_alone_until_it_works() {
    for fault in [
        UpstreamFault::TokenSpecific,
        UpstreamFault::InvalidResponse,
        UpstreamFault::Configuration,
    ] {
        let setup = UpstreamSetup::with_rare_polling();
        let mesh = setup.node("a").await;
        setup.provider.set_response("odd", Response::fails(fault));
        for number in 0..10 {
            for _ in 0..10 {
                assert_eq!(outcome(&mesh, "odd").await, "could_not_ask");
                pass(STEP).await;
            }
            assert_new_token_passes(&setup, &mesh, &format!("valid-{number}")).await;
        }
        // Five at once, and then at most one in half a second.
        let calls = mesh.stats().counts.upstream_failed;
        assert!((6..=25).contains(&calls), "{fault:?}: {calls}");

        pass(30 * SECOND).await;
        assert_new_token_passes(&setup, &mesh, "odd").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_provider_that_is_down_gets_one_probe_at_a_time_and_is_served_stale() {
    for (fault, tokens) in [
        (UpstreamFault::Unreachable, 1),
        (UpstreamFault::Unavailable, 1),
        (UpstreamFault::Unavailable, 20),
        (UpstreamFault::InvalidResponse, 1),
        (UpstreamFault::InvalidResponse, 4),
        (UpstreamFault::InvalidResponse, 20),
    ] {
        let setup = UpstreamSetup::with_rare_polling();
        let rules = rules_with(|rules| (rules.backoff_floor, rules.backoff_ceiling) = (SECOND, SECOND));
        let mesh = setup.node_with("a", rules).await;
        let tokens: Vec<_> = (0..tokens).map(|number| format!("known-{number}")).collect();
        for token in &tokens {
            assert_new_token_passes(&setup, &mesh, token).await;
        }
        pass(LIFETIME + SECOND).await;

        setup.provider.set_all_responses(Response::fails(fault));
        for token in tokens.iter().cycle().take(100) {
            assert_eq!(outcome(&mesh, token).await, "stale");
            pass(STEP).await;
        }
        // Five open the breaker, and then there is at most one a second.
        let calls = mesh.stats().counts.upstream_failed;
        assert!((6..=15).contains(&calls), "{fault:?}, {} tokens: {calls}", tokens.len());

        // Without new tokens, one that has failed is the probe.
        setup.provider.set_all_responses(Response::Active(active()));
        pass(2 * SECOND).await;
        for token in &tokens {
            assert_eq!(outcome(&mesh, token).await, "verified");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_token_does_not_keep_the_breaker_open_after_an_outage() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    setup.provider.go_down();
    for _ in 0..5 {
        outcome(&mesh, "good").await;
    }
    assert!(mesh.health().upstreams[0].circuit_open());

    setup
        .provider
        .set_all_responses(Response::fails(UpstreamFault::TokenSpecific));
    pass(SECOND).await;
    assert_eq!(outcome(&mesh, "odd").await, "could_not_ask");
    assert_new_token_passes(&setup, &mesh, "valid").await;
}
