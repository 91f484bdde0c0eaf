//! A node does not act on its own clock if two other clocks contradict it. With only one other clock, it says that it
//! cannot decide.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::EffectStatus::{Failed, Warning};
use authmesh_core::proto::time::Unix;
use authmesh_core::{AuthMesh, Fault, Status, Subject};
use authmesh_testkit::TestClock;
use serde_json::json;

use crate::support::{
    START, Site, Testbed, accepted, clock_effects, is_revoked, outcome, pass, refused, until, until_revoked,
};

const HOUR: i64 = 3600;
const YEAR: i64 = 365 * 24 * HOUR;

/// Sets a clock to the true time plus `error`.
fn set(clock: &TestClock, testbed: &Testbed, error: i64) {
    clock.jump_to(testbed.issuer.now().saturating_add_signed(error));
}

async fn ready_node(testbed: &Testbed) -> Site {
    let site = testbed.site("a").await;
    until("the node is ready", || site.mesh.is_ready()).await;
    site
}

/// A node with Redis and a clock of its own, which is `error` seconds ahead.
async fn node_with_clock(testbed: &Testbed, error: i64) -> (Arc<TestClock>, Site) {
    let clock = Arc::new(TestClock::at(START));
    set(&clock, testbed, error);
    let site = testbed.site_with("b", |builder, _| builder.clock(clock.clone())).await;
    until("the node is ready", || site.mesh.is_ready()).await;
    (clock, site)
}

async fn fetch_with_date(testbed: &Testbed, mesh: &AuthMesh, date: Unix) {
    testbed.issuer.jwks_endpoint().date(Some(date));
    mesh.refresh_keys(testbed.issuer.url()).await.unwrap().unwrap();
}

