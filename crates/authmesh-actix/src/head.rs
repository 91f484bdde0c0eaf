//! Converts the head of a request to the types of `http` 1, because actix-web uses those of `http` 0.2.

use actix_web::{HttpMessage as _, HttpRequest};
use authmesh_tower::head::RequestHead;
use authmesh_tower::{CertificateThumbprint, Guard, Rejection, RequestScope};
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, Method, Uri};

/// A request without its body.
#[derive(Debug)]
pub(crate) struct Head {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    extensions: Extensions,
}

impl Head {
    /// Converts only the headers that `guard` needs to admit or reject the request, or all headers if `guard` is
    /// `None`. Rejects a request that cannot be converted.
    pub(crate) fn convert(request: &HttpRequest, guard: Option<&Guard>) -> Result<Self, Rejection> {
        let bad_request = || Rejection::bad_request("the request line is not valid HTTP");
        let mut extensions = Extensions::new();
        {
            let actix_extensions = request.extensions();
            // An outer middleware may already have verified the caller.
            if let Some(scope) = actix_extensions.get::<RequestScope>() {
                extensions.insert(scope.clone());
            }
            let from_request = actix_extensions.get::<CertificateThumbprint>();
            if let Some(certificate) = from_request.or_else(|| request.conn_data()) {
                extensions.insert(*certificate);
            }
        }
        Ok(Self {
            method: Method::from_bytes(request.method().as_str().as_bytes()).map_err(|_| bad_request())?,
            uri: request.uri().to_string().parse().map_err(|_| bad_request())?,
            headers: convert_headers(request, guard),
            extensions,
        })
    }

    pub(crate) fn as_ref(&self) -> RequestHead<'_> {
        RequestHead {
            method: &self.method,
            uri: &self.uri,
            headers: &self.headers,
            extensions: &self.extensions,
        }
    }
}

fn convert_headers(request: &HttpRequest, guard: Option<&Guard>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let Some(guard) = guard {
        for name in guard.headers_read() {
            for value in request.headers().get_all(name.as_str()) {
                append_sensitive(&mut headers, name.clone(), value.as_bytes());
            }
        }
    } else {
        for (name, value) in request.headers() {
            if let Ok(name) = HeaderName::from_bytes(name.as_str().as_bytes()) {
                append_sensitive(&mut headers, name, value.as_bytes());
            }
        }
    }
    headers
}

fn append_sensitive(headers: &mut HeaderMap, name: HeaderName, value: &[u8]) {
    // Both versions of `http` allow the same bytes in a value, so no header is lost.
    if let Ok(mut value) = HeaderValue::from_bytes(value) {
        // Some of the values are tokens, which must not appear in logs.
        value.set_sensitive(true);
        headers.append(name, value);
    }
}
