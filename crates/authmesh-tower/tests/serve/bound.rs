//! Bound tokens through a real server: DPoP (RFC 9449) and client certificates (RFC 8705).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use authmesh_core::Policy;
use authmesh_core::jose::Algorithm;
use authmesh_core::jose::pair::KeyPair;
use authmesh_tower::axum::{Auth, Fresh};
use authmesh_tower::{AuthLayer, CertificateThumbprint, Protect as _, RoutePolicy};
use aws_lc_rs::digest::{SHA256, digest};
use axum::routing::get;
use axum::{Extension, Router};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use crate::serve::setup::{Server, TestNode};

const ORIGIN: &str = "https://api.example.com";

/// A client with its own key.
struct Client(KeyPair);

impl Client {
    fn new() -> Self {
        Self(KeyPair::generate(Algorithm::EdDSA).unwrap())
    }

    fn cnf(&self) -> Value {
        json!({ "jkt": URL_SAFE_NO_PAD.encode(self.0.thumbprint()) })
    }

    fn proof(&self, token: &str, method: &str, uri: &str, more: Value) -> String {
        static JTI: AtomicU64 = AtomicU64::new(0);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let jti = JTI.fetch_add(1, Ordering::Relaxed).to_string();
        let mut claims = json!({"jti": jti, "htm": method, "htu": uri, "iat": now, "ath": sha256(token)});
        for (name, value) in more.as_object().unwrap() {
            claims[name] = value.clone();
        }
        let header = json!({"typ": "dpop+jwt", "alg": "EdDSA", "jwk": self.0.jwk("client")});
        self.0.jws(&header, claims.to_string().as_bytes()).unwrap()
    }
}

