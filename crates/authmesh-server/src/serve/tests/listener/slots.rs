//! Tests connections above the limit of a listener.

use std::sync::Arc;

use axum::middleware::from_fn_with_state;
use http::header::CONNECTION;

use crate::serve::api::forward;
use crate::serve::listener::slots::{ConnectionPermits, OverflowPermit, serve_overflow};
use crate::serve::tests::forward::ext_authz;
use crate::serve::tests::*;

async fn send_request(permits: &Arc<ConnectionPermits>, permit: &OverflowPermit, path: &str) -> Response<Body> {
    let app = Router::new().fallback(|| async { "answered" });
    let app = app.layer(from_fn_with_state(
        Arc::clone(permits),
        serve_overflow::<forward::ForwardState>,
    ));
    let mut request = Request::post(path).body(Body::empty()).unwrap();
    request.extensions_mut().insert(permit.clone());
    app.oneshot(request).await.unwrap()
}

#[tokio::test]
async fn overflow_permits_serve_only_health_checks_until_a_connection_closes() {
    let limits = Limits {
        connections: 1,
        overflow_wait: Duration::ZERO,
        ..Limits::default()
    };
    let permits = Arc::new(ConnectionPermits::new(&limits));
    let only = permits.next().await.unwrap();
    assert!(only.overflow().is_none());
    let next = async || permits.next().await.unwrap().overflow().cloned();
    let permit = next().await.unwrap();
    for (path, status) in [("/livez", 200), ("/verify", 503)] {
        let response = send_request(&permits, &permit, path).await;
        assert_eq!(response.status(), status, "{path}");
        assert_eq!(response.headers()[CONNECTION], "close", "{path}");
    }
    // Gateways can be configured to let requests pass after a gRPC error.
    let refused = ext_authz::decode_response(send_request(&permits, &permit, forward::ext_authz::PATH).await).await;
    assert_eq!(refused.denied_response.unwrap().status.unwrap().code, 503);

    drop(only);
    for _ in 0..2 {
        let response = send_request(&permits, &permit, "/verify").await;
        assert_eq!(response.status(), 200);
        assert!(!response.headers().contains_key(CONNECTION));
    }
    assert!(next().await.is_some(), "the connection keeps its new place");
    drop(permit);
    assert!(next().await.is_none());
}
