//! Discovery of an issuer's keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::fixture::{KEYS, OPENID, assert_error, fetch_keys, local};
use authmesh_core::ports::{FetchedBody, KeyFetch, KeySource, UpstreamFault};
use authmesh_oidc::HttpKeySource;
use authmesh_test_support::mock_provider::{MockProvider, Reply, Request, json, json_with, status};

const OAUTH: &str = "/.well-known/oauth-authorization-server";
const METADATA: &str = r#"{"issuer":"{base}","jwks_uri":"{base}/jwks"}"#;

fn source(issuer: &str) -> HttpKeySource {
    HttpKeySource::discover(issuer, &local().build().unwrap()).unwrap()
}

/// Checks that a new source refuses the provider's responses, with an error that contains `word`.
async fn refuses(provider: &MockProvider, word: &str) {
    let error = fetch_keys(&source(&provider.issuer())).await.unwrap_err();
    assert_error(&error, UpstreamFault::InvalidResponse, &[word]);
}

async fn advance(secs: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(secs)).await;
    tokio::time::resume();
}

fn conditional() -> KeyFetch {
    KeyFetch {
        no_cache: false,
        etag: Some("\"v1\"".to_owned()),
    }
}

fn good(request: &Request) -> Reply {
    match request.path.as_str() {
        OPENID => json(METADATA),
        "/jwks" => json_with("ETag: \"v1\"\r\n", KEYS),
        _ => status("404 Not Found", ""),
    }
}

#[tokio::test]
async fn the_keys_of_an_issuer_are_found() {
    let provider = MockProvider::scripted(good).await;
    let source = source(&provider.issuer());
    assert!(provider.paths().is_empty(), "nothing is sent before the first fetch");
    let fetched = fetch_keys(&source).await.unwrap();
    assert_eq!(fetched.body, FetchedBody::Document(KEYS.into()));
    assert_eq!(provider.paths(), [OPENID, "/jwks"]);
}

#[tokio::test]
async fn the_address_of_the_keys_is_remembered_for_an_hour() {
    let provider = MockProvider::scripted(good).await;
    let source = source(&provider.issuer());
    fetch_keys(&source).await.unwrap();
    fetch_keys(&source).await.unwrap();
    assert_eq!(provider.paths(), [OPENID, "/jwks", "/jwks"]);

    advance(3_500).await;
    fetch_keys(&source).await.unwrap();
    assert_eq!(provider.paths().len(), 4, "no discovery within the hour");

    advance(100).await;
    fetch_keys(&source).await.unwrap();
    assert_eq!(provider.paths()[4..], [OPENID, "/jwks"]);
}

