//! The userinfo endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::fixture::{OPENID, assert_error, local};
use crate::recording::{HYDRA, KEYCLOAKS};
use authmesh_core::ports::{ActiveToken, TokenSource, TokenState, UpstreamError, UpstreamFault};
use authmesh_core::{AuthMesh, Rules, UpstreamRules};
use authmesh_oidc::{UserInfo, presets};
use authmesh_test_support::mock_provider::{MockProvider, Reply, Request, answer, json, json_with, status};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde_json::Value;

const TOKEN: &str = "opaque-secret";

fn source(provider: &MockProvider) -> UserInfo {
    UserInfo::at(&format!("{}/userinfo", provider.issuer()), &local().build().unwrap()).unwrap()
}

fn discovered(provider: &MockProvider) -> UserInfo {
    UserInfo::discover(&provider.issuer(), &local().build().unwrap()).unwrap()
}

async fn fetch_userinfo(
    reply: impl Fn(&Request) -> Reply + Send + Sync + 'static,
) -> Result<TokenState, UpstreamError> {
    let provider = MockProvider::scripted(reply).await;
    let answer = source(&provider).ask(TOKEN).await;
    if let Err(error) = &answer {
        assert!(!error.what.contains("secret"), "{}", error.what);
    }
    answer
}

#[tokio::test]
async fn the_request_uses_the_token_and_returns_the_subject() {
    let body = r#"{"email":"a@example.com","sub":"alice"}"#;
    let provider = MockProvider::scripted(move |_| json_with("Cache-Control: max-age=9\r\n", body)).await;
    let source = source(&provider);
    let expected = ActiveToken {
        subject: Some("alice".to_owned()),
        max_age: Some(Duration::from_secs(9)),
        claims: body.into(),
        ..ActiveToken::default()
    };
    assert_eq!(source.ask(TOKEN).await.unwrap(), TokenState::Active(Box::new(expected)));
    let request = provider.requests().remove(0);
    assert_eq!((request.method.as_str(), request.path.as_str()), ("GET", "/userinfo"));
    assert_eq!(request.header("authorization"), Some("Bearer opaque-secret"));

    for text in ["", "two words", "a\r\nX-Evil: 1"] {
        assert_eq!(source.ask(text).await.unwrap(), TokenState::Inactive);
    }
    assert_eq!(provider.requests().len(), 1);
}

/// `tests/recorded/userinfo.toml`, which describes the fields.
#[derive(Deserialize)]
struct ResponseTable {
    responses: Vec<ResponseRow>,
    unconfirmed: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Deserialize)]
struct ResponseRow {
    preset: String,
    case: String,
    claims: Option<Value>,
    recorded: Option<String>,
    status: Option<u16>,
    challenge: Option<String>,
    #[serde(default)]
    body: String,
    result: String,
    source: String,
}

impl ResponseRow {
    fn token(&self) -> String {
        let claims = self
            .claims
            .clone()
            .unwrap_or_else(|| serde_json::json!({"scope": "openid"}));
        signed_token(&claims)
    }

    fn reply(&self) -> Reply {
        if let Some(name) = &self.recorded {
            let recording = if self.preset == "hydra" { HYDRA } else { KEYCLOAKS[1] };
            return recording.reply(name);
        }
        let challenge = self.challenge.as_ref();
        let header = challenge.map_or_else(String::new, |value| format!("WWW-Authenticate: {value}\r\n"));
        let is_html = self.body.starts_with('<');
        let content_type = if is_html { "text/html" } else { "application/json" };
        answer(
            &format!("{} Status", self.status.unwrap()),
            content_type,
            &header,
            &self.body,
        )
    }
}

fn signed_token(claims: &Value) -> String {
    let parts = [r#"{"alg":"RS256"}"#, &claims.to_string(), "signature"];
    parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".")
}

fn describe(result: Result<Option<TokenState>, UpstreamError>) -> &'static str {
    match result {
        Ok(Some(TokenState::Active(_))) => "active",
        Ok(Some(TokenState::Inactive)) => "inactive",
        Ok(None) => "unsupported",
        Err(error) => {
            assert_eq!(error.fault.code(), "answer", "{}", error.what);
            "failure"
        }
    }
}

