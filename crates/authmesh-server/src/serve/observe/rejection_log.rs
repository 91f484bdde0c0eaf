//! Logs rejected requests with the method, host and path that the client sent to the proxy.

use authmesh_core::AuthMesh;
use authmesh_core::internal::Refusal;
use authmesh_tower::bearer::{self, TokenSource};
use authmesh_tower::head::RequestHead;
use authmesh_tower::rejection::Rejection;
use http::HeaderMap;

use super::trail::with_client_address_sync;

/// Logs why a request was rejected. Skips outages, because the node already logs them.
pub(crate) fn log(mesh: &AuthMesh, token_source: &TokenSource, head: &RequestHead<'_>, rejection: &Rejection) {
    if !rejection.status().is_client_error() {
        return;
    }
    let token = bearer::find_presented(head, token_source).ok().flatten();
    let (host, path) = host_and_path(head.headers);
    let refusal = Refusal {
        reason: rejection.problem(),
        what: &rejection.operator_detail(),
        token: token.map(|(token, _)| token.as_bytes()),
        method: first_header(head.headers, &["x-forwarded-method", "x-original-method"]),
        host,
        path,
    };
    let client_address = first_header(head.headers, &["x-forwarded-for", "x-real-ip"]);
    // Makes the client's address known to the audit trail while the line is logged.
    with_client_address_sync(client_address, || mesh.verifier().log_refusal(&refusal));
}

/// Returns the host and path that the proxy sends. They are only logged, so it is harmless if headers disagree.
fn host_and_path(headers: &HeaderMap) -> (Option<&str>, Option<&str>) {
    let url = first_header(headers, &["x-original-url"]);
    let (host, path) = match url.and_then(|url| url.split_once("://")) {
        Some((_, rest)) => match rest.find('/') {
            Some(at) => (rest.get(..at), rest.get(at..)),
            None => (Some(rest), None),
        },
        None => (None, url),
    };
    (
        host.or_else(|| first_header(headers, &["x-forwarded-host"])),
        path.or_else(|| first_header(headers, &["x-forwarded-uri", "x-original-uri"])),
    )
}

fn first_header<'a>(headers: &'a HeaderMap, names: &[&str]) -> Option<&'a str> {
    names.iter().find_map(|name| headers.get(*name)?.to_str().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_and_path_come_from_the_proxy_s_headers() {
        let of = |pairs: &[(&'static str, &'static str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.insert(*name, http::HeaderValue::from_static(value));
            }
            let (host, path) = host_and_path(&headers);
            (host.map(str::to_owned), path.map(str::to_owned))
        };
        let expected = |host: &str, path: &str| (Some(host.to_owned()), Some(path.to_owned()));
        assert_eq!(
            of(&[("x-original-url", "https://a.example/x")]),
            expected("a.example", "/x")
        );
        assert_eq!(
            of(&[("x-forwarded-host", "a.example"), ("x-forwarded-uri", "/x")]),
            expected("a.example", "/x")
        );
        assert_eq!(of(&[]), (None, None));
    }
}
