//! Finds the method overrides in a request, so that the rules for those methods apply too.
//!
//! Many frameworks replace `POST` with the method in a header such as `X-HTTP-Method-Override` (Rails, Symfony,
//! Laravel, Express, ASP.NET, SharePoint) or in a parameter such as `_method` (Laravel, Express, Spring). Overrides in
//! the body are not visible here.

use http::{HeaderMap, HeaderName};

use super::interpretations;
use crate::config::METHODS;

/// Legitimate clients send at most one override.
const MAX_OVERRIDES: usize = 2;

const TOO_MANY_OVERRIDES: &str =
    "the request has too many method overrides: send the request with the intended HTTP method";

/// Headers that contain a method, but do not override it.
const NON_OVERRIDE_HEADERS: [&str; 3] = [
    "x-forwarded-method",
    "x-original-method",
    "access-control-request-method",
];

const URI_HEADERS: [&str; 3] = ["x-forwarded-uri", "x-original-uri", "x-original-url"];

/// Returns the methods, other than `real_method`, that the service could use for this request. Fails if there are too
/// many. The error message may appear in responses.
pub(crate) fn methods(headers: &HeaderMap, real_method: &str) -> Result<Vec<&'static str>, &'static str> {
    let mut overrides = Vec::new();
    for (name, value) in headers {
        if URI_HEADERS.contains(&name.as_str()) {
            let query = value
                .as_bytes()
                .iter()
                .position(|byte| *byte == b'?')
                .map_or(&[][..], |at| &value.as_bytes()[at + 1..]);
            // Skip the parsing if the word "method" cannot be in the query, even percent-encoded.
            if !contains_word_method(query) && !query.contains(&b'%') {
                continue;
            }

            for pair in query.split(|byte| matches!(byte, b'&' | b';')) {
                if let Some(at) = pair.iter().position(|byte| *byte == b'=')
                    && is_override_parameter(&interpretations::percent_decode(&pair[..at], true))
                {
                    let list = interpretations::percent_decode(&pair[at + 1..], true);
                    add_overrides(&mut overrides, real_method, &list)?;
                }
            }
        } else if is_override_header(name) {
            add_overrides(&mut overrides, real_method, value.as_bytes())?;
        }
    }
    Ok(overrides)
}

/// Adds each method in `list` that is neither `real_method` nor already in `overrides`.
fn add_overrides(overrides: &mut Vec<&'static str>, real_method: &str, list: &[u8]) -> Result<(), &'static str> {
    // Some servers use the first value of a list, and some end the query at `#`.
    for name in list.split(|byte| matches!(byte, b',' | b'#')).map(<[u8]>::trim_ascii) {
        let method = METHODS
            .iter()
            .find(|method| method.as_bytes().eq_ignore_ascii_case(name));
        if let Some(method) = method
            && *method != real_method
            && !overrides.contains(method)
        {
            if overrides.len() == MAX_OVERRIDES {
                return Err(TOO_MANY_OVERRIDES);
            }
            overrides.push(*method);
        }
    }
    Ok(())
}

fn contains_word_method(text: &[u8]) -> bool {
    text.windows(6).any(|part| part.eq_ignore_ascii_case(b"method"))
}

fn is_override_header(name: &HeaderName) -> bool {
    let name = name.as_str();
    // Any header with "method" in its (lower-case) name counts, except `NON_OVERRIDE_HEADERS` in any spelling. Their
    // exact names are tested first, as a fast path, because proxies send them with every request.
    let mut parts = name.as_bytes().windows(6);
    !NON_OVERRIDE_HEADERS.contains(&name)
        && parts.any(|part| part[0] == b'm' && part == b"method")
        && !NON_OVERRIDE_HEADERS.contains(&&*normalize_name(name.as_bytes()))
}

/// Matches names such as `_method` (normalized to `-method`) and `x-http-method`. Plain `method` is not an override.
fn is_override_parameter(name: &[u8]) -> bool {
    let name = normalize_name(name);
    name.contains("method") && (name.starts_with(['-', 'x']) || name.contains("override"))
}

/// Lower-cases a name and turns all punctuation into `-`, because services treat such spellings alike: CGI and its
/// successors replace `-` with `_`, and PHP does so with dots and spaces in the names of parameters.
fn normalize_name(name: &[u8]) -> String {
    name.iter()
        .map(|byte| match byte.to_ascii_lowercase() {
            byte if byte.is_ascii_alphanumeric() => char::from(byte),
            _ => '-',
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn named(name: &str, value: &str) -> Result<Vec<&'static str>, &'static str> {
        let mut headers = HeaderMap::new();
        headers.append(
            HeaderName::from_bytes(name.as_bytes()).unwrap(),
            HeaderValue::from_str(value).unwrap(),
        );
        methods(&headers, "POST")
    }

    #[test]
    fn headers_name_other_methods() {
        for name in [
            "X-HTTP-Method-Override",
            "X-HTTP-Method",
            "X-Method-Override",
            "x_http_method_override",
            "X-HTTP_Method.Override",
        ] {
            assert_eq!(named(name, "DELETE"), Ok(vec!["DELETE"]), "{name}");
        }
        for (value, expected) in [
            ("delete", &["DELETE"][..]),
            (" Put , delete", &["PUT", "DELETE"]),
            ("POST", &[]),
            ("", &[]),
            ("card", &[]),
        ] {
            assert_eq!(named("x-http-method-override", value).unwrap(), expected, "{value}");
        }
        for name in [
            "X-Forwarded-Method",
            "X-Original-Method",
            "X_Original_Method",
            "Access-Control-Request-Method",
        ] {
            assert_eq!(named(name, "DELETE"), Ok(vec![]), "{name}");
        }
        assert_eq!(named("x-http-method", "GET,PUT,PATCH"), Err(TOO_MANY_OVERRIDES));
    }

    #[test]
    fn parameters_name_other_methods() {
        for query in [
            "_method=delete",
            "page=2&_method=DELETE",
            "page=2;_method=DELETE",
            "%5Fmethod=%64elete",
            "_METHOD=delete",
            "_method[]=delete",
            ".method=delete",
            "_method_override=delete",
            "X-HTTP-Method-Override=delete",
            "_method=delete#x",
        ] {
            for name in ["x-forwarded-uri", "x-original-uri", "x-original-url"] {
                assert_eq!(
                    named(name, &format!("/orders/7?{query}")),
                    Ok(vec!["DELETE"]),
                    "{query}"
                );
            }
        }
        for uri in [
            "/_method=delete",
            "/logs?method=DELETE",
            "/x?_method",
            "/x?_method=",
            "/x?pay_method=card",
        ] {
            assert_eq!(named("x-forwarded-uri", uri), Ok(vec![]), "{uri}");
        }
    }
}
