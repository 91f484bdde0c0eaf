//! Tests the routers of the listeners without sockets.

mod admin;
mod cache_api;
mod cache_overload;
mod cache_responses;
mod docs;
mod files;
mod forward;
mod issuers;
mod listener;
mod logs;
mod problems;
mod reload;
mod telemetry;
mod tokens;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use authmesh_core::memory::{Cluster, FixedKeys};
use authmesh_core::{AuthMesh, KeyRing, Policy, Subject};
use authmesh_test_support::logs::subscribe;
use axum::Router;
use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use super::api::admin::page::history::History;
use super::api::forward::ForwardState;
use super::base::reload::WatchedFiles;
use super::{AdminAccess, ForwardSettings, Limits, Metrics, SignOutService};
use crate::config::{Config, Secret};
use crate::dev::issuer::{DevAlg, DevClaims, DevIssuer};

const ISSUER: &str = "http://127.0.0.1:1";
const CREDENTIAL: &str = "a-credential-of-the-admin-api";

struct TestServer {
    issuer: DevIssuer,
    cluster: Arc<Cluster>,
    mesh: AuthMesh,
    forward: Router,
    forward_state: Arc<ForwardState>,
    admin: Router,
}

impl TestServer {
    /// Starts a node with additional settings, given as variables without their prefix.
    async fn new(settings: &[(&str, &str)]) -> Self {
        let base = [
            ("ISSUERS_0_URL", ISSUER),
            ("ISSUERS_0_AUDIENCE", "dev-api"),
            ("DANGER_ALLOW_HTTP", "true"),
            ("SERVER_EXPLAIN", "true"),
        ];
        let config = config(&[&base[..], settings].concat());
        let rules = super::node::issuer::rules(&config.issuers[0], &config.danger).unwrap();
        let issuer = DevIssuer::with_shared_keys(ISSUER);
        let jwks = fetch_jwks(&issuer).await;
        let cluster = Arc::new(Cluster::new());
        let metrics = Metrics::new().unwrap();
        let mesh = AuthMesh::builder()
            .join(Arc::clone(&cluster))
            .key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap())
            .issuer(ISSUER, Arc::new(FixedKeys::new(jwks)), rules)
            .name("n1")
            .policy(Policy {
                max_token_bytes: config.cache.max_token_bytes,
                ..Policy::default()
            })
            .log_refusals(1)
            .meter(metrics.meter())
            .start()
            .await
            .unwrap();
        assert!(mesh.wait_for_keys(Duration::from_secs(5)).await);
        let settings = ForwardSettings::from_config(&config, &mesh).unwrap();
        let forward = super::api::forward::service(service_for(&mesh), settings, metrics, Limits::default());
        Self {
            admin: admin_api(mesh.clone(), CREDENTIAL).layer(axum::Extension(forward.fast_path().unwrap())),
            forward_state: forward.fast_path().unwrap(),
            forward: forward.router,
            issuer,
            cluster,
            mesh,
        }
    }

    fn token(&self, subject: &str, scope: &str) -> String {
        let claims = DevClaims {
            sub: subject.into(),
            scope: scope.into(),
            ..DevClaims::default()
        };
        self.issue(&claims)
    }

    fn issue(&self, claims: &DevClaims) -> String {
        self.issuer.issue(claims, DevAlg::Es256).unwrap()
    }

    async fn verify(&self, token: Option<&str>, headers: &[(&str, &str)]) -> Response<Body> {
        verify(&self.forward, token, headers).await
    }

    /// The status of the response to [`verify`](Self::verify).
    async fn code(&self, token: Option<&str>, headers: &[(&str, &str)]) -> u16 {
        self.verify(token, headers).await.status().as_u16()
    }

    /// The status for a request that a proxy describes with all its parts.
    async fn code_for(&self, token: Option<&str>, method: &str, host: &str, uri: &str) -> u16 {
        self.code(token, &proxy_headers(method, host, uri)).await
    }

    async fn metrics(&self) -> String {
        text_body(call(&self.forward, "GET", "/metrics", &[], "").await).await
    }

    /// Does not wait for the next second.
    async fn revoke(&self, mut body: Value) -> (u16, Value) {
        if body.get("subject").is_some() {
            body["wait_for_next_second"] = false.into();
        }
        self.post("/v1/revocations", body).await
    }

    async fn admin(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        send(&self.admin, method, path, body.to_owned()).await
    }

    async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        self.admin("POST", path, &body.to_string()).await
    }

    async fn get(&self, path: &str) -> (u16, Value) {
        self.admin("GET", path, "").await
    }
}

