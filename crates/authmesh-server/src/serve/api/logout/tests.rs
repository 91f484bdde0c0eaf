//! Tests the router of the logout listener without a socket.

use authmesh_core::jose::Algorithm;
use authmesh_core::jose::pair::KeyPair;
use authmesh_core::memory::{Cluster, FixedKeys};
use authmesh_core::{AuthMesh, KeyRing, LogoutRules, Rules, VerifyError};
use axum::body::{Body as HttpBody, Bytes};
use http::Method;
use http::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use super::*;
use crate::serve::tests::now;

const ISSUER: &str = "https://login.example.com";
const FORM: &str = "application/x-www-form-urlencoded";
const EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

const LARGE_BUDGET: Budget = Budget {
    connections: 8,
    concurrent: 8,
    per_second: 1000,
    burst: 1000,
};

struct LogoutFixture {
    key: KeyPair,
    source: Arc<FixedKeys>,
    cluster: Arc<Cluster>,
    mesh: AuthMesh,
    app: Router,
}

struct LogoutResponse {
    status: u16,
    headers: http::HeaderMap,
    body: Value,
}

impl LogoutFixture {
    async fn new(budget: Budget) -> Self {
        Self::with(budget, true).await
    }

    async fn with(budget: Budget, up: bool) -> Self {
        let key = KeyPair::generate(Algorithm::EdDSA).unwrap();
        let set = json!({ "keys": [key.jwk("k1")] });
        let source = Arc::new(FixedKeys::new(set.to_string()));
        if !up {
            source.take_down();
        }
        let cluster = Arc::new(Cluster::new());
        let mesh = AuthMesh::builder()
            .join(Arc::clone(&cluster))
            .key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap())
            .issuer(ISSUER, Arc::clone(&source) as _, Rules::for_audiences(["api"]))
            .logout(ISSUER, LogoutRules::for_clients(["web"]))
            .start()
            .await
            .unwrap();
        let limits = Limits::default();
        let app = router(mesh.clone(), budget, limits);
        Self {
            key,
            source,
            cluster,
            mesh,
            app,
        }
    }

    fn sign(&self, typ: &str, claims: &Value) -> String {
        let header = json!({ "alg": "EdDSA", "kid": "k1", "typ": typ });
        self.key.jws(&header, claims.to_string().as_bytes()).unwrap()
    }

    fn logout_token(&self, session: &str) -> String {
        let now = now();
        self.sign(
            "logout+jwt",
            &json!({ "iss": ISSUER, "aud": "web", "iat": now, "exp": now + 120, "jti": "j1", "sid": session,
                     "events": { EVENT: {} } }),
        )
    }

    fn access_token(&self, session: &str) -> String {
        let now = now();
        self.sign(
            "at+jwt",
            &json!({ "iss": ISSUER, "aud": "api", "iat": now, "exp": now + 120, "sub": "alice", "sid": session }),
        )
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        content: Option<&str>,
        body: impl Into<HttpBody>,
    ) -> LogoutResponse {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(content) = content {
            request = request.header(CONTENT_TYPE, content);
        }
        let request = request.body(body.into()).unwrap();
        let (parts, body) = self.app.clone().oneshot(request).await.unwrap().into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let response = LogoutResponse {
            status: parts.status.as_u16(),
            headers: parts.headers,
            body: serde_json::from_slice(&body).unwrap_or(Value::Null),
        };
        assert_eq!(response.headers[CACHE_CONTROL], "no-store", "{}", response.body);
        if response.status != 200 {
            assert!(response.body["error"].is_string());
            assert!(response.body["error_description"].is_string());
        }
        response
    }

    async fn post(&self, body: impl Into<HttpBody>) -> LogoutResponse {
        self.send(Method::POST, PATH, Some(FORM), body).await
    }

    async fn log_out(&self, token: &str) -> LogoutResponse {
        self.post(format!("logout_token={token}")).await
    }
}

struct StalledBody;

impl hyper::body::Body for StalledBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<hyper::body::Frame<Bytes>, Self::Error>>> {
        std::task::Poll::Pending
    }
}

#[tokio::test]
async fn logout_tokens_are_idempotent() {
    let world = LogoutFixture::new(LARGE_BUDGET).await;
    let own = world.access_token("s1");
    let other = world.access_token("s2");
    world.mesh.verifier().verify(&own).await.unwrap();
    let token = world.logout_token("s1");
    for _ in 0..2 {
        let response = world.log_out(&token).await;
        assert_eq!((response.status, &response.body), (200, &Value::Null));
    }
    // Unknown parameters are ignored (section 2.5).
    assert_eq!(world.post(format!("x=1&logout_token={token}&y")).await.status, 200);
    let charset = format!("{FORM}; charset=utf-8");
    let body = format!("logout_token={token}");
    assert_eq!(world.send(Method::POST, PATH, Some(&charset), body).await.status, 200);
    let refused = world.mesh.verifier().verify(&own).await.unwrap_err();
    assert!(matches!(refused, VerifyError::Revoked(_)));
    world.mesh.verifier().verify(&other).await.unwrap();
    assert_eq!(world.mesh.stats().counts.statements_made, 1);
    assert_eq!(world.mesh.stats().counts.logouts, 4);
}

