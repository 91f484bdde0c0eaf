//! Tests introspection (RFC 7662) and revocation (RFC 7009) by clients.

use authmesh_core::Subject;
use authmesh_core::keyring::RingFile;
use authmesh_testkit::eventually;
use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Request, Response};
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::dev::issuer::DevClaims;
use crate::serve::tests::{ISSUER, TestServer, call, header, json_body};

const FORM: &str = "application/x-www-form-urlencoded";

pub(super) struct Service {
    pub(super) setup: TestServer,
    secret: String,
}

impl Service {
    async fn new() -> Self {
        Self::with(&[]).await
    }

    pub(super) async fn with(more: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ring = folder.path().join("ring");
        RingFile::generate().unwrap().create(&ring).unwrap();
        let settings = [
            ("CLUSTER_KEY_RING_FILE", ring.to_str().unwrap()),
            ("SERVER_CLIENTS", "billing=dev-api,other=dev-api"),
            ("ISSUERS_0_CLAIMS", "tenant=/org/id,sub=/org/id"),
        ];
        let setup = TestServer::new(&[&settings, more].concat()).await;
        let secret = setup.mesh.client_secret("billing");
        Self { setup, secret }
    }

    async fn send(&self, path: &str, headers: &[(&str, &str)], body: &str) -> Response<Body> {
        let mut headers = headers.to_vec();
        if !headers.iter().any(|(name, _)| *name == "Content-Type") {
            headers.push(("Content-Type", FORM));
        }
        call(&self.setup.forward, "POST", path, &headers, body).await
    }

    /// Sends a form with the right credentials.
    pub(super) async fn post_form(&self, path: &str, body: &str) -> Response<Body> {
        let credentials = format!("&client_id=billing&client_secret={}", self.secret);
        self.send(path, &[], &(body.to_owned() + &credentials)).await
    }

    pub(super) async fn introspect(&self, token: &str) -> Value {
        let response = self.post_form("/introspect", &format!("token={token}")).await;
        assert_eq!(response.status(), 200);
        json_body(response).await
    }
}

fn basic(name: &str, secret: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{name}:{secret}")))
}

#[tokio::test]
async fn only_clients_with_their_secret_are_served() {
    let service = Service::new().await;
    let token = service.setup.token("alice", "read");
    let secret = &*service.secret;
    let other = service.setup.mesh.client_secret("other");
    let good = basic("billing", secret);
    // Some programs encode all characters but letters and digits.
    let encoded = basic("%62illing", &secret.replace('a', "%61"));
    let bearer = format!("Bearer {secret}");
    let body = format!("token={token}");
    let with = |more: &str| format!("{body}&{more}");
    let in_form = with(&format!("client_id=billing&client_secret={secret}"));
    for (headers, body, status) in [
        (&[("Authorization", &*good)][..], body.clone(), 200),
        (&[("Authorization", &encoded)], body.clone(), 200),
        (&[("Authorization", &good)], with("client_id=billing&x=y"), 200),
        (&[], in_form.clone(), 200),
        (&[("Authorization", &good)], in_form.clone(), 400),
        (&[("Authorization", &good)], with("client_id=other"), 400),
        (&[("Authorization", &good), ("Authorization", &good)], body.clone(), 400),
        (&[("Authorization", &good)], with("token=x"), 400),
        (&[("Authorization", &good)], "token=".to_owned(), 400),
        (&[("Authorization", &good)], with("wait=301"), 400),
        (&[("Authorization", &good)], with("wait=%2B1"), 400),
        (&[("Authorization", &good)], "x".repeat(70_000), 413),
        (&[("Authorization", &basic("billing", &other))], body.clone(), 401),
        (&[("Authorization", &basic("billing", ""))], body.clone(), 401),
        (&[("Authorization", &basic("unknown", secret))], body.clone(), 401),
        (&[("Authorization", &bearer)], body.clone(), 401),
        (&[], with("client_id=billing"), 401),
        (&[], body.clone(), 401),
    ] {
        for path in ["/introspect", "/revoke"] {
            // Revoke nothing that the next request needs.
            if path == "/revoke" && (status == 200 || body.contains("wait")) {
                continue;
            }
            let response = service.send(path, headers, &body).await;
            assert_eq!(response.status(), status, "{path} {headers:?} {}", body.len());
            assert_eq!(header(&response, "Cache-Control"), "no-store");
            let challenge = header(&response, "WWW-Authenticate").to_owned();
            assert_eq!(challenge.starts_with("Basic"), status == 401, "{challenge}");
            let result = json_body(response).await;
            assert_eq!(result["active"] == true, status == 200, "{result}");
        }
    }
    let json = [("Authorization", &*good), ("Content-Type", "application/json")];
    assert_eq!(service.send("/introspect", &json, &body).await.status(), 400);
    let in_url = service.send(&format!("/introspect?{body}"), &json[..1], &body).await;
    assert_eq!(in_url.status(), 400);
    let get = call(&service.setup.forward, "GET", "/introspect", &[], "").await;
    assert_eq!((get.status().as_u16(), header(&get, "Allow")), (405, "POST"));

    let text = service.setup.metrics().await;
    for line in [
        "authmesh_requests_total{endpoint=\"introspect\",node=\"n1\",status=\"401\"} 6",
        "authmesh_requests_total{endpoint=\"revoke\",node=\"n1\",status=\"401\"} 6",
    ] {
        assert!(text.contains(line), "{line} is not in\n{text}");
    }
    let without = TestServer::new(&[]).await;
    for path in ["/introspect", "/revoke"] {
        assert_eq!(call(&without.forward, "POST", path, &[], "").await.status(), 404);
    }
}