pub(super) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// The sign-out service of a node without token records or providers.
pub(super) fn service_for(mesh: &AuthMesh) -> SignOutService {
    SignOutService::new(mesh.clone(), None)
}

/// The admin API of a node, for tests of its clients.
pub(crate) fn admin_api(mesh: AuthMesh, credential: &str) -> Router {
    admin_router(service_for(&mesh), admin_access(credential), WatchedFiles::default())
}

/// Access with the admin token only.
fn admin_access(credential: &str) -> Arc<AdminAccess> {
    Arc::new(AdminAccess::new(Some(Secret::new(credential).unwrap()), &[]).unwrap())
}

fn admin_router(service: SignOutService, access: Arc<AdminAccess>, files: WatchedFiles) -> Router {
    super::api::admin::router(service, access, History::default(), files, Limits::default())
}

/// Loads a configuration from only these settings, given as variables without their prefix.
fn config(settings: &[(&str, &str)]) -> Config {
    let environment = settings
        .iter()
        .map(|(name, value)| (format!("AUTHMESH_{name}"), (*value).to_owned()));
    Config::load(None, environment)
        .unwrap_or_else(|problems| panic!("{problems}"))
        .config
}

fn basic(name: &str, secret: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{name}:{secret}")))
}

/// Sends a request with only these headers.
async fn call(router: &Router, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Response<Body> {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, value.as_bytes());
    }
    let request = request.body(Body::from(body.to_owned())).unwrap();
    router.clone().oneshot(request).await.unwrap()
}

/// Sends what a proxy sends for a request with this bearer token.
async fn verify(forward: &Router, token: Option<&str>, headers: &[(&str, &str)]) -> Response<Body> {
    let bearer = token.map(|token| format!("Bearer {token}"));
    let authorization = bearer.as_deref().map(|bearer| ("Authorization", bearer));
    let headers = [authorization.as_slice(), headers].concat();
    call(forward, "GET", "/verify", &headers, "").await
}

/// The headers of a proxy that sends all parts of the request.
fn proxy_headers<'a>(method: &'a str, host: &'a str, uri: &'a str) -> [(&'static str, &'a str); 3] {
    [
        ("X-Forwarded-Method", method),
        ("X-Forwarded-Host", host),
        ("X-Forwarded-Uri", uri),
    ]
}

async fn send(admin: &Router, method: &str, path: &str, body: String) -> (u16, Value) {
    let bearer = format!("Bearer {CREDENTIAL}");
    let response = call(admin, method, path, &[("Authorization", bearer.as_str())], &body).await;
    (response.status().as_u16(), json_body(response).await)
}

/// Serves a mock on the loopback interface, and returns its URL.
async fn serve(app: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
    url
}

async fn fetch_jwks(issuer: &DevIssuer) -> axum::body::Bytes {
    let jwks = call(&issuer.router(), "GET", "/jwks", &[], "").await;
    jwks.into_body().collect().await.unwrap().to_bytes()
}

async fn json_body(response: Response<Body>) -> Value {
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    serde_json::from_slice(&bytes).unwrap_or(Value::Null)
}

async fn text_body(response: Response<Body>) -> String {
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// The causes of the node's problems of one kind.
fn causes(mesh: &AuthMesh, kind: &str) -> Vec<String> {
    let problems = mesh.health().problems.into_iter();
    problems
        .filter(|problem| problem.kind == kind)
        .map(|problem| problem.cause)
        .collect()
}

fn names(object: &Value) -> BTreeSet<&str> {
    object.as_object().unwrap().keys().map(String::as_str).collect()
}

fn header<'a>(response: &'a Response<Body>, name: &str) -> &'a str {
    response.headers().get(name).map_or("", |value| value.to_str().unwrap())
}

