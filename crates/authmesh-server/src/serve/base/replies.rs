//! Shared response helpers. OAuth errors are JSON with `error` and `error_description` (RFC 6749 section 5.2).

use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use http::header::{CACHE_CONTROL, PRAGMA, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, StatusCode};
use serde_json::json;

pub(crate) fn no_store(mut response: Response) -> Response {
    // Every request to `/verify` comes here, so the value is validated at compile time.
    response
        .headers_mut()
        .insert(CACHE_CONTROL, const { HeaderValue::from_static("no-store") });
    response
}

/// Like [`no_store`], but also covers HTTP/1.0 caches, as OAuth requires (RFC 6749 section 5.1). It is `async`
/// for axum's `map_response`.
pub(crate) async fn oauth_no_store(response: Response) -> Response {
    with_header(no_store(response), PRAGMA, "no-cache")
}

/// Adds the `WWW-Authenticate` header that a 401 requires.
pub(crate) fn with_challenge(response: Response, challenge: &'static str) -> Response {
    with_header(response, WWW_AUTHENTICATE, challenge)
}

fn with_header(mut response: Response, name: HeaderName, value: &'static str) -> Response {
    response.headers_mut().insert(name, HeaderValue::from_static(value));
    response
}

pub(crate) fn oauth_error(status: StatusCode, error: &str, description: &str) -> Response {
    let body = json!({ "error": error, "error_description": description });
    (status, Json(body)).into_response()
}

/// An OAuth error that tells the client to retry.
pub(crate) fn unavailable(delay: Duration, description: &str) -> Response {
    let response = oauth_error(StatusCode::SERVICE_UNAVAILABLE, "temporarily_unavailable", description);
    with_retry_after(delay, response)
}

/// Adds a `Retry-After` header, rounded up to whole seconds.
pub(crate) fn with_retry_after(delay: Duration, mut response: Response) -> Response {
    let seconds = delay.as_millis().div_ceil(1000).max(1);
    if let Ok(value) = HeaderValue::from_str(&seconds.to_string()) {
        response.headers_mut().insert(RETRY_AFTER, value);
    }
    response
}

/// Converts a response of `authmesh-tower` to one of axum.
pub(crate) fn respond(response: http::Response<String>) -> Response {
    response.map(axum::body::Body::from)
}
