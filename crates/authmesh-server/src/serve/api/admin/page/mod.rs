//! The status page on the admin listener.
//!
//! Its files are embedded in the binary, and it calls only this node's admin API. The files contain no data, so they
//! need no credential.

pub(crate) mod history;

use axum::Router;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};

/// Forbids external resources, inline scripts and framing by other sites.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
                   base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

macro_rules! files {
    ($($name:literal: $content_type:literal,)+) => {
        const FILES: &[(&str, &str, &str)] = &[$(($name, $content_type, include_str!(concat!("assets/", $name)))),+];
    };
}

files! {
    "index.html": "text/html; charset=utf-8",
    "page.css": "text/css; charset=utf-8",
    "icon.svg": "image/svg+xml",
    "main.js": "text/javascript; charset=utf-8",
    "api.js": "text/javascript; charset=utf-8",
    "dom.js": "text/javascript; charset=utf-8",
    "overview.js": "text/javascript; charset=utf-8",
    "misses.js": "text/javascript; charset=utf-8",
    "namespaces.js": "text/javascript; charset=utf-8",
    "nodes.js": "text/javascript; charset=utf-8",
    "issuers.js": "text/javascript; charset=utf-8",
    "problems.js": "text/javascript; charset=utf-8",
    "receipt.js": "text/javascript; charset=utf-8",
    "refused.js": "text/javascript; charset=utf-8",
    "revocations.js": "text/javascript; charset=utf-8",
    "routes.js": "text/javascript; charset=utf-8",
    "services.js": "text/javascript; charset=utf-8",
    "target.js": "text/javascript; charset=utf-8",
    "trail.js": "text/javascript; charset=utf-8",
}

pub(crate) fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new().route("/", get(|| async { file("index.html") })).route(
        "/page/{name}",
        get(|Path(name): Path<String>| async move { file(&name) }),
    )
}

fn file(name: &str) -> Response {
    let Some((_, content_type, content)) = FILES.iter().find(|(file_name, ..)| *file_name == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let headers = [
        (CONTENT_TYPE, *content_type),
        (CONTENT_SECURITY_POLICY, CSP),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        // The files change when the server is upgraded.
        (CACHE_CONTROL, "no-cache"),
    ];
    (headers, *content).into_response()
}
