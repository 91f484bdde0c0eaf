//! Gradual rollout and shadow mode, on a real node.

use authmesh_test_support::logs::subscribe;
use authmesh_testkit::ISSUER;
use authmesh_tower::axum::Auth;
use authmesh_tower::{AuthLayer, Protect as _, TokenSource};
use axum::routing::get;
use serde_json::json;

use crate::serve::setup::{Server, TestNode};

async fn served(layer: &AuthLayer) -> Server {
    Server::behind(layer.clone(), get(async |_: Auth| "in")).await
}

#[tokio::test]
async fn cache_serves_only_its_share_of_requests() {
    let setup = TestNode::new().await;
    let token = setup.token(json!({}));
    setup.mesh.verifier().verify(&token).await.unwrap();
    for (share, verified) in [(0.0, 20), (0.5, 10), (1.0, 0)] {
        let layer = setup.mesh.layer().cache_fraction(share).unwrap();
        let server = served(&layer).await;
        let before = setup.mesh.stats().counts;
        for _ in 0..20 {
            assert_eq!(server.get("/", &token).await.status, 200);
        }
        let after = setup.mesh.stats().counts;
        let stats = layer.guard().rollout().unwrap();
        assert_eq!(stats.through_cache() + stats.direct, 20);
        assert!(stats.direct.abs_diff(verified) <= 1, "{share}: {stats:?}");
        assert_eq!(after.verified - before.verified, stats.direct);
        assert_eq!(after.hits - before.hits, stats.through_cache());
    }
    assert!(setup.mesh.layer().cache_fraction(1.5).is_err());
}

#[tokio::test]
async fn shadow_mode_uses_the_uncached_result() {
    let setup = TestNode::new().await;
    let layer = setup.mesh.layer().shadow();
    let server = served(&layer).await;
    let token = setup.token(json!({}));
    let verified = || setup.mesh.stats().counts.verified;
    let before = verified();
    for _ in 0..5 {
        assert_eq!(server.get("/", &token).await.status, 200);
    }
    assert_eq!(verified() - before, 5, "each request was verified");
    let stats = layer.guard().rollout().unwrap();
    assert_eq!((stats.through_cache(), stats.direct), (5, 0));
    // The cache was empty for the first.
    assert_eq!((stats.compared, stats.differed), (4, 0));

    setup.revoke_alice().await;
    assert_eq!(server.get("/", &token).await.problem(), "revoked");
    assert_eq!(server.get("/", &setup.forged()).await.status, 401);
    assert_eq!(layer.guard().rollout().unwrap().differed, 0);
}

#[tokio::test]
async fn shadow_mode_refuses_tokens_of_a_removed_key() {
    let setup = TestNode::new().await;
    let layer = setup.mesh.layer().shadow().cache_fraction(1.0).unwrap();
    let server = served(&layer).await;
    let token = setup.token(json!({}));
    assert_eq!(server.get("/", &token).await.status, 200);
    setup.issuer.new_key();
    setup.issuer.retire_old_keys();
    setup.mesh.refresh_keys(ISSUER).await.unwrap().unwrap();
    assert_eq!(server.get("/", &token).await.status, 401, "`share` keeps shadow mode");
    assert_eq!(layer.guard().rollout().unwrap().through_cache(), 2);
}

/// The number of warnings about shadow mode after three requests through both layers. The token is in a cookie.
async fn count_warnings(setup: &TestNode, outer: AuthLayer, inner: AuthLayer) -> usize {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish();
    let _logging = subscribe(subscriber);

    let server = Server::behind(outer, get(async |_: Auth| "in").layer(inner)).await;
    let cookie = format!("session={}", setup.token(json!({})));
    for _ in 0..3 {
        assert_eq!(server.request("GET /", &[("cookie", &cookie)]).await.status, 200);
    }

    std::fs::read_to_string(log).unwrap().matches("shadow mode").count()
}

#[tokio::test]
async fn a_rollout_that_an_outer_layer_preempts_warns_once() {
    let setup = TestNode::new().await;
    let header_only = || setup.mesh.layer();
    let layer = || header_only().token_source(TokenSource::header().or_cookie("session"));
    let shadow = layer().shadow();

    for (case, outer, inner, warnings) in [
        ("inner shadow", layer(), layer().shadow(), 1),
        ("inner fraction", layer(), layer().cache_fraction(0.1).unwrap(), 1),
        ("inner shadow that finds no token", layer(), header_only().shadow(), 1),
        ("outer shadow", layer().shadow(), layer(), 0),
        ("one shadow for both", shadow.clone(), shadow, 0),
    ] {
        assert_eq!(count_warnings(&setup, outer, inner).await, warnings, "{case}");
    }
}