#[tokio::test]
async fn the_first_matching_route_decides() {
    let setup = TestServer::new(&[
        ("ROUTES_0_PATH", "/admin"),
        ("ROUTES_0_HOST", "shop.example"),
        ("ROUTES_0_METHODS", "POST,DELETE"),
        ("ROUTES_0_SCOPES", "write,audit"),
        ("ROUTES_1_PATH", "/public"),
        ("ROUTES_1_ACCESS", "public"),
        ("ROUTES_2_PATH", "/reports"),
        ("ROUTES_2_ANY_SCOPE", "read,write"),
    ])
    .await;
    let reader = setup.token("r", "read");
    let writer = setup.token("w", "write audit");
    let unscoped = setup.token("n", "");
    let cases = [
        (&reader, "POST", "shop.example", "/admin/x", 403),
        (&reader, "POST", "SHOP.example:443", "/admin", 403),
        (&reader, "GET", "shop.example", "/admin", 200),
        (&reader, "POST", "other.example", "/admin", 200),
        (&writer, "POST", "shop.example", "/admin", 200),
        (&reader, "GET", "x", "/reports", 200),
        (&unscoped, "GET", "x", "/reports", 403),
        (&unscoped, "GET", "x", "/elsewhere", 200),
    ];
    for (token, method, host, uri, expected) in cases {
        let code = setup.code_for(Some(token), method, host, uri).await;
        assert_eq!(code, expected, "{method} {host} {uri}");
    }
    let public = setup.verify(None, &[("X-Forwarded-Uri", "/public/page")]).await;
    assert_eq!((public.status().as_u16(), header(&public, "X-Auth-Subject")), (200, ""));
    assert_eq!(setup.code(None, &[("X-Forwarded-Uri", "/private")]).await, 401);
    let without_method = [("X-Forwarded-Uri", "/admin"), ("X-Forwarded-Host", "shop.example")];
    let lacking = setup.verify(Some(&reader), &without_method).await;
    assert_eq!(lacking.status(), 403, "a missing method may be any method");
    assert!(header(&lacking, "WWW-Authenticate").ends_with("error=\"insufficient_scope\", error_description=\"the token does not have the required scopes\", scope=\"write audit\""));
}

#[tokio::test]
async fn routes_require_the_path_of_the_request() {
    let setup = TestServer::new(&[("ROUTES_0_PATH", "/admin"), ("ROUTES_0_SCOPES", "admin")]).await;
    let token = setup.token("alice", "read");
    for (headers, expected) in [
        (&[][..], 400),
        (&[("X-Forwarded-Uri", "/orders"), ("X-Original-URI", "/admin")], 400),
        (&[("X-Original-URI", "/orders")], 200),
    ] {
        assert_eq!(setup.code(Some(&token), headers).await, expected, "{headers:?}");
    }
}

#[tokio::test]
async fn cookies_are_only_read_if_configured() {
    let setup = TestServer::new(&[("SERVER_COOKIE", "session")]).await;
    let token = setup.token("alice", "read");
    let cookie = format!("theme=dark; session={token}");
    assert_eq!(setup.code(None, &[("Cookie", &cookie)]).await, 200);
    let plain = TestServer::new(&[]).await;
    assert_eq!(plain.code(None, &[("Cookie", &cookie)]).await, 401);
}

