//! The userinfo endpoint.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::provider::{OPENID, Provider, Reply, Request, answer, assert_error, json, json_with, local, status};
use authmesh::ports::{ActiveToken, TokenSource, TokenState, UpstreamError, UpstreamFault};
use authmesh_oidc::UserInfo;

const TOKEN: &str = "opaque-secret";

fn source(provider: &Provider) -> UserInfo {
    UserInfo::at(&format!("{}/userinfo", provider.url), &local().build().unwrap()).unwrap()
}

fn discovered(provider: &Provider) -> UserInfo {
    UserInfo::discover(&provider.url, &local().build().unwrap()).unwrap()
}

async fn ask(reply: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Result<TokenState, UpstreamError> {
    let provider = Provider::start(reply).await;
    let answer = source(&provider).ask(TOKEN).await;
    if let Err(error) = &answer {
        assert!(!error.what.contains("secret"), "{}", error.what);
    }
    answer
}

#[tokio::test]
async fn the_request_uses_the_token_and_returns_the_subject() {
    let body = r#"{"email":"a@example.com","sub":"alice"}"#;
    let provider = Provider::start(move |_| json_with("Cache-Control: max-age=9\r\n", body)).await;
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

#[tokio::test]
async fn only_a_401_with_a_known_code_makes_a_token_inactive() {
    let challenge = "WWW-Authenticate: Bearer realm=\"x\", error=\"invalid_token\"\r\n";
    for (content_type, body) in [("application/json", "{}"), ("text/html", "<h1>no</h1>")] {
        let state = ask(move |_| answer("401 Unauthorized", content_type, challenge, body)).await;
        assert_eq!(state.unwrap(), TokenState::Inactive);
    }
    let hydra = "WWW-Authenticate: Bearer error=\"request_unauthorized\"\r\n";
    let state = ask(move |_| status("401 Unauthorized", hydra)).await;
    assert_eq!(state.unwrap(), TokenState::Inactive);
    let invalid_request = "WWW-Authenticate: Bearer error=\"invalid_request\"\r\n";
    let insufficient_scope = "WWW-Authenticate: Bearer error=\"insufficient_scope\"\r\n";
    for (line, headers) in [
        ("401 Unauthorized", ""),
        ("401 Unauthorized", "WWW-Authenticate: Bearer\r\n"),
        ("401 Unauthorized", invalid_request),
        ("401 Unauthorized", "WWW-Authenticate: DPoP error=\"invalid_token\"\r\n"),
        ("403 Forbidden", challenge),
        ("403 Forbidden", insufficient_scope),
        ("400 Bad Request", challenge),
        ("500 Internal Server Error", challenge),
    ] {
        let error = ask(move |_| status(line, headers)).await.unwrap_err();
        assert_eq!(error.fault, UpstreamFault::Answer, "{line} {headers}: {}", error.what);
        assert!(error.what.contains(&line[..3]), "{}", error.what);
    }
    let slow = ask(|_| status("429 Too Many Requests", "Retry-After: 3\r\n"))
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
        let error = ask(move |_| json(body)).await.unwrap_err();
        assert_error(&error, UpstreamFault::Answer, &[word]);
    }
    let html = ask(|_| answer("200 OK", "text/html", "", "<form>")).await.unwrap_err();
    assert!(html.what.contains("HTML page"), "{}", html.what);
    let jwt = ask(|_| answer("200 OK", "application/jwt", "", "a.b.c"))
        .await
        .unwrap_err();
    assert!(jwt.what.contains("application/jwt"), "{}", jwt.what);
    let long = ask(|_| json(&" ".repeat(64 * 1024 + 1))).await.unwrap_err();
    assert!(long.what.contains("token_answer_limit"), "{}", long.what);
}

#[tokio::test]
async fn a_moved_endpoint_is_discovered_again() {
    let calls = AtomicUsize::new(0);
    let provider = Provider::start(move |request| match request.path.as_str() {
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

    let without = Provider::start(|_| json(r#"{"issuer":"{base}"}"#)).await;
    let error = discovered(&without).ask(TOKEN).await.unwrap_err();
    assert!(error.what.contains("has no userinfo_endpoint"), "{}", error.what);
}
