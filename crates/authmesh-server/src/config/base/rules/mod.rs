//! Validation rules for strings: names, header names, scopes, URLs.
//!
//! A rule is a function that is named after the kind of string that it accepts. Its error continues a sentence that
//! begins with the name of the setting. The error does not repeat the value, which may be a misplaced secret.

pub(crate) mod backends;
pub(crate) mod conditions;
pub(crate) mod identity;
pub(crate) mod telemetry;

use authmesh_core::jose::Algorithm;
use authmesh_core::setup::units;
pub(crate) use authmesh_core::setup::values::{check_length, cluster_name, node_name};
use authmesh_core::{CacheMemory, ClaimNames, ClaimRule};
use http::Uri;

pub(crate) type ValidationResult = Result<(), String>;

/// The algorithms that can be configured, as spelled in RFC 7518 section 3.1 and RFC 8037 section 3.1. `Ed25519` is the
/// name that RFC 9864 gives to `EdDSA` with that curve.
pub(crate) const ALGORITHMS: [&str; 10] = [
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA", "Ed25519",
];

pub(crate) const MAX_URL_BYTES: usize = 2048;

pub(crate) fn is_visible_ascii(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_graphic())
}

/// Whether the text is a `token` in the grammar of HTTP (RFC 9110 section 5.6.2), as header names and methods are.
pub(crate) fn is_token(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b))
}

pub(crate) fn cache_memory(text: &str) -> ValidationResult {
    parse_cache_memory(text).map(drop)
}

pub(crate) fn parse_cache_memory(text: &str) -> Result<CacheMemory, String> {
    if text == "auto" {
        return Ok(CacheMemory::Auto);
    }
    // The chart checks the range with a pattern, which other spellings would defeat.
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
    units::parse_size(text)
        .ok()
        .filter(|bytes| matches!(unit, "MiB" | "GiB") && (1 << 20..=64 << 30).contains(bytes))
        .map(CacheMemory::Bytes)
        .ok_or_else(|| "is neither \"auto\" nor a whole number of MiB or GiB from 1MiB to 64GiB".into())
}

/// The sections that have the setting `listen`.
pub(crate) const LISTENERS: [&str; 5] = ["server", "admin", "logout", "cache_api", "tokens"];

pub(crate) fn listener(text: &str) -> ValidationResult {
    if LISTENERS.contains(&text) {
        Ok(())
    } else {
        Err(format!("is not one of {}", LISTENERS.join(", ")))
    }
}

pub(crate) fn cookie_name(text: &str) -> ValidationResult {
    check_length(text, 128)?;
    if is_token(text) {
        return Ok(());
    }
    Err("is not a cookie name: use letters, digits, \"-\" and \"_\" (RFC 6265 section 4.1.1)".into())
}

/// The name of an identity header, which passes a claim to the service. An empty string disables the header.
pub(crate) fn header_name(text: &str) -> ValidationResult {
    if text.is_empty() {
        return Ok(());
    }
    check_length(text, 128)?;
    if !is_token(text) {
        return Err("is not a header name: use letters, digits and \"-\" (RFC 9110 section 5.1)".into());
    }
    if is_reserved_header(&text.to_ascii_lowercase()) {
        return Err(
            "is a header that HTTP or proxies use: choose another, such as one that begins with \"X-Auth-\", or \
             \"\" to disable it"
                .into(),
        );
    }
    Ok(())
}

/// Headers that affect HTTP, a proxy, or authmesh itself, so identity headers must not use them.
pub(crate) const RESERVED_HEADERS: [&str; 27] = [
    "accept",
    "age",
    "allow",
    "authorization",
    "cache-control",
    "connection",
    "cookie",
    "date",
    "etag",
    "expect",
    "expires",
    "forwarded",
    "host",
    "keep-alive",
    "location",
    "range",
    "retry-after",
    "server",
    "set-cookie",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "vary",
    "via",
    "www-authenticate",
    "x-real-ip",
];

/// The prefix of headers in which proxies describe the client.
pub(crate) const FORWARDED_PREFIX: &str = "x-forwarded-";

/// Header name prefixes that are reserved for the same reason as [`RESERVED_HEADERS`].
pub(crate) const RESERVED_PREFIXES: [&str; 8] = [
    "accept-",
    "access-control-",
    "content-",
    "if-",
    "proxy-",
    "x-authmesh-",
    FORWARDED_PREFIX,
    "x-original-",
];

