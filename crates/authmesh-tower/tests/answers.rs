//! Headers and refusals from the answers of a real node.
use std::time::Duration;

use authmesh_core::{Outcome, Verification};
use authmesh_testkit::{ISSUER, TestIssuer};
use authmesh_tower::explain::explain_headers;
use authmesh_tower::identity::IdentityHeaders;
use authmesh_tower::rejection::Rejection;
use http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::{Value, json};

use crate::serve::setup::TestNode;

impl TestNode {
    /// A token with these claims, `null` included, and no others that a header shows.
    fn plain_token(&self, more: &Value) -> String {
        let mut claims = self.issuer.claims(json!({"sub": null}));
        for (name, value) in more.as_object().unwrap() {
            claims[name] = value.clone();
        }
        self.issuer.sign(json!({}), claims)
    }

    async fn answer(&self, more: &Value) -> Verification {
        self.mesh
            .verifier()
            .verify_detailed(self.plain_token(more))
            .await
            .unwrap()
    }

    async fn identity(&self, more: &Value) -> HeaderMap {
        let mut headers = HeaderMap::new();
        IdentityHeaders::default().write(&self.answer(more).await.verdict, &mut headers);
        headers
    }
}

#[tokio::test]
async fn every_identity_header_is_written() {
    let setup = TestNode::new().await;
    let exp = setup.issuer.now() + 300;
    let headers = setup
        .identity(&json!({
            "sub": "jürgen 100%", "client_id": "shop", "scope": "read write", "sid": "s-1",
            "email": "j@example.com", "exp": exp,
        }))
        .await;
    let expected = [
        ("x-auth-subject", "j%C3%BCrgen 100%25"),
        ("x-auth-issuer", ISSUER),
        ("x-auth-client", "shop"),
        ("x-auth-scopes", "read write"),
        ("x-auth-session", "s-1"),
        ("x-auth-email", "j@example.com"),
        ("x-auth-expires", &exp.to_string()),
    ];
    assert_eq!(headers.len(), expected.len());
    for (name, value) in expected {
        assert_eq!(headers[name], value, "{name}");
    }
}

#[tokio::test]
async fn absent_claims_overwrite_existing_headers() {
    let setup = TestNode::new().await;
    let names = IdentityHeaders::default();
    for email in [
        json!({}),
        json!({"email": null}),
        json!({"email": 7}),
        json!({"email": ["a@b"]}),
    ] {
        let mut headers = HeaderMap::new();
        for name in ["x-auth-subject", "x-auth-email", "x-auth-scopes"] {
            headers.append(name, HeaderValue::from_static("spoofed"));
            headers.append(name, HeaderValue::from_static("spoofed again"));
        }
        names.write(&setup.answer(&email).await.verdict, &mut headers);
        assert_eq!(headers.len(), 7, "one value for each name");
        for name in [
            "x-auth-subject",
            "x-auth-client",
            "x-auth-scopes",
            "x-auth-session",
            "x-auth-email",
        ] {
            assert_eq!(headers[name], "", "{name} with {email}");
        }
    }
}

#[tokio::test]
async fn a_scope_with_a_space_never_looks_like_two() {
    let setup = TestNode::new().await;
    let answer = setup.answer(&json!({"scp": ["read admin", "", "write"]})).await;
    assert!(!answer.verdict.has_scope("admin"));
    let mut headers = HeaderMap::new();
    IdentityHeaders::default().write(&answer.verdict, &mut headers);
    assert_eq!(headers["x-auth-scopes"], "read%20admin write");
}

#[tokio::test]
async fn debug_output_hides_identity_headers() {
    let setup = TestNode::new().await;
    let claims = json!({"sub": "alice", "email": "alice@example.com"});
    let headers = setup.identity(&claims).await;
    assert!(
        !format!("{headers:?}").contains("alice"),
        "a log of the headers would name the holder"
    );
}

#[tokio::test]
async fn headers_that_are_off_are_not_written() {
    let setup = TestNode::new().await;
    let names = IdentityHeaders {
        subject: Some(HeaderName::from_static("x-user")),
        issuer: None,
        client: None,
        scopes: None,
        session: None,
        email: None,
        expires: None,
    };
    let mut headers = HeaderMap::new();
    names.write(&setup.answer(&json!({"sub": "alice"})).await.verdict, &mut headers);
    assert_eq!(headers.len(), 1);
    assert_eq!(headers["x-user"], "alice");
}

#[tokio::test]
async fn explain_headers_describe_the_answer() {
    let setup = TestNode::new().await;
    let mut answer = setup.answer(&json!({})).await;
    let mut headers = HeaderMap::new();
    explain_headers(&answer, &mut headers);
    assert_eq!(headers["x-authmesh-outcome"], "verified");
    assert_eq!(headers["x-authmesh-level"], "source");
    assert_eq!(headers["x-authmesh-age"], "0");
    assert_eq!(headers["x-authmesh-issuer"], ISSUER);
    assert_eq!(
        headers["x-authmesh-key-generation"],
        answer.verdict.key_generation().unwrap().to_string()
    );
    assert!(!headers.contains_key("x-authmesh-blind-for"));

    answer.outcome = Outcome::Blind;
    answer.age = Duration::from_millis(61_900);
    answer.blind_for = Some(Duration::from_millis(7_900));
    explain_headers(&answer, &mut headers);
    assert_eq!(headers["x-authmesh-outcome"], "blind");
    assert_eq!(headers["x-authmesh-age"], "61");
    assert_eq!(headers["x-authmesh-blind-for"], "7");

    answer.blind_for = None;
    explain_headers(&answer, &mut headers);
    assert!(
        !headers.contains_key("x-authmesh-blind-for"),
        "the header of the older answer is removed"
    );
}

#[tokio::test]
async fn an_issuer_that_is_invalid_in_a_header_is_omitted() {
    let issuer = TestIssuer::builder().url("https://issuer.test/\r\nx-admin: 1");
    let setup = TestNode::of(issuer.build()).await;
    let answer = setup.answer(&json!({})).await;
    let mut headers = HeaderMap::new();
    headers.insert("x-authmesh-issuer", HeaderValue::from_static("another"));
    explain_headers(&answer, &mut headers);
    assert!(!headers.contains_key("x-authmesh-issuer"));
    assert_eq!(headers["x-authmesh-outcome"], "verified");
}

#[tokio::test]
async fn a_refusal_does_not_quote_the_token() {
    let setup = TestNode::new().await;
    let more = json!({"sub": "alice-of-wonderland", "aud": "billing-of-wonderland"});
    let token = setup.plain_token(&more);
    let error = setup.mesh.verifier().verify(&token).await.unwrap_err();
    let response = Rejection::from(error).into_response();
    assert_eq!(response.status(), 401);
    let text = format!("{:?} {}", response.headers(), response.body());
    for secret in ["wonderland", &token, token.rsplit('.').next().unwrap()] {
        assert!(!text.contains(secret));
    }
}
