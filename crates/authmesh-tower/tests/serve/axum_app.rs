//! An axum service behind the layer: extractors, policies, the request scope.

use authmesh_core::Subject;
use authmesh_testkit::ISSUER;
use authmesh_tower::axum::{Auth, Fresh, FreshWithin, Guarded, OptionalAuth, RequireScope};
use authmesh_tower::{AuthExt as _, AuthLayer, Protect as _, RequestScope, RoutePolicy, TokenSource};
use axum::extract::{Request, State};
use axum::routing::{get, post};
use axum::{Extension, Router};
use serde::Deserialize;
use serde_json::json;

use crate::serve::setup::{Server, TestNode};

#[derive(Debug, Deserialize)]
struct Claims {
    tenant: String,
}

authmesh_tower::scope!(struct Read = "orders:read");
authmesh_tower::scope!(struct Write = "orders:write");

async fn hello(auth: Auth<Claims>) -> String {
    format!("{} of {}", auth.subject().unwrap(), auth.claims().tenant)
}

async fn who(auth: OptionalAuth) -> String {
    let subject = auth.as_ref().and_then(|auth| auth.subject());
    subject.unwrap_or("anonymous").to_owned()
}

#[tokio::test]
async fn a_valid_token_is_accepted_and_its_claims_are_read() {
    let setup = TestNode::new().await;
    let server = setup.serve(Router::new().route("/", get(hello))).await;

    let token = setup.token(json!({"tenant": "acme"}));
    for _ in 0..2 {
        let reply = server.get("/", &token).await;
        assert_eq!((reply.status, &*reply.body), (200, "alice of acme"));
        assert_eq!(reply.header("x-authmesh-outcome"), None, "off by default");
    }

    let none = server.request("GET /", &[]).await;
    assert_eq!((none.status, &*none.problem()), (401, "no-credential"));
    assert_eq!(none.header("www-authenticate"), Some("Bearer realm=\"authmesh\""));
    assert_eq!(none.header("cache-control"), Some("no-store"));

    let forged = server.get("/", &setup.forged()).await;
    assert_eq!((forged.status, &*forged.problem()), (401, "bad-signature"));

    let unfit = server.get("/", &setup.token(json!({"tenant": 7}))).await;
    assert_eq!((unfit.status, &*unfit.problem()), (401, "unfit-claims"));
    assert!(!unfit.body.contains('7'), "it shows no claim: {}", unfit.body);
}

#[tokio::test]
async fn a_revoked_token_is_refused() {
    let setup = TestNode::new().await;
    let server = setup.serve(Router::new().route("/", get(who))).await;
    let token = setup.token(json!({}));
    assert_eq!(server.get("/", &token).await.status, 200);
    setup.revoke_alice().await;
    let reply = server.get("/", &token).await;
    assert_eq!((reply.status, &*reply.problem()), (401, "revoked"));
}

#[tokio::test]
async fn an_optional_token_may_be_missing_but_not_invalid() {
    let setup = TestNode::new().await;
    let app = Router::new()
        .route("/", get(who))
        .route("/option", get(async |auth: Option<Auth>| auth.is_some().to_string()))
        .route("/must", get(async |_: Auth| "in"))
        .layer(setup.mesh.layer().optional().unwrap());
    let server = Server::start(app).await;
    let token = setup.token(json!({}));
    assert_eq!(server.get("/", &token).await.body, "alice");
    assert_eq!(server.request("GET /", &[]).await.body, "anonymous");
    assert_eq!(server.request("GET /option", &[]).await.body, "false");
    assert_eq!(server.get("/option", &token).await.body, "true");
    assert_eq!(server.get("/must", &token).await.body, "in");
    for (path, headers, problem) in [
        ("GET /must", &[][..], "no-credential"),
        ("GET /", &[("authorization", "Bearer x")], "malformed"),
        ("GET /", &[("authorization", "Bearer x y")], "invalid-request"),
        ("GET /", &[("authorization", "DPoP x")], "malformed"),
        ("GET /", &[("authorization", "dpop x y")], "invalid-request"),
    ] {
        assert_eq!(server.request(path, headers).await.problem(), problem, "{headers:?}");
    }
}

