//! Tracing spans for slow operations. Cache hits have none.

/// Creates a span of level debug. Spans have their own target, so `authmesh::trace=debug` enables no debug log lines.
macro_rules! span {
    ($name:literal $($fields:tt)*) => {
        tracing::debug_span!(target: "authmesh::trace", $name $($fields)*)
    };
}

pub(crate) use span;

/// The value of a field that is set later.
pub(crate) use tracing::field::Empty;
