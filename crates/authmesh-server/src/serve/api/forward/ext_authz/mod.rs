//! `envoy.service.auth.v3.Authorization/Check`: the gRPC interface of Envoy's filter `ext_authz`.
//!
//! Every call ends with the gRPC status 0, even for an invalid message, because a gateway such as Envoy can be
//! configured to allow requests after a gRPC error. A denial has its own code, inside the response.

pub(crate) mod messages;

use std::sync::{Arc, LazyLock};

use authmesh_tower::head::RequestHead;
use authmesh_tower::identity::look_alikes;
use authmesh_tower::rejection::Rejection;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use prost::{Message as _, encode_length_delimiter, length_delimiter_len};

use self::messages::{
    AttributeContext, CheckRequest, CheckResponse, DeniedHttpResponse, HeaderValueOption, HttpRequest, HttpStatus,
    OkHttpResponse, Status,
};
use super::ForwardState;
use super::decision::AllowHeaders;
use crate::serve::observe::telemetry::endpoints::EndpointLabel;
use crate::serve::observe::telemetry::requests;
use crate::serve::routing::resources;

pub(crate) const PATH: &str = "/envoy.service.auth.v3.Authorization/Check";
/// A message has the client's headers, and may have part of the body. [`check`] allows more if tokens may be very long.
const MAX_MESSAGE_BYTES: usize = 1 << 20;
/// Only a denial can carry a body for the client, so resource metadata (RFC 9728) is a denial with this gRPC code.
const FAILED_PRECONDITION: i32 = 9;
/// Headers that override the request's path in some frameworks (IIS, Symfony, Laminas). A client could use them to
/// reach a path that authmesh did not check.
const PATH_OVERRIDES: [&str; 2] = ["x-original-url", "x-rewrite-url"];
/// [`PATH_OVERRIDES`] for [`look_alikes`], which finds these headers under any spelling, such as `x_original_url`.
static PATH_OVERRIDE_MAP: LazyLock<HeaderMap> = LazyLock::new(|| {
    PATH_OVERRIDES
        .map(HeaderName::from_static)
        .into_iter()
        .map(|name| (name, HeaderValue::from_static("")))
        .collect()
});
/// A gateway sets this gRPC metadata to `all` to declare that it forwards all of the client's headers.
const ALL_HEADERS_METADATA: &str = "x-authmesh-headers";
const TYPICAL_HEADER_COUNT: usize = 24;
/// The protobuf with which an allowing [`CheckResponse`] begins: an empty `status`, then the tag of `ok_response`.
const ALLOW_PREFIX: [u8; 3] = [1 << 3 | 2, 0, 3 << 3 | 2];
/// Number of hyphens in a header's name that vary independently in [`spellings`].
const MAX_VARYING_HYPHENS: usize = 4;

/// The client's certificate in percent-encoded PEM, as a request extension. Empty if there is none.
#[derive(Clone)]
pub(crate) struct PeerCertificate(pub(crate) Bytes);

/// [`check`] as an axum handler. The listener usually calls `check` directly, and bypasses the router.
pub(super) async fn check_routed(State(app): State<Arc<ForwardState>>, request: Request) -> Response {
    check(&app, request).await
}

pub(crate) async fn check(app: &ForwardState, request: Request) -> Response {
    let (mut parts, body) = request.into_parts();
    let is_grpc = parts
        .headers
        .get(CONTENT_TYPE)
        .is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    if !is_grpc {
        return StatusCode::UNSUPPORTED_MEDIA_TYPE.into_response();
    }
    let has_all_headers = parts
        .headers
        .get(ALL_HEADERS_METADATA)
        .is_some_and(|value| value == "all");
    let limit = MAX_MESSAGE_BYTES.max(app.limits.max_token_bytes * 4);
    let mut path_overrides = Vec::new();
    let parse_result = match tokio::time::timeout(app.limits.request_timeout, read_message(body, limit)).await {
        Ok(Ok(message)) => {
            describe_client_request(message, &mut parts, &mut path_overrides).map_err(Rejection::bad_request)
        }
        Ok(Err(reason)) => Err(Rejection::bad_request(reason)),
        Err(_) => Err(Rejection::timed_out()),
    };
    if let Some(response) = resource_metadata(app, &parts.headers) {
        return respond(&deny(FAILED_PRECONDITION, response));
    }
    let (decision, span) = app.authorize(parse_result, &RequestHead::from(&parts), PATH).await;
    let (status, response) = match decision {
        Ok(allow_headers) => {
            let client = ClientHeaders {
                headers: &parts.headers,
                path_overrides,
                is_complete: has_all_headers,
            };
            (StatusCode::OK, allow(app, &client, &allow_headers))
        }
        Err(rejection) => (rejection.status(), reject(rejection)),
    };
    requests::record_status(&span, status);
    app.endpoint_metrics.count(EndpointLabel::Check, status);
    response
}

