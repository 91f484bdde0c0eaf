//! A cached result lasts for as long as what it rests on.

use std::time::Duration;

use authmesh_test_support::client::Method;
use authmesh_test_support::eventually;
use authmesh_test_support::packages::Service;
use tokio::time::{Instant, sleep_until};

use super::deployment::{READY_TIMEOUT, Stream, count, is_hit};
use super::pair::Pair;

const LEASE: Duration = Duration::from_secs(3);
/// The longest time for which a package keeps a result without a tag.
const MAX_TTL: Duration = Duration::from_secs(60);

/// Fails if a check that begins after one lease finds no effect. A slow check does not fail.
async fn assert_takes_effect(services: &[Service], what: &str, has_effect: impl AsyncFn(&Service) -> bool) {
    let deadline = Instant::now() + LEASE;
    for service in services {
        eventually(what, async || {
            let is_due = Instant::now() > deadline;
            let has_effect = has_effect(service).await;
            assert!(has_effect || !is_due, "{}: {what} has no effect", service.name);
            has_effect
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_and_withdrawn_keys_reach_the_services_within_a_lease() {
    let pair = Pair::start().await;
    let services = pair.services().await;
    // On `/deny`, a service that a busy machine has made blind does not use its cache.
    for node in [0, 1] {
        let token = pair.cached_token(&services, &format!("cleared-{node}")).await;
        pair.command(node, &["cache", "clear"]);
        let is_miss = async |service: &Service| !is_hit(service, "/deny", &token).await;
        assert_takes_effect(&services, &format!("`cache clear` at node {node}"), is_miss).await;

        let token = pair.cached_token(&services, &format!("withdrawn-{node}")).await;
        let mut streams = Vec::new();
        for service in &services {
            streams.push(Stream::open(service, &token).await);
        }
        pair.cluster.idp.rotate(false);
        let refreshed = pair
            .fleet
            .node(node)
            .admin(Method::POST, "/v1/keys/refresh", None)
            .await;
        refreshed.expect(200, "a refresh of the JWKS");
        let is_rejected = async |service: &Service| service.get_path("/deny", Some(&token)).await.status != 200;
        assert_takes_effect(&services, &format!("a new JWKS at node {node}"), is_rejected).await;
        for (service, stream) in services.iter().zip(streams) {
            service.until(&token, 401).await;
            stream.closes("the key has left the JWKS").await;
        }

        let token = pair.cached_token(&services, &format!("uncached-{node}")).await;
        pair.command(node, &["cache", "off"]);
        let is_off = async |service: &Service| {
            !is_hit(service, "/deny", &token).await && !is_hit(service, "/deny", &token).await
        };
        assert_takes_effect(&services, &format!("`cache off` at node {node}"), is_off).await;
        pair.command(node, &["cache", "off", "--for", "1s"]);
    }
    pair.cached_token(&services, "cached-again").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_outlasts_a_restart_a_move_and_its_ttl() {
    let mut pair = Pair::start().await;
    // A restarted node must also arrive at the same tags after a clear.
    pair.command(1, &["cache", "clear"]);
    let services = pair.services().await;
    let sentinel = pair.cached_token(&services, "bob").await;
    let token = pair.cached_token(&services, "alice").await;
    let cached_at = Instant::now();
    let assert_cached = async |after: &str| {
        for service in &services {
            let misses = count(service, "misses").await;
            service.get(Some(&token)).await.expect(200, service.name);
            assert_eq!(count(service, "misses").await, misses, "{} after {after}", service.name);
        }
    };

    pair.fleet.leave(0, READY_TIMEOUT).await;
    pair.fleet.restart(0).await;
    pair.until_following(&services, &sentinel).await;
    assert_cached("a restart").await;

    // The restarted node may send its tags later than its first lease, so it gets half of the remaining time.
    sleep_until(cached_at + MAX_TTL / 2).await;
    pair.blind_first_node(&services).await;
    assert_cached("a move").await;

    sleep_until(cached_at + MAX_TTL).await;
    assert_cached("the TTL").await;
}
