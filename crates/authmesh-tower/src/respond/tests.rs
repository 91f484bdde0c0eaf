use std::time::Duration;

use authmesh_core::VerifyError;
use http::Request;
use http::header::{RETRY_AFTER, WWW_AUTHENTICATE};

use super::*;

fn respond_to(content_type: Option<&str>, rejection: &Rejection) -> Response<Bytes> {
    let mut request = Request::new(());
    if let Some(value) = content_type {
        request.headers_mut().insert(CONTENT_TYPE, value.parse().unwrap());
    }
    respond(&Standard, rejection, &RequestHead::of(&request))
}

#[test]
fn the_content_type_selects_http_or_grpc() {
    let expired = Rejection::from(VerifyError::BadSignature);
    for plain in [
        None,
        Some("application/json"),
        Some("application/grpcx"),
        Some("text/plain; application/grpc"),
    ] {
        let response = respond_to(plain, &expired);
        assert_eq!(response.status(), 401, "{plain:?}");
        assert!(response.headers().contains_key(WWW_AUTHENTICATE));
    }
    for grpc in [
        "application/grpc",
        "application/grpc+proto",
        "application/grpc; x=y",
        "application/grpc-web+proto",
        "application/grpc-web-text",
    ] {
        let response = respond_to(Some(grpc), &expired);
        assert_eq!(response.status(), 200, "{grpc}");
        assert_eq!(response.headers()[CONTENT_TYPE], grpc);
        assert_eq!(response.headers()["grpc-status"], "16");
        assert!(response.body().is_empty());
    }
}

#[test]
fn grpc_codes_match_the_http_status() {
    let rows = [
        (Rejection::no_credential(), "16"),
        (Rejection::bad_request("x"), "16"),
        (VerifyError::BadSignature.into(), "16"),
        (Rejection::insufficient_scope(["a"]), "7"),
        (Rejection::insufficient_role(), "7"),
        (Rejection::timed_out(), "14"),
        (Rejection::too_many_connections(), "14"),
        (VerifyError::Blind { blind_for: None }.into(), "14"),
        (Rejection::not_found(), "12"),
        (Rejection::not_protected(), "13"),
    ];
    for (rejection, code) in rows {
        let response = respond_to(Some("application/grpc"), &rejection);
        let headers = response.headers();
        assert_eq!(headers["grpc-status"], code, "{rejection}");
        assert_eq!(headers["authmesh-problem"], rejection.problem());
        assert_eq!(headers[CACHE_CONTROL], "no-store");
        let pushback = headers.get("grpc-retry-pushback-ms");
        let expected = rejection.retry_after().map(|seconds| HeaderValue::from(seconds * 1000));
        assert_eq!(pushback, expected.as_ref(), "{rejection}");
    }
}

#[test]
fn a_grpc_message_is_percent_encoded() {
    let response = respond_to(Some("application/grpc"), &Rejection::bad_request("100 % ü\r\nx: y"));
    assert_eq!(response.headers()["grpc-message"], "100 %25 %C3%BC%0D%0Ax: y");
}

#[test]
fn an_outage_sets_retry_after() {
    let unavailable = Rejection::unavailable(Duration::from_secs(7));
    let response = respond_to(None, &unavailable);
    assert_eq!(response.status(), 503);
    assert_eq!(response.headers()[RETRY_AFTER], "7");
}

#[test]
fn custom_responses_forbid_caching_by_default() {
    let request = Request::new(());
    let head = RequestHead::of(&request);
    let teapot = |_: &Rejection, _: &RequestHead<'_>| Response::builder().status(418).body(Bytes::new()).unwrap();
    let response = respond(&teapot, &Rejection::no_credential(), &head);
    assert_eq!(response.status(), 418);
    assert_eq!(response.headers()[CACHE_CONTROL], "no-store");
    let own = |_: &Rejection, _: &RequestHead<'_>| {
        let response = Response::builder().header(CACHE_CONTROL, "private, no-store");
        response.body(Bytes::new()).unwrap()
    };
    let response = respond(&own, &Rejection::no_credential(), &head);
    assert_eq!(response.headers()[CACHE_CONTROL], "private, no-store");
}