async fn read_message(body: Body, limit: usize) -> Result<CheckRequest, &'static str> {
    let Ok(collected) = Limited::new(body, limit).collect().await else {
        return Err(
            "the gateway's message is too large or incomplete: configure the gateway not to include the request body",
        );
    };
    let body = collected.to_bytes();

    // A gRPC frame begins with a compression flag and the length.
    match &*body {
        [0, a, b, c, d, message @ ..] if u32::from_be_bytes([*a, *b, *c, *d]) as usize == message.len() => {
            // The message shares the memory of the body.
            CheckRequest::decode(body.slice(5..)).ok()
        }
        _ => None,
    }
    .ok_or("the gateway's message is not an uncompressed CheckRequest")
}

/// Replaces the headers with the client's, and describes its request in `X-Forwarded-*` headers like other proxies.
/// Adds the names of any path override headers to `overrides`.
fn describe_client_request(
    message: CheckRequest,
    parts: &mut Parts,
    overrides: &mut Vec<HeaderName>,
) -> Result<(), &'static str> {
    let AttributeContext { source, request } = message.attributes.unwrap_or_default();
    let http = request
        .and_then(|request| request.http)
        .ok_or("the gateway's message does not describe an HTTP request")?;
    let mut headers = client_headers(&http)?;
    overrides.extend(look_alikes(&headers, &PATH_OVERRIDE_MAP).cloned());

    // Other proxies describe the request in these headers, but here they come from the client.
    for name in ["x-original-method", "x-original-uri", "x-original-url"] {
        headers.remove(name);
    }
    for (name, value, missing_error) in [
        ("x-forwarded-method", http.method, "the request has no method"),
        ("x-forwarded-uri", http.path, "the request has no path"),
        ("x-forwarded-host", http.host, "the request has no host"),
    ] {
        if value.trim_ascii().is_empty() {
            return Err(missing_error);
        }
        let value = HeaderValue::from_maybe_shared(value).map_err(|_| INVALID_REQUEST)?;
        headers.insert(name, value);
    }
    // Envoy sets this header, or accepts it only from trusted proxies, which may have terminated TLS.
    headers
        .entry("x-forwarded-proto")
        .or_insert(HeaderValue::from_maybe_shared(http.scheme).map_err(|_| INVALID_REQUEST)?);

    // Prefer the gateway's trace context to the client's, because this call belongs to the gateway's trace.
    for name in ["traceparent", "tracestate"] {
        if let Some(value) = parts.headers.remove(name) {
            headers.insert(name, value);
        }
    }

    parts.headers = headers;
    let certificate = source.map(|source| source.certificate).unwrap_or_default();
    parts.extensions.insert(PeerCertificate(certificate));
    Ok(())
}

const INVALID_REQUEST: &str = "the request has an invalid header, method, path or host";

fn client_headers(http: &HttpRequest) -> Result<HeaderMap, &'static str> {
    // Depending on its configuration, Envoy sends the headers in `headers` or in `header_map`.
    let raw = http.header_map.iter().flat_map(|map| &map.headers);
    let mut headers = HeaderMap::with_capacity(TYPICAL_HEADER_COUNT);
    for header in http.headers.iter().chain(raw) {
        let value = if header.raw_value.is_empty() {
            &header.value
        } else {
            &header.raw_value
        };
        let attribute = match &*header.key {
            b":method" => Some(&http.method),
            b":path" => Some(&http.path),
            b":authority" => Some(&http.host),
            // Other pseudo-headers, such as `:protocol`, do not affect the decision.
            [b':', ..] => continue,
            _ => None,
        };
        match attribute {
            Some(attribute) if attribute == value => {}
            Some(_) => {
                return Err(
                    "the gateway's message describes two different requests: its pseudo-headers and attributes do not \
                     match",
                );
            }
            None => {
                let name = HeaderName::from_bytes(&header.key).map_err(|_| INVALID_REQUEST)?;
                let mut value = HeaderValue::from_maybe_shared(value.clone()).map_err(|_| INVALID_REQUEST)?;
                value.set_sensitive(true);
                headers
                    .try_append(name, value)
                    .map_err(|_| "the request has too many headers")?;
            }
        }
    }
    Ok(headers)
}

struct ClientHeaders<'a> {
    headers: &'a HeaderMap,
    path_overrides: Vec<HeaderName>,
    /// Whether the gateway declares that it forwards all of the client's headers.
    is_complete: bool,
}