#[tokio::test]
async fn a_public_route_verifies_only_for_an_extractor() {
    let setup = TestNode::new().await;
    let app = Router::new()
        .route(
            "/",
            get(async |Extension(scope): Extension<RequestScope>| scope.stats().lookups().to_string()),
        )
        .route("/who", get(who))
        .route("/must", get(async |_: Auth| "in"))
        .layer(setup.mesh.layer().policy(RoutePolicy::public()).unwrap());
    let server = Server::start(app).await;
    assert_eq!(server.get("/", "not even a token").await.body, "0");
    assert_eq!(server.request("GET /who", &[]).await.body, "anonymous");
    assert_eq!(server.get("/who", &setup.token(json!({}))).await.body, "alice");
    assert_eq!(server.get("/who", &setup.forged()).await.problem(), "bad-signature");
    assert_eq!(server.request("GET /must", &[]).await.problem(), "no-credential");
    assert_eq!(server.get("/must", &setup.token(json!({}))).await.body, "in");
}

#[tokio::test]
async fn layers_and_handlers_can_require_scopes_and_roles() {
    let setup = TestNode::new().await;
    let needs = |policy: RoutePolicy| get(who).layer(setup.mesh.layer().policy(policy).unwrap());
    let plain = RoutePolicy::authenticated;
    let both = ["orders:read", "orders:write"];
    let app = Router::new()
        .route("/all", needs(plain().scopes_all(both)))
        .route("/any", needs(plain().scopes_any(both)))
        .route("/role", needs(plain().roles_all(["clerk"]).roles_any(["day", "night"])))
        .route(
            "/deep",
            needs(plain().roles_at_claim("/realm/roles").roles_any(["clerk"])),
        )
        .route(
            "/read",
            get(async |auth: RequireScope<Read>| auth.subject().unwrap().to_owned()),
        )
        .route("/both", get(async |_: RequireScope<(Read, Write)>| "in"));
    let server = setup.serve(app).await;

    let rich = setup.token(json!({
        "scope": "orders:read orders:write x", "roles": ["clerk", "night"], "realm": {"roles": "clerk"},
    }));
    for path in ["/all", "/any", "/role", "/deep", "/read", "/both"] {
        assert_eq!(server.get(path, &rich).await.status, 200, "{path}");
    }
    let reader = setup.token(json!({"scope": "orders:read", "roles": ["clerk"], "realm": {"roles": ["clerks"]}}));
    for (path, problem, scope) in [
        ("/all", "insufficient-scope", "scope=\"orders:write\""),
        ("/role", "insufficient-role", ""),
        ("/deep", "insufficient-role", ""),
        ("/both", "insufficient-scope", "scope=\"orders:write\""),
    ] {
        let reply = server.get(path, &reader).await;
        assert_eq!((reply.status, &*reply.problem()), (403, problem), "{path}");
        let challenge = reply.header("www-authenticate").unwrap();
        if !scope.is_empty() {
            assert!(challenge.contains("error=\"insufficient_scope\""), "{challenge}");
            assert!(challenge.ends_with(scope), "{challenge}");
        }
    }
    assert_eq!(server.get("/any", &reader).await.status, 200);
    let poor = setup.token(json!({"roles": "night"}));
    let reply = server.get("/any", &poor).await;
    let challenge = reply.header("www-authenticate").unwrap();
    assert!(challenge.ends_with("scope=\"orders:read orders:write\""));
    assert_eq!(server.get("/role", &poor).await.status, 403);
}

/// Uses all extractors.
async fn all_extractors(
    _: Auth,
    _: Auth<Claims>,
    _: OptionalAuth<Claims>,
    _: RequireScope<Read>,
    _: FreshWithin<60>,
    request: Request,
) -> String {
    assert_eq!(request.auth().unwrap().verdict.subject(), Some("alice"));
    let stats = request.extensions().get::<RequestScope>().unwrap().stats();
    format!("{} {}", stats.lookups(), stats.verified)
}

#[tokio::test]
async fn extractors_and_layers_share_one_verification() {
    let setup = TestNode::new().await;
    let read = RoutePolicy::authenticated().scopes_any(["orders:read"]);
    let app = Router::new()
        .route("/", get(all_extractors))
        .route(
            "/fresh",
            get(async |_: Fresh, _: Fresh, Extension(scope): Extension<RequestScope>| {
                format!("{} {}", scope.stats().lookups(), scope.stats().verified)
            }),
        )
        .layer(setup.mesh.layer().policy(read).unwrap())
        .layer(setup.mesh.layer());
    let server = setup.serve(app).await;
    let token = setup.token(json!({"scope": "orders:read", "tenant": "acme"}));
    let counts = || setup.mesh.stats().counts;
    for hits in 0..3 {
        assert_eq!(server.get("/", &token).await.body, "9 1");
        assert_eq!((counts().verified, counts().hits), (1, hits));
    }
    // The layers' answer came from memory, so the first `Fresh` verifies the token, and the second shares that.
    assert_eq!(server.get("/fresh", &token).await.body, "5 2");
    assert_eq!((counts().verified, counts().hits), (2, 3));
    let unknown = setup.token(json!({"scope": "orders:read", "sub": "bob"}));
    // The layer had to verify it anyway.
    assert_eq!(server.get("/fresh", &unknown).await.body, "5 1");
}

