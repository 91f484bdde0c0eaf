//! What Rust services have beside authmesh.

mod actix;
mod claims;
#[cfg(feature = "other-libraries")]
mod cryptography;
mod data;
mod grpc;
mod layers;
mod pages;
mod start;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, Response};
use tower::ServiceExt as _;

/// Sends a GET request, with a token unless it is empty.
async fn get(app: &Router, path: &str, token: &str) -> Response<Body> {
    let mut request = Request::get(path);
    if !token.is_empty() {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    app.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap()
}

async fn text(response: Response<Body>) -> String {
    let bytes = axum::body::to_bytes(response.into_body(), 10_000).await.unwrap();
    String::from_utf8(bytes.to_vec()).unwrap()
}
