//! Normalization of request URIs, without query and fragment, for comparison (RFC 9449 section 4.3; RFC 3986 sections
//! 6.2.2 and 6.2.3).
//!
//! Ambiguous URIs are rejected: those with user information, an encoded host, invalid percent-encoding, or other
//! characters than ASCII.

use super::presentation::{RequestUri, UriParts};

/// Limits the authority and the path together, as servers limit request lines.
const MAX_BYTES: usize = 8 * 1024;

impl RequestUri<'_> {
    /// Whether both are equal after normalization. Always `false` if one is not a valid `http` or `https` URI.
    #[must_use]
    pub fn is_same(&self, other: RequestUri<'_>) -> bool {
        self.normalize().is_some_and(|uri| other.normalize() == Some(uri))
    }

    /// `None` for an invalid URI. `prefix` is the start of the path, which a proxy or router has removed.
    pub(super) fn normalize(&self) -> Option<String> {
        match self.0 {
            UriParts::Whole(uri) => normalize(uri),
            UriParts::Split {
                scheme,
                authority,
                prefix,
                path,
            } if !authority.contains(['/', '?', '#']) && !prefix.contains(['?', '#']) => {
                match prefix.trim_end_matches('/') {
                    "" => normalize_parts(scheme, authority, path),
                    prefix if path.starts_with('/') => normalize_parts(scheme, authority, &format!("{prefix}{path}")),
                    _ => None,
                }
            }
            UriParts::Split { .. } => None,
        }
    }
}

pub(super) fn normalize(uri: &str) -> Option<String> {
    let (scheme, rest) = uri.split_once("://")?;
    let path_at = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (authority, path) = rest.split_at(path_at);
    normalize_parts(scheme, authority, path)
}

fn normalize_parts(scheme: &str, authority: &str, path: &str) -> Option<String> {
    let path = path.split(['?', '#']).next().unwrap_or_default();
    if authority.len() + path.len() > MAX_BYTES {
        return None;
    }
    let (scheme, default_port) = match scheme {
        _ if scheme.eq_ignore_ascii_case("https") => ("https", 443),
        _ if scheme.eq_ignore_ascii_case("http") => ("http", 80),
        _ => return None,
    };
    let (host, port) = host_and_port(authority)?;
    let mut normalized = format!("{scheme}://{}", host.to_ascii_lowercase());
    if let Some(port) = port.filter(|port| *port != default_port) {
        normalized.push_str(&format!(":{port}"));
    }
    if !path.is_empty() && !path.starts_with('/') {
        return None;
    }
    remove_dot_segments(&normalize_escapes(path)?, &mut normalized);
    Some(normalized)
}

/// An empty port is the default one (RFC 3986 section 6.2.3).
fn host_and_port(authority: &str) -> Option<(&str, Option<u16>)> {
    let host_end = match authority.strip_prefix('[') {
        Some(literal) => literal.find(']')? + 2,
        None => authority.find(':').unwrap_or(authority.len()),
    };
    let (host, port) = authority.split_at(host_end);
    let is_host_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=".contains(&byte);
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(literal) => !literal.is_empty() && literal.bytes().all(|byte| byte == b':' || is_host_byte(byte)),
        None => !host.is_empty() && host.bytes().all(is_host_byte),
    };
    let port = match port.strip_prefix(':') {
        None if port.is_empty() => None,
        Some("") => None,
        Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => Some(digits.parse().ok()?),
        _ => return None,
    };
    is_host.then_some((host, port))
}

/// Normalizes escapes: in upper case, and only where they are needed (RFC 3986 sections 6.2.2.1 and 6.2.2.2).
fn normalize_escapes(path: &str) -> Option<String> {
    let mut normalized = String::with_capacity(path.len());
    let mut bytes = path.bytes();
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            if !byte.is_ascii_graphic() {
                return None;
            }
            normalized.push(byte.into());
            continue;
        }
        let escaped = decode_escape(&mut bytes)?;
        if escaped.is_ascii_alphanumeric() || b"-._~".contains(&escaped) {
            normalized.push(escaped.into());
        } else {
            normalized.push_str(&format!("%{escaped:02X}"));
        }
    }
    Some(normalized)
}

/// Decodes the two hex digits after a `%`.
fn decode_escape(digits: &mut impl Iterator<Item = u8>) -> Option<u8> {
    let mut digit = || char::from(digits.next()?).to_digit(16);
    u8::try_from(digit()? * 16 + digit()?).ok()
}