#[tokio::test]
async fn invalid_logout_requests_are_rejected() {
    let world = LogoutFixture::new(LARGE_BUDGET).await;
    let token = world.logout_token("s1");
    let form = |body: String| (Some(FORM), body);
    for (content, body) in [
        form(String::new()),
        form("logout_token=".into()),
        form("logout_token=a.b.c".into()),
        form(format!("token={token}")),
        form(format!("logout_token={token}&logout_token={token}")),
        form(format!("logout_token={}", world.access_token("s1"))),
        form(format!("logout_token={token}x")),
        (None, format!("logout_token={token}")),
        (Some("text/plain"), format!("logout_token={token}")),
        (Some("application/json"), json!({ "logout_token": token }).to_string()),
    ] {
        let response = world.send(Method::POST, PATH, content, body.clone()).await;
        assert_eq!(
            (response.status, &response.body["error"]),
            (400, &json!("invalid_request")),
            "{body}"
        );
        let described = response.body["error_description"].as_str().unwrap();
        assert!(!described.contains(&token), "{described}");
    }
    // Queries appear in logs, so tokens there are refused.
    let query = format!("{PATH}?logout_token={token}");
    assert_eq!(world.send(Method::POST, &query, Some(FORM), "").await.status, 400);
    assert_eq!(world.mesh.stats().revocations(), 0);
}

#[tokio::test]
async fn only_the_logout_path_exists() {
    let world = LogoutFixture::new(LARGE_BUDGET).await;
    for path in [
        "/",
        "/verify",
        "/metrics",
        "/v1/revocations",
        "/backchannel-logout/",
        "/livez",
    ] {
        assert_eq!(
            world.send(Method::POST, path, Some(FORM), "").await.status,
            404,
            "{path}"
        );
    }
    for method in [Method::GET, Method::PUT, Method::DELETE, Method::OPTIONS] {
        let response = world.send(method, PATH, None, "").await;
        assert_eq!(response.status, 405);
        assert_eq!(response.headers[ALLOW], "POST");
    }
}

#[tokio::test]
async fn long_bodies_are_rejected() {
    let world = LogoutFixture::new(LARGE_BUDGET).await;
    let with = |bytes: usize| format!("logout_token={}", "x".repeat(bytes - "logout_token=".len()));
    assert_eq!(world.post(with(BODY_LIMIT)).await.status, 400);
    assert_eq!(world.post(with(BODY_LIMIT + 1)).await.status, 413);
}

#[tokio::test]
async fn missing_bodies_time_out_and_release_their_permit() {
    let world = LogoutFixture::new(Budget {
        concurrent: 1,
        ..LARGE_BUDGET
    })
    .await;
    assert_eq!(world.post(HttpBody::new(StalledBody)).await.status, 408);
    assert_eq!(world.log_out(&world.logout_token("s1")).await.status, 200);
}

#[tokio::test]
async fn requests_beyond_the_budget_get_429() {
    let budget = Budget {
        per_second: 1,
        burst: 2,
        ..LARGE_BUDGET
    };
    let world = LogoutFixture::new(budget).await;
    let token = world.logout_token("s1");
    // Invalid requests count, too.
    assert_eq!(world.log_out("garbage").await.status, 400);
    assert_eq!(world.log_out(&token).await.status, 200);
    let response = world.log_out(&token).await;
    assert_eq!(
        (response.status, response.headers[RETRY_AFTER].to_str().unwrap()),
        (429, "1")
    );
    // Requests with a wrong method are not counted.
    assert_eq!(world.send(Method::GET, PATH, None, "").await.status, 405);
}

#[tokio::test]
async fn logout_gets_503_while_the_log_is_unavailable() {
    let world = LogoutFixture::new(LARGE_BUDGET).await;
    let own = world.access_token("s1");
    world.mesh.verifier().verify(&own).await.unwrap();
    let token = world.logout_token("s1");
    world.cluster.set_available(false);
    for _ in 0..2 {
        let response = world.log_out(&token).await;
        assert_eq!(
            (response.status, &response.body["error"]),
            (503, &json!("temporarily_unavailable"))
        );
        assert_eq!(response.headers[RETRY_AFTER], "1");
    }
    // The logout is in force on this node anyway.
    let refused = world.mesh.verifier().verify(&own).await.unwrap_err();
    assert!(matches!(refused, VerifyError::Revoked(_)), "{refused:?}");
    assert_eq!(world.mesh.stats().counts.statements_made, 1);
    world.cluster.set_available(true);
    // The issuer retries until the logout is confirmed.
    let started = std::time::Instant::now();
    while world.log_out(&token).await.status != 200 {
        assert!(started.elapsed() < Duration::from_secs(30));
    }
    assert_eq!(world.mesh.stats().counts.statements_made, 1);
}

#[tokio::test]
async fn logout_gets_503_while_keys_are_unavailable() {
    let world = LogoutFixture::with(LARGE_BUDGET, false).await;
    let response = world.log_out(&world.logout_token("s1")).await;
    assert_eq!(response.status, 503);
    assert!(response.headers[RETRY_AFTER].to_str().unwrap().parse::<u64>().unwrap() >= 1);
    assert_eq!(
        (world.source.fetches() > 0, world.mesh.stats().revocations()),
        (true, 0)
    );
}