#[tokio::test]
async fn active_tokens_have_their_claims_for_a_minute() {
    let service = Service::new().await;
    let claims = DevClaims {
        sub: "a\"li\\ce, \u{e9}\n".into(),
        scope: "read write".into(),
        more: json!({ "org": { "id": "acme" } }).as_object().unwrap().clone(),
        ..DevClaims::default()
    };
    let token = service.setup.issue(&claims);
    let body = service.introspect(&token).await;
    let now = crate::serve::tests::now();
    assert_eq!(
        [&body["active"], &body["iss"], &body["sub"], &body["scope"]],
        [&json!(true), &json!(ISSUER), &json!(claims.sub), &json!("read write")],
    );
    assert_eq!(body["tenant"], "acme", "a named claim");
    let exp = body["exp"].as_u64().unwrap();
    let end = body["token_exp"].as_u64().unwrap();
    assert!((now + 55..=now + 60).contains(&exp), "{body}");
    assert!(end > exp, "{body}");
    assert!(exp > body["iat"].as_u64().unwrap());

    service
        .setup
        .mesh
        .revoke(Subject::new(ISSUER, &claims.sub))
        .await
        .unwrap();
    assert_eq!(service.introspect(&token).await, json!({ "active": false }));
    assert_eq!(service.introspect("garbage").await, json!({ "active": false }));
}

/// Okta and version 1 of Entra's tokens name the client in a claim of their own, and other tokens name none.
#[tokio::test]
async fn a_response_has_client_id_if_the_token_names_a_client() {
    let service = Service::with(&[("ISSUERS_0_CLAIMS", "client=/cid")]).await;
    for (more, expected) in [
        (json!({ "cid": "shop" }), json!("shop")),
        (json!({ "azp": "web" }), json!("web")),
        (json!({}), Value::Null),
    ] {
        let claims = DevClaims {
            client_id: String::new(),
            more: more.as_object().unwrap().clone(),
            ..DevClaims::default()
        };
        let token = service.setup.issue(&claims);
        let body = service.introspect(&token).await;
        assert_eq!(
            (&body["active"], &body["client_id"]),
            (&json!(true), &expected),
            "{more}"
        );
    }
}