#[tokio::test]
async fn a_revocation_during_a_request_takes_effect() {
    let setup = TestNode::new().await;
    let mesh = setup.mesh.clone();
    let handler = async move |auth: Auth, request: Request| {
        assert!(request.auth().is_ok());
        mesh.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
        assert!(auth.verification().end_reason().is_some());
        let scope = request.extensions().get::<RequestScope>().unwrap().stats();
        assert_eq!(scope.verified, 1, "the token was not verified again");
        request.auth().unwrap_err().problem().to_owned()
    };
    let mesh = setup.mesh.clone();
    let revoke = axum::middleware::from_fn(move |request: Request, next: axum::middleware::Next| {
        let mesh = mesh.clone();
        async move {
            mesh.revoke(Subject::new(ISSUER, "bob")).await.unwrap();
            next.run(request).await
        }
    });
    let app = Router::new()
        .route("/", get(handler))
        .route("/extractor", get(who).layer(revoke.clone()))
        .route("/layer", get(async || "in").layer(setup.mesh.layer()).layer(revoke));
    let server = setup.serve(app).await;
    assert_eq!(server.get("/", &setup.token(json!({}))).await.body, "revoked");
    for path in ["/extractor", "/layer"] {
        let reply = server.get(path, &setup.token(json!({"sub": "bob", "jti": path}))).await;
        assert_eq!((reply.status, &*reply.problem()), (401, "revoked"), "{path}");
    }
}

#[tokio::test]
async fn another_token_in_the_same_request_is_another_caller() {
    let setup = TestNode::new().await;
    let bob = format!("Bearer {}", setup.token(json!({"sub": "bob"})));
    let forged = format!("Bearer {}", setup.forged());
    let becomes = |value: String| {
        axum::middleware::from_fn(move |mut request: Request, next: axum::middleware::Next| {
            request.headers_mut().insert("authorization", value.parse().unwrap());
            next.run(request)
        })
    };
    let app = Router::new()
        .route("/bob", get(who).layer(setup.mesh.layer()).layer(becomes(bob)))
        .route("/forged", get(who).layer(setup.mesh.layer()).layer(becomes(forged)));
    let server = setup.serve(app).await;
    let alice = setup.token(json!({}));
    assert_eq!(server.get("/bob", &alice).await.body, "bob");
    assert_eq!(server.get("/forged", &alice).await.problem(), "bad-signature");
}

#[tokio::test]
async fn an_inner_layer_uses_the_token_that_the_outer_one_found() {
    let setup = TestNode::new().await;
    let inner = setup.requiring("orders:read");
    let by_cookie = TokenSource::header().or_cookie("session");
    let server = Server::behind(setup.mesh.layer().token_source(by_cookie), get(who).layer(inner)).await;
    let cookie = |token: String| format!("session={token}");
    let reader = cookie(setup.token(json!({"scope": "orders:read"})));
    assert_eq!(server.request("GET /", &[("cookie", &reader)]).await.body, "alice");
    let other = cookie(setup.token(json!({})));
    let refused = server.request("GET /", &[("cookie", &other)]).await;
    assert_eq!(refused.problem(), "insufficient-scope");
    assert_eq!(server.request("GET /", &[]).await.problem(), "no-credential");
}

#[tokio::test]
async fn the_token_may_be_in_the_cookie_or_the_query() {
    let setup = TestNode::new().await;
    let source = TokenSource::header()
        .or_cookie("session")
        .danger_or_query("access_token");
    let server = Server::behind(setup.mesh.layer().token_source(source), get(who)).await;
    let token = setup.token(json!({}));
    let cookie = format!("a=b; session={token}");
    let query = format!("GET /?access_token={token}");
    let reply = server.request("GET /", &[("cookie", &cookie)]).await;
    assert_eq!((&*reply.body, reply.header("cache-control")), ("alice", None));
    let reply = server.request(&query, &[]).await;
    assert_eq!(reply.body, "alice");
    assert_eq!(reply.header("cache-control"), Some("no-store"));
}

