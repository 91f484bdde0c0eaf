//! Which certificates a client trusts.
//!
//! `tests/tls/` contains a root certificate for this test, whose private key no longer exists, and a certificate for
//! 127.0.0.1 that it signed. Both are valid from 2020 to 2120. The server's key is public and protects nothing.

use authmesh_core::ports::FetchedBody;
use authmesh_core::ports::UpstreamFault::Unreachable;
use authmesh_oidc::{HttpClient, HttpClientBuilder, HttpKeySource};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use crate::provider::{KEYS, KEYS_RESPONSE, assert_error, fetch_keys, read_head, tls};

const ROOT: &str = include_str!("tls/root.pem");

/// Starts a server that answers one request. Returns its URL.
async fn provider() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let acceptor = tls(include_bytes!("tls/server.pem"), include_bytes!("tls/server.key"));
        // The handshake fails if the client does not trust the certificate, as some tests expect.
        let Ok(mut stream) = acceptor.accept(stream).await else {
            return;
        };
        read_head(&mut stream).await.unwrap();
        stream.write_all(KEYS_RESPONSE).await.unwrap();
        stream.flush().await.unwrap();
    });
    format!("https://{address}/jwks?hidden")
}

fn source(url: &str, http: HttpClientBuilder) -> HttpKeySource {
    HttpKeySource::jwks_url(url, &http.environment_proxy(false).build().unwrap()).unwrap()
}

#[tokio::test]
async fn an_extra_root_works_with_and_without_system_roots() {
    for system in [true, false] {
        let http = HttpClient::builder().extra_roots_pem(ROOT).system_roots(system);
        let fetched = fetch_keys(&source(&provider().await, http)).await.unwrap();
        assert_eq!(fetched.body, FetchedBody::Document(KEYS.into()));
    }
}

#[tokio::test]
async fn a_certificate_of_an_unknown_authority_is_refused() {
    // Use no system roots, so that the test does not depend on the machine.
    let nothing = HttpClient::builder().danger_allow_http(true).system_roots(false);
    let error = fetch_keys(&source(&provider().await, nothing)).await.unwrap_err();
    assert_error(&error, Unreachable, &["certificate", "unknown authority"]);
    assert!(!error.what.contains("hidden"), "{}", error.what);
}

#[tokio::test]
async fn roots_can_be_replaced() {
    let http = HttpClient::builder().danger_allow_http(true).system_roots(false);
    let http = http.environment_proxy(false).build().unwrap();
    let fetch = async || {
        let source = HttpKeySource::jwks_url(&provider().await, &http).unwrap();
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
    let url = provider().await.replace("127.0.0.1", "localhost");
    let http = HttpClient::builder().extra_roots_pem(ROOT).system_roots(false);
    let error = fetch_keys(&source(&url, http)).await.unwrap_err();
    assert_error(&error, Unreachable, &["not valid for name"]);
}
