//! One caller refreshes a response before it expires.

use authmesh_core::ports::UpstreamFault;

use crate::support::{answer, outcome, pass};
use crate::upstreams::provider::{LIFETIME, Response, SECOND, UpstreamSetup};

/// One caller starts the refresh, and no caller waits for it.
#[tokio::test(start_paused = true)]
async fn a_response_is_refreshed_in_its_last_tenth() {
    let (setup, mesh) = UpstreamSetup::with_warm_node().await;
    pass(LIFETIME * 9 / 10 - SECOND).await;
    assert_eq!(outcome(&mesh, "good").await, "hit");
    pass(SECOND / 2).await;
    assert_eq!(setup.provider.calls(), 1, "not before");
    pass(SECOND).await;
    setup.provider.set_delay(2 * SECOND);
    for _ in 0..100 {
        assert_eq!(outcome(&mesh, "good").await, "hit");
        assert!(mesh.verifier().try_hit("good").is_some());
    }
    pass(3 * SECOND).await;
    assert_eq!(setup.provider.calls(), 2);
    assert_eq!(mesh.stats().counts.upstream_refreshes, 1);
    assert!(answer(&mesh, "good").await.age < 4 * SECOND);
    pass(LIFETIME / 2).await;
    assert_eq!(outcome(&mesh, "good").await, "hit");
    assert_eq!(setup.provider.calls(), 2);
}

#[tokio::test(start_paused = true)]
async fn nodes_refresh_a_response_by_one_call() {
    let setup = UpstreamSetup::new();
    let nodes = [setup.node("a").await, setup.node("b").await, setup.node("c").await];
    for mesh in &nodes {
        outcome(mesh, "good").await;
    }
    for _ in 0..20 {
        pass(LIFETIME / 20).await;
        for mesh in &nodes {
            assert_eq!(outcome(mesh, "good").await, "hit");
        }
    }
    assert_eq!(setup.provider.calls(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_next_caller_repeats_a_failed_refresh() {
    let (setup, mesh) = UpstreamSetup::with_warm_node().await;
    pass(LIFETIME * 9 / 10).await;
    setup
        .provider
        .set_response("good", Response::fails(UpstreamFault::Timeout));
    for calls in 2..=4 {
        assert_eq!(outcome(&mesh, "good").await, "hit");
        pass(SECOND).await;
        assert_eq!(setup.provider.calls(), calls);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refresh_that_finds_the_token_inactive_invalidates_it() {
    let (setup, a, b) = UpstreamSetup::with_two_nodes().await;
    for mesh in [&a, &b] {
        outcome(mesh, "good").await;
    }
    pass(LIFETIME * 9 / 10).await;
    setup.provider.set_response("good", Response::Inactive);
    assert_eq!(outcome(&a, "good").await, "hit");
    pass(2 * SECOND).await;
    for mesh in [&a, &b] {
        assert_eq!(outcome(mesh, "good").await, "inactive");
    }
}