#[tokio::test]
async fn only_sensitive_routes_reject_requests_while_blind() {
    let setup = TestServer::new(&[("ROUTES_0_PATH", "/pay"), ("ROUTES_0_SENSITIVE", "true")]).await;
    let token = setup.token("alice", "read");
    let pay = [("X-Forwarded-Uri", "/pay")];
    assert_eq!(setup.code(Some(&token), &pay).await, 200);
    let until = async |served: bool| {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(15);
        loop {
            let response = setup.verify(Some(&token), &pay).await;
            if (response.status() == StatusCode::OK) == served {
                return response;
            }
            assert!(tokio::time::Instant::now() < deadline, "the lease did not change");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    setup.cluster.set_available(false);
    let refused = until(false).await;
    assert_eq!(refused.status(), 503);
    assert!(!header(&refused, "Retry-After").is_empty());
    let served = setup.verify(Some(&token), &[("X-Forwarded-Uri", "/orders")]).await;
    assert_eq!(
        (served.status().as_u16(), header(&served, "X-Authmesh-Outcome")),
        (200, "blind")
    );
    assert!(!header(&served, "X-Authmesh-Blind-For").is_empty());
    assert_eq!(setup.get("/v1/health").await.1["status"], "blind");
    setup.cluster.set_available(true);
    until(true).await;
}

#[tokio::test]
async fn admin_api_explains_invalid_requests() {
    let setup = TestServer::new(&[]).await;
    let cases = [
        ("/v1/revocations", "{}", 400, "revocation"),
        ("/v1/revocations", r#"{"subject":"a","jti":"b"}"#, 400, "revocation"),
        ("/v1/revocations", r#"{"subjekt":"a"}"#, 400, "body"),
        ("/v1/revocations", r#"{"subject":""}"#, 400, "bad-value"),
        (
            "/v1/revocations",
            r#"{"subject":"a","issuer":"https://other.example"}"#,
            422,
            "unknown-issuer",
        ),
        ("/v1/revocations", r#"{"token":"garbage"}"#, 422, "token-refused"),
        (
            "/v1/revocations",
            r#"{"subject":"a","not_before":99999999999}"#,
            400,
            "absurd-time",
        ),
        ("/v1/invalidations", "not json", 400, "body"),
        (
            "/v1/keys/refresh",
            r#"{"issuer":"https://other.example"}"#,
            422,
            "unknown-issuer",
        ),
        ("/v1/nothing", "{}", 404, "not-found"),
        ("/v1/stats", "{}", 405, "method-not-allowed"),
    ];
    for (path, body, status, code) in cases {
        let (got, problem) = setup.admin("POST", path, body).await;
        assert_eq!(got, status, "{path} {body}: {problem}");
        assert_eq!(
            problem["type"],
            format!("https://authmesh.dev/problems/{code}"),
            "{path} {body}"
        );
        assert!(!problem["detail"].as_str().unwrap().contains("garbage"));
    }
    for credential in ["", "Bearer wrong", "Basic x", &format!("Bearer {CREDENTIAL}x")] {
        let response = call(&setup.admin, "GET", "/v1/stats", &[("Authorization", credential)], "").await;
        assert_eq!(response.status(), 401, "{credential}");
    }
}

#[tokio::test]
async fn operators_act_on_a_token() {
    let setup = TestServer::new(&[]).await;
    let token = setup.token("alice", "read");
    assert_eq!(setup.code(Some(&token), &[]).await, 200);
    let this = json!({ "token": token });
    let committed = json!({ "state": "committed" });
    for (path, body) in [("/v1/invalidations", &this), ("/v1/clear", &json!({}))] {
        assert_eq!(setup.post(path, body.clone()).await.1, committed, "{path}");
        let again = setup.verify(Some(&token), &[]).await;
        assert_eq!(header(&again, "X-Authmesh-Outcome"), "verified", "{path}");
    }
    let refreshed = setup.admin("POST", "/v1/keys/refresh", "").await.1;
    assert_eq!(refreshed["issuers"][0]["refreshed"], true);
    let order = json!({ "token": token, "why": "test" });
    let receipt = setup.revoke(order).await.1;
    assert_eq!(
        (&receipt["state"], &receipt["scope"]),
        (&json!("committed"), &json!("token"))
    );
    let explained = setup.post("/v1/explain", this).await.1;
    assert_eq!(
        (&explained["decision"], &explained["revoked"]["why"]),
        (&json!("refused"), &json!("test"))
    );
}

#[tokio::test]
async fn metrics_count_events() {
    let setup = TestServer::new(&[]).await;
    let token = setup.token("alice", "read");
    for _ in 0..3 {
        assert_eq!(setup.code(Some(&token), &[]).await, 200);
    }
    setup.mesh.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    assert_eq!(setup.code(Some(&token), &[]).await, 401);
    let text = setup.metrics().await;
    for line in [
        "authmesh_verify_answers_total{level=\"source\",node=\"n1\",outcome=\"verified\"} 1",
        "authmesh_verify_answers_total{level=\"l1\",node=\"n1\",outcome=\"hit\"} 2",
        "authmesh_verify_answers_total{node=\"n1\",outcome=\"revoked\"} 1",
        "authmesh_statements_total{direction=\"made\",node=\"n1\"} 1",
        "authmesh_keys_fetches_total{node=\"n1\",result=\"ok\"} 1",
        "authmesh_marks{node=\"n1\"} 1",
        "authmesh_coherent{node=\"n1\"} 1",
        "authmesh_blind_seconds{node=\"n1\"} 0",
        "authmesh_keys_generation{issuer=\"http://127.0.0.1:1\",node=\"n1\"} 1",
        "authmesh_keys_age_seconds{issuer=\"http://127.0.0.1:1\",node=\"n1\"} ",
    ] {
        assert!(text.contains(line), "{line} is not in\n{text}");
    }
}