#[tokio::test]
async fn clients_revoke_access_tokens_only() {
    let service = Service::new().await;
    let token = service.setup.token("alice", "read");
    let spared = service.setup.token("alice", "write");
    for _ in 0..2 {
        let revoked = service
            .post_form("/revoke", &format!("token={token}&token_type_hint=refresh_token"))
            .await;
        assert_eq!(revoked.status(), 200, "the hint is only a hint");
        assert_eq!(service.setup.code(Some(&token), &[]).await, 401);
    }
    assert_eq!(service.setup.code(Some(&spared), &[]).await, 200);
    let foreign_token = "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJodHRwczovL2EiLCJleHAiOjQxMDI0NDQ4MDB9.AAAA";
    for token in ["opaque", "a.b.c", "%00", foreign_token] {
        for hint in ["", "&token_type_hint=access_token", "&token_type_hint=unknown"] {
            let response = service.post_form("/revoke", &format!("token={token}{hint}")).await;
            assert_eq!(response.status(), 200, "{token} {hint}");
        }
    }
    let refused = service
        .post_form("/revoke", "token=opaque&token_type_hint=refresh_token")
        .await;
    assert_eq!(refused.status(), 400, "it would go on at its issuer");
    assert_eq!(json_body(refused).await["error"], "unsupported_token_type");
}

/// A service gets tokens of its users only, and others may go on.
#[tokio::test]
async fn clients_revoke_no_tokens_for_other_services() {
    let service = Service::with(&[("ISSUERS_0_AUDIENCE", "dev-api,mail-api")]).await;
    let claims = DevClaims {
        aud: "mail-api".into(),
        ..DevClaims::default()
    };
    let token = service.setup.issue(&claims);
    let refused = service.post_form("/revoke", &format!("token={token}")).await;
    assert_eq!(refused.status(), 400);
    assert_eq!(json_body(refused).await["error"], "unauthorized_client");
    assert_eq!(
        service.setup.code(Some(&token), &[]).await,
        200,
        "the token is still valid"
    );
}

#[tokio::test]
async fn long_poll_returns_when_the_token_becomes_invalid() {
    let service = Service::new().await;
    let token = service.setup.token("alice", "read");
    let wait = format!("token={token}&wait=300");
    let waiting = |service: &Service| {
        let forward = service.setup.forward.clone();
        let secret = service.secret.clone();
        let body = format!("{wait}&client_id=billing&client_secret={secret}");
        let request = Request::post("/introspect")
            .header("Content-Type", FORM)
            .body(Body::from(body));
        tokio::spawn(async move { forward.oneshot(request.unwrap()).await.unwrap() })
    };
    let all: Vec<_> = (0..4096).map(|_| waiting(&service)).collect();
    let setup = &service.setup;
    let all_wait = || async { setup.metrics().await.contains("authmesh_waiting{node=\"n1\"} 4096\n") };
    eventually("all requests wait", all_wait).await;
    let full = service.post_form("/introspect", &wait).await;
    assert_eq!((full.status().as_u16(), header(&full, "Retry-After")), (503, "1"));
    assert_eq!(service.introspect(&token).await["active"], true, "others get answers");

    service.setup.mesh.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    for poll in all {
        assert_eq!(json_body(poll.await.unwrap()).await, json!({ "active": false }));
    }
    assert!(setup.metrics().await.contains("authmesh_waiting{node=\"n1\"} 0\n"));
    // Requests about tokens that have ended do not wait.
    assert_eq!(
        json_body(service.post_form("/introspect", &wait).await).await,
        json!({ "active": false })
    );

    let token = service.setup.token("bob", "read");
    let body = format!("token={token}&wait=300");
    let stopping = async { service.setup.mesh.begin_shutdown() };
    let (held, ()) = tokio::join!(service.post_form("/introspect", &body), stopping);
    assert_eq!(json_body(held).await["active"], true, "another node can be asked");
}