fn is_reserved_header(name: &str) -> bool {
    RESERVED_HEADERS.contains(&name) || RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The header that carries a client certificate. Despite the reserved prefix, it may be `X-Forwarded-Client-Cert` or
/// similar: proxies use such names, and clients cannot set them.
pub(crate) fn certificate_header(text: &str) -> ValidationResult {
    let name = text.to_ascii_lowercase();
    if name.starts_with(FORWARDED_PREFIX) && name[FORWARDED_PREFIX.len()..].ends_with("cert") && is_token(text) {
        check_length(text, 128)
    } else {
        header_name(text)
    }
}

/// Headers that authmesh reads for another purpose. Like [`RESERVED_HEADERS`], they cannot carry an access token.
pub(crate) const REQUEST_HEADERS: [&str; 9] = [
    "dpop",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-method",
    "x-forwarded-proto",
    "x-forwarded-uri",
    "x-original-method",
    "x-original-uri",
    "x-original-url",
];

/// The header for access tokens. It may have a reserved prefix, as `X-Forwarded-Access-Token` of oauth2-proxy does.
pub(crate) fn token_header(text: &str) -> ValidationResult {
    check_length(text, 128)?;
    if !is_token(text) {
        return Err("is not a header name: use letters, digits and \"-\" (RFC 9110 section 5.1)".into());
    }
    let name = text.to_ascii_lowercase();
    if RESERVED_HEADERS.contains(&&*name) || REQUEST_HEADERS.contains(&&*name) {
        return Err(
            "is a header that HTTP or authmesh already uses: name the header in which your gateway sends the \
                    token, or remove this setting"
                .into(),
        );
    }
    Ok(())
}

/// A `scope-token` (RFC 6749 section 3.3).
pub(crate) fn scope(text: &str) -> ValidationResult {
    check_length(text, 256)?;
    no_stray_punctuation(text)?;
    if is_visible_ascii(text) && !text.contains(['"', '\\']) {
        return Ok(());
    }
    Err(
        "is not a single scope: use visible ASCII characters without quotes and backslashes, or a list (RFC 6749 \
         section 3.3)"
            .into(),
    )
}

/// Whether the issuer has a secret for an HMAC is checked later.
pub(crate) fn algorithm_or_hmac(text: &str) -> ValidationResult {
    match Algorithm::hmac_named(&text.to_ascii_uppercase()) {
        Some(hmac) if hmac.name() == text => Ok(()),
        Some(hmac) => Err(format!("is spelled in the wrong case: write \"{hmac}\"")),
        None => algorithm(text),
    }
}

pub(crate) fn omitted_claim(text: &str) -> ValidationResult {
    match text {
        "iss" | "aud" => Ok(()),
        _ => Err("is not \"iss\" or \"aud\". For tokens without \"iat\", set issued_at_claim, or add \"iat\"".into()),
    }
}

pub(crate) fn time_pointer(text: &str) -> ValidationResult {
    check_length(text, 256)?;
    printable(text)?;
    match text {
        "/exp" => Err("cannot stand for the time of issue: a longer lifetime would revive revoked tokens".into()),
        _ if authmesh_core::internal::text::is_pointer(text) => Ok(()),
        _ => Err("is not a JSON pointer: write it as in \"/nbf\"".into()),
    }
}

pub(crate) fn algorithm(text: &str) -> ValidationResult {
    if ALGORITHMS.contains(&text) {
        return Ok(());
    }
    if text.eq_ignore_ascii_case("none") {
        return Err("is \"none\": unsigned tokens are never accepted, because anyone can forge them. Remove it".into());
    }
    if Algorithm::hmac_named(&text.to_ascii_uppercase()).is_some() {
        return Err(
            "is symmetric (HS*): services that check such tokens can also create them, and if a public key serves as \
             the secret, anyone can (RFC 8725 section 2.1). Use RS256, ES256 or EdDSA"
                .into(),
        );
    }
    if let Some(name) = ALGORITHMS.iter().find(|name| text.eq_ignore_ascii_case(name)) {
        return Err(format!("is spelled in the wrong case: write \"{name}\""));
    }
    Err(format!(
        "is not a supported algorithm: choose from {}",
        ALGORITHMS.join(", ")
    ))
}

/// A media type without parameters, with or without `application/` (RFC 7515 section 4.1.9).
pub(crate) fn typ(text: &str) -> ValidationResult {
    check_length(text, 127)?;
    if text.split('/').count() <= 2 && text.split('/').all(is_token) {
        return Ok(());
    }
    Err("is not a media type: write it as in \"at+jwt\" (RFC 7515 section 4.1.9)".into())
}

/// The name or a parameter of a preset. The preset itself validates it further.
pub(crate) fn preset_value(text: &str) -> ValidationResult {
    check_length(text, MAX_URL_BYTES)
}

pub(crate) fn claim_name(text: &str) -> ValidationResult {
    check_length(text, 256)?;
    printable(text)?;
    no_stray_punctuation(text)?;
    plain_hyphens(text)
}

pub(crate) fn claim_rule(text: &str) -> ValidationResult {
    audience(text)?;
    ClaimRule::parse(text).map(drop).map_err(str::to_owned)
}

/// A name that the user chooses for a claim, and the JSON pointer to that claim in a token: "tenant=/org_id".
pub(crate) fn named_claim(text: &str) -> ValidationResult {
    printable(text)?;
    no_stray_punctuation(text)?;
    ClaimNames::parse(text).map(drop).map_err(str::to_owned)
}

/// An audience, or another value that is compared exactly, such as a client ID or a role.
pub(crate) fn audience(text: &str) -> ValidationResult {
    line(text)?;
    no_stray_punctuation(text)
}

/// A single line of text, such as a header value.
pub(crate) fn line(text: &str) -> ValidationResult {
    check_length(text, 1024)?;
    printable(text)?;
    plain_hyphens(text)
}

/// Quotation marks that indicate a copy-and-paste mistake if they are unpaired.
pub(crate) const QUOTES: [char; 3] = ['"', '\'', '`'];

/// Rejects punctuation that was copied along with a name from a list or from JSON. Such a name would match no token.
fn no_stray_punctuation(text: &str) -> ValidationResult {
    let is_at_edge = |c: char| text.starts_with(c) || text.ends_with(c);
    let has_separator = [',', ';', '\\'].into_iter().any(is_at_edge);
    let has_unpaired_quote = QUOTES
        .into_iter()
        .any(|quote| is_at_edge(quote) && text.matches(quote).count() % 2 == 1);

    if has_separator || has_unpaired_quote {
        Err(
            "begins or ends with a comma, a semicolon, a quotation mark or a backslash, which was probably copied with \
             it: remove that"
                .into(),
        )
    } else {
        Ok(())
    }
}

/// Word processors and chat programs replace hyphens by similar characters, which do not match.
fn plain_hyphens(text: &str) -> ValidationResult {
    if text.contains(['\u{2010}', '\u{2011}', '\u{2012}', '\u{2013}', '\u{2212}']) {
        Err("has a dash that only looks like \"-\": type it again".into())
    } else {
        Ok(())
    }
}

/// Rejects control characters and surrounding whitespace, which is almost always a mistake that prevents a match.
pub(crate) fn printable(text: &str) -> ValidationResult {
    if text.chars().any(char::is_control) {
        return Err("has a control character".into());
    }
    if text.trim() != text {
        return Err("begins or ends with a space".into());
    }
    Ok(())
}

pub(crate) fn output_file(text: &str) -> ValidationResult {
    if text.starts_with('~') {
        Err("begins with \"~\", which only a shell expands: write the full path".into())
    } else if text.is_empty() || text.ends_with('/') {
        Err("is not the path of a file: write it as in \"/var/lib/authmesh/marks\"".into())
    } else {
        Ok(())
    }
}

pub(crate) const MULTI_TENANT_ADVICE: &str =
    "To accept several tenants, add one [[issuers]] section for each. Only the Rust SDK can accept all tenants";

/// An issuer identifier (OpenID Connect Discovery 1.0 section 3).
pub(crate) fn issuer_url(text: &str) -> ValidationResult {
    // The discovery document of Entra ID's shared endpoints has this placeholder in its issuer.
    if text.contains("{tenantid}") {
        return Err(format!(
            "has a placeholder (\"{{...}}\"): fill in the ID of your tenant. {MULTI_TENANT_ADVICE}"
        ));
    }
    url(text)?;
    if text.contains('?') {
        return Err("has a query: an issuer is a plain URL (OpenID Connect Discovery 1.0 section 3)".into());
    }
    if text.ends_with(['.', ')']) {
        return Err("ends with a full stop or a bracket, which was probably copied with it: remove that".into());
    }
    if text.contains("/.well-known/") {
        return Err(
            "is the address of a discovery document, which no token has in \"iss\": write the issuer, which is the field \"issuer\" of that document"
                .into(),
        );
    }
    Ok(())
}

/// The `iss` of tokens (RFC 7519 section 4.1.1): a URL, or a name such as a URN. A later check rejects a name if the
/// node needs it for discovery.
pub(crate) fn issuer(text: &str) -> ValidationResult {
    let is_name = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"._~%+=@:/-".contains(&byte))
        && text.ends_with(|c: char| c.is_ascii_alphanumeric())
        && !text.contains(":/");
    if is_name {
        check_length(text, MAX_URL_BYTES)
    } else {
        issuer_url(text)
    }
}

