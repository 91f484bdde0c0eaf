//! Parses response headers: `Cache-Control`, `ETag`, `Date`, `Retry-After`, `Content-Type`, `WWW-Authenticate`.
//!
//! An invalid header counts as absent. Caching headers affect only when to fetch again, never what to trust.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use reqwest::StatusCode;
use reqwest::header::{
    AGE, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, DATE, ETAG, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER,
    WWW_AUTHENTICATE,
};

/// The longest `Retry-After`. Otherwise a provider's mistake could stop refreshes for days.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);

const MAX_ETAG_BYTES: usize = 256;

/// The media type of a signed introspection response (RFC 9701 section 9.1).
pub(crate) const SIGNED_INTROSPECTION: &str = "application/token-introspection+jwt";

/// Limit for an error code in a message. Standard codes have at most 30 bytes.
const MAX_ERROR_CODE_BYTES: usize = 64;

/// RFC 9111 section 1.2.2: a delta-seconds value too large to represent counts as 2^31.
const MAX_DELTA_SECONDS: u64 = 1 << 31;

fn header_str(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

/// `max-age` of `Cache-Control` (RFC 9111 section 5.2.2), the smallest if there are several. `no-store` and `no-cache`
/// count as zero. Ignores `s-maxage`, which is for shared caches.
pub(crate) fn max_age(headers: &HeaderMap) -> Option<Duration> {
    headers
        .get_all(CACHE_CONTROL)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(directives)
        .filter_map(directive_max_age)
        .min()
}

/// Like [`max_age`], but returns `None` for `no-store`, `no-cache` and `max-age=0`.
///
/// Many providers add these to every response, for HTTP caches. RFC 7662 section 4 lets the resource server decide how
/// long to use a response.
pub(crate) fn positive_max_age(headers: &HeaderMap) -> Option<Duration> {
    max_age(headers).filter(|age| !age.is_zero())
}

/// The `error` of a `Bearer` challenge in `WWW-Authenticate` (RFC 6750 section 3, RFC 9110 section 11.6.1).
pub(crate) fn bearer_error(headers: &HeaderMap) -> Option<String> {
    headers
        .get_all(WWW_AUTHENTICATE)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .find_map(bearer_error_in)
}

fn bearer_error_in(value: &str) -> Option<String> {
    // Amazon Cognito sends the parameters without a scheme.
    let mut is_bearer = true;
    for part in directives(value) {
        let mut part = part.trim();
        // A word, a space and a parameter begin the next challenge.
        if let Some((scheme, rest)) = part.split_once(' ')
            && !scheme.contains(['=', '"'])
            && !rest.trim_start().starts_with('=')
        {
            is_bearer = scheme.eq_ignore_ascii_case("Bearer");
            part = rest.trim_start();
        } else if !part.contains('=') {
            is_bearer = part.eq_ignore_ascii_case("Bearer");
        }

        let Some((name, value)) = part.split_once('=') else {
            continue;
        };
        if is_bearer && name.trim().eq_ignore_ascii_case("error") {
            let code = value.trim().trim_matches('"');
            return is_error_code(code).then(|| code.to_owned());
        }
    }
    None
}

/// Whether this looks like an error code of RFC 6749 or RFC 6750, so that it is safe to quote in a message.
pub(crate) fn is_error_code(code: &str) -> bool {
    (1..=MAX_ERROR_CODE_BYTES).contains(&code.len())
        && code
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.'))
}

/// The max-age that one `Cache-Control` directive sets, if any.
fn directive_max_age(directive: &str) -> Option<Duration> {
    let (name, argument) = directive.split_once('=').unwrap_or((directive, ""));
    let name = name.trim();
    if name.eq_ignore_ascii_case("no-store") || name.eq_ignore_ascii_case("no-cache") {
        return Some(Duration::ZERO);
    }
    if !name.eq_ignore_ascii_case("max-age") {
        return None;
    }
    delta_seconds(argument.trim().trim_matches('"')).map(Duration::from_secs)
}

/// Splits at commas, but not inside quoted strings, so that `private="a, max-age=1"` is one directive.
fn directives(value: &str) -> impl Iterator<Item = &str> {
    let mut in_quotes = false;
    let mut is_escaped = false;
    value.split(move |c: char| {
        if is_escaped {
            is_escaped = false;
            return false;
        }
        match c {
            '\\' if in_quotes => is_escaped = true,
            '"' => in_quotes = !in_quotes,
            ',' => return !in_quotes,
            _ => {}
        }
        false
    })
}

fn delta_seconds(digits: &str) -> Option<u64> {
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    // Parsing can only fail by overflow.
    Some(digits.parse().unwrap_or(MAX_DELTA_SECONDS).min(MAX_DELTA_SECONDS))
}

/// `Date`, in seconds since the Unix epoch (RFC 9110 section 6.6.1).
pub(crate) fn date(headers: &HeaderMap) -> Option<u64> {
    unix_seconds(header_str(headers, DATE)?)
}

/// How long the response has been in HTTP caches (RFC 9111 section 5.1).
pub(crate) fn age(headers: &HeaderMap) -> Duration {
    Duration::from_secs(header_str(headers, AGE).and_then(delta_seconds).unwrap_or(0))
}

fn unix_seconds(http_date: &str) -> Option<u64> {
    let time = httpdate::parse_http_date(http_date).ok()?;
    time.duration_since(UNIX_EPOCH).ok().map(|elapsed| elapsed.as_secs())
}

pub(crate) fn etag(headers: &HeaderMap) -> Option<String> {
    let tag = header_str(headers, ETAG)?;
    (!tag.is_empty() && tag.len() <= MAX_ETAG_BYTES).then(|| tag.to_owned())
}

/// `If-None-Match` for an entity tag. The tag may come from a shared cache, so it is validated again. `None` means that
/// it is invalid, and the request is then unconditional.
pub(crate) fn if_none_match(etag: &str) -> Option<HeaderValue> {
    if etag.is_empty() || etag.len() > MAX_ETAG_BYTES {
        return None;
    }
    HeaderValue::from_str(etag).ok()
}

/// How long the provider wants the client to wait after a response with this status.
pub(crate) fn retry_delay(status: StatusCode, headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    match status {
        StatusCode::TOO_MANY_REQUESTS => retry_after(headers, now).or_else(|| rate_limit_reset(headers, now)),
        // Ignore the rate limit headers here. Any response may have them, so they say nothing about an outage.
        StatusCode::SERVICE_UNAVAILABLE => retry_after(headers, now),
        _ => None,
    }
}

/// The time until the rate limit is reset, at most one hour. Auth0 and Okta send it as a Unix time, and some gateways
/// as a number of seconds.
fn rate_limit_reset(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    /// Values from here on are Unix times (after 2001). As a number of seconds, this would be a wait of 31 years.
    const MIN_UNIX_TIME: u64 = 1_000_000_000;
    let names = ["x-ratelimit-reset", "x-rate-limit-reset"].map(HeaderName::from_static);
    let value = names.into_iter().find_map(|name| header_str(headers, name))?;
    let wait = match value.trim().parse().ok()? {
        seconds @ ..MIN_UNIX_TIME => seconds,
        unix_time => unix_time.saturating_sub(provider_time(headers, now)?),
    };
    Some(Duration::from_secs(wait).min(MAX_RETRY_AFTER))
}

/// The response's `Date`, or else `now`, in seconds since the Unix epoch.
fn provider_time(headers: &HeaderMap, now: SystemTime) -> Option<u64> {
    date(headers).or_else(|| now.duration_since(UNIX_EPOCH).ok().map(|elapsed| elapsed.as_secs()))
}

/// `Retry-After` in seconds or as a date (RFC 9110 section 10.2.3), at most one hour. A date is relative to the
/// response's own `Date`, so that a wrong clock on either side does not matter, or to `now` if there is none.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let value = header_str(headers, RETRY_AFTER)?.trim();
    let wait = match delta_seconds(value) {
        Some(seconds) => seconds,
        None => unix_seconds(value)?.saturating_sub(provider_time(headers, now)?),
    };
    Some(Duration::from_secs(wait).min(MAX_RETRY_AFTER))
}

