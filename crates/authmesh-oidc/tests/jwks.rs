//! A JWKS at a known address: requests, and valid and invalid responses.

use std::io::Write as _;
use std::time::Duration;

use crate::fixture::{KEYS, assert_error, fetch_keys, local};
use authmesh_core::ports::UpstreamFault::{Configuration, InvalidResponse, Timeout, Unreachable};
use authmesh_core::ports::{FetchedBody, FetchedJwks, KeyFetch, KeySource, UpstreamError};
use authmesh_oidc::{HttpClient, HttpClientBuilder, HttpKeySource};
use authmesh_test_support::mock_provider::{Flood, MockProvider, Reply, answer, json, json_with, status};
use flate2::Compression;
use flate2::write::GzEncoder;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

fn source(provider: &MockProvider, http: HttpClientBuilder) -> HttpKeySource {
    HttpKeySource::jwks_url(
        &format!("{}/jwks?tenant=hidden", provider.issuer()),
        &http.build().unwrap(),
    )
    .unwrap()
}

async fn fetch(provider: &MockProvider, request: KeyFetch) -> Result<FetchedJwks, UpstreamError> {
    source(provider, local()).fetch(request).await
}

/// Fetches, and expects an error that does not contain the URL's query.
async fn error(provider: &MockProvider, http: HttpClientBuilder) -> UpstreamError {
    let error = fetch_keys(&source(provider, http)).await.unwrap_err();
    assert!(!error.what.contains("hidden"), "{}", error.what);
    error
}

#[tokio::test]
async fn a_document_comes_with_entity_tag_max_age_and_date() {
    let headers = "ETag: \"v1\"\r\nCache-Control: public, max-age=300\r\nDate: Sun, 06 Nov 1994 08:49:37 GMT\r\n";
    let provider = MockProvider::scripted(move |_| json_with(headers, KEYS)).await;
    let fetched = fetch(&provider, KeyFetch::default()).await.unwrap();
    assert_eq!(
        fetched,
        FetchedJwks {
            body: FetchedBody::Document(KEYS.into()),
            etag: Some("\"v1\"".to_owned()),
            max_age: Some(Duration::from_secs(300)),
            date: Some(784_111_777),
        }
    );
    let request = provider.requests().remove(0);
    assert_eq!(request.path, "/jwks?tenant=hidden");
    assert_eq!(request.header("cache-control"), None);
    assert_eq!(request.header("if-none-match"), None);
    assert!(request.header("user-agent").unwrap().starts_with("authmesh/"));
    assert_eq!(
        request.header("accept-encoding"),
        None,
        "the client does not request compression"
    );
}

#[tokio::test]
async fn the_date_of_a_cached_response_comes_only_with_its_age() {
    let headers = "Age: 600\r\nDate: Sun, 06 Nov 1994 08:49:37 GMT\r\n";
    let provider = MockProvider::scripted(move |_| json_with(headers, KEYS)).await;
    let (fetched, age) = source(&provider, local())
        .fetch_with_age(KeyFetch::default())
        .await
        .unwrap();
    assert_eq!((fetched.date, age.as_secs()), (Some(784_111_777), 600));
    assert_eq!(fetch(&provider, KeyFetch::default()).await.unwrap().date, None);
}

#[tokio::test]
async fn no_cache_and_the_entity_tag_are_sent() {
    let provider = MockProvider::scripted(|_| status("304 Not Modified", "Cache-Control: max-age=60\r\n")).await;
    let request = KeyFetch {
        no_cache: true,
        etag: Some("\"v1\"".to_owned()),
    };
    let fetched = fetch(&provider, request).await.unwrap();
    assert_eq!(fetched.body, FetchedBody::NotModified);
    assert_eq!(
        fetched.etag.as_deref(),
        Some("\"v1\""),
        "the sent entity tag is still valid"
    );
    assert_eq!(fetched.max_age, Some(Duration::from_secs(60)));
    let request = provider.requests().remove(0);
    assert_eq!(request.header("cache-control"), Some("no-cache"));
    assert_eq!(request.header("if-none-match"), Some("\"v1\""));
}

