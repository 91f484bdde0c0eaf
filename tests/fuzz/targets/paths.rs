//! Route matching and DPoP read paths and URIs as the crates url and percent-encoding do.
#![cfg_attr(fuzzing, no_main)]

use std::cell::RefCell;

use authmesh_core::possession::RequestUri;
use authmesh_fuzz::seeds::literals;
use authmesh_server::parsers::path_interpretations;
use percent_encoding::percent_decode_str;
use url::{Position, Url};

authmesh_fuzz::target!(check, seeds);

fn seeds() -> Vec<Vec<u8>> {
    let paths = include_str!("../../../crates/authmesh-server/src/serve/routing/interpretations/tests.rs");
    let uris = include_str!("../../../crates/authmesh-core/src/verify/possession/uri.rs");
    [literals(paths), literals(uris)].concat()
}

fn check(input: &[u8]) {
    match str::from_utf8(input) {
        Ok(target) if target.starts_with('/') => check_route_path(target.split('?').next().unwrap()),
        Ok(uri) => check_dpop_uri(uri),
        Err(_) => {}
    }
}

fn decode(path: &str) -> Vec<u8> {
    percent_decode_str(path).collect()
}

/// Contrary to the URL standard, the url crate keeps a segment such as `C:` before `..` in an HTTP URL.
fn has_drive_letter(url: &Url) -> bool {
    url.path()
        .split('/')
        .any(|segment| matches!(segment.as_bytes(), [_, b':' | b'|']))
}

/// If a path is accepted, the routes were matched against what a service reads, also behind a proxy that decodes it.
fn check_route_path(path: &str) {
    let matched = RefCell::new(Vec::new());
    if path_interpretations(path, |path| matched.borrow_mut().push(path.to_vec())).is_err() {
        return;
    }
    let base = Url::parse("http://service").unwrap();
    for forwarded in [Ok(path), str::from_utf8(&decode(path))].into_iter().flatten() {
        let url = base.join(forwarded).ok().filter(|url| !has_drive_letter(url));
        for read in [Some(forwarded), url.as_ref().map(Url::path)].into_iter().flatten() {
            assert!(
                matched.borrow().contains(&decode(read)),
                "{path:?} can be read as {read:?}"
            );
        }
    }
}

/// A URI is the same as its normal form, and as no URI of another resource.
fn check_dpop_uri(uri: &str) {
    let is_same = |other: &str| RequestUri::absolute(uri).is_same(RequestUri::absolute(other));
    // DPoP follows RFC 3986. The URL standard differs from it for these characters, and rewrites IP addresses.
    if !is_same(uri) || uri.contains(['\\', '"', '<', '>', '^', '`', '{', '}']) {
        return;
    }
    let Some(url) = Url::parse(uri)
        .ok()
        .filter(|url| url.domain().is_some() && !has_drive_letter(url))
    else {
        return;
    };
    let authority = &url[Position::BeforeHost..Position::AfterPort];
    let parts = RequestUri::from_parts(url.scheme(), authority, url.path());
    assert!(is_same(url.as_str()), "{uri} is not {url}");
    assert!(parts.is_same(RequestUri::absolute(uri)), "{uri} is not {url}");

    let normal_form = &url[..Position::AfterPath];
    let resource = |url: &Url| (url.origin(), url.path().split('/').map(decode).collect::<Vec<_>>());
    for other in [
        normal_form.to_lowercase(),
        normal_form.replace("%2F", "/"),
        normal_form.replace("%25", "%"),
        normal_form.replacen("https", "http", 1),
        format!("{normal_form}/"),
        format!("{}{}", &url[..Position::AfterHost], url.path()),
        format!("{}:80{}", &url[..Position::AfterHost], url.path()),
        format!("{}:443{}", &url[..Position::AfterHost], url.path()),
    ] {
        if is_same(&other) {
            assert_eq!(resource(&Url::parse(&other).unwrap()), resource(&url));
        }
    }
}
