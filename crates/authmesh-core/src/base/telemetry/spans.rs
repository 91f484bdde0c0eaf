//! Tracing spans for slow operations. Cache hits have none.

use tracing::{Level, Span};

/// Spans have their own target, so `authmesh::trace=debug` enables no debug log lines.
pub(crate) const SPAN_TARGET: &str = "authmesh::trace";
/// The name of the span that reads many keys.
pub(crate) const BATCH_SPAN: &str = "authmesh.batch";

/// Creates a span of level debug, which [`record_failure`] can mark.
macro_rules! span {
    ($name:expr $(, $($fields:tt)*)?) => {
        $crate::base::telemetry::span_at!(tracing::Level::DEBUG, $name $(, $($fields)*)?)
    };
}

/// Like [`span`], for work on one key. Within a batch, the level is trace.
macro_rules! key_span {
    ($($arguments:tt)*) => {
        if $crate::base::telemetry::is_in_batch() {
            $crate::base::telemetry::span_at!(tracing::Level::TRACE, $($arguments)*)
        } else {
            $crate::base::telemetry::span!($($arguments)*)
        }
    };
}

macro_rules! span_at {
    ($level:expr, $name:expr $(, $($fields:tt)*)?) => {
        tracing::span!(
            target: $crate::base::telemetry::SPAN_TARGET,
            $level,
            $name,
            error.type = tracing::field::Empty,
            otel.status_code = tracing::field::Empty,
            $($($fields)*)?
        )
    };
}

pub(crate) use {key_span, span, span_at};

/// The value of a field that is set later.
pub(crate) use tracing::field::Empty;

/// A routine call gets a span only under a parent. Otherwise, each would be a trace of its own.
pub(crate) fn has_parent_span() -> bool {
    !Span::current().is_disabled()
}

pub(crate) fn is_in_batch() -> bool {
    Span::current().metadata().is_some_and(|parent| {
        parent.target() == SPAN_TARGET && (parent.name() == BATCH_SPAN || *parent.level() == Level::TRACE)
    })
}

/// Gives a span the status Error, by OpenTelemetry's conventions for recording errors.
pub(crate) fn record_failure(span: &Span, error_type: &str) {
    span.record("error.type", error_type);
    span.record("otel.status_code", "error");
}