fn sha256(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

/// The body, or the problem type of a refusal.
async fn dpop(server: &Server, line: &str, token: &str, proofs: &[&str]) -> String {
    let scheme = format!("DPoP {token}");
    let mut headers = vec![("authorization", scheme.as_str())];
    headers.extend(proofs.iter().map(|proof| ("dpop", *proof)));
    let reply = server.request(line, &headers).await;
    if reply.status == 200 {
        return reply.body;
    }
    assert_eq!(reply.status, 401, "{reply:?}");
    reply.problem()
}

/// Checks that the request is refused because of its proof.
async fn refuses(server: &Server, line: &str, token: &str, proofs: &[&str]) {
    assert_eq!(dpop(server, line, token, proofs).await, "invalid-dpop-proof", "{line}");
}

fn layer(setup: &TestNode) -> AuthLayer {
    let origins = [ORIGIN, "https://other.example.com"];
    setup.mesh.layer().origins(origins).unwrap()
}

#[tokio::test]
async fn a_bound_token_is_accepted_only_with_a_valid_proof() {
    let setup = TestNode::new().await;
    let app = Router::new()
        .route("/orders", get(async |_: Auth| "in").post(async |_: Auth| "in"))
        .layer(layer(&setup));
    let server = Server::start(app).await;
    let client = Client::new();
    let token = setup.token(json!({ "cnf": client.cnf() }));
    let uri = format!("{ORIGIN}/orders");
    // The first round verifies the token, the others use the cache.
    for _ in 0..3 {
        let proof = client.proof(&token, "GET", &uri, json!({}));
        assert_eq!(dpop(&server, "GET /orders?page=2", &token, &[&proof]).await, "in");
        // A proof is accepted once.
        refuses(&server, "GET /orders", &token, &[&proof]).await;
        let fresh = || client.proof(&token, "GET", &uri, json!({}));
        refuses(&server, "POST /orders", &token, &[&fresh()]).await;
        refuses(&server, "GET /orders", &token, &[]).await;
        refuses(&server, "GET /orders", &token, &[&fresh(), &fresh()]).await;
        let foreign = Client::new().proof(&token, "GET", &uri, json!({}));
        refuses(&server, "GET /orders", &token, &[&foreign]).await;
        // The Host header of the request does not add an origin.
        let elsewhere = client.proof(&token, "GET", "https://api.test/orders", json!({}));
        refuses(&server, "GET /orders", &token, &[&elsewhere]).await;

        let bearer = server.get("/orders", &token).await;
        assert_eq!((bearer.status, &*bearer.problem()), (401, "bound"));
        let challenge = bearer.header("www-authenticate").unwrap();
        let start = "DPoP realm=\"authmesh\", error=\"invalid_token\"";
        assert!(challenge.starts_with(start), "{challenge}");
        assert!(challenge.contains("algs=\""), "{challenge}");
        assert!(challenge.contains("ES256"), "{challenge}");
    }
    let unbound = setup.token(json!({}));
    let proof = client.proof(&unbound, "GET", &uri, json!({}));
    assert_eq!(dpop(&server, "GET /orders", &unbound, &[&proof]).await, "not-bound");
    assert_eq!(server.get("/orders", &unbound).await.body, "in");
}

#[tokio::test]
async fn layers_and_extractors_of_one_request_share_its_proof() {
    let setup = TestNode::new().await;
    let stricter = RoutePolicy::authenticated().max_age(std::time::Duration::ZERO);
    let app = Router::new()
        .route("/", get(async |_: Auth, _: Fresh| "in"))
        .layer(layer(&setup).policy(stricter).unwrap())
        .layer(layer(&setup));
    let server = Server::start(app).await;
    let client = Client::new();
    let token = setup.token(json!({ "cnf": client.cnf() }));
    for _ in 0..2 {
        let proof = client.proof(&token, "GET", &format!("{ORIGIN}/"), json!({}));
        assert_eq!(dpop(&server, "GET /", &token, &[&proof]).await, "in");
        refuses(&server, "GET /", &token, &[&proof]).await;
    }
}

#[tokio::test]
async fn proofs_need_the_origin_with_its_path_prefix() {
    let setup = TestNode::new().await;
    let client = Client::new();
    let token = setup.token(json!({ "cnf": client.cnf() }));
    let handler = || Router::new().route("/orders", get(async |_: Auth| "in"));
    let server = Server::start(handler().layer(setup.mesh.layer())).await;
    let proof = || client.proof(&token, "GET", "https://api.test/orders", json!({}));
    refuses(&server, "GET /orders", &token, &[&proof()]).await;

    let nested = setup.mesh.layer().origins(["https://api.test/v1"]).unwrap();
    let server = Server::start(Router::new().nest("/v1", handler().layer(nested))).await;
    refuses(&server, "GET /v1/orders", &token, &[&proof()]).await;
    let whole = client.proof(&token, "GET", "https://api.test/v1/orders", json!({}));
    assert_eq!(dpop(&server, "GET /v1/orders", &token, &[&whole]).await, "in");
}

/// The outer layer requires no nonce, so the inner one must not rely on its check of the proof.
#[tokio::test]
async fn a_required_nonce_is_issued_and_cannot_be_bypassed() {
    let setup = TestNode::new().await;
    let mut policy: Policy = setup.mesh.verifier().policy().clone();
    policy.dpop.require_nonce = true;
    let demanding = setup.mesh.verifier_for(policy).unwrap();
    let app = Router::new()
        .route("/", get(async |_: Auth| "in"))
        .layer(demanding.layer().origins([ORIGIN]).unwrap())
        .layer(layer(&setup));
    let server = Server::start(app).await;
    let client = Client::new();
    let token = setup.token(json!({ "cnf": client.cnf() }));
    let request = async |more: Value| {
        let proof = client.proof(&token, "GET", &format!("{ORIGIN}/"), more);
        let scheme = format!("DPoP {token}");
        server
            .request("GET /", &[("authorization", &scheme), ("dpop", &proof)])
            .await
    };
    for _ in 0..2 {
        let reply = request(json!({})).await;
        assert_eq!((reply.status, &*reply.problem()), (401, "use-dpop-nonce"));
        let challenge = reply.header("www-authenticate").unwrap();
        assert!(challenge.contains("error=\"use_dpop_nonce\""), "{challenge}");
        let nonce = reply.header("dpop-nonce").unwrap();
        let reply = request(json!({ "nonce": nonce })).await;
        assert_eq!((reply.status, &*reply.body), (200, "in"));
        assert!(reply.header("dpop-nonce").is_some(), "a nonce for the next proof");
    }
}

#[tokio::test]
async fn the_certificate_comes_from_tls_or_a_trusted_header() {
    let setup = TestNode::new().await;
    // Any SEQUENCE that is long enough, because only TLS parses certificates.
    let der: Vec<u8> = [0x30].into_iter().chain(0..100).collect();
    let x5t = URL_SAFE_NO_PAD.encode(digest(&SHA256, &der));
    let token = setup.token(json!({"cnf": {"x5t#S256": x5t}}));
    let header = format!(":{}:", base64::engine::general_purpose::STANDARD.encode(&der));
    let route = || Router::new().route("/", get(async |_: Auth| "in"));
    let bearer = format!("Bearer {token}");
    let with_header = [("authorization", &*bearer), ("client-cert", &*header)];

    // Without the setting, the header is ignored.
    let server = Server::start(route().layer(setup.mesh.layer())).await;
    for _ in 0..2 {
        assert_eq!(server.get("/", &token).await.problem(), "certificate-mismatch");
        let reply = server.request("GET /", &with_header).await;
        assert_eq!(reply.problem(), "certificate-mismatch");
    }
    let trusting = setup.mesh.layer().client_cert_header("client-cert".parse().unwrap());
    let server = Server::start(route().layer(trusting.clone())).await;
    assert_eq!(server.request("GET /", &with_header).await.body, "in");
    assert_eq!(server.get("/", &token).await.problem(), "certificate-mismatch");
    let twice = [with_header[0], with_header[1], with_header[1]];
    assert_eq!(server.request("GET /", &twice).await.problem(), "certificate-mismatch");

    // TLS takes precedence over the header.
    for (der, passes) in [(&der[..], true), (&[0x30; 90], false)] {
        let connection = Extension(CertificateThumbprint::from_der(der));
        let server = Server::start(route().layer(trusting.clone()).layer(connection)).await;
        assert_eq!(server.request("GET /", &with_header).await.status == 200, passes);
        assert_eq!(server.get("/", &token).await.status == 200, passes);
    }
}
