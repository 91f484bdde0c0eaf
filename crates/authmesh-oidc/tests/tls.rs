//! Which certificates a client trusts.
//!
//! `tests/tls/` contains a root certificate for this test, whose private key no longer exists, and a certificate for
//! 127.0.0.1 that it signed. Both are valid from 2020 to 2120. The server's key is public and protects nothing.

use authmesh_core::ports::FetchedBody;
use authmesh_core::ports::UpstreamFault::Unreachable;
use authmesh_oidc::{HttpClient, HttpClientBuilder, HttpKeySource};
use authmesh_test_support::mock_provider::{MockProvider, json};

use crate::fixture::{KEYS, assert_error, fetch_keys};

const ROOT: &str = include_str!("tls/root.pem");

async fn provider() -> MockProvider {
    let certificate = include_bytes!("tls/server.pem");
    let key = include_bytes!("tls/server.key");
    MockProvider::scripted_with_tls(certificate, key, |_| json(KEYS)).await
}

fn url(provider: &MockProvider) -> String {
    provider.jwks_url() + "?hidden"
}

fn source(url: &str, http: HttpClientBuilder) -> HttpKeySource {
    HttpKeySource::jwks_url(url, &http.environment_proxy(false).build().unwrap()).unwrap()
}

#[tokio::test]
async fn an_extra_root_works_with_and_without_system_roots() {
    let provider = provider().await;
    for system in [true, false] {
        let http = HttpClient::builder().extra_roots_pem(ROOT).system_roots(system);
        let fetched = fetch_keys(&source(&url(&provider), http)).await.unwrap();
        assert_eq!(fetched.body, FetchedBody::Document(KEYS.into()));
    }
}

#[tokio::test]
async fn a_certificate_of_an_unknown_authority_is_refused() {
    let provider = provider().await;
    // Use no system roots, so that the test does not depend on the machine.
    let nothing = HttpClient::builder().danger_allow_http(true).system_roots(false);
    let error = fetch_keys(&source(&url(&provider), nothing)).await.unwrap_err();
    assert_error(&error, Unreachable, &["certificate", "unknown authority"]);
    assert!(!error.what.contains("hidden"), "{}", error.what);
}

#[tokio::test]
async fn roots_can_be_replaced() {
    let provider = provider().await;
    let http = HttpClient::builder().danger_allow_http(true).system_roots(false);
    let http = http.environment_proxy(false).build().unwrap();
    let fetch = async || {
        let source = HttpKeySource::jwks_url(&url(&provider), &http).unwrap();
        fetch_keys(&source).await
    };
    fetch().await.unwrap_err();
    http.clone().set_extra_roots_pem(ROOT).unwrap();
    fetch().await.unwrap();
    http.set_extra_roots_pem("no certificate").unwrap_err();
    fetch().await.unwrap();
}

#[tokio::test]
async fn a_certificate_for_another_name_is_refused() {
    let provider = provider().await;
    let url = url(&provider).replace("127.0.0.1", "localhost");
    let http = HttpClient::builder().extra_roots_pem(ROOT).system_roots(false);
    let error = fetch_keys(&source(&url, http)).await.unwrap_err();
    assert_error(&error, Unreachable, &["not valid for name"]);
}
