//! Continues the HTTP client's trace (W3C Trace Context) in the work that a request causes.
//!
//! Needs the feature `opentelemetry`, which is on by default. The application must also set a propagator
//! (`opentelemetry::global::set_text_map_propagator`), which reads the headers. Cache hits are not traced.

#[cfg(feature = "opentelemetry")]
mod propagation;
#[cfg(not(feature = "opentelemetry"))]
mod propagation {
    use http::HeaderMap;

    /// Only calls `make`. With the feature, the spans that `make` creates belong to the trace that the headers name.
    pub fn with_remote_parent<T>(_: &HeaderMap, make: impl FnOnce() -> T) -> T {
        make()
    }

    pub(crate) fn with_caller_trace<F: Future>(_: &HeaderMap, work: F) -> F {
        work
    }
}

pub(crate) use propagation::with_caller_trace;
pub use propagation::with_remote_parent;