/// What `Content-Type` and `Content-Encoding` say about a body that should be JSON. They are only a hint, because many
/// issuers send key sets as `text/plain`, `text/html` or `application/octet-stream`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// JSON, plain text, or no type.
    Json,
    SignedIntrospection,
    /// An HTML page, such as a login form, an error page or a captive portal.
    Html,
    /// Compressed with something other than gzip.
    Encoded,
    /// Another media type, already quoted for a message.
    Other(String),
}

pub(crate) fn content(headers: &HeaderMap) -> Content {
    if headers
        .get(CONTENT_ENCODING)
        .is_some_and(|coding| !is_supported_coding(coding))
    {
        return Content::Encoded;
    }

    let Some(value) = headers.get(CONTENT_TYPE) else {
        return Content::Json;
    };
    let media_type = value
        .to_str()
        .unwrap_or_default()
        .split(';')
        .next()
        .unwrap_or_default()
        .trim()
        .to_ascii_lowercase();
    match media_type.as_str() {
        "application/json" | "text/plain" => Content::Json,
        "text/html" | "application/xhtml+xml" => Content::Html,
        SIGNED_INTROSPECTION => Content::SignedIntrospection,
        other if other.ends_with("+json") => Content::Json,
        other => Content::Other(crate::failure::quoted(other)),
    }
}