#[tokio::test]
async fn the_responses_of_each_provider_are_understood() {
    let table: ResponseTable = toml::from_str(include_str!("recorded/userinfo.toml")).unwrap();
    let listed = table.responses.iter().map(|row| &row.preset);
    let listed: BTreeSet<_> = listed.chain(table.unconfirmed.keys()).map(String::as_str).collect();
    assert_eq!(listed, presets::names().collect::<BTreeSet<_>>());

    let http = local().build().unwrap();
    let mut wrong = Vec::new();
    for row in &table.responses {
        let served = row.clone();
        let token = row.token();
        let provider = MockProvider::scripted(move |_| served.reply()).await;
        let source = UserInfo::at(&provider.issuer(), &http).unwrap();
        let mut results = vec![describe(source.recheck(&token).await)];
        // Only a recheck can fall back on the signature.
        if row.result != "unsupported" {
            results.push(describe(source.ask(&token).await.map(Some)));
        }
        if results.iter().any(|result| *result != row.result) {
            wrong.push(format!("{}, {} ({}): {results:?}", row.preset, row.case, row.source));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// zitadel/oidc responds with 403 to every error of its storage, including a revoked token (`pkg/op/userinfo.go`).
#[tokio::test]
async fn an_ambiguous_denial_counts_once_the_endpoint_has_confirmed_another_token() {
    let provider = MockProvider::scripted(|request| match request.header("authorization") {
        Some("Bearer ben") => json(r#"{"sub":"ben"}"#),
        Some("Bearer blocked") => answer("403 Forbidden", "text/html", "", "<h1>Blocked</h1>"),
        _ => answer("403 Forbidden", "application/json", "", r#"{"error":"access_denied"}"#),
    })
    .await;
    let rules = UpstreamRules::new(Rules::danger_any_audience().danger_without_issued_at().opaque(true));
    let builder = AuthMesh::builder().upstream(provider.issuer(), Arc::new(source(&provider)), rules);
    let mesh = builder.start().await.unwrap();
    let verifier = mesh.verifier().max_age(Duration::ZERO);
    // One denied token does not open the circuit breaker.
    for _ in 0..20 {
        assert_eq!(verifier.verify("ann").await.unwrap_err().code(), "could_not_ask");
    }
    verifier.verify("blocked").await.unwrap_err();
    verifier.verify("ben").await.unwrap();
    // A firewall's page says nothing about a token, and a made-up token says nothing about the endpoint.
    for token in ["blocked", "made-up"] {
        assert_eq!(verifier.verify(token).await.unwrap_err().code(), "could_not_ask");
    }
    assert_eq!(verifier.verify("ann").await.unwrap_err().code(), "inactive");

    // A valid token without `openid` may be denied for that reason alone.
    let source = source(&provider);
    for (scope, expected) in [
        (Some("openid"), "inactive"),
        (Some("orders"), "failure"),
        (None, "failure"),
    ] {
        let token = signed_token(&serde_json::json!({ "scope": scope }));
        assert_eq!(describe(source.recheck(&token).await), "failure");
        assert_eq!(describe(source.recheck("ben").await), "active");
        assert_eq!(describe(source.recheck(&token).await), expected);
    }
}

/// An application's "who am I" endpoint, which sends no error code.
#[tokio::test]
async fn a_plain_401_counts_once_a_token_with_the_same_scopes_and_client_is_confirmed() {
    let token = |user: &str, client: &str, scope: Option<&str>| {
        signed_token(&serde_json::json!({ "sub": user, "client_id": client, "scope": scope }))
    };
    for (confirmed_scope, denied, expected) in [
        (None, token("ann", "web", None), "inactive"),
        (Some("read write"), token("ann", "web", Some("write read")), "inactive"),
        (None, token("ann", "cli", None), "failure"),
        (Some("read"), token("ann", "web", None), "failure"),
        (Some("read write"), token("ann", "web", Some("read")), "unsupported"),
        // The client's own token has no user for the endpoint to describe.
        (None, token("web", "web", None), "failure"),
    ] {
        let confirmed = token("ben", "web", confirmed_scope);
        let header = format!("Bearer {confirmed}");
        let provider = MockProvider::scripted(move |request| match request.header("authorization") {
            Some(value) if value == header => json(r#"{"sub":"ben"}"#),
            _ => status("401 Unauthorized", ""),
        })
        .await;
        let source = source(&provider);
        assert_eq!(describe(source.recheck(&confirmed).await), "active");
        assert_ne!(describe(source.recheck(&denied).await), "inactive");
        assert_eq!(describe(source.recheck(&confirmed).await), "active");
        assert_eq!(describe(source.recheck(&denied).await), expected, "{denied}");
    }
}

#[tokio::test]
async fn an_endpoint_that_denies_every_token_signs_nobody_out() {
    for successes in [0, 1] {
        let calls = AtomicUsize::new(0);
        let provider = MockProvider::scripted(move |_| match calls.fetch_add(1, Ordering::SeqCst) < successes {
            true => json(r#"{"sub":"ann"}"#),
            false => status("401 Unauthorized", ""),
        })
        .await;
        let source = source(&provider);
        for user in ["ann", "ben", "cy"].repeat(3) {
            let token = signed_token(&serde_json::json!({ "sub": user, "client_id": "web" }));
            assert_ne!(describe(source.recheck(&token).await), "inactive");
        }
    }
}

#[tokio::test]
async fn a_failure_names_the_status_and_the_time_to_wait() {
    let blocked = fetch_userinfo(|_| answer("403 Forbidden", "application/json", "", r#"{"error":"blocked"}"#)).await;
    assert_error(
        &blocked.unwrap_err(),
        UpstreamFault::InvalidResponse,
        &["403", "blocked"],
    );
    let slow = fetch_userinfo(|_| status("429 Too Many Requests", "Retry-After: 3\r\n"))
        .await
        .unwrap_err();
    assert_eq!(slow.retry_after, Some(Duration::from_secs(3)));
}

#[tokio::test]
async fn a_response_without_a_subject_is_an_error() {
    for (body, word) in [
        ("{}", "no sub"),
        (r#"{"sub":""}"#, "sub is not"),
        (r#"{"sub":7.5}"#, "sub is not"),
        (r#"{"sub":null}"#, "no sub"),
        (r#"{"sub":"alice","sub":"bob"}"#, "duplicate member"),
        ("[]", "not a JSON object"),
        ("", "not JSON"),
    ] {
        let error = fetch_userinfo(move |_| json(body)).await.unwrap_err();
        assert_error(&error, UpstreamFault::InvalidResponse, &[word]);
    }
    let html = fetch_userinfo(|_| answer("200 OK", "text/html", "", "<form>"))
        .await
        .unwrap_err();
    assert!(html.what.contains("HTML page"), "{}", html.what);
    let jwt = fetch_userinfo(|_| answer("200 OK", "application/jwt", "", "a.b.c"))
        .await
        .unwrap_err();
    assert!(jwt.what.contains("application/jwt"), "{}", jwt.what);
    let long = fetch_userinfo(|_| json(&" ".repeat(64 * 1024 + 1))).await.unwrap_err();
    assert!(long.what.contains("token_response_limit"), "{}", long.what);
}

#[tokio::test]
async fn a_moved_endpoint_is_discovered_again() {
    let calls = AtomicUsize::new(0);
    let provider = MockProvider::scripted(move |request| match request.path.as_str() {
        OPENID if calls.fetch_add(1, Ordering::SeqCst) == 0 => {
            json(r#"{"issuer":"{base}","userinfo_endpoint":"{base}/old"}"#)
        }
        OPENID => json(r#"{"issuer":"{base}","userinfo_endpoint":"{base}/new"}"#),
        "/old" if calls.fetch_add(1, Ordering::SeqCst) == 1 => json(r#"{"sub":"alice"}"#),
        "/new" => json(r#"{"sub":"alice"}"#),
        _ => status("410 Gone", ""),
    })
    .await;
    let source = discovered(&provider);
    for _ in 0..3 {
        assert!(matches!(source.ask(TOKEN).await.unwrap(), TokenState::Active(_)));
    }
    assert_eq!(provider.paths(), [OPENID, "/old", "/old", OPENID, "/new", "/new"]);

    let without = MockProvider::scripted(|_| json(r#"{"issuer":"{base}"}"#)).await;
    let error = discovered(&without).ask(TOKEN).await.unwrap_err();
    assert!(error.what.contains("has no userinfo_endpoint"), "{}", error.what);
}
