//! `public_addresses_only`: addresses that the client refuses.

use crate::fixture::{KEYS, assert_error, fetch_keys, local};
use authmesh_core::ports::{FetchedJwks, UpstreamError, UpstreamFault};
use authmesh_oidc::{HttpClient, HttpClientBuilder, HttpKeySource};
use authmesh_test_support::mock_provider::{MockProvider, json};

fn strict() -> HttpClientBuilder {
    HttpClient::builder()
        .danger_allow_http(true)
        .public_addresses_only(true)
}

async fn fetch(url: &str, http: HttpClientBuilder) -> Result<FetchedJwks, UpstreamError> {
    fetch_keys(&HttpKeySource::jwks_url(url, &http.build().unwrap())?).await
}

#[tokio::test]
async fn an_address_in_a_url_is_refused_before_anything_is_sent() {
    let provider = MockProvider::scripted(|_| json(KEYS)).await;
    let port = provider.address().port();
    for host in ["127.0.0.1", "127.1", "0x7f000001", "[::ffff:127.0.0.1]"] {
        let url = format!("http://{host}:{port}/jwks");
        let error = fetch(&url, strict()).await.unwrap_err();
        assert_eq!(error.fault, UpstreamFault::Configuration, "{url}");
        assert!(error.what.contains("loopback"), "{url}: {}", error.what);
    }
    assert_eq!(provider.connections(), 0);
}

#[tokio::test]
async fn a_name_with_a_private_address_is_refused() {
    let provider = MockProvider::scripted(|_| json(KEYS)).await;
    let url = format!("http://localhost:{}/jwks", provider.address().port());
    let error = fetch(&url, strict()).await.unwrap_err();
    assert_error(&error, UpstreamFault::Configuration, &["localhost resolves to"]);
    assert_eq!(provider.connections(), 0);

    // Without the policy the same client connects.
    fetch(&url, local()).await.unwrap();
    assert_eq!(provider.connections(), 1);

    // The strict client does not reuse the open connection of the other one.
    let lax = local().build().unwrap();
    let source = |http: &HttpClient| HttpKeySource::jwks_url(&url, http).unwrap();
    fetch_keys(&source(&lax)).await.unwrap();
    let strict = lax.only_public_addresses().unwrap();
    fetch_keys(&source(&strict)).await.unwrap_err();
    assert_eq!(provider.connections(), 2);
}

#[tokio::test]
async fn a_discovery_document_cannot_name_a_private_address() {
    let provider = MockProvider::scripted(|request| {
        let host = request.header("host").unwrap();
        let port = host.rsplit(':').next().unwrap();
        json(&format!(
            r#"{{"issuer":"http://{host}","jwks_uri":"http://127.0.0.1:{port}/jwks"}}"#
        ))
    })
    .await;
    let address = provider.issuer().trim_start_matches("http://").parse().unwrap();
    let issuer = format!("http://login.example.com:{}", provider.address().port());
    let http = strict().resolve("login.example.com", address).build().unwrap();
    let source = HttpKeySource::discover(&issuer, &http).unwrap();
    let error = fetch_keys(&source).await.unwrap_err();
    assert_error(&error, UpstreamFault::InvalidResponse, &["loopback"]);
    assert_eq!(provider.paths(), ["/.well-known/openid-configuration"]);
}

#[tokio::test]
async fn a_configured_address_may_be_private() {
    let provider = MockProvider::scripted(|_| json(KEYS)).await;
    let address = provider.issuer().trim_start_matches("http://").parse().unwrap();
    let url = format!("http://keys.example.com:{}/jwks", provider.address().port());
    fetch(&url, strict().resolve("keys.example.com", address))
        .await
        .unwrap();
    assert_eq!(
        provider.requests()[0].header("host").unwrap(),
        url[7..].split('/').next().unwrap()
    );
}
