//! Sends telemetry with reqwest, so that the binary has only one TLS stack.

use std::error::Error;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use authmesh_core::AuthMesh;
use authmesh_core::internal::text::tls_in_words;
use authmesh_core::internal::without_tokens;
use http::HeaderMap;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use parking_lot::RwLock;
use tokio::runtime::Handle;

use super::ServeError;
use crate::config::read_certificates;
use crate::serve::base::problems::TELEMETRY_FAILING;
use crate::serve::base::reload::{WatchedFile, WatchedFiles};

const MAX_RESPONSE_BYTES: usize = 64 * 1024;
const MAX_QUOTED_CHARS: usize = 200;
/// The default port of OTLP over gRPC.
const GRPC_PORT: u16 = 4317;

/// A file with additional root certificates for a collector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CaFile {
    /// The setting or the environment variable that names the file.
    setting: String,
    path: PathBuf,
    /// The file's content at start-up.
    certificates: String,
}

impl CaFile {
    pub(super) fn read(setting: String, path: PathBuf) -> Result<Self, String> {
        let certificates = read_certificates(&path).map_err(|reason| format!("{setting} {reason}"))?;
        Ok(Self {
            setting,
            path,
            certificates,
        })
    }
}

/// An HTTP client for a collector. It holds a handle to the runtime, because exporters call it from other threads.
#[derive(Debug, Clone)]
pub(super) struct CollectorClient {
    http: Arc<RwLock<reqwest::Client>>,
    ca_file: Option<CaFile>,
    /// The node whose list of problems has the failing exports, which the OpenTelemetry SDK does not report.
    mesh: Arc<OnceLock<AuthMesh>>,
    runtime: Handle,
}

/// Sends the requests of one exporter, each within `timeout`.
#[derive(Debug, Clone)]
pub(super) struct ExportClient {
    pub(super) collector: CollectorClient,
    pub(super) timeout: Duration,
}

impl CollectorClient {
    /// Must be called within the runtime.
    pub(super) fn new(ca_file: Option<CaFile>) -> Result<Self, ServeError> {
        let http = build_client(ca_file.as_ref().map(|file| file.certificates.as_str())).map_err(|reason| {
            let subject = ca_file
                .as_ref()
                .map_or("the client for the collector", |file| &file.setting);
            ServeError::new(format!("{subject} {reason}"))
        })?;
        Ok(Self {
            http: Arc::new(RwLock::new(http)),
            ca_file,
            mesh: Arc::default(),
            runtime: Handle::current(),
        })
    }

    /// Whether the client was created with this CA file, or both are `None`.
    pub(super) fn has_ca_file(&self, ca_file: Option<&CaFile>) -> bool {
        self.ca_file.as_ref() == ca_file
    }

    pub(super) fn report_to(&self, mesh: &AuthMesh) {
        self.mesh.get_or_init(|| mesh.clone());
    }

    /// Rebuilds the client whenever its CA file changes.
    pub(super) fn watch(&self, files: &WatchedFiles) {
        let Some(ca_file) = self.ca_file.clone() else {
            return;
        };
        let file = WatchedFile::new(
            ca_file.setting,
            ca_file.path,
            "list of certificates",
            ca_file.certificates,
            read_certificates,
        );
        let client = Arc::clone(&self.http);
        files.watch(file, move |ca_certificates: &String| {
            *client.write() = build_client(Some(ca_certificates))?;
            Ok(())
        });
    }
}

/// The caller prepends the name of the setting to the error message.
fn build_client(ca_certificates: Option<&str>) -> Result<reqwest::Client, String> {
    let to_message = |error: reqwest::Error| format!("cannot be used: {error}");
    let mut builder = reqwest::Client::builder()
        .user_agent(concat!("authmesh/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .referer(false);
    if let Some(pem) = ca_certificates {
        let roots = reqwest::Certificate::from_pem_bundle(pem.as_bytes()).map_err(to_message)?;
        builder = builder.tls_certs_merge(roots);
    }
    builder.build().map_err(to_message)
}

#[async_trait]
impl HttpClient for ExportClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let http = self.collector.http.read().clone();
        let mesh = self.collector.mesh.get().cloned();
        let timeout = self.timeout;
        let call = self.collector.runtime.spawn(async move {
            // Without the user name, the password and the query, which may be credentials.
            let authority = request.uri().authority().map_or("", |authority| authority.as_str());
            let host = authority.rsplit('@').next().unwrap_or_default();
            let endpoint = format!("{host}{}", request.uri().path());
            let port = request.uri().port_u16();
            let headers = request.headers().clone();
            let result = send(&http, request, timeout).await;
            let error = match &result {
                Ok(response) if response.status().is_success() => None,
                Ok(response) => Some(describe_rejection(response, &headers)),
                Err(error) => Some(describe_error(&**error, port)),
            };
            if let Some(mesh) = mesh {
                mesh.set_problem(TELEMETRY_FAILING, Some(&endpoint), error.as_deref());
            }
            result
        });
        call.await?
    }
}

async fn send(
    http: &reqwest::Client,
    request: Request<Bytes>,
    timeout: Duration,
) -> Result<Response<Bytes>, HttpError> {
    let reply = async {
        let mut request = reqwest::Request::try_from(request)?;
        *request.timeout_mut() = Some(timeout);
        http.execute(request).await
    };
    let mut reply = reply.await.map_err(reqwest::Error::without_url)?;
    let mut body = Vec::new();
    while let Some(chunk) = reply.chunk().await? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err("the collector's response is too large".into());
        }
        body.extend_from_slice(&chunk);
    }
    let mut response = Response::builder().status(reply.status());
    if let Some(headers) = response.headers_mut() {
        *headers = reply.headers().clone();
    }
    Ok(response.body(Bytes::from(body))?)
}

/// The innermost cause, which is the most specific. A TLS error is rewritten in plain words.
fn describe_error(error: &(dyn Error + 'static), port: Option<u16>) -> String {
    let cause = std::iter::successors(Some(error), |&error| error.source()).last();
    let cause = tls_in_words(&cause.unwrap_or(error).to_string());
    // This is what hyper makes of the first frame of an HTTP/2 server.
    if port == Some(GRPC_PORT) || cause.contains("invalid HTTP version") {
        format!("{cause}. This seems to be a gRPC port: use the collector's OTLP/HTTP port, which is usually 4318")
    } else {
        cause
    }
}

/// The status and the readable part of the body, which is text or a protobuf message around a text. Omits the values of
/// the request's headers, because a collector may repeat the API key that it rejects.
fn describe_rejection(response: &Response<Bytes>, request_headers: &HeaderMap) -> String {
    let mut body: String = response
        .body()
        .iter()
        .map(|byte| {
            if byte.is_ascii_graphic() {
                char::from(*byte)
            } else {
                ' '
            }
        })
        .collect();
    // The secret is the last word of a value, after a scheme such as `Bearer`.
    let values = request_headers.values().filter_map(|value| value.to_str().ok());
    for secret in values.filter_map(|value| value.split_whitespace().next_back()) {
        body = body.replace(secret, "***");
    }
    let words: Vec<&str> = body.split_whitespace().collect();
    let quote: String = without_tokens(&words.join(" "))
        .chars()
        .take(MAX_QUOTED_CHARS)
        .collect();
    if quote.is_empty() {
        format!("HTTP {}", response.status())
    } else {
        format!("HTTP {}: {quote}", response.status())
    }
}