/// The API server of Kubernetes shows its keys only to service accounts, whose tokens are replaced while they run.
#[tokio::test]
async fn requests_for_keys_carry_the_present_token_of_a_file() {
    let provider = MockProvider::scripted(|_| json(KEYS)).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("token");
    let keys = source(&provider, local().key_token_file(&path));
    for token in ["one.t.k", "two.t.k"] {
        std::fs::write(&path, format!("{token}\n")).unwrap();
        fetch_keys(&keys).await.unwrap();
    }
    std::fs::remove_file(&path).unwrap();
    fetch_keys(&keys).await.unwrap();
    let sent: Vec<_> = provider
        .requests()
        .iter()
        .map(|it| it.header("authorization").unwrap().to_owned())
        .collect();
    assert_eq!(sent, ["Bearer one.t.k", "Bearer two.t.k", "Bearer two.t.k"]);

    let without = source(&provider, local().key_token_file(&path));
    let error = fetch_keys(&without).await.unwrap_err();
    assert_eq!(error.fault, Configuration);
}

#[tokio::test]
async fn not_modified_without_a_tag_is_an_error() {
    let provider = MockProvider::scripted(|_| status("304 Not Modified", "")).await;
    assert_error(&error(&provider, local()).await, InvalidResponse, &["304"]);
}

#[tokio::test]
async fn an_entity_tag_that_is_not_a_header_value_is_not_sent() {
    let provider = MockProvider::scripted(|_| json(KEYS)).await;
    let request = KeyFetch {
        no_cache: false,
        etag: Some("\"a\"\r\nX-Evil: 1".to_owned()),
    };
    fetch(&provider, request).await.unwrap();
    let request = provider.requests().remove(0);
    assert_eq!(request.header("if-none-match"), None);
    assert_eq!(request.header("x-evil"), None);
}

#[tokio::test]
async fn a_redirect_is_refused_and_not_followed() {
    let provider = MockProvider::scripted(|_| status("302 Found", "Location: /elsewhere?hidden\r\n")).await;
    let error = error(&provider, local()).await;
    assert_error(
        &error,
        InvalidResponse,
        &["302", "/elsewhere", "Configure the final address"],
    );
    assert_eq!(provider.paths().len(), 1);
}

#[tokio::test]
async fn a_body_with_a_content_length_over_the_limit_is_not_read() {
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 10485760\r\n\r\n";
    let provider = MockProvider::scripted(move |_| Reply::dripping(head)).await;
    let refused = error(&provider, local()).await;
    assert_error(&refused, InvalidResponse, &["10485760 bytes, but the limit is 524288"]);
}

#[tokio::test]
async fn an_endless_body_is_read_only_up_to_the_limit() {
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n";
    let provider = MockProvider::scripted(move |_| Reply::ThenFlood(head.to_owned())).await;
    let refused = error(&provider, local()).await;
    assert_error(&refused, InvalidResponse, &["HttpClientBuilder::key_set_limit"]);
    let Flood::Stopped(sent) = provider.flood().await else {
        panic!("the client read everything");
    };
    assert!(sent > 0, "the flood must have begun");
}

#[tokio::test]
async fn the_body_limit_is_exact() {
    let chunked = format!(
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\n{}\r\n7\r\n{}\r\n0\r\n\r\n",
        &KEYS[..4],
        &KEYS[4..]
    );
    let with_length = MockProvider::scripted(|_| json(KEYS)).await;
    let in_chunks = MockProvider::scripted(move |_| Reply::Whole(chunked.clone())).await;
    for provider in [with_length, in_chunks] {
        let exact = source(&provider, local().key_set_limit(KEYS.len()));
        let fetched = fetch_keys(&exact).await.unwrap();
        assert_eq!(fetched.body, FetchedBody::Document(KEYS.into()));
        let refused = error(&provider, local().key_set_limit(KEYS.len() - 1)).await;
        assert_error(&refused, InvalidResponse, &["the limit is 10"]);
    }
}

