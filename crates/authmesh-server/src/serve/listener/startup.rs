//! The start-up phase of a node. Health checks are served immediately. Other requests wait until the revocations are
//! loaded, with a short timeout because Redis may be down.

use std::time::Duration;

use authmesh_core::AuthMesh;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use tokio_util::sync::CancellationToken;

use crate::serve::base::task;

/// Paths that are served even during start-up or overload.
pub(super) const HEALTH_PATHS: [&str; 3] = ["/livez", "/readyz", "/metrics"];
const REVOCATIONS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the node waits for its issuers' JWKS before it reports ready.
const JWKS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Default)]
pub(crate) struct Startup {
    /// Both fields are used as one-time signals. This one is cancelled when requests stop waiting for the revocations.
    serving: CancellationToken,
    /// Cancelled when the wait for the JWKS is over too.
    ended: CancellationToken,
}

impl Startup {
    /// Begins the phase. If Redis or an issuer is unavailable, the start-up times out and the node recovers later.
    pub(crate) fn begin(mesh: &AuthMesh, stop: &CancellationToken) -> Self {
        let startup = Self::default();
        let task_startup = startup.clone();
        let mesh = mesh.clone();
        let stop = stop.clone();
        task::spawn(async move {
            stop.run_until_cancelled(task_startup.wait_for_node(&mesh)).await;
            task_startup.serving.cancel();
            task_startup.ended.cancel();
        });
        startup
    }

    async fn wait_for_node(&self, mesh: &AuthMesh) {
        // The node itself logs why the revocations could not be loaded.
        mesh.wait_for_revocations(REVOCATIONS_TIMEOUT).await;
        self.serving.cancel();
        if !mesh.wait_for_keys(JWKS_TIMEOUT).await {
            tracing::warn!(
                target: "authmesh::serve::start",
                "the signing keys of some issuers are not available yet: requests with tokens from these issuers get \
                 503 until the keys are fetched"
            );
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }
}

/// Middleware for connections that were opened during start-up.
pub(super) async fn while_starting(State(startup): State<Startup>, request: Request, next: Next) -> Response {
    match request.uri().path() {
        _ if startup.has_ended() => {}
        "/readyz" => return (StatusCode::SERVICE_UNAVAILABLE, "the node is starting\n").into_response(),
        path if HEALTH_PATHS.contains(&path) => {}
        _ => startup.serving.cancelled().await,
    }
    next.run(request).await
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::task::Poll;

    use axum::Router;
    use axum::body::Body;
    use axum::middleware::from_fn_with_state;
    use tower::ServiceExt as _;

    use super::*;

    #[tokio::test]
    async fn only_health_checks_are_served_before_the_revocations_are_loaded() {
        let startup = Startup::default();
        let app = Router::new()
            .fallback(|| async { "answered" })
            .layer(from_fn_with_state(startup.clone(), while_starting));
        let status_of = async |path: &str| {
            let request = Request::get(path).body(Body::empty()).unwrap();
            app.clone().oneshot(request).await.unwrap().status().as_u16()
        };
        assert_eq!([status_of("/livez").await, status_of("/metrics").await], [200, 200]);
        let mut waiting_request = pin!(status_of("/verify"));
        let waits = poll_fn(|context| Poll::Ready(waiting_request.as_mut().poll(context).is_pending())).await;
        assert!(waits, "an answer without the revocations");
        startup.serving.cancel();
        assert_eq!(waiting_request.await, 200);
        assert_eq!(status_of("/readyz").await, 503, "the keys are not there yet");
        startup.ended.cancel();
        assert_eq!(status_of("/readyz").await, 200);
    }
}