/// The identifier of a protected resource (RFC 9728 section 1.2). It must fit into a quoted string in a header.
pub(crate) fn resource(text: &str) -> ValidationResult {
    url(text)?;
    if text.contains(['?', '"', '\\']) {
        return Err("has a query, a quotation mark or a backslash: write the plain URL".into());
    }
    Ok(())
}

/// A URL with only a scheme, a host and an optional port.
pub(crate) fn origin(text: &str) -> ValidationResult {
    url(text)?;
    let rest = text.split_once("://").map_or("", |(_, rest)| rest);
    if rest.trim_end_matches('/').contains(['/', '?']) {
        return Err("is more than an origin: write it as in \"https://api.example.com\"".into());
    }
    Ok(())
}

/// The URL of a JWKS, not of the discovery document that refers to it.
pub(crate) fn jwks_url(text: &str) -> ValidationResult {
    url(text)?;
    if text.ends_with("/.well-known/openid-configuration") || text.ends_with("/.well-known/oauth-authorization-server")
    {
        return Err(
            "is the address of the discovery document: remove the setting to discover the JWKS through that document, or use its field \"jwks_uri\""
                .into(),
        );
    }
    Ok(())
}

/// A request that signs a user out at the provider: a method, and a URL with placeholders that is fully checked later.
pub(crate) fn request(text: &str) -> ValidationResult {
    check_length(text, MAX_URL_BYTES)?;
    match text.split_once(' ') {
        Some(("POST" | "DELETE" | "PUT" | "PATCH", url)) if is_url_template(url) => Ok(()),
        _ => Err("is not a request: write it as in \"POST https://login.example.com/users/{subject}/logout\"".into()),
    }
}