/// The old address may still answer, with the old keys.
#[tokio::test]
async fn cache_bypassing_fetch_runs_discovery_again() {
    let moved = Arc::new(AtomicUsize::new(0));
    let state = Arc::clone(&moved);
    let provider = MockProvider::scripted(
        move |request| match (request.path.as_str(), state.load(Ordering::SeqCst)) {
            (OPENID, 0) => json(METADATA),
            (OPENID, 1) => json(r#"{"issuer":"{base}","jwks_uri":"{base}/new"}"#),
            (OPENID, _) => status("500 Internal Server Error", ""),
            ("/jwks", _) => json(KEYS),
            ("/new", _) => json(r#"{"keys":[],"new":1}"#),
            _ => status("404 Not Found", ""),
        },
    )
    .await;
    let source = source(&provider.issuer());
    let fetch = async |no_cache| source.fetch(KeyFetch { no_cache, etag: None }).await.unwrap().body;
    let old = FetchedBody::Document(KEYS.into());
    assert_eq!(fetch(false).await, old);
    moved.store(1, Ordering::SeqCst);
    assert_eq!(fetch(true).await, old, "the address was found a moment ago");
    advance(11).await;
    assert_eq!(fetch(false).await, old);
    assert_ne!(fetch(true).await, old);

    // A discovery that fails changes nothing.
    moved.store(2, Ordering::SeqCst);
    advance(11).await;
    assert_ne!(fetch(true).await, old);
    assert_ne!(fetch(false).await, old);
}

#[tokio::test]
async fn zero_rediscovery_interval_runs_discovery_for_every_fetch() {
    let provider = MockProvider::scripted(good).await;
    let source = source(&provider.issuer()).rediscover_after(Duration::ZERO);
    fetch_keys(&source).await.unwrap();
    fetch_keys(&source).await.unwrap();
    assert_eq!(provider.paths(), [OPENID, "/jwks", OPENID, "/jwks"]);
}

#[tokio::test]
async fn the_rfc_8414_address_is_used_only_after_404() {
    let provider = MockProvider::scripted(|request| match request.path.as_str() {
        "/.well-known/oauth-authorization-server/tenant" => {
            json(r#"{"issuer":"{base}/tenant","jwks_uri":"{base}/tenant/jwks"}"#)
        }
        "/tenant/jwks" => json(KEYS),
        _ => status("404 Not Found", ""),
    })
    .await;
    let tenant = source(&format!("{}/tenant", provider.issuer()));
    fetch_keys(&tenant).await.unwrap();
    assert_eq!(
        provider.paths(),
        [
            "/tenant/.well-known/openid-configuration",
            "/.well-known/oauth-authorization-server/tenant",
            "/tenant/jwks"
        ]
    );

    for other in ["403 Forbidden", "500 Internal Server Error"] {
        let provider = MockProvider::scripted(move |_| status(other, "")).await;
        refuses(&provider, other).await;
        assert_eq!(provider.paths(), [OPENID], "{other}");
    }
}

#[tokio::test]
async fn a_missing_discovery_document_is_reported() {
    let provider = MockProvider::scripted(|_| status("404 Not Found", "")).await;
    refuses(&provider, "no discovery document").await;
    assert_eq!(provider.paths(), [OPENID, OAUTH]);
}

#[tokio::test]
async fn the_document_of_another_issuer_is_refused() {
    let provider = MockProvider::scripted(|request| match request.path.as_str() {
        OPENID => json(r#"{"issuer":"https://other.example","jwks_uri":"{base}/jwks"}"#),
        _ => json(KEYS),
    })
    .await;
    refuses(&provider, "https://other.example").await;
    assert_eq!(provider.paths(), [OPENID], "its keys are not requested");
}

#[tokio::test]
async fn a_trailing_slash_in_the_issuer_does_not_matter() {
    let provider = MockProvider::scripted(|request| match request.path.as_str() {
        "/tenant/.well-known/openid-configuration" => json(r#"{"issuer":"{base}/tenant/","jwks_uri":"{base}/jwks"}"#),
        "/jwks" => json(KEYS),
        _ => status("404 Not Found", ""),
    })
    .await;
    for issuer in ["tenant/", "tenant"] {
        let source = source(&format!("{}/{issuer}", provider.issuer()));
        fetch_keys(&source).await.unwrap();
    }
}

#[tokio::test]
async fn a_redirected_or_oversized_document_is_refused() {
    let provider =
        MockProvider::scripted(|_| status("301 Moved Permanently", "Location: https://other.example/x\r\n")).await;
    refuses(&provider, "https://other.example/x").await;
    assert_eq!(provider.paths(), [OPENID]);

    let provider = MockProvider::scripted(|_| json(&" ".repeat(256 * 1024 + 1))).await;
    refuses(&provider, "HttpClientBuilder::discovery_limit").await;
}

#[tokio::test]
async fn retry_after_on_discovery_is_passed_on() {
    let provider = MockProvider::scripted(|_| status("503 Service Unavailable", "Retry-After: 9\r\n")).await;
    let error = fetch_keys(&source(&provider.issuer())).await.unwrap_err();
    assert_eq!(error.retry_after, Some(Duration::from_secs(9)));
}

/// A provider whose key set moves from `/jwks` to `/moved` once the counter is above 0.
async fn moving(gone: &'static str) -> (MockProvider, Arc<AtomicUsize>) {
    let moved = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&moved);
    let provider = MockProvider::scripted(move |request| {
        let moved = seen.load(Ordering::SeqCst) > 0;
        match request.path.as_str() {
            OPENID if moved => json(r#"{"issuer":"{base}","jwks_uri":"{base}/moved"}"#),
            "/moved" if moved => json(KEYS),
            "/jwks" if moved => status(gone, ""),
            _ => good(request),
        }
    })
    .await;
    (provider, moved)
}

#[tokio::test]
async fn moved_jwks_is_found_immediately() {
    let (provider, moved) = moving("410 Gone").await;
    let source = source(&provider.issuer());
    fetch_keys(&source).await.unwrap();
    moved.store(1, Ordering::SeqCst);
    source.fetch(conditional()).await.unwrap();
    assert_eq!(provider.paths()[2..], ["/jwks", OPENID, "/moved"]);

    let requests = provider.requests();
    assert_eq!(requests[2].header("if-none-match"), Some("\"v1\""));
    assert_eq!(
        requests[3].header("cache-control"),
        Some("no-cache"),
        "a stale CDN cache would name the old address"
    );
    assert_eq!(
        requests[4].header("if-none-match"),
        None,
        "the entity tag belongs to the old address"
    );

    source.fetch(conditional()).await.unwrap();
    let last = provider.requests().pop().unwrap();
    assert_eq!(last.path, "/moved");
    assert_eq!(last.header("if-none-match"), Some("\"v1\""));
}

#[tokio::test]
async fn rate_limits_and_server_errors_cause_no_discovery() {
    for line in ["429 Too Many Requests", "500 Internal Server Error"] {
        let (provider, moved) = moving(line).await;
        let source = source(&provider.issuer());
        fetch_keys(&source).await.unwrap();
        moved.store(1, Ordering::SeqCst);
        fetch_keys(&source).await.unwrap_err();
        assert_eq!(provider.paths()[2..], ["/jwks"], "{line}");
    }
}

#[tokio::test]
async fn one_fetch_never_sends_more_than_four_requests() {
    let calls = AtomicUsize::new(0);
    // Names another address each time, at the second well-known path, and serves keys only once.
    let provider = MockProvider::scripted(move |request| {
        let call = calls.fetch_add(1, Ordering::SeqCst);
        match request.path.as_str() {
            OAUTH => json(&format!(r#"{{"issuer":"{{base}}","jwks_uri":"{{base}}/jwks{call}"}}"#)),
            "/jwks1" if call == 2 => json(KEYS),
            _ => status("404 Not Found", ""),
        }
    })
    .await;
    let source = source(&provider.issuer());
    fetch_keys(&source).await.unwrap();
    fetch_keys(&source).await.unwrap_err();
    assert_eq!(provider.paths()[3..], ["/jwks1", OPENID, OAUTH, "/jwks5"]);
}

#[tokio::test]
async fn a_fetch_runs_discovery_once_for_a_wrong_address() {
    let provider = MockProvider::scripted(|request| match request.path.as_str() {
        OPENID => json(METADATA),
        _ => status("404 Not Found", ""),
    })
    .await;
    let source = source(&provider.issuer());
    let error = fetch_keys(&source).await.unwrap_err();
    assert!(error.what.contains("404"), "{}", error.what);
    assert_eq!(provider.paths(), [OPENID, "/jwks"]);
    fetch_keys(&source).await.unwrap_err();
    assert_eq!(provider.paths()[2..], [OPENID, "/jwks"], "the address was forgotten");
}

#[tokio::test]
async fn an_address_that_discovery_confirms_is_not_retried() {
    let calls = AtomicUsize::new(0);
    let provider = MockProvider::scripted(move |request| match request.path.as_str() {
        OPENID => json(METADATA),
        _ if calls.fetch_add(1, Ordering::SeqCst) == 0 => json(KEYS),
        _ => status("403 Forbidden", ""),
    })
    .await;
    let source = source(&provider.issuer());
    fetch_keys(&source).await.unwrap();
    let error = fetch_keys(&source).await.unwrap_err();
    assert!(error.what.contains("403"), "{}", error.what);
    assert_eq!(provider.paths()[2..], ["/jwks", OPENID]);
}
