//! Converts responses from the types of `http` 1 to those of actix-web, which uses `http` 0.2.

use actix_web::HttpResponse;
use actix_web::body::BoxBody;
use actix_web::http::StatusCode;
use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue};
use authmesh_tower::guard::ResponseChanges;
use bytes::Bytes;

pub(crate) fn to_actix(source: &http::Response<Bytes>) -> HttpResponse<BoxBody> {
    let status = StatusCode::from_u16(source.status().as_u16()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = HttpResponse::with_body(status, BoxBody::new(source.body().clone()));
    for (name, value) in source.headers() {
        if let Some((name, value)) = convert_header(name, value) {
            response.headers_mut().append(name, value);
        }
    }
    response
}

/// Applies the middleware's header changes, such as `Cache-Control`, to the response of an admitted request.
pub(crate) fn apply_changes(changes: ResponseChanges, headers: &mut HeaderMap) {
    if changes.is_empty() {
        return;
    }
    let mut new_headers = http::HeaderMap::new();
    // These are the handler's headers that `changes.write` edits.
    for name in [http::header::SEC_WEBSOCKET_PROTOCOL, http::header::VARY] {
        for value in headers.remove(name.as_str()) {
            if let Ok(value) = http::HeaderValue::from_bytes(value.as_bytes()) {
                new_headers.append(&name, value);
            }
        }
    }
    changes.write(&mut new_headers);
    let mut last_name: Option<http::HeaderName> = None;
    for (name, value) in &new_headers {
        let Some((actix_name, value)) = convert_header(name, value) else {
            continue;
        };
        // The first value of each header replaces the handler's values, and further ones are appended.
        if last_name.as_ref() == Some(name) {
            headers.append(actix_name, value);
        } else {
            headers.insert(actix_name, value);
            last_name = Some(name.clone());
        }
    }
}

fn convert_header(name: &http::HeaderName, value: &http::HeaderValue) -> Option<(HeaderName, HeaderValue)> {
    Some((
        HeaderName::from_bytes(name.as_str().as_bytes()).ok()?,
        HeaderValue::from_bytes(value.as_bytes()).ok()?,
    ))
}