fn is_url_template(url: &str) -> bool {
    url.strip_prefix("https://")
        .or_else(|| url.strip_prefix("http://"))
        .is_some_and(|rest| !rest.is_empty() && is_visible_ascii(rest) && !rest.contains('#'))
}

/// A URL for requests. Plain HTTP passes here, and a later check rejects it unless `danger.allow_http` is on.
pub(crate) fn url(text: &str) -> ValidationResult {
    check_length(text, MAX_URL_BYTES)?;
    if text.trim() != text {
        return Err("begins or ends with a space".into());
    }
    no_stray_punctuation(text)?;
    if text.contains('#') {
        return Err("has a fragment (\"#\"): remove it".into());
    }
    if text.contains(['{', '}']) {
        return Err("has a placeholder (\"{...}\"): fill it in".into());
    }
    if !text.starts_with("https://") && !text.starts_with("http://") {
        return Err("does not begin with \"https://\" (in lower case)".into());
    }
    // `Uri` is strict, whereas a browser-style (WHATWG) parser would silently repair missing slashes and backslashes.
    let uri: Uri = text
        .parse()
        .map_err(|_| "is not a URL: write it as in \"https://login.example.com\"".to_owned())?;
    if uri.authority().is_some_and(|host| host.as_str().contains('@')) {
        return Err("has a user name or password: remove everything before the \"@\"".into());
    }
    host_and_port(&uri)
}