fn is_supported_coding(coding: &HeaderValue) -> bool {
    [&b"identity"[..], b"gzip", b"x-gzip", b""]
        .iter()
        .any(|supported| coding.as_bytes().eq_ignore_ascii_case(supported))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn headers(pairs: &[(HeaderName, &str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (name, value) in pairs {
            map.append(name.clone(), HeaderValue::from_str(value).unwrap());
        }
        map
    }

    #[test]
    fn max_age_follows_rfc_9111() {
        for (value, expected) in [
            ("max-age=60", Some(60)),
            ("public, Max-Age=60 , must-revalidate", Some(60)),
            ("max-age=\"60\"", Some(60)),
            ("max-age=60, max-age=30", Some(30)),
            ("max-age=60, no-cache", Some(0)),
            ("no-store", Some(0)),
            ("max-age=99999999999999999999999", Some(1 << 31)),
            ("s-maxage=60", None),
            ("private=\"x, max-age=1\"", None),
            ("private=\"x\\\", max-age=1\", max-age=7", Some(7)),
            ("max-age", None),
            ("max-age=-1", None),
            ("max-age=1.5", None),
            ("", None),
        ] {
            let got = max_age(&headers(&[(CACHE_CONTROL, value)]));
            assert_eq!(got, expected.map(Duration::from_secs), "{value:?}");
        }
        let two = headers(&[(CACHE_CONTROL, "max-age=60"), (CACHE_CONTROL, "max-age=5")]);
        assert_eq!(max_age(&two), Some(Duration::from_secs(5)));
        assert_eq!(max_age(&HeaderMap::new()), None);
    }

    #[test]
    fn date_is_unix_seconds() {
        let given = headers(&[(DATE, "Sun, 06 Nov 1994 08:49:37 GMT")]);
        assert_eq!(date(&given), Some(784_111_777));
        assert_eq!(date(&headers(&[(DATE, "yesterday")])), None);
        assert_eq!(date(&HeaderMap::new()), None);
    }

    #[test]
    fn retry_after_takes_seconds_and_dates_and_is_capped() {
        let now = UNIX_EPOCH + Duration::from_secs(784_111_770);
        let seconds = |value| retry_after(&headers(&[(RETRY_AFTER, value)]), now).map(|wait| wait.as_secs());
        assert_eq!(seconds("0"), Some(0));
        assert_eq!(seconds("120"), Some(120));
        assert_eq!(seconds("86400"), Some(3_600));
        assert_eq!(seconds("99999999999999999999999"), Some(3_600));
        assert_eq!(seconds("Sun, 06 Nov 1994 08:49:37 GMT"), Some(7));
        assert_eq!(seconds("Sun, 06 Nov 1994 08:49:00 GMT"), Some(0), "already over");
        assert_eq!(seconds("Sat, 06 Nov 2094 08:49:37 GMT"), Some(3_600));
        assert_eq!(seconds("-1"), None);
        assert_eq!(seconds("soon"), None);
    }

    #[test]
    fn a_retry_date_is_relative_to_the_providers_clock() {
        let both = headers(&[
            (DATE, "Sun, 06 Nov 1994 08:49:07 GMT"),
            (RETRY_AFTER, "Sun, 06 Nov 1994 08:49:37 GMT"),
        ]);
        let far_off = UNIX_EPOCH + Duration::from_secs(2_000_000_000);
        assert_eq!(retry_after(&both, far_off), Some(Duration::from_secs(30)));
    }

    #[test]
    fn content_types() {
        let of = |value| content(&headers(&[(CONTENT_TYPE, value)]));
        for json in [
            "application/json",
            "Application/JSON; charset=utf-8",
            "application/jwk-set+json",
            "application/vnd.x+json",
            "text/plain;charset=UTF-8",
        ] {
            assert_eq!(of(json), Content::Json, "{json}");
        }
        assert_eq!(content(&HeaderMap::new()), Content::Json);
        assert_eq!(of("text/html; charset=utf-8"), Content::Html);
        assert_eq!(of("image/png"), Content::Other("\"image/png\"".to_owned()));
        assert_eq!(content(&headers(&[(CONTENT_ENCODING, "br")])), Content::Encoded);
        for read in ["identity", "gzip", "X-GZip"] {
            assert_eq!(content(&headers(&[(CONTENT_ENCODING, read)])), Content::Json, "{read}");
        }
    }

    #[test]
    fn entity_tags_that_cannot_be_sent_back_are_dropped() {
        assert_eq!(etag(&headers(&[(ETAG, "W/\"a\"")])).as_deref(), Some("W/\"a\""));
        let long = "x".repeat(MAX_ETAG_BYTES + 1);
        assert_eq!(etag(&headers(&[(ETAG, &long)])), None);
        assert_eq!(if_none_match(&long), None);
        assert_eq!(if_none_match("\"a\"\r\nX-Evil: 1"), None);
        assert_eq!(if_none_match(""), None);
        assert_eq!(if_none_match("\"a\"").unwrap(), "\"a\"");
    }

    #[test]
    fn the_error_of_a_bearer_challenge_is_found_among_others() {
        let of = |value: &str| bearer_error(&headers(&[(WWW_AUTHENTICATE, value)]));
        for value in [
            r#"Bearer error="invalid_token""#,
            r#"Bearer realm="a, error=\"no\"", error="invalid_token", error_description="x""#,
            "bearer error=invalid_token",
            r#"error="invalid_token", error_description="a b, c""#,
            r#"Basic realm="error=wrong", Bearer realm="x",error = "invalid_token""#,
            r#"DPoP algs="ES256", error="use_dpop_nonce", Bearer error="invalid_token""#,
            r#"Negotiate, Bearer error="invalid_token""#,
        ] {
            assert_eq!(of(value).as_deref(), Some("invalid_token"), "{value}");
        }
        for value in [
            "",
            "Bearer",
            r#"Bearer realm="x""#,
            r#"DPoP error="invalid_token""#,
            r#"Bearer realm="x", DPoP error="invalid_token""#,
            r#"Bearer error="two words""#,
            r#"Bearer error="""#,
            r#"Bearer realm="error=invalid_token""#,
        ] {
            assert_eq!(of(value), None, "{value}");
        }
    }

    #[test]
    fn no_store_and_no_cache_are_not_a_stated_max_age() {
        let of = |value: &str| positive_max_age(&headers(&[(CACHE_CONTROL, value)]));
        assert_eq!(of("max-age=60"), Some(Duration::from_secs(60)));
        for value in ["no-store", "no-cache, max-age=60", "max-age=0", "private"] {
            assert_eq!(of(value), None, "{value}");
        }
    }
}
