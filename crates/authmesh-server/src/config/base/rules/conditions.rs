//! Validates the conditions of a route: host, path and methods.
//!
//! Patterns such as `/users/:id` are rejected, because a route that never matches protects nothing.

use super::{ValidationResult, check_length, is_token, is_visible_ascii};
use crate::config::base::suggest;

#[rustfmt::skip]
pub(crate) const METHODS: [&str; 64] = [
    // The registered methods (RFC 9110 section 16.1).
    "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "CONNECT", "QUERY", "ACL", "BASELINE-CONTROL",
    "BIND", "CHECKIN", "CHECKOUT", "COPY", "LABEL", "LINK", "LOCK", "MERGE", "MKACTIVITY", "MKCALENDAR", "MKCOL",
    "MKREDIRECTREF", "MKWORKSPACE", "MOVE", "ORDERPATCH", "PRI", "PROPFIND", "PROPPATCH", "REBIND", "REPORT", "SEARCH",
    "UNBIND", "UNCHECKOUT", "UNLINK", "UNLOCK", "UPDATE", "UPDATEREDIRECTREF", "VERSION-CONTROL",
    // Methods of WebDAV servers, caches, UPnP and other software.
    "BAN", "BCOPY", "BDELETE", "BITS_POST", "BMOVE", "BPROPFIND", "BPROPPATCH", "CCM_POST", "DEBUG", "LIST", "M-SEARCH",
    "NOTIFY", "POLL", "PURGE", "PUSH", "REFRESH", "RPC_IN_DATA", "RPC_OUT_DATA", "SOURCE", "SUBSCRIBE", "TRACK",
    "UNSUBSCRIBE", "VIEW", "X-MS-ENUMATTS",
];

const METHOD_SEPARATORS: [char; 5] = ['|', '/', '+', '&', ','];

pub(crate) fn is_every_method(methods: &[String]) -> bool {
    methods.is_empty() || methods.iter().any(|method| is_wildcard(method))
}

fn is_wildcard(method: &str) -> bool {
    method == "*" || method.eq_ignore_ascii_case("any")
}

/// An HTTP method in upper case (RFC 9110 section 9.1), or `*` or `ANY` for all.
pub(crate) fn method(text: &str) -> ValidationResult {
    check_length(text, 32)?;
    if is_wildcard(text) {
        return Ok(());
    }
    if text.contains(METHOD_SEPARATORS) {
        return Err("has several methods in one string: write a list, as in [\"GET\", \"POST\"]".into());
    }
    // A "token" of HTTP syntax (RFC 9110 section 5.6.2).
    if !is_token(text) {
        return Err("is not an HTTP method: write it as in \"GET\"".into());
    }
    if text.bytes().any(|b| b.is_ascii_lowercase()) {
        return Err("is in lower case: HTTP methods are case-sensitive, write it as in \"GET\"".into());
    }
    if METHODS.contains(&text) {
        return Ok(());
    }
    // `ALL` means every method, and is not a misspelled `ACL`.
    let hint = match suggest::nearest(text, METHODS).filter(|_| text != "ALL") {
        Some(method) => format!("did you mean \"{method}\"?"),
        None => "write it as in \"GET\", or \"*\" for every method".to_owned(),
    };
    Err(format!("is not a known HTTP method: {hint}"))
}

/// A host name or address without a port, as in `Host` (RFC 9110 section 7.2).
pub(crate) fn host(text: &str) -> ValidationResult {
    check_length(text, 253)?;
    if text.contains('*') || text.starts_with('.') {
        return Err(
            "stands for several hosts, but hosts must match exactly: write one route per host, as in \
             \"api.example.com\", or remove the setting for all hosts"
                .into(),
        );
    }
    if matches!(text, "_" | "_default_" | "any" | "all" | "0.0.0.0" | "[::]") {
        return Err("is not a real host name: to match all hosts, remove the setting".into());
    }
    if !text.is_ascii() {
        return Err("has a non-ASCII letter: write the name as browsers send it, which begins with \"xn--\"".into());
    }
    if text.bytes().any(|b| b.is_ascii_uppercase()) {
        return Err("has upper-case letters: write host names in lower case".into());
    }

    let is_v6 = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .is_some_and(|inner| inner.parse::<std::net::Ipv6Addr>().is_ok());
    let is_name = text.strip_suffix('.').unwrap_or(text).split('.').all(is_host_label);
    if is_v6 || is_name {
        return Ok(());
    }
    Err("is not a host name: write it without scheme, port and path, as in \"api.example.com\"".into())
}