/// Checks the host and the port of a URL without user information.
pub(crate) fn host_and_port(uri: &Uri) -> ValidationResult {
    if uri.host().is_none_or(str::is_empty) {
        return Err("has no host".into());
    }
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    // Skips an IPv6 address in brackets, so that any remaining colon starts a port.
    let after_ipv6 = authority.rsplit(']').next().unwrap_or("");
    if after_ipv6.contains(':') && uri.port_u16().is_none_or(|port| port == 0) {
        return Err("has a port that is not a number from 1 to 65535".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::assert_rule;

    #[test]
    fn names() {
        assert_rule(
            cluster_name,
            &["a", "orders-prod-2"],
            &[("", "is empty"), ("Orders", "lower-case"), ("a_b", "lower-case")],
        );
        assert_rule(
            node_name,
            &["Web-1.prod_x"],
            &[("a b", "letters"), (&"x".repeat(65), "64 bytes")],
        );
        assert_rule(
            token_header,
            &["Cf-Access-Jwt-Assertion", "X-Forwarded-Access-Token"],
            &[
                ("", "empty"),
                ("X Key", "header name"),
                ("Cookie", "already uses"),
                ("X-Forwarded-Uri", "already uses"),
            ],
        );
        assert_rule(
            cookie_name,
            &["__Host-auth", "t"],
            &[("a=b", "cookie name"), ("a b", "cookie name")],
        );
        assert_rule(
            claim_name,
            &["https://example.com/tenant", "sub"],
            &[
                ("", "empty"),
                (" sub", "space"),
                ("a\n", "control"),
                ("client\u{2011}id", "looks like"),
                ("sub,", "copied with it"),
            ],
        );
        assert_rule(
            audience,
            &[
                "orders-api",
                "Orders, EU",
                "a;b",
                "https://api.example.com/",
                "it's",
                "the \"b\"",
            ],
            &[
                ("orders-api,", "copied with it"),
                ("orders-api;", "copied with it"),
                ("\\\"orders-api\\\"", "copied with it"),
                ("\"orders-api", "copied with it"),
                ("orders-api'", "copied with it"),
            ],
        );
        assert_rule(
            line,
            &["Token token=\"{token}\"", "{\"sub\": \"{subject}\"}"],
            &[(" a", "space")],
        );
    }

    #[test]
    fn header_names() {
        assert_rule(
            header_name,
            &["X-Auth-Subject", "Remote-User", ""],
            &[
                ("X Auth", "not a header name"),
                ("X-Auth:", "not a header name"),
                ("Authorization", "HTTP or proxies"),
                ("cookie", "HTTP or proxies"),
                ("HOST", "HTTP or proxies"),
                ("Content-Length", "HTTP or proxies"),
                ("connection", "HTTP or proxies"),
                ("Transfer-Encoding", "HTTP or proxies"),
                ("X-Forwarded-For", "HTTP or proxies"),
                ("X-Authmesh-Outcome", "HTTP or proxies"),
            ],
        );
    }

    #[test]
    fn origins() {
        assert_rule(
            origin,
            &[
                "https://api.example.com",
                "https://api.example.com:8443/",
                "http://[::1]:8080",
            ],
            &[
                ("api.example.com", "does not begin"),
                ("https://api.example.com/v1", "more than an origin"),
                ("https://api.example.com/?x", "more than an origin"),
                ("https://user@api.example.com", "user name"),
            ],
        );
    }

    #[test]
    fn algorithms() {
        assert_rule(
            algorithm,
            &ALGORITHMS,
            &[
                ("none", "unsigned"),
                ("NONE", "unsigned"),
                ("HS256", "symmetric"),
                ("hs512", "symmetric"),
                ("rs256", "write \"RS256\""),
                ("ES512", "not a supported algorithm"),
                ("", "not a supported algorithm"),
            ],
        );
    }

    #[test]
    fn scopes_and_types() {
        assert_rule(
            scope,
            &["read", "orders:write", "https://api/x"],
            &[
                ("a b", "single scope"),
                ("a\"b", "single scope"),
                ("é", "single scope"),
                ("read,", "copied with it"),
            ],
        );
        assert_rule(
            typ,
            &["at+jwt", "JWT", "application/at+jwt"],
            &[("a b", "media type"), ("a/b/c", "media type"), ("/", "media type")],
        );
    }

    #[test]
    fn urls() {
        assert_rule(
            issuer_url,
            &[
                "https://a",
                "https://a:8443/realms/x/",
                "http://127.0.0.1:8600",
                "https://[::1]:1",
            ],
            &[
                ("", "is empty"),
                ("login.example.com", "https://"),
                ("HTTPS://a", "lower case"),
                ("ftp://a", "https://"),
                ("https://", "not a URL"),
                ("https://a/#x", "fragment"),
                ("https://a/?x=1", "query"),
                ("https://me:pw@a/", "user name"),
                ("https://a:0", "port"),
                ("https://a:99999", "port"),
                ("https://a b", "not a URL"),
                (" https://a", "space"),
                ("https://a/,", "copied with it"),
                ("https://a;", "copied with it"),
                ("https://a/realms/x\\\"", "copied with it"),
                ("https://a/realms/x.", "full stop"),
                ("https://a)", "full stop"),
                ("https://a/.well-known/openid-configuration", "write the issuer"),
                ("https://a/{tenant}/v2.0", "a placeholder"),
                ("https://a/{tenantid}/v2.0", "one [[issuers]] section for each"),
            ],
        );
        assert_rule(
            issuer,
            &[
                "http://a/adfs/services/trust",
                "urn:example:login",
                "kubernetes/serviceaccount",
            ],
            &[
                ("", "is empty"),
                ("https:/a", "https://"),
                ("urn:a,", "copied with it"),
                ("urn:a b", "https://"),
            ],
        );
        assert_rule(
            jwks_url,
            &["https://a/.well-known/jwks.json"],
            &[("https://a/.well-known/openid-configuration", "jwks_uri")],
        );
        assert_rule(url, &["https://a/keys?v=1"], &[("https://a/keys#x", "fragment")]);
    }
}
