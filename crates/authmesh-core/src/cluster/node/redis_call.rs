//! The timeout and the telemetry of a call to Redis.

use authmesh_proto::node::CALL_TIMEOUT;
use tracing::{Instrument as _, Span};

use super::Node;
use super::ports::split_result;
use crate::base::telemetry::{Timing, has_parent_span, span};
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
    let error = match &result {
        Ok(Ok(_)) => None,
        Ok(Err(error)) => Some(error.to_string()),
        Err(_) => Some(format!("no response within {CALL_TIMEOUT:?}")),
    };
    if let Some(error) = &error {
        tracing::debug!(target: "authmesh::node::jobs", %error, what = operation, "a port call failed");
    }
    node.reports
        .record_call(node.monotonic_now(), operation, error.as_deref());
    let (value, error_code) = split_result(result);
    node.record_call_end(Timing::LogCall, operation, timer, error_code, &span);
    value.ok_or_else(|| error.unwrap_or_default())
}