/// Tells Envoy to set the identity headers. Envoy must remove the identity headers that have no value, any header that
/// a service could confuse with an identity header, and the path overrides.
fn allow(app: &ForwardState, client: &ClientHeaders<'_>, output: &AllowHeaders) -> Response {
    let to_set = output.identity.iter().filter(|(_, value)| !value.is_empty());
    let empty = output
        .identity
        .iter()
        .filter(|(_, value)| value.is_empty())
        .filter(|(name, _)| !client.is_complete || client.headers.contains_key(*name));
    let spoofs = look_alikes(client.headers, &output.identity).filter(|name| !output.identity.contains_key(*name));
    let names = empty
        .map(|(name, _)| name)
        .chain(spoofs)
        .chain(&client.path_overrides)
        .map(|name| Bytes::copy_from_slice(name.as_str().as_bytes()));

    let ok = OkHttpResponse {
        headers: to_set.map(HeaderValueOption::set).collect(),
        headers_to_remove: names.collect(),
        response_headers_to_add: output.client.iter().map(HeaderValueOption::set).collect(),
    };
    // A gateway that forwards only some headers to authmesh may pass spoofed ones to the service unseen, so it gets a
    // fixed list of all likely spellings to remove. Other gateways do not, because each removal costs them time.
    let removals = if client.is_complete {
        &[][..]
    } else {
        &app.encoded_removals
    };
    // The message is assembled by hand, so that the encoded removals can be appended to `ok_response`.
    let length = ok.encoded_len() + removals.len();
    let mut frame = begin_frame(ALLOW_PREFIX.len() + length_delimiter_len(length) + length);
    frame.extend(ALLOW_PREFIX);
    // Encoding fails only if the buffer is full, and a `Vec` grows.
    let _ = encode_length_delimiter(length, &mut frame);
    ok.encode_raw(&mut frame);
    frame.extend(removals);
    into_grpc_response(frame)
}

/// Returns resource metadata if the client requests it. Envoy then serves it without needing a route for the path.
fn resource_metadata(app: &ForwardState, headers: &HeaderMap) -> Option<http::Response<String>> {
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let uri = header("x-forwarded-uri").filter(|uri| uri.starts_with(resources::PATH))?;
    let path = uri.split('?').next()?;
    let response = app
        .settings
        .routes
        .load()
        .resources
        .lookup(path, header("x-forwarded-host"))?;
    match header("x-forwarded-method")? {
        "GET" | "HEAD" => Some(response),
        "OPTIONS" => Some(resources::preflight()),
        _ => None,
    }
}

/// Tells Envoy to send this response instead of calling the service. The code must not be 0.
fn deny(code: i32, response: http::Response<String>) -> CheckResponse {
    let (parts, body) = response.into_parts();
    CheckResponse {
        status: Some(Status { code }),
        denied_response: Some(DeniedHttpResponse {
            status: Some(HttpStatus {
                code: parts.status.as_u16().into(),
            }),
            headers: parts.headers.iter().map(HeaderValueOption::set).collect(),
            body,
        }),
        ok_response: None,
    }
}

pub(crate) fn reject(rejection: Rejection) -> Response {
    respond(&deny(rejection.grpc_code(), rejection.into_response()))
}

fn respond(message: &CheckResponse) -> Response {
    let mut frame = begin_frame(message.encoded_len());
    message.encode_raw(&mut frame);
    into_grpc_response(frame)
}

/// Returns a buffer that contains the gRPC frame header for a message of this length.
fn begin_frame(length: usize) -> Vec<u8> {
    let mut frame = Vec::with_capacity(5 + length);
    frame.push(0);
    frame.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    frame
}

fn into_grpc_response(frame: Vec<u8>) -> Response {
    let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from_static("0"))]);
    let body = Full::new(Bytes::from(frame)).with_trailers(std::future::ready(Some(Ok(trailers))));
    ([(CONTENT_TYPE, "application/grpc")], Body::new(body)).into_response()
}

/// Encodes the headers to remove if authmesh may not see all of the client's headers: path overrides, and other
/// spellings of the identity headers. The list is fixed, so it is encoded once, as part of an [`OkHttpResponse`].
pub(super) fn encode_removals(identity: &HeaderMap) -> Vec<u8> {
    let path_overrides = PATH_OVERRIDES.map(HeaderName::from_static);
    let spellings = identity
        .keys()
        .chain(&path_overrides)
        .flat_map(spellings)
        .filter(|name| !identity.contains_key(name));
    let names = PATH_OVERRIDES.map(str::to_owned).into_iter().chain(spellings);
    OkHttpResponse {
        headers_to_remove: names.map(Bytes::from).collect(),
        ..OkHttpResponse::default()
    }
    .encode_to_vec()
}

/// The other spellings of a header's name with `_` instead of some hyphens. Many frameworks treat them like the name.
fn spellings(name: &HeaderName) -> impl Iterator<Item = String> {
    let hyphens = name.as_str().matches('-').count().min(MAX_VARYING_HYPHENS);
    // Each bit of `underscores` says whether one hyphen becomes `_`.
    (1..1_u32 << hyphens).map(|underscores| {
        let mut hyphens = 0..;
        name.as_str()
            .chars()
            .map(|letter| match letter {
                // Any further hyphens are spelled like the last varying one.
                '-' if underscores >> hyphens.next().unwrap_or(0).min(MAX_VARYING_HYPHENS - 1) & 1 == 1 => '_',
                letter => letter,
            })
            .collect()
    })
}