#[tokio::test]
async fn explain_adds_headers_to_the_response() {
    let setup = TestNode::new().await;
    let server = Server::behind(setup.mesh.layer().explain(true), post(who)).await;
    let bearer = format!("Bearer {}", setup.token(json!({})));
    for outcome in ["verified", "hit"] {
        let reply = server.request("POST /", &[("authorization", &bearer)]).await;
        assert_eq!(reply.header("x-authmesh-outcome"), Some(outcome));
    }
}

#[tokio::test]
async fn map_rejection_applies_to_layer_and_extractors() {
    let setup = TestNode::new().await;
    let teapot = |rejection: &authmesh_tower::Rejection, _: &authmesh_tower::head::RequestHead<'_>| {
        let body = rejection.problem().to_owned().into();
        http::Response::builder().status(418).body(body).unwrap()
    };
    let layer = setup.mesh.layer().map_rejection(teapot);
    let server = Server::behind(layer, get(async |_: RequireScope<Read>| "in")).await;
    let by_layer = server.get("/", &setup.forged()).await;
    assert_eq!((by_layer.status, &*by_layer.body), (418, "bad-signature"));
    let by_extractor = server.get("/", &setup.token(json!({}))).await;
    assert_eq!((by_extractor.status, &*by_extractor.body), (418, "insufficient-scope"));
    assert_eq!(by_extractor.header("cache-control"), Some("no-store"));
}

#[tokio::test]
async fn guarded_uses_the_layer_in_the_state() {
    let setup = TestNode::new().await;
    let app = Router::new()
        .route(
            "/",
            get(async |Guarded(auth): Guarded<Auth>, State(_): State<AuthLayer>| auth.subject().unwrap().to_owned()),
        )
        .with_state(setup.requiring("orders:read"));
    let server = Server::start(app).await;
    let reader = setup.token(json!({"scope": "orders:read"}));
    assert_eq!(server.get("/", &reader).await.body, "alice");
    let other = setup.token(json!({}));
    assert_eq!(server.get("/", &other).await.problem(), "insufficient-scope");
    assert_eq!(server.request("GET /", &[]).await.problem(), "no-credential");
    assert_eq!(server.get("/", &setup.forged()).await.problem(), "bad-signature");
}

#[tokio::test]
async fn another_layer_does_not_lift_the_requirements_of_guarded() {
    let setup = TestNode::new().await;
    let app = Router::new().route("/", get(async |_: Guarded<Auth>| "in"));
    let server = setup.serve(app.with_state(setup.requiring("admin"))).await;
    assert_eq!(server.get("/", &setup.token(json!({}))).await.status, 403);
    assert_eq!(
        server.get("/", &setup.token(json!({"scope": "admin"}))).await.status,
        200
    );
}

#[tokio::test]
async fn requirements_make_an_optional_token_mandatory() {
    let setup = TestNode::new().await;
    let demands = setup.requiring("admin").guard().demands().clone();
    let guard = setup
        .mesh
        .layer()
        .optional()
        .unwrap()
        .guard()
        .clone()
        .with_requirements(demands);
    let server = Server::behind(guard.into(), get(async || "in")).await;
    assert_eq!(server.request("GET /", &[]).await.status, 401);
}

#[tokio::test]
async fn a_response_varies_by_every_header_that_can_hold_the_token() {
    let setup = TestNode::new().await;
    let cookie = format!("session={}", setup.token(json!({})));
    let header = authmesh_tower::TokenSource::header;
    for (source, own, expected) in [
        (header(), "Origin", "Origin"),
        (header().or_cookie("session"), "Origin", "Origin, Authorization, Cookie"),
        (header().or_cookie("session"), "cookie", "cookie, Authorization"),
        (header().or_cookie("session"), "*", "*"),
        (
            header().or_header("x-key".parse().unwrap()),
            "Origin",
            "Origin, Authorization, x-key",
        ),
    ] {
        let layer = setup.mesh.layer().token_source(source).optional().unwrap();
        let server = Server::behind(layer, get(move || async move { [("vary", own)] })).await;
        for cookie in [&cookie, &cookie, "other=1"] {
            let reply = server.request("GET /", &[("cookie", cookie)]).await;
            assert_eq!(reply.header("vary"), Some(expected));
        }
    }
}
