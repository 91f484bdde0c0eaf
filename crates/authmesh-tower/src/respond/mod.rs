//! Turns rejections into responses, which a service can customize.
//!
//! Each layer has a [`MapRejection`], and extractors use the innermost layer's. The default, [`Standard`], responds to
//! gRPC requests with [`Grpc`] and to all others with [`Http`].

#[cfg(test)]
mod tests;

use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};

use crate::head::RequestHead;
use crate::identity::percent_encode;
use crate::possession::DPOP_NONCE;
use crate::rejection::Rejection;

/// Builds the response for a rejection. Functions with the signature of `respond` implement it.
///
/// `Cache-Control: no-store` is added if the response has no `Cache-Control`. Do not quote the request, which contains
/// the token.
pub trait MapRejection: Send + Sync + 'static {
    /// Builds the response for a rejection.
    fn respond(&self, rejection: &Rejection, request: &RequestHead<'_>) -> Response<Bytes>;
}

impl<F> MapRejection for F
where
    F: Fn(&Rejection, &RequestHead<'_>) -> Response<Bytes> + Send + Sync + 'static,
{
    fn respond(&self, rejection: &Rejection, request: &RequestHead<'_>) -> Response<Bytes> {
        self(rejection, request)
    }
}

/// [`Grpc`] if the request has a gRPC content type, else [`Http`]. The default.
#[derive(Debug, Clone, Copy, Default)]
pub struct Standard;

impl MapRejection for Standard {
    fn respond(&self, rejection: &Rejection, request: &RequestHead<'_>) -> Response<Bytes> {
        if grpc_type(request.headers).is_some() {
            Grpc.respond(rejection, request)
        } else {
            Http.respond(rejection, request)
        }
    }
}

/// Responds with a challenge (RFC 6750) and a problem detail (RFC 9457), as [`Rejection::into_response`] does.
#[derive(Debug, Clone, Copy, Default)]
pub struct Http;

impl MapRejection for Http {
    fn respond(&self, rejection: &Rejection, _: &RequestHead<'_>) -> Response<Bytes> {
        rejection.clone().into_response().map(Bytes::from)
    }
}

/// A response without a body ("Trailers-Only" in the gRPC protocol): HTTP 200, `grpc-status`, `grpc-message`.
///
/// | status in HTTP | `grpc-status` |
/// | --- | --- |
/// | 400, 401 | 16 `UNAUTHENTICATED` |
/// | 403 | 7 `PERMISSION_DENIED` |
/// | 503 | 14 `UNAVAILABLE`, with `grpc-retry-pushback-ms` |
/// | 404 | 12 `UNIMPLEMENTED` |
/// | anything else | 13 `INTERNAL` |
///
/// The metadata `authmesh-problem` contains the name of the problem type.
#[derive(Debug, Clone, Copy, Default)]
pub struct Grpc;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const RETRY_PUSHBACK: HeaderName = HeaderName::from_static("grpc-retry-pushback-ms");
const PROBLEM: HeaderName = HeaderName::from_static("authmesh-problem");

impl MapRejection for Grpc {
    fn respond(&self, rejection: &Rejection, request: &RequestHead<'_>) -> Response<Bytes> {
        let mut response = Response::new(Bytes::new());
        let headers = response.headers_mut();
        let request_type = grpc_type(request.headers).cloned();
        headers.insert(
            CONTENT_TYPE,
            request_type.unwrap_or(HeaderValue::from_static("application/grpc")),
        );
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        headers.insert(GRPC_STATUS, HeaderValue::from(rejection.grpc_code()));
        headers.insert(PROBLEM, HeaderValue::from_static(rejection.problem()));
        if let Some(Ok(nonce)) = rejection.dpop_nonce().map(HeaderValue::try_from) {
            headers.insert(DPOP_NONCE, nonce);
        }
        // `Status-Message` of the gRPC protocol is percent-encoded, so it is always a valid header value.
        if let Ok(message) = HeaderValue::try_from(percent_encode(rejection.detail())) {
            headers.insert(GRPC_MESSAGE, message);
        }
        if let Some(seconds) = rejection.retry_after() {
            headers.insert(RETRY_PUSHBACK, HeaderValue::from(seconds.saturating_mul(1000)));
        }
        response
    }
}

impl Rejection {
    /// The gRPC status code, see [`Grpc`]. Within a tonic service, `Status::new(code.into(), rejection.detail())` gives
    /// the same status and message as the layer.
    #[must_use]
    pub fn grpc_code(&self) -> i32 {
        match self.status() {
            StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED => 16,
            StatusCode::FORBIDDEN => 7,
            StatusCode::SERVICE_UNAVAILABLE => 14,
            StatusCode::NOT_FOUND => 12,
            _ => 13,
        }
    }
}

/// The response for a rejection. Forbids caching unless `mapper` has set `Cache-Control`.
pub(crate) fn respond(mapper: &dyn MapRejection, rejection: &Rejection, request: &RequestHead<'_>) -> Response<Bytes> {
    let mut response = mapper.respond(rejection, request);
    response
        .headers_mut()
        .entry(CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
    response
}

/// The request's content type if it is gRPC: `application/grpc` or `application/grpc-web`, with or without a suffix
/// such as `+proto`.
fn grpc_type(headers: &HeaderMap) -> Option<&HeaderValue> {
    let value = headers.get(CONTENT_TYPE)?;
    let rest = value.as_bytes().strip_prefix(b"application/grpc")?;
    let rest = rest.strip_prefix(b"-web").unwrap_or(rest);
    matches!(rest.first(), None | Some(b'+' | b';' | b'-' | b' ')).then_some(value)
}
