//! The trace context in the headers of a request (feature `opentelemetry`).

use opentelemetry::Context;
use opentelemetry::global::get_text_map_propagator;
use opentelemetry::propagation::Injector;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

/// The only headers to send. A propagator may also set baggage, which can contain application data that identity
/// providers must not see.
const TRACE_HEADERS: [HeaderName; 2] = [
    HeaderName::from_static("traceparent"),
    HeaderName::from_static("tracestate"),
];

/// Adds the trace context of the current span, if the application has set a propagator.
pub(crate) fn inject(headers: &mut HeaderMap) {
    let context = Context::current();
    get_text_map_propagator(|propagator| propagator.inject_context(&context, &mut TraceHeaderInjector(headers)));
}

struct TraceHeaderInjector<'a>(&'a mut HeaderMap);

impl Injector for TraceHeaderInjector<'_> {
    fn set(&mut self, key: &str, value: String) {
        let name = TRACE_HEADERS
            .into_iter()
            .find(|name| name.as_str().eq_ignore_ascii_case(key));
        if let (Some(name), Ok(value)) = (name, HeaderValue::from_str(&value)) {
            self.0.insert(name, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_trace_context_is_sent() {
        let mut headers = HeaderMap::new();
        let mut allowed = TraceHeaderInjector(&mut headers);
        for key in [
            "traceparent",
            "Tracestate",
            "baggage",
            "b3",
            "authorization",
            "x-datadog-trace-id",
        ] {
            allowed.set(key, "value".to_owned());
        }
        let mut left: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
        left.sort_unstable();
        assert_eq!(left, ["traceparent", "tracestate"]);
    }
}