#[tokio::test]
async fn a_truncated_body_is_an_error() {
    for head in [
        "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{\"keys\":[",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n9\r\n{\"keys\":[\r\n",
        "HTTP/1.1 200 OK\r\nContent-Le",
    ] {
        let provider = MockProvider::scripted(move |_| Reply::ThenClose(head.to_owned())).await;
        let error = error(&provider, local()).await;
        assert_error(&error, Unreachable, &["broke before"]);
    }
}

#[tokio::test]
async fn the_timeout_covers_the_whole_response() {
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 1000\r\n\r\n";
    let provider = MockProvider::scripted(move |_| Reply::dripping(head)).await;
    let error = error(&provider, local().request_timeout(Duration::from_millis(300))).await;
    assert_error(&error, Timeout, &["300ms"]);
}

#[tokio::test]
async fn a_silent_provider_causes_a_timeout() {
    let provider = MockProvider::scripted(|_| Reply::Silence).await;
    let error = error(&provider, local().request_timeout(Duration::from_millis(100))).await;
    assert_eq!(error.fault, Timeout, "{}", error.what);
}

#[tokio::test]
async fn the_body_matters_more_than_its_content_type() {
    let page = "<!doctype html><title>Log in</title>";
    for (content_type, word) in [
        ("text/html; charset=utf-8", "an HTML page"),
        ("image/png", "content of type \"image/png\""),
    ] {
        let provider = MockProvider::scripted(move |_| answer("200 OK", content_type, "", page)).await;
        assert_error(&error(&provider, local()).await, InvalidResponse, &[word]);
        // The error names the type, not the length.
        assert_error(
            &error(&provider, local().key_set_limit(9)).await,
            InvalidResponse,
            &[word],
        );
        for body in [KEYS.to_owned(), format!("\u{feff}\r\n{KEYS}")] {
            let sent = body.clone();
            let provider = MockProvider::scripted(move |_| answer("200 OK", content_type, "", &sent)).await;
            let fetched = fetch(&provider, KeyFetch::default()).await.unwrap();
            assert_eq!(fetched.body, FetchedBody::Document(body.into()), "{content_type}");
        }
    }
    let provider = MockProvider::scripted(|_| json_with("Content-Encoding: br\r\n", "\u{1}")).await;
    assert_error(&error(&provider, local()).await, InvalidResponse, &["compressed"]);
    let without_type = format!("HTTP/1.1 200 OK\r\nContent-Length: {{length}}\r\n\r\n{KEYS}");
    let provider = MockProvider::scripted(move |_| Reply::Whole(without_type.clone())).await;
    assert!(fetch(&provider, KeyFetch::default()).await.is_ok());
}

fn gzip(document: &[u8]) -> Vec<u8> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::best());
    packer.write_all(document).unwrap();
    packer.finish().unwrap()
}

