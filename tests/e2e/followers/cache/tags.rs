//! A cached result lasts for as long as what it rests on.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_test_support::client::Method;
use authmesh_test_support::eventually;
use authmesh_test_support::packages::Service;
use authmesh_test_support::relay::{Chunk, Relay};
use authmesh_test_support::servers::start_all;
use tokio::time::Instant;

use super::deployment::{READY_TIMEOUT, Stream, count, is_hit};
use super::pair::Pair;

const LEASE: Duration = Duration::from_secs(3);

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
    assert_changes_arrive(Pair::start().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the last release: cargo xtask release-check compatibility"]
async fn tags_reach_the_packages_of_the_previous_release() {
    assert_changes_arrive(Pair::with_previous_packages().await).await;
}

async fn assert_changes_arrive(pair: Pair) {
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
async fn a_changed_claim_rule_ends_the_cached_results() {
    let mut pair = Pair::start().await;
    let services = pair.services().await;
    let kept = pair.cached_token(&services, "alice").await;
    let excluded = pair.cached_token(&services, "bob").await;
    let with_rule = "[[issuers]]\nclaim_rules = [\"/sub=alice\"]";
    pair.fleet.node(0).edit_config("[[issuers]]", with_rule);
    pair.fleet.leave(0, READY_TIMEOUT).await;
    pair.fleet.restart(0).await;
    for service in &services {
        service.until(&excluded, 401).await;
        service.until(&kept, 200).await;
    }
}

/// Shortens the `ttl_ms` of a node's results to 1, so that only their tags keep them in a cache.
#[derive(Default)]
struct TtlFilter {
    results: AtomicUsize,
    tag_lists: Mutex<Vec<String>>,
}

impl TtlFilter {
    fn apply(&self, chunk: &mut Chunk) {
        let text = String::from_utf8_lossy(&chunk.bytes);
        let lists = text.lines().filter(|line| line.contains("\"tags\":"));
        self.tag_lists.lock().unwrap().extend(lists.map(str::to_owned));
        if let Some((start, rest)) = text.split_once("\"ttl_ms\":") {
            // Padding keeps the Content-Length right.
            let width = rest.bytes().take_while(u8::is_ascii_digit).count();
            chunk.bytes = format!("{start}\"ttl_ms\":{:width$}{}", 1, &rest[width..]).into_bytes();
            self.results.fetch_add(1, SeqCst);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_outlasts_a_restart_a_move_and_its_ttl() {
    let mut pair = Pair::start().await;
    // A restarted node must also arrive at the same tags after a clear.
    pair.command(1, &["cache", "clear"]);
    let filter = Arc::new(TtlFilter::default());
    let shared = Arc::clone(&filter);
    let relay = Relay::filtered(pair.fleet.node(0).address(), move |chunk| shared.apply(chunk)).await;
    let services = start_all(&pair.servers, &pair.urls_via(relay.address()), &pair.secret).await;
    let sentinel = pair.cached_token(&services, "bob").await;
    let token = pair.cached_token(&services, "alice").await;
    assert!(filter.results.load(SeqCst) >= 2 * services.len());
    let assert_cached = async |after: &str| {
        for service in &services {
            let misses = count(service, "misses").await;
            service.get(Some(&token)).await.expect(200, service.name);
            assert_eq!(
                count(service, "misses").await,
                misses,
                "{} after {after}, with {:?}",
                service.name,
                filter.tag_lists
            );
        }
    };

    pair.fleet.leave(0, READY_TIMEOUT).await;
    filter.tag_lists.lock().unwrap().clear();
    pair.fleet.restart(0).await;
    // The restarted node may send its tags later than its first lease.
    eventually("the services have its tags", async || {
        filter.tag_lists.lock().unwrap().len() >= services.len()
    })
    .await;
    pair.until_following(&services, &sentinel).await;
    // The lease of a service's tags may have ended meanwhile. A hit for another token shows that it is renewed.
    pair.cached_token(&services, "carol").await;
    assert_cached("a restart").await;

    pair.blind_first_node(&services).await;
    assert_cached("a move").await;
}
