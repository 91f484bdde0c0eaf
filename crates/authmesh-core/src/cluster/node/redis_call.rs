//! The timeout and the telemetry of a call to Redis.

use authmesh_proto::node::CALL_TIMEOUT;
use tracing::{Instrument as _, Span};

use super::Node;
use crate::base::telemetry::{Timing, attr_value, has_parent_span, record_failure, span};
use crate::ports::{BoxFuture, PortError};

/// As [`try_call_redis`], for callers that do not need the error.
pub(super) async fn call_redis<T>(
    node: &Node,
    operation: &'static str,
    call: BoxFuture<'_, Result<T, PortError>>,
) -> Option<T> {
    try_call_redis(node, operation, call).await.ok()
}

/// Calls Redis with a timeout, and records it for logs, metrics and traces.
pub(super) async fn try_call_redis<T>(
    node: &Node,
    operation: &'static str,
    call: BoxFuture<'_, Result<T, PortError>>,
) -> Result<T, String> {
    let span = if node.ports.has_log && has_parent_span() {
        span!("authmesh.log", otel.kind = "client", authmesh.operation = operation)
    } else {
        Span::none()
    };
    let timer = node.start_timer();
    let result = tokio::time::timeout(CALL_TIMEOUT, call).instrument(span.clone()).await;
    let (result, error_code) = match result {
        Ok(Ok(value)) => (Ok(value), None),
        Ok(Err(error)) => (Err(error.to_string()), Some(error.code())),
        Err(_) => (Err(format!("no response within {CALL_TIMEOUT:?}")), Some("timeout")),
    };

    let error = result.as_ref().err().map(String::as_str);
    if let Some((error, code)) = error.zip(error_code) {
        tracing::debug!(target: "authmesh::node::jobs", %error, what = operation, "a port call failed");
        record_failure(&span, code);
    }
    node.reports.record_call(node.monotonic_now(), operation, error);
    if node.ports.has_log {
        let attributes = [
            ("operation", attr_value(operation)),
            ("error.type", error_code.and_then(attr_value)),
        ];
        node.record_timing(Timing::LogCall, timer, &attributes);
    }
    result
}
