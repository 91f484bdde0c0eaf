//! Tests bound tokens with the headers that nginx and Traefik send.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use authmesh_core::jose::Algorithm;
use authmesh_core::jose::pair::KeyPair;
use authmesh_core::memory::FixedKeys;
use authmesh_core::{AuthMesh, Policy, Rules};
use aws_lc_rs::digest::{SHA256, digest};
use axum::Router;
use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::Response;
use serde_json::{Value, json};

use crate::serve::api::forward;
use crate::serve::tests::{config, json_body, now, service_for, verify};
use crate::serve::{ForwardSettings, Limits, Metrics};

const ISSUER: &str = "https://issuer.test";

pub(super) struct BoundFixture {
    mesh: AuthMesh,
    pub(super) forward: Router,
    /// Signs both tokens and proofs. Other tests use separate keys.
    pair: KeyPair,
}

fn sha256(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

impl BoundFixture {
    pub(super) async fn new(settings: &[(&str, &str)]) -> Self {
        let pair = KeyPair::generate(Algorithm::EdDSA).unwrap();
        let base = [("ISSUERS_0_URL", ISSUER), ("ISSUERS_0_AUDIENCE", "api")];
        let config = config(&[&base[..], settings].concat());
        let key = pair.jwk("k1");
        let metrics = Metrics::new().unwrap();
        let mesh = AuthMesh::builder()
            .issuer(
                ISSUER,
                Arc::new(FixedKeys::new(json!({ "keys": [key] }).to_string())),
                Rules::for_audiences(["api"]),
            )
            .policy(Policy {
                dpop: config.possession.dpop_rules(),
                ..Policy::default()
            })
            .meter(metrics.meter())
            .start()
            .await
            .unwrap();
        let settings = ForwardSettings::from_config(&config, &mesh).unwrap();
        let forward = forward::service(service_for(&mesh), settings, metrics, Limits::default()).router;
        Self { mesh, forward, pair }
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        self.pair.jws(header, claims.to_string().as_bytes()).unwrap()
    }

    pub(super) fn token(&self, cnf: Value) -> String {
        let claims = json!({"iss": ISSUER, "aud": "api", "sub": "alice", "iat": now(), "exp": now() + 600, "cnf": cnf});
        self.sign(&json!({"alg": "EdDSA", "kid": "k1"}), &claims)
    }

    pub(super) fn bound(&self) -> String {
        self.token(json!({ "jkt": URL_SAFE_NO_PAD.encode(self.pair.thumbprint()) }))
    }

    pub(super) fn proof(&self, token: &str, method: &str, uri: &str, nonce: Option<&str>) -> String {
        static JTI: AtomicU64 = AtomicU64::new(0);
        let jti = JTI.fetch_add(1, Ordering::Relaxed).to_string();
        let mut claims = json!({"jti": jti, "htm": method, "htu": uri, "iat": now(), "ath": sha256(token)});
        if let Some(nonce) = nonce {
            claims["nonce"] = json!(nonce);
        }
        self.sign(
            &json!({"typ": "dpop+jwt", "alg": "EdDSA", "jwk": self.pair.jwk("k1")}),
            &claims,
        )
    }

    async fn send(&self, headers: &[(&str, &str)]) -> Response<Body> {
        verify(&self.forward, None, headers).await
    }

    /// Sends a POST of `target` with the headers that the documented nginx configuration sets.
    async fn nginx(&self, token: &str, proof: &str, host: &str, target: &str) -> Response<Body> {
        self.send(&[
            ("authorization", &format!("DPoP {token}")),
            ("dpop", proof),
            ("x-forwarded-method", "POST"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-host", host),
            ("x-forwarded-uri", target),
        ])
        .await
    }
}

/// Returns a certificate as `Client-Cert` contains it (RFC 9440), and the claim that binds a token to it.
pub(super) fn certificate() -> (String, Value) {
    let der: Vec<u8> = [0x30].into_iter().chain(0..100).collect();
    let cnf = json!({"x5t#S256": URL_SAFE_NO_PAD.encode(digest(&SHA256, &der))});
    (format!(":{}:", STANDARD.encode(&der)), cnf)
}

async fn problem(response: Response<Body>) -> String {
    assert_eq!(response.status(), 401);
    let body = json_body(response).await;
    body["type"].as_str().unwrap().rsplit('/').next().unwrap().to_owned()
}

#[tokio::test]
async fn proofs_must_match_the_request_that_the_proxy_sends() {
    let setup = BoundFixture::new(&[]).await;
    let token = setup.bound();
    let proof = || setup.proof(&token, "POST", "https://api.example.com/orders", None);
    for _ in 0..2 {
        let good = proof();
        let passed = setup.nginx(&token, &good, "api.example.com", "/orders?page=2").await;
        assert_eq!(
            (passed.status(), &passed.headers()["x-auth-subject"]),
            (http::StatusCode::OK, &"alice".parse().unwrap())
        );
        assert_eq!(
            problem(setup.nginx(&token, &good, "api.example.com", "/orders").await).await,
            "invalid-dpop-proof"
        );
        for (host, target) in [("api.example.com", "/refunds"), ("other.example.com", "/orders")] {
            assert_eq!(
                problem(setup.nginx(&token, &proof(), host, target).await).await,
                "invalid-dpop-proof"
            );
        }
        // Without the headers of the proxy, the proof cannot be checked.
        let without_headers = [("authorization", &*format!("DPoP {token}")), ("dpop", &*proof())];
        assert_eq!(problem(setup.send(&without_headers).await).await, "invalid-dpop-proof");
        let bearer = setup.send(&[("authorization", &*format!("Bearer {token}"))]).await;
        let challenge = bearer.headers()["www-authenticate"].to_str().unwrap().to_owned();
        assert!(challenge.starts_with("DPoP "), "{challenge}");
        assert!(challenge.contains("algs=\""), "{challenge}");
        assert_eq!(problem(bearer).await, "bound");
        let traefik = [
            ("authorization", &*format!("DPoP {token}")),
            ("dpop", &*proof()),
            ("x-original-method", "POST"),
            ("x-original-url", "https://api.example.com/orders"),
        ];
        assert_eq!(setup.send(&traefik).await.status(), 200);
    }
    assert!(setup.mesh.stats().counts.possession_proven >= 4);
}

#[tokio::test]
async fn configured_origins_exclude_all_others() {
    let setup = BoundFixture::new(&[("POSSESSION_ORIGINS", "https://api.example.com")]).await;
    let token = setup.bound();
    let evil = setup.proof(&token, "POST", "https://evil.example/orders", None);
    assert_eq!(
        problem(setup.nginx(&token, &evil, "evil.example", "/orders").await).await,
        "invalid-dpop-proof"
    );
    let own = setup.proof(&token, "POST", "https://api.example.com/orders", None);
    assert_eq!(
        setup
            .nginx(&token, &own, "API.example.com:443", "/orders")
            .await
            .status(),
        200
    );
}

#[tokio::test]
async fn nonces_can_be_required() {
    let setup = BoundFixture::new(&[("POSSESSION_REQUIRE_NONCE", "true")]).await;
    let token = setup.bound();
    let send = async |nonce: Option<&str>| {
        let proof = setup.proof(&token, "POST", "https://api.example.com/", nonce);
        setup.nginx(&token, &proof, "api.example.com", "/").await
    };
    let refused = send(None).await;
    let nonce = refused.headers()["dpop-nonce"].to_str().unwrap().to_owned();
    assert_eq!(problem(refused).await, "use-dpop-nonce");
    let passed = send(Some(&nonce)).await;
    assert_eq!(passed.status(), 200);
    assert!(passed.headers().contains_key("dpop-nonce"));
}

#[tokio::test]
async fn certificates_are_only_read_from_the_configured_header() {
    let (certificate, cnf) = certificate();
    for (settings, passes) in [
        (&[][..], false),
        (&[("POSSESSION_CLIENT_CERT_HEADER", "X-Client-Cert")], true),
    ] {
        let setup = BoundFixture::new(settings).await;
        let bearer = format!("Bearer {}", setup.token(cnf.clone()));
        for _ in 0..2 {
            let with = setup
                .send(&[("authorization", &*bearer), ("x-client-cert", &*certificate)])
                .await;
            assert_eq!(with.status() == 200, passes);
            let without = setup.send(&[("authorization", &*bearer)]).await;
            assert_eq!(problem(without).await, "certificate-mismatch");
        }
    }
}
