//! Tracing: a client span for each request, and the trace context in its headers (W3C Trace Context).

#[cfg(feature = "opentelemetry")]
mod propagation;
#[cfg(not(feature = "opentelemetry"))]
mod propagation {
    pub(crate) fn inject(_: &mut reqwest::header::HeaderMap) {}
}

use reqwest::{Method, Url};
use tracing::Span;

pub(crate) use propagation::inject;

/// The span of a request, by OpenTelemetry's conventions for HTTP clients. Omits the path and the query, which may come
/// from an untrusted source. Numbers are `i64`, because `tracing-opentelemetry` exports unsigned ones as strings.
pub(crate) fn span(method: &Method, url: &Url, document_kind: &'static str) -> Span {
    tracing::debug_span!(
        target: "authmesh::trace",
        "authmesh.http",
        otel.name = method.as_str(),
        otel.kind = "client",
        http.request.method = method.as_str(),
        server.address = url.host_str(),
        server.port = url.port_or_known_default().map(i64::from),
        authmesh.document = document_kind,
        http.response.status_code = tracing::field::Empty,
        error.type = tracing::field::Empty,
        otel.status_code = tracing::field::Empty,
    )
}
