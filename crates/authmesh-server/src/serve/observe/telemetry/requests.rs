//! Spans of requests. They continue the trace of the caller.

use authmesh_tower::trace::with_remote_parent;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use http::{HeaderMap, Method, StatusCode};
use opentelemetry::Context;
use opentelemetry::propagation::text_map_propagator::FieldIter;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tokio::time::{Instant, timeout_at};
use tracing::{Instrument as _, Span};

use super::SPAN_TARGET;

/// Creates the span of a request, following OpenTelemetry's conventions for HTTP servers. It has no path, which could
/// contain private data.
pub(crate) fn span(method: &Method, route: &'static str, headers: &HeaderMap) -> Span {
    // Callers could put arbitrary text into unknown methods.
    let method = match *method {
        Method::GET | Method::POST | Method::PUT | Method::DELETE | Method::HEAD | Method::OPTIONS | Method::PATCH => {
            method.as_str()
        }
        _ => "_OTHER",
    };
    // Makes the new span a child of the trace context in the headers.
    with_remote_parent(headers, || {
        tracing::debug_span!(
            target: SPAN_TARGET,
            "authmesh.request",
            otel.name = %format_args!("{method} {route}"),
            otel.kind = "server",
            http.request.method = method,
            http.route = route,
            http.response.status_code = tracing::field::Empty,
            error.type = tracing::field::Empty,
            otel.status_code = tracing::field::Empty,
        )
    })
}

pub(crate) fn record_status(span: &Span, status: StatusCode) {
    // `tracing-opentelemetry` exports unsigned numbers as strings.
    span.record("http.response.status_code", i64::from(status.as_u16()));
    if status.is_server_error() {
        span.record("error.type", status.as_str());
        span.record("otel.status_code", "error");
    }
}

/// Middleware that creates a span for every request. Because of that cost, only listeners with little traffic use it.
pub(crate) async fn traced(route: &'static str, request: Request, next: Next) -> Response {
    let span = span(request.method(), route, request.headers());
    let response = next.run(request).instrument(span.clone()).await;
    record_status(&span, response.status());
    response
}

/// Like [`traced`], but responds with `timed_out` at the deadline. A timeout around [`traced`] would end the span without
/// a status.
pub(crate) async fn traced_until(
    deadline: Instant,
    route: &'static str,
    request: Request,
    next: Next,
    timed_out: fn() -> Response,
) -> Response {
    let span = span(request.method(), route, request.headers());
    let response = timeout_at(deadline, next.run(request)).instrument(span.clone()).await;
    let response = response.unwrap_or_else(|_| timed_out());
    record_status(&span, response.status());
    response
}

/// Accepts trace contexts from callers, but sends none to other services.
#[derive(Debug)]
pub(super) struct InboundOnlyPropagator(pub(super) TraceContextPropagator);

impl TextMapPropagator for InboundOnlyPropagator {
    fn inject_context(&self, _: &Context, _: &mut dyn Injector) {}

    fn extract_with_context(&self, context: &Context, extractor: &dyn Extractor) -> Context {
        self.0.extract_with_context(context, extractor)
    }

    fn fields(&self) -> FieldIter<'_> {
        self.0.fields()
    }
}