pub(crate) fn is_host_label(label: &str) -> bool {
    !label.is_empty()
        && label
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

/// A plain path prefix. Also rejects anything that proxies and services may interpret differently.
pub(crate) fn path(text: &str) -> ValidationResult {
    check_length(text, 1024)?;
    if text.contains("://") {
        return Err("is a URL: write only its path, as in \"/admin\", and its host in host".into());
    }
    if !text.starts_with('/') {
        return Err("does not begin with \"/\": write it as in \"/admin\"".into());
    }
    if !is_visible_ascii(text) || text.contains(['%', '\\', '"']) {
        return Err(
            "has an escape, a backslash, a quote, a space or a non-ASCII character: use the longest plain prefix"
                .into(),
        );
    }
    if is_pattern(text) {
        return Err(
            "is a pattern, which matches no request: a route is a plain prefix that covers everything below it. Write \
             \"/users\" in place of \"/users/:id\" or \"/users/*\", and one route for each of several paths"
                .into(),
        );
    }
    if text.contains(['?', '#', ';']) {
        return Err("has a query, fragment or parameter: only the path is compared".into());
    }
    if text.contains("//") || text.split('/').any(|segment| segment == "." || segment == "..") {
        return Err("has an empty, \".\" or \"..\" segment: write the path in its shortest form".into());
    }
    Ok(())
}

/// Whether a path uses the pattern syntax of a web framework or of regular expressions.
///
/// Parentheses, colons and dollar signs are common in paths, as in `/v1/projects:batchGet`, `/Products(1)` and
/// `/$metadata`. They count as pattern syntax only in positions where real paths do not have them.
fn is_pattern(path: &str) -> bool {
    // RFC 3986 allows none of these in a path. `,/` separates two paths.
    let has_syntax = path.contains(['*', '{', '}', '<', '>', '[', ']', '|', '^', '`'])
        || [",/", "(/", ".+"].iter().any(|part| path.contains(part))
        || path.ends_with('$');
    // These precede the name of a path parameter. `(.:` begins an optional format in Rails.
    let has_parameter = ["/:", "-:", ".:", "(:"].iter().any(|part| path.contains(part));
    has_syntax || has_parameter || path.split('/').any(is_placeholder_segment)
}

/// Whether a segment is a Next.js route group, such as `(billing)`, or an ellipsis.
fn is_placeholder_segment(segment: &str) -> bool {
    let is_group = segment
        .strip_prefix('(')
        .and_then(|rest| rest.strip_suffix(')'))
        .is_some_and(|word| {
            word.bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
        });
    let is_ellipsis = segment.len() > 2 && segment.bytes().all(|b| b == b'.');
    is_group || is_ellipsis
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::assert_rule;

    #[test]
    fn methods() {
        assert_rule(
            method,
            &["GET", "M-SEARCH", "PROPFIND", "PURGE", "LIST", "*", "ANY", "any", "Any"],
            &[
                ("get", "lower case"),
                ("G T", "not an HTTP method"),
                ("GET|POST", "write a list"),
                ("GET/POST", "write a list"),
                ("GETS", "did you mean \"GET\""),
                ("DELET", "did you mean \"DELETE\""),
                ("ALL", "\"*\" for every method"),
                ("WRITE", "\"*\" for every method"),
                ("P*", "\"*\" for every method"),
                ("GET*", "did you mean \"GET\""),
            ],
        );
    }

    #[test]
    fn hosts() {
        assert_rule(
            host,
            &[
                "api.example.com",
                "localhost",
                "shop_1.example",
                "xn--mnchen-3ya.example",
                "api.example.com.",
                "[::1]",
                "127.0.0.1",
            ],
            &[
                ("*.example.com", "exactly"),
                ("*", "exactly"),
                (".example.com", "exactly"),
                ("*.", "exactly"),
                ("_", "to match all hosts, remove"),
                ("any", "to match all hosts, remove"),
                ("0.0.0.0", "to match all hosts, remove"),
                ("münchen.example", "xn--"),
                ("API.example.com", "lower case"),
                ("api.example.com:443", "without scheme, port"),
                ("https://api.example.com", "without scheme"),
                ("api.example.com/v1", "without scheme"),
                ("a.example,b.example", "not a host name"),
                ("~^api", "not a host name"),
                ("a..example", "not a host name"),
                ("::1", "not a host name"),
            ],
        );
    }

    #[test]
    fn paths() {
        assert_rule(
            path,
            &[
                "/",
                "/admin",
                "/admin/",
                "/a/b.c~d",
                "/v1/projects:batchGet",
                "/v1/projects/7:cancel",
                "/Products(1)",
                "/Users('ann')/orders",
                "/wiki/Rust_(language)",
                "/@scope/package",
                "/~ann",
                "/$metadata",
                "/Patient/$everything",
                "/c++",
                "/a,b",
                "/a=b&c!d",
                "/.well-known",
                "/admin.json",
            ],
            &[
                ("admin", "begin with"),
                ("^/admin", "begin with"),
                ("~ ^/admin", "begin with"),
                ("api.example.com/admin", "begin with"),
                ("https://api.example.com/admin", "only its path"),
                ("/a b", "longest plain prefix"),
                ("/a%2f", "longest plain prefix"),
                ("/é", "longest plain prefix"),
                ("/a\\b", "longest plain prefix"),
                ("/a?x", "query"),
                ("/a;x", "parameter"),
                ("/a#x", "fragment"),
                ("/a//b", "shortest form"),
                ("/a/../b", "shortest form"),
                ("/.", "shortest form"),
            ],
        );
    }

    #[test]
    fn paths_of_other_matchers_are_rejected() {
        for text in [
            "/a/*",
            "/a/**",
            "/a/{id}",
            "/users/:id",
            "/:tenant/users",
            "/users/:id.json",
            "/flights/from-:from",
            "/photos(.:format)",
            "/photos(/:id)",
            "/users/<int:id>",
            "/users/*id",
            "/teams/[id]",
            "/teams/[...slug]",
            "/(billing|refunds)",
            "/(billing)/refunds",
            "/billing|/refunds",
            "/staff,/payroll",
            "/admin$",
            "/admin/.*",
            "/admin/.+",
            "/admin(/.*)?$",
            "/admin(/|$)",
            "/^admin",
            "/admin/...",
            "/[a-z]+",
        ] {
            let error = path(text).expect_err(text);
            assert!(error.contains("is a pattern"), "{text}: {error}");
        }
    }
}
