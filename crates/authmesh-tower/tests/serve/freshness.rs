//! Handlers and layers that require freshness, while the node is blind and after a provider's answer has changed.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::clock::ManualClock;
use authmesh_core::memory::{Cluster, Limits};
use authmesh_core::ports::{Clock as _, TokenState};
use authmesh_core::{AuthMesh, UpstreamRules};
use authmesh_testkit::{Op, Reply, TestClock, TestIssuer, eventually, key_ring};
use authmesh_tower::axum::{Auth, Fresh, FreshWithin};
use authmesh_tower::{AuthExt as _, Protect as _, RoutePolicy};
use axum::Router;
use axum::extract::Request;
use axum::routing::get;
use serde_json::json;

use crate::serve::setup::{Server, TestNode};

/// A node, its cluster, which can be made unavailable, and its clock.
async fn clustered() -> (TestNode, Cluster, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::new(TestClock::new().now()));
    let cluster = Cluster::with(Limits::default(), Arc::clone(&clock) as _);
    let issuer = TestIssuer::at(Arc::clone(&clock) as _);
    let mesh = AuthMesh::builder()
        .name("a")
        .key_ring(key_ring())
        .clock(Arc::clone(&clock) as _)
        .join(Arc::new(cluster.clone()))
        .issuer(issuer.url(), issuer.source(), issuer.rules())
        .start()
        .await
        .unwrap();
    (TestNode { mesh, issuer }, cluster, clock)
}

#[tokio::test]
async fn routes_that_require_freshness_refuse_on_a_blind_node() {
    let (setup, cluster, clock) = clustered().await;
    let sensitive = RoutePolicy::authenticated().sensitive();
    let strict = setup.mesh.layer().policy(sensitive).unwrap();
    let app = Router::new()
        .route("/", get(async |auth: Auth| auth.verification().outcome.as_str()))
        .route("/fresh", get(async |_: Fresh| "in"))
        .route("/within", get(async |_: FreshWithin<60>| "in"))
        .route("/sensitive", get(async || "in").layer(strict));
    let server = setup.serve(app).await;
    let token = setup.token(json!({}));
    for path in ["/", "/fresh", "/within", "/sensitive"] {
        assert_eq!(server.get(path, &token).await.status, 200, "{path}");
    }
    cluster.set_available(false);
    clock.advance(Duration::from_secs(3));
    assert_eq!(server.get("/", &token).await.body, "blind");
    for path in ["/fresh", "/within", "/sensitive"] {
        let reply = server.get(path, &token).await;
        assert_eq!((reply.status, &*reply.problem()), (503, "blind"), "{path}");
        assert!(reply.header("retry-after").is_some());
        assert!(reply.header("www-authenticate").is_none());
    }
}

#[tokio::test]
async fn a_verification_that_is_too_old_is_repeated() {
    let (setup, _cluster, clock) = clustered().await;
    let age = async |auth: Auth| auth.verification().age.as_secs().to_string();
    let lenient = RoutePolicy::authenticated().max_age(Duration::from_secs(100));
    let app = Router::new()
        .route("/", get(age))
        .route(
            "/within",
            get(async |auth: FreshWithin<60>| auth.verification().age.as_secs().to_string()),
        )
        .route("/policy", get(age).layer(setup.mesh.layer().policy(lenient).unwrap()));
    let server = setup.serve(app).await;
    let token = setup.token(json!({}));
    for (advance, path, age) in [
        (0, "/", "0"),
        (59, "/within", "59"),
        (1, "/within", "0"),
        (99, "/policy", "99"),
        (1, "/policy", "0"),
    ] {
        // The node updates by the runtime's clock, so it may be blind for a moment after a step.
        clock.advance(Duration::from_secs(advance));
        eventually("the node is coherent", async || setup.mesh.health().coherent).await;
        assert_eq!(server.get(path, &token).await.body, age, "{path}");
    }
}

#[tokio::test]
async fn the_strictest_layer_applies_to_later_checks() {
    let (setup, cluster, clock) = clustered().await;
    let later = async move |request: Request| {
        assert!(request.auth().is_ok());
        cluster.set_available(false);
        clock.advance(Duration::from_secs(3));
        request.auth().map_or_else(
            |refused| format!("refused: {}", refused.problem()),
            |answer| answer.outcome.to_string(),
        )
    };
    let sensitive = RoutePolicy::authenticated().sensitive();
    let strict = setup.mesh.layer().policy(sensitive).unwrap();
    let app = Router::new().route("/", get(later).layer((strict, setup.mesh.layer())));
    let server = setup.serve(app).await;
    assert_eq!(server.get("/", &setup.token(json!({}))).await.body, "refused: blind");
    let (setup, cluster, clock) = clustered().await;
    let lax = async move |request: Request| {
        assert!(request.auth().is_ok());
        cluster.set_available(false);
        clock.advance(Duration::from_secs(3));
        request.auth().map_or_else(
            |_| "refused".to_owned(),
            |answer| format!("{} for {:?}", answer.outcome, answer.blind_for),
        )
    };
    let server = setup.serve(Router::new().route("/", get(lax))).await;
    let answer = server.get("/", &setup.token(json!({}))).await.body;
    assert_eq!(answer, "blind for Some(0ns)", "accepted if no layer is strict");
}

#[tokio::test]
async fn reverified_token_must_also_meet_the_policy() {
    let issuer = TestIssuer::new();
    let token = issuer.mint().scope("orders:write").opaque();
    let rules = UpstreamRules::new(issuer.rules().opaque(true));
    let mesh = AuthMesh::builder()
        .upstream(issuer.url(), issuer.introspection(), rules)
        .start()
        .await
        .unwrap();
    let write = RoutePolicy::authenticated().scopes_all(["orders:write"]);
    let app = Router::new()
        .route("/", get(async |_: Auth| "in"))
        .route("/fresh", get(async |_: Fresh| "in"))
        .layer(mesh.layer().policy(write).unwrap());
    let server = Server::start(app).await;
    for path in ["/", "/fresh"] {
        assert_eq!(server.get(path, &token).await.body, "in", "{path}");
    }
    issuer.introspection_faults().on(Op::AskToken).alter(|_, reply| {
        if let Reply::Token(Ok(TokenState::Active(active))) = reply {
            active.scopes.clear();
            active.claims = b"{}".to_vec();
        }
    });
    // The cached answer still counts.
    assert_eq!(server.get("/", &token).await.body, "in");
    let reply = server.get("/fresh", &token).await;
    assert_eq!((reply.status, &*reply.problem()), (403, "insufficient-scope"));
}

#[tokio::test]
async fn a_route_does_not_raise_the_maximum_age_of_its_verifier() {
    let (setup, _cluster, clock) = clustered().await;
    let lax = RoutePolicy::authenticated().max_age(Duration::from_secs(100));
    let layer = setup
        .mesh
        .verifier()
        .max_age(Duration::from_secs(1))
        .layer()
        .policy(lax)
        .unwrap();
    let server = Server::behind(
        layer,
        get(async |auth: Auth| auth.verification().age.as_secs().to_string()),
    )
    .await;
    let token = setup.token(json!({}));
    server.get("/", &token).await;
    clock.advance(Duration::from_secs(2));
    assert_eq!(server.get("/", &token).await.body, "0");
}