async fn sign_out(testbed: &Testbed, mesh: &AuthMesh) -> Unix {
    let receipt = mesh.revoke(Subject::new(testbed.issuer.url(), "alice")).await.unwrap();
    receipt.not_before.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_jumps_locks_no_one_out_and_spares_no_token() {
    for error in [YEAR, 2 * HOUR, 40, -40, -2 * HOUR, -YEAR] {
        let testbed = Testbed::new();
        let a = ready_node(&testbed).await;
        fetch_with_date(&testbed, &a.mesh, testbed.issuer.now()).await;
        let fetches = testbed.issuer.requests();
        let (clock, b) = node_with_clock(&testbed, 0).await;
        let old = testbed.issuer.token("alice");
        let cached = testbed.issuer.token("bob");
        accepted(&b.mesh, &cached).await;
        pass(Duration::from_secs(1)).await;
        assert_eq!(testbed.issuer.requests(), fetches, "b knows the issuer's clock from L2");

        testbed.issuer.jwks_endpoint().date(Some(testbed.issuer.now()));
        set(&clock, &testbed, error);
        assert_eq!(outcome(&b.mesh, &cached).await, "hit", "{error}");
        let not_before = sign_out(&testbed, &b.mesh).await;
        assert!(not_before.abs_diff(testbed.issuer.now()) <= 1, "{error}");
        assert_eq!(clock_effects(&b.mesh, &testbed.issuer).await, [], "{error}");
        until_revoked(&a.mesh, &old).await;
        pass(Duration::from_secs(2)).await;
        for site in [&a, &b] {
            accepted(&site.mesh, testbed.issuer.token("alice")).await;
        }
        let expired = json!({"sub": "bob", "iat": START - 1000, "exp": testbed.issuer.now() - 31});
        assert_eq!(outcome(&b.mesh, &testbed.issuer.token_with(expired)).await, "expired");

        let health = b.mesh.health();
        assert_eq!((health.status, health.ready), (Status::Degraded, true));
        assert!(health.current_error().unwrap().contains("judges tokens by that clock"));
        assert!(b.mesh.stats().clock_ahead_seconds.unwrap().abs_diff(error) <= 1);
        set(&clock, &testbed, 0);
        assert_eq!(b.mesh.health().status, Status::Ok);
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_wrong_from_the_start_is_overruled() {
    for error in [YEAR, -2 * HOUR] {
        let testbed = Testbed::new();
        testbed.issuer.jwks_endpoint().date(Some(START));
        let (_, b) = node_with_clock(&testbed, error).await;
        accepted(&b.mesh, testbed.issuer.token("alice")).await;
        // The JWKS in L2 is dated by the corrected clock, so another node can use it.
        pass(Duration::from_secs(2)).await;
        let fetches = testbed.issuer.requests();
        let a = ready_node(&testbed).await;
        accepted(&a.mesh, testbed.issuer.token("alice")).await;
        assert_eq!(testbed.issuer.requests(), fetches, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_members_take_the_place_of_redis() {
    let testbed = Testbed::new();
    testbed.issuer.jwks_endpoint().date(Some(START));
    let mut nodes = Vec::new();
    for name in ["a", "b"] {
        let clock = Arc::new(TestClock::at(testbed.issuer.now()));
        let gossip = Arc::new(testbed.hub.node());
        let site = testbed.gossiping(name, 2, gossip, |builder| builder.clock(clock.clone()));
        let site = site.await;
        nodes.push((clock, site));
    }
    Testbed::settled(&[&nodes[0].1, &nodes[1].1]).await;
    for (_, site) in &nodes {
        accepted(&site.mesh, testbed.issuer.token("alice")).await;
    }
    // Without L2, only one node has fetched the JWKS. The other reads the issuer's clock when it needs it.
    for (clock, site) in &nodes {
        testbed.issuer.jwks_endpoint().date(Some(testbed.issuer.now()));
        set(clock, &testbed, YEAR);
        pass(Duration::from_secs(3)).await;
        assert_eq!(outcome(&site.mesh, &testbed.issuer.token("bob")).await, "verified");
        assert_eq!(clock_effects(&site.mesh, &testbed.issuer).await, []);
        set(clock, &testbed, 0);
        pass(Duration::from_secs(3)).await;
    }
}

/// The readings from before the jump agree with each other, but they are outdated.
#[tokio::test(start_paused = true)]
async fn a_jump_of_all_clocks_spares_no_token() {
    let clock = Arc::new(TestClock::at(START));
    let testbed = Testbed::at(clock.clone());
    let a = ready_node(&testbed).await;
    fetch_with_date(&testbed, &a.mesh, clock.unix()).await;

    clock.jump_to(START + 7200);
    testbed.issuer.fail();
    let token = testbed.issuer.token("alice");
    assert!(sign_out(&testbed, &a.mesh).await >= START + 7200);
    assert!(is_revoked(&a.mesh, &token).await);
}

#[tokio::test(start_paused = true)]
async fn a_sign_out_waits_only_briefly_for_a_new_reading() {
    let testbed = Testbed::new();
    let (clock, b) = node_with_clock(&testbed, 0).await;
    fetch_with_date(&testbed, &b.mesh, testbed.issuer.now()).await;
    b.wire.faults().cut();
    testbed.issuer.fail();

    set(&clock, &testbed, YEAR);
    let began = testbed.issuer.now();
    let orders = (0..100).map(|user| Subject::new(testbed.issuer.url(), format!("user-{user}")));
    for receipt in b.mesh.revoke_all(orders).await.unwrap() {
        assert!((began..=began + 3).contains(&receipt.not_before.unwrap()));
    }
    assert_eq!(clock_effects(&b.mesh, &testbed.issuer).await, [Warning]);
}

#[tokio::test(start_paused = true)]
async fn one_other_clock_makes_a_rejection_undecidable() {
    for error in [2 * HOUR, -2 * HOUR] {
        // The issuer sends no `Date` header.
        let testbed = Testbed::new();
        let (clock, b) = node_with_clock(&testbed, 0).await;
        let cached = testbed.issuer.token("bob");
        accepted(&b.mesh, &cached).await;

        set(&clock, &testbed, error);
        let is_listed = || {
            b.mesh
                .health()
                .problems
                .iter()
                .any(|problem| problem.cause.contains("clock of the cluster"))
        };
        until("the node has read the clock of Redis again", is_listed).await;
        let rejection = refused(&b.mesh, testbed.issuer.token("alice")).await;
        assert_eq!(
            (rejection.code(), rejection.fault()),
            ("clocks_disagree", Fault::Service)
        );
        // A hit does not check `iat` again.
        let expected = if error > 0 { "clocks_disagree" } else { "hit" };
        assert_eq!(outcome(&b.mesh, &cached).await, expected);
        for (issued_at, code) in [(START - 20_000, "expired"), (START + 20_000, "not_yet_valid")] {
            let token = testbed
                .issuer
                .token_with(json!({"iat": issued_at, "exp": issued_at + 60}));
            assert_eq!(outcome(&b.mesh, &token).await, code, "invalid by both clocks");
        }
        let expected = if error > 0 { Warning } else { Failed };
        assert_eq!(clock_effects(&b.mesh, &testbed.issuer).await[0], expected);
    }
}

/// The offset in L2 is relative to Redis's clock, so it is no second opinion on that clock.
#[tokio::test(start_paused = true)]
async fn a_wrong_redis_clock_does_not_count_twice() {
    let redis_clock = Arc::new(TestClock::at(START));
    let mut testbed = Testbed::new();
    testbed.cluster = Testbed::at(redis_clock.clone()).cluster;
    let a = ready_node(&testbed).await;
    fetch_with_date(&testbed, &a.mesh, testbed.issuer.now()).await;
    pass(Duration::from_secs(1)).await;

    set(&redis_clock, &testbed, -2 * HOUR);
    let (_, b) = node_with_clock(&testbed, 0).await;
    accepted(&b.mesh, testbed.issuer.token("bob")).await;
    pass(Duration::from_secs(15)).await;
    for site in [&a, &b] {
        accepted(&site.mesh, testbed.issuer.token("carol")).await;
    }
    let now = testbed.issuer.now();
    assert!(sign_out(&testbed, &b.mesh).await >= now);
}
