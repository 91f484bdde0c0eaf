//! The trace context in the headers of a request (feature `opentelemetry`).

use http::HeaderMap;
use opentelemetry::Context;
use opentelemetry::context::{FutureExt as _, WithContext};
use opentelemetry::global::get_text_map_propagator;
use opentelemetry::propagation::Extractor;
use opentelemetry::trace::TraceContextExt as _;

/// Runs `make`, which creates spans. They continue the trace in the request's headers, or the current trace if an outer
/// layer has started one.
///
/// Ignores baggage, because it is unverified input.
pub fn with_remote_parent<T>(headers: &HeaderMap, make: impl FnOnce() -> T) -> T {
    let _guard = request_context(headers).attach();
    make()
}

/// Runs `work` in the current trace, or, if there is none, in the trace that the request's headers name.
pub(crate) fn with_caller_trace<F: Future>(headers: &HeaderMap, work: F) -> WithContext<F> {
    work.with_context(request_context(headers))
}

fn request_context(headers: &HeaderMap) -> Context {
    let current = Context::current();
    if current.span().span_context().is_valid() {
        return current;
    }
    get_text_map_propagator(|propagator| propagator.extract_with_context(&current, &TraceHeaders(headers)))
}

struct TraceHeaders<'a>(&'a HeaderMap);

const TRACE_HEADER_NAMES: [&str; 2] = ["traceparent", "tracestate"];

impl Extractor for TraceHeaders<'_> {
    /// Ignores a header that occurs twice, because it is ambiguous.
    fn get(&self, key: &str) -> Option<&str> {
        let name = TRACE_HEADER_NAMES
            .into_iter()
            .find(|name| name.eq_ignore_ascii_case(key))?;
        let mut values = self.0.get_all(name).iter();
        match (values.next(), values.next()) {
            (Some(value), None) => value.to_str().ok(),
            _ => None,
        }
    }

    fn keys(&self) -> Vec<&str> {
        TRACE_HEADER_NAMES
            .into_iter()
            .filter(|name| self.0.contains_key(*name))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, http::HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn only_a_single_trace_context_is_read() {
        let read = headers(&[
            ("traceparent", "00-a"),
            ("baggage", "user=alice"),
            ("tracestate", "x=1"),
        ]);
        let fields = TraceHeaders(&read);
        assert_eq!(fields.get("traceparent"), Some("00-a"));
        assert_eq!((fields.get("baggage"), fields.get("b3")), (None, None));
        assert_eq!(fields.keys(), ["traceparent", "tracestate"]);
        let twice = headers(&[("traceparent", "00-a"), ("traceparent", "00-b")]);
        assert_eq!(TraceHeaders(&twice).get("traceparent"), None);
    }
}