#[tokio::test]
async fn a_gzip_document_is_unpacked_up_to_the_limit() {
    let ask = async |headers: &str, body: Vec<u8>, limit| {
        let head = format!("HTTP/1.1 200 OK\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
        let response = [head.into_bytes(), body].concat();
        let provider = MockProvider::scripted(move |_| Reply::Bytes(response.clone())).await;
        let source = source(&provider, local().key_set_limit(limit));
        fetch_keys(&source).await
    };
    // With Content-Encoding, and as a plain file.
    for headers in ["Content-Encoding: gzip\r\n", "Content-Type: application/gzip\r\n"] {
        let fetched = ask(headers, gzip(KEYS.as_bytes()), 1_000).await.unwrap();
        assert_eq!(fetched.body, FetchedBody::Document(KEYS.into()), "{headers}");
    }
    // 10 MiB, which gzip reduces to about 10 KiB.
    let bomb = gzip(&vec![b' '; 10 << 20]);
    assert!(bomb.len() < 100_000);
    let error = ask("Content-Encoding: gzip\r\n", bomb, 100_000).await.unwrap_err();
    assert_error(&error, InvalidResponse, &["HttpClientBuilder::key_set_limit"]);
    let exact = gzip(&[b'{'; 1_000]);
    assert!(ask("", exact.clone(), 1_000).await.is_ok());
    assert!(ask("", exact, 999).await.is_err());

    let mut damaged = gzip(KEYS.as_bytes());
    damaged.truncate(damaged.len() - 9);
    let error = ask("", damaged, 1_000).await.unwrap_err();
    assert_error(&error, InvalidResponse, &["a damaged gzip file"]);
}

#[tokio::test]
async fn retry_after_is_passed_on_and_capped() {
    for (line, header, expected) in [
        ("429 Too Many Requests", "Retry-After: 7\r\n", Some(7)),
        ("503 Service Unavailable", "Retry-After: 999999\r\n", Some(3_600)),
        ("503 Service Unavailable", "", None),
        (
            "429 Too Many Requests",
            "Date: Sun, 06 Nov 1994 08:49:07 GMT\r\nRetry-After: Sun, 06 Nov 1994 08:49:37 GMT\r\n",
            Some(30),
        ),
        ("500 Internal Server Error", "Retry-After: 7\r\n", None),
    ] {
        let provider = MockProvider::scripted(move |_| status(line, header)).await;
        let error = error(&provider, local()).await;
        assert_error(&error, InvalidResponse, &[&line[..3]]);
        assert_eq!(error.retry_after, expected.map(Duration::from_secs), "{line}");
    }
}

#[tokio::test]
async fn other_statuses_are_errors() {
    for line in [
        "204 No Content",
        "206 Partial Content",
        "401 Unauthorized",
        "500 Internal Server Error",
    ] {
        let provider = MockProvider::scripted(move |_| status(line, "")).await;
        assert_error(&error(&provider, local()).await, InvalidResponse, &[&line[..3]]);
        assert_eq!(provider.paths().len(), 1, "no hidden retry");
    }
}

#[tokio::test]
async fn a_refused_connection_is_unreachable() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/jwks?hidden", listener.local_addr().unwrap());
    drop(listener);
    let source = HttpKeySource::jwks_url(&url, &local().build().unwrap()).unwrap();
    let error = fetch_keys(&source).await.unwrap_err();
    assert_error(&error, Unreachable, &["refused"]);
    assert!(!error.what.contains("hidden"), "{}", error.what);
}

#[tokio::test]
async fn a_server_without_tls_is_unreachable_over_https() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/jwks?hidden", listener.local_addr().unwrap());
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        // Read until the client closes the connection, because a reset could overtake the answer.
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await.unwrap();
        rest
    });
    let source = HttpKeySource::jwks_url(&url, &local().system_roots(false).build().unwrap()).unwrap();
    let error = fetch_keys(&source).await.unwrap_err();
    assert_error(&error, Unreachable, &["no connection"]);
    let sent = server.await.unwrap();
    assert!(
        !sent.windows(6).any(|part| part == b"hidden"),
        "no request in plain text"
    );
}

#[tokio::test]
async fn http_is_refused_by_default_before_anything_is_sent() {
    let provider = MockProvider::scripted(|_| json(KEYS)).await;
    let http = HttpClient::builder().environment_proxy(false).build().unwrap();
    for error in [
        HttpKeySource::jwks_url(&provider.issuer(), &http).unwrap_err(),
        HttpKeySource::discover(&provider.issuer(), &http).unwrap_err(),
    ] {
        assert_error(&error, Configuration, &["uses http"]);
    }
    assert_eq!(provider.connections(), 0);
}

#[tokio::test]
async fn connections_are_kept_and_shared_between_sources() {
    let provider = MockProvider::scripted(|_| json(KEYS)).await;
    let http = local().build().unwrap();
    for round in 0..10 {
        let source = HttpKeySource::jwks_url(&format!("{}/{round}", provider.issuer()), &http).unwrap();
        fetch_keys(&source).await.unwrap();
        // A separate task returns the connection to the pool. Let it run.
        tokio::task::yield_now().await;
    }
    assert_eq!(provider.paths().len(), 10);
    assert_eq!(provider.connections(), 1);
}

#[tokio::test]
async fn debug_output_hides_the_query() {
    let provider = MockProvider::scripted(|_| json(KEYS)).await;
    let text = format!("{:?}", source(&provider, local()));
    assert!(text.contains("/jwks"), "{text}");
    assert!(!text.contains("hidden"), "{text}");
}
