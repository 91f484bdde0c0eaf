//! At a healthy provider, a revoked token ends within `lifetime`.

use std::time::Duration;

use authmesh_core::AuthMesh;
use serde_json::json;
use tokio::time::Instant;

use crate::support::{outcome, pass};
use crate::upstreams::provider::{LIFETIME, Response, SECOND, UpstreamSetup, rules_with, spawn_outcome};

/// The tokens' responses have expired, and may be served stale.
async fn idle_tokens(setup: &UpstreamSetup, mesh: &AuthMesh, count: usize) -> Vec<String> {
    let tokens = Vec::from_iter((0..count).map(|n| format!("token-{n}")));
    for token in &tokens {
        setup.provider.set_active(token, json!({}));
        assert_eq!(outcome(mesh, token).await, "verified");
    }
    pass(LIFETIME + SECOND).await;
    tokens
}

async fn assert_all_at_once(mesh: &AuthMesh, tokens: &[String], expected: &str) {
    let requests = Vec::from_iter(tokens.iter().map(|token| spawn_outcome(mesh, token)));
    for request in requests {
        assert_eq!(request.await.unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn no_revoked_token_passes_at_the_same_node_at_another_or_at_a_new_one() {
    for node in 0..3 {
        let setup = UpstreamSetup::with_rare_polling();
        let mut nodes = vec![setup.node("same").await, setup.node("other").await];
        let tokens = idle_tokens(&setup, &nodes[0], 200).await;
        nodes.push(setup.node("new").await);

        setup.provider.set_all_responses(Response::Inactive);
        for (batch, millis) in tokens.chunks(32).zip([500, 300, 100].into_iter().cycle()) {
            setup.provider.set_delay(Duration::from_millis(millis));
            assert_all_at_once(&nodes[node], batch, "inactive").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn known_tokens_use_the_general_calls_too_even_from_the_queue() {
    let setup = UpstreamSetup::with_rare_polling();
    let mesh = setup.node("a").await;
    let tokens = idle_tokens(&setup, &mesh, 2 * (64 + 16)).await;
    let delay = SECOND / 20;
    setup.provider.set_delay(delay);

    let began = Instant::now();
    assert_all_at_once(&mesh, &tokens, "verified").await;
    assert_eq!(began.elapsed(), 2 * delay);
}

#[tokio::test(start_paused = true)]
async fn a_short_hard_timeout_limits_the_default_wait() {
    let setup = UpstreamSetup::with_rare_polling();
    let mesh = setup
        .node_with("a", rules_with(|rules| rules.hard_timeout = SECOND / 2))
        .await;
    let tokens = idle_tokens(&setup, &mesh, 1).await;
    setup.provider.block();

    let began = Instant::now();
    assert_all_at_once(&mesh, &tokens, "stale").await;
    assert_eq!(began.elapsed(), SECOND / 2);
}