/// RFC 3986 section 5.2.4, for a path that is empty or begins with a slash.
fn remove_dot_segments(path: &str, output: &mut String) {
    let mut stack: Vec<&str> = Vec::new();
    let mut segments = path.split('/').skip(1).peekable();
    while let Some(segment) = segments.next() {
        let is_last = segments.peek().is_none();
        match segment {
            "." | ".." => {
                if segment == ".." {
                    stack.pop();
                }
                if is_last {
                    stack.push("");
                }
            }
            segment => stack.push(segment),
        }
    }
    if stack.is_empty() {
        output.push('/');
    }
    for segment in stack {
        output.push('/');
        output.push_str(segment);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn spellings_of_one_uri_are_equal() {
        for spelling in [
            "https://api.example.com/a/b",
            "HTTPS://API.example.COM:443/a/b",
            "https://api.example.com:/a/b?query#fragment",
            "https://api.example.com:0443/a/./b",
            "https://api.example.com/x/../a/%62",
            "https://api.example.com/%61/%2e/b#x?y",
        ] {
            let normal = normalize(spelling);
            assert_eq!(normal.as_deref(), Some("https://api.example.com/a/b"), "{spelling}");
        }
        for (uri, expected) in [
            ("http://h:80", "http://h/"),
            ("http://h?q", "http://h/"),
            ("http://[2001:DB8::1]:8080/", "http://[2001:db8::1]:8080/"),
            ("https://h/a%2fb%c3%bc", "https://h/a%2Fb%C3%BC"),
            ("https://h/a/b/..", "https://h/a/"),
            ("https://h/a/.", "https://h/a/"),
            ("https://h/..", "https://h/"),
            ("https://h/../a", "https://h/a"),
            ("https://h//a//", "https://h//a//"),
        ] {
            assert_eq!(normalize(uri).as_deref(), Some(expected), "{uri}");
        }
        let parts = |scheme, authority, path| RequestUri::from_parts(scheme, authority, path).normalize();
        assert_eq!(parts("https", "H:443", "/a?b").as_deref(), Some("https://h/a"));
        assert_eq!(parts("https", "h", "").as_deref(), Some("https://h/"));
        let below = |prefix, path| {
            RequestUri::from_parts("https", "h", path)
                .with_path_prefix(prefix)
                .normalize()
        };
        for prefix in ["/v1", "/v1/"] {
            assert_eq!(below(prefix, "/a").as_deref(), Some("https://h/v1/a"));
        }
        assert_eq!(below("/", "/a").as_deref(), Some("https://h/a"));
        for (prefix, path) in [("v1", "/a"), ("/v1?", "/a"), ("/v1", "a")] {
            assert_eq!(below(prefix, path), None, "{prefix} {path}");
        }
    }

    #[test]
    fn different_uris_stay_different() {
        let all = [
            "https://h/a",
            "http://h/a",
            "https://h:8443/a",
            "https://h/A",
            "https://h/a/",
            "https://h//a",
            "https://h./a",
            "https://h/a%2F",
            "https://h2/a",
        ];
        let normals: std::collections::BTreeSet<_> = all.iter().map(|uri| normalize(uri).unwrap()).collect();
        assert_eq!(normals.len(), all.len());
    }

    #[test]
    fn ambiguous_uris_are_refused() {
        for bad in [
            "",
            "/a",
            "h/a",
            "ftp://h/a",
            "https:/h/a",
            "https:///a",
            "https://",
            "https://user@h/a",
            "https://h%41/a",
            "https://h:x/a",
            "https://h:65536/a",
            "https://h:1:2/a",
            "https://[::1/a",
            "https://[::1]x/a",
            "https://[]/a",
            "https://h\\a",
            "https://h/a b",
            "https://h/\u{fc}",
            "https://h\u{fc}/",
            "https://h/%",
            "https://h/%4",
            "https://h/%zz",
            " https://h/a",
            "https://h/a\n",
        ] {
            assert_eq!(normalize(bad), None, "{bad:?}");
        }
        for (authority, path) in [
            ("h/x", "/a"),
            ("h?x", "/a"),
            ("h#", "/a"),
            ("h", "a"),
            ("h", "*"),
            ("", "/a"),
        ] {
            let uri = RequestUri::from_parts("https", authority, path);
            assert_eq!(uri.normalize(), None, "{authority} {path}");
        }
        assert_eq!(normalize(&format!("https://h/{}", "a".repeat(MAX_BYTES))), None);
        assert!(normalize(&format!("https://h/a?{}", "a".repeat(MAX_BYTES))).is_some());
    }

    proptest! {
        #[test]
        fn normalization_is_idempotent(uri in "https?://[a-zA-Z.:0-9\\[\\]]{0,12}[a-z/.%0-9A-F?#]{0,24}") {
            if let Some(once) = normalize(&uri) {
                prop_assert_eq!(normalize(&once), Some(once));
            }
        }

        #[test]
        fn arbitrary_text_never_panics(uri in ".{0,40}") {
            let _ = normalize(&uri);
        }
    }
}
