//! An HTTP client for tests.

use std::path::Path;
use std::time::Duration;

use reqwest::Certificate;
pub use reqwest::{Client, Method, RequestBuilder};
use serde_json::Value;

/// Timeout of all requests.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Lifetime of idle connections. It is short, so that the connections of a burst do not count towards the limits of the
/// server for long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates a client without proxies and redirects, and with a timeout.
pub fn http() -> Client {
    trusting(None)
}

/// Like [`http`], but trusts the certificate authority in this PEM file.
pub(crate) fn trusting(ca_file: Option<&Path>) -> Client {
    let pem = ca_file.map(|path| std::fs::read(path).expect("the authority's certificate"));
    Client::builder()
        .pool_idle_timeout(IDLE_TIMEOUT)
        // Tests never need the system's root certificates, and loading them takes longer than starting a node.
        .tls_certs_only(pem.map(|pem| Certificate::from_pem(&pem).expect("a certificate")))
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .timeout(REQUEST_TIMEOUT)
        .build()
        .expect("an HTTP client")
}

/// A complete response.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// All headers in order, with lower-case names.
    pub headers: Vec<(String, String)>,
    /// The body as text.
    pub body: String,
}

impl Answer {
    /// Returns the value of a header, or an empty string if it is missing. The header must not occur twice. `name` must
    /// be in lower case.
    pub fn header(&self, name: &str) -> &str {
        let mut values = self
            .headers
            .iter()
            .filter(|(key, _)| key == name)
            .map(|(_, value)| value.as_str());
        let first = values.next().unwrap_or_default();
        assert_eq!(values.next(), None, "the header {name} occurs twice in {self:?}");
        first
    }

    /// Whether a header exists, even if empty. `name` must be in lower case.
    pub fn has(&self, name: &str) -> bool {
        self.headers.iter().any(|(key, _)| key == name)
    }

    /// Parses the body as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("not JSON ({error}): {self:?}"))
    }

    /// Returns the request that [`Upstream`](crate::upstream::Upstream) received, which it echoes in the body.
    pub fn seen_upstream(&self) -> UpstreamRequest {
        assert_eq!(
            self.status, 200,
            "the request did not reach the upstream service: {self:?}"
        );
        serde_json::from_str(&self.body)
            .unwrap_or_else(|error| panic!("not a response of the upstream service ({error}): {self:?}"))
    }

    /// Asserts the status, with `why` in the message.
    #[track_caller]
    pub fn expect(&self, status: u16, why: &str) -> &Self {
        assert_eq!(self.status, status, "{why}: {self:?}");
        self
    }
}

/// A request that the upstream service received.
#[derive(Debug, serde::Deserialize, serde::Serialize)]
pub struct UpstreamRequest {
    /// The method.
    pub method: String,
    /// The request target.
    pub target: String,
    /// All headers in order, with lower-case names.
    pub headers: Vec<(String, String)>,
    /// Length of the body in bytes.
    pub body_bytes: usize,
}

impl UpstreamRequest {
    /// Returns all values of a header. `name` must be in lower case.
    pub fn all(&self, name: &str) -> Vec<&str> {
        self.headers
            .iter()
            .filter(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
            .collect()
    }
}

/// Sends a request and reads the complete response.
pub async fn send(request: RequestBuilder) -> Answer {
    try_send(request)
        .await
        .unwrap_or_else(|error| panic!("no response: {error:?}"))
}

/// Like [`send`], for requests that may fail.
pub async fn try_send(request: RequestBuilder) -> reqwest::Result<Answer> {
    let response = request.send().await?;
    let status = response.status().as_u16();
    let headers = response
        .headers()
        .iter()
        .map(|(name, value)| {
            (
                name.as_str().to_owned(),
                String::from_utf8_lossy(value.as_bytes()).into_owned(),
            )
        })
        .collect();
    Ok(Answer {
        status,
        headers,
        body: response.text().await?,
    })
}
