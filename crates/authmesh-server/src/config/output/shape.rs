//! Restates the validation of string settings as regular expressions, for other tools such as the Helm chart.
//!
//! The node itself validates with the functions in `rules`. The patterns have RE2 syntax, without features that Go,
//! Rust and others interpret differently. Each pattern comes with a string that it rejects (its counterexample). The
//! error that the node's own rule gives for that string is the message shown to users. A function that returns checks
//! is named after the kind of string that they accept.

use crate::config::base::rules::conditions::METHODS;
use crate::config::base::rules::{
    ALGORITHMS, FORWARDED_PREFIX, LISTENERS, QUOTES, REQUEST_HEADERS, RESERVED_HEADERS, RESERVED_PREFIXES,
    ValidationResult,
};

/// `tchar` of RFC 9110 section 5.6.2, for a character class.
const TCHAR: &str = "!#$%&'*+.^_`|~0-9A-Za-z-";

/// The characters that `str::trim` removes.
const SPACE: &str = r"[\t-\r \x{85}\x{A0}\x{1680}\x{2000}-\x{200A}\x{2028}\x{2029}\x{202F}\x{205F}\x{3000}]";

/// A port number, from 1 to 65535.
const PORT: &str = "(?:[1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])";

/// 1 to 65536, the range of `cache.memory` in MiB.
const MEBIBYTE_COUNT: &str = "(?:[1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-6])";

/// A number from 0 to 1.
pub(crate) const FRACTION: &str = r"^(?:[01]|1\.0*|0?\.[0-9]+|0\.|[0-9](?:\.[0-9]+)?[eE]-[1-9][0-9]?)$";

/// A pattern that a string must or must not match.
#[derive(Debug, Clone)]
pub(crate) struct PatternCheck {
    pub(crate) pattern: String,
    pub(crate) must_match: bool,
    /// A string that this check rejects and the previous checks accept.
    counterexample: &'static str,
}

impl PatternCheck {
    /// The error message of the setting's rule for the counterexample.
    pub(crate) fn reason(&self, rule: fn(&str) -> ValidationResult) -> String {
        rule(self.counterexample).err().unwrap_or_default()
    }
}

/// The constraints on a string setting.
#[derive(Debug)]
pub(crate) struct StringConstraints {
    pub(crate) max_bytes: usize,
    pub(crate) checks: Vec<PatternCheck>,
}

fn must_match(pattern: impl Into<String>, counterexample: &'static str) -> PatternCheck {
    PatternCheck {
        pattern: pattern.into(),
        must_match: true,
        counterexample,
    }
}

fn must_not_match(pattern: impl Into<String>, counterexample: &'static str) -> PatternCheck {
    PatternCheck {
        must_match: false,
        ..must_match(pattern, counterexample)
    }
}

/// Returns the constraints of a setting. Every setting of kind `Text` or `List` has some.
pub(crate) fn for_setting(setting: &str) -> Option<StringConstraints> {
    let (max_bytes, checks) = match setting {
        "cluster.name" => (64, vec![must_not_match("[^a-z0-9-]", "A")]),
        "cluster.node" | "redis.prefix" => (64, vec![must_not_match("[^A-Za-z0-9._-]", "a b")]),
        "server.token_header" => (128, token_header()),
        "server.cookie" => (128, vec![must_not_match(format!("[^{TCHAR}]"), "a=b")]),
        // `NAME=AUDIENCE`: 64 + 1 + 1,024 bytes.
        "server.clients" | "server.followers" => (
            1089,
            appended(printable(), must_match("(?s)^[A-Za-z0-9._-]{1,64}(?:=.+)?$", "a b")),
        ),
        "server.followers_may_sign_out" => (64, vec![must_match("^[A-Za-z0-9._-]{1,64}$", "a b")]),
        "tls.listeners" => (16, vec![must_match(format!("^(?:{})$", LISTENERS.join("|")), "a")]),
        "possession.client_cert_header" => (128, certificate_header()),
        _ if setting.starts_with("server.headers.") => (128, header_name()),
        "possession.origins" => (2048, appended(url(), must_match("^https?://[^/?]*/*$", "https://a/v1"))),
        "redis.url" => (2048, redis_url()),
        "redis.username" | "redis.sentinel_username" | "redis.sentinel_primary" => {
            (256, vec![must_not_match("[^!-~]", "a b")])
        }
        // `HOST:PORT`: 253 + 1 + 5 bytes.
        "gossip.seeds" => (259, gossip_seed()),
        "tokens.database" => (2048, database()),
        "tokens.prefix" => (20, vec![must_not_match("[^a-z0-9]", "A")]),
        // No operating system allows longer paths.
        "revocations.snapshot" | "audit.file" | "issuers[].own.secret_files" | "issuers[].own.public_key_files" => {
            (4096, vec![must_not_match("^~", "~/a"), must_not_match("/$", "a/")])
        }
        "issuers[].url" => (2048, issuer()),
        "tokens.issuer" => (2048, issuer_url()),
        "routes[].resource" => (2048, appended(url(), must_not_match(r"\?", "https://a?x"))),
        "issuers[].jwks_url" | "issuers[].upstream.endpoint" | "issuers[].sign_out.token_url" => (2048, url()),
        "issuers[].sign_out.subject" | "issuers[].sign_out.session" => (
            2048,
            vec![must_match(
                r#"^(?:POST|DELETE|PUT|PATCH) https?://[!"$-~]+$"#,
                "GET https://a",
            )],
        ),
        "issuers[].algorithms" => (16, algorithm_or_hmac()),
        "issuers[].logout.algorithms" => (16, algorithm()),
        "issuers[].own.omits" => (16, vec![must_match("^(?:iss|aud)$", "iat")]),
        "issuers[].issued_at_claim" => (256, time_pointer()),
        "issuers[].typ" => (127, vec![must_match(format!("^[{TCHAR}]+(?:/[{TCHAR}]+)?$"), "a b")]),
        "issuers[].required_claims" => (256, claim_text()),
        "issuers[].claim_rules" | "issuers[].skip_preset_rules" | "issuers[].own.refresh_rules" => (1024, claim_rule()),
        // `NAME=POINTER`, with a JSON pointer.
        "issuers[].claims" => (
            257,
            appended(
                claim_text(),
                must_match("^[a-z][a-z0-9_-]{0,63}=/(?:[^~]|~[01])*$", "a=b"),
            ),
        ),
        "issuers[].audience"
        | "issuers[].logout.client_ids"
        | "issuers[].upstream.client_id"
        | "issuers[].upstream.assertion_audience"
        | "issuers[].sign_out.client_id"
        | "issuers[].sign_out.assertion_audience"
        | "issuers[].sign_out.scope"
        | "issuers[].sign_out.audience"
        | "routes[].audience"
        | "tokens.audience"
        | "routes[].roles_all"
        | "routes[].roles_any" => (1024, claim_text()),
        "issuers[].sign_out.authorization" | "issuers[].sign_out.body" => (1024, printable()),
        _ if setting.starts_with("issuers[].preset.") => (2048, Vec::new()),
        "routes[].host" => (253, host()),
        "routes[].path" => (1024, route_path()),
        "routes[].methods" => (32, methods()),
        // `CLAIM=HEADER`: 64 + 1 + 128 bytes.
        "server.claim_headers" => (193, claim_header()),
        "routes[].claims" => (
            1024,
            appended(printable(), must_match("(?s)^[a-z][a-z0-9_-]{0,63}=.", "tenant")),
        ),
        "routes[].scopes" | "routes[].any_scope" | "routes[].scopes_all" | "routes[].scopes_any" => (
            256,
            vec![no_stray_punctuation(), must_not_match(r#"[^!-~]|["\\]"#, "a b")],
        ),
        "telemetry.endpoint" => (2048, collector()),
        "cache.memory" => (
            16,
            vec![must_match(
                format!("^(?:auto|0*{MEBIBYTE_COUNT}MiB|0*(?:[1-9]|[1-5][0-9]|6[0-4])GiB)$"),
                "half",
            )],
        ),
        "telemetry.service_name" => (256, printable()),
        "telemetry.attributes" => (256, appended(printable(), must_match("(?s)^[^=]+=.", "prod"))),
        _ => return None,
    };
    Some(StringConstraints { max_bytes, checks })
}

/// Patterns that no string setting may match, with the reasons. The node checks them with
/// [`text::unfit`](authmesh_core::internal::text::unfit).
pub(crate) const PASTE_MISTAKES: [(&str, &str); 3] = [
    (
        concat!(
            r"[\x{A0}\x{AD}\x{34F}\x{61C}\x{1680}\x{180E}\x{2000}-\x{200F}\x{2028}-\x{202F}\x{205F}-\x{206F}\x{3000}",
            r"\x{FE00}-\x{FE0F}\x{FEFF}\x{FFF9}-\x{FFFD}]"
        ),
        "has an invisible character: type it again instead of pasting it",
    ),
    (
        r"(?s)\$\{.*\}|\$\(.*\)|\{\{.*\}\}|<[0-9A-Za-z._-](?:[0-9A-Za-z ._-]*[0-9A-Za-z._-])?>",
        "still has a placeholder: fill it in",
    ),
    (
        r#"^(?:"[^"]*"|'[^']*'|`[^`]*`|“[^“”]*”|‘[^‘’]*’|„[^„“]*“)$"#,
        "has quotation marks inside of its quotes: remove the inner ones",
    ),
];

fn appended(mut checks: Vec<PatternCheck>, check: PatternCheck) -> Vec<PatternCheck> {
    checks.push(check);
    checks
}

fn trimmed(counterexample: &'static str) -> PatternCheck {
    must_not_match(format!("^{SPACE}|{SPACE}$"), counterexample)
}

fn printable() -> Vec<PatternCheck> {
    vec![must_not_match(r"[\x00-\x1F\x7F-\x{9F}]", "a\u{7}b"), trimmed(" a")]
}

/// A string that appears in tokens, such as the name of a claim or an audience.
fn claim_text() -> Vec<PatternCheck> {
    appended(printable(), no_stray_punctuation())
}

fn claim_rule() -> Vec<PatternCheck> {
    let in_condition = |pattern: &str, example| must_not_match(format!("(?:^| or ) *(?:{pattern})"), example);
    let other_separator = format!("[,;|&]|(?:[^r ]|[^o]r|[^ ]or){SPACE}+");
    let mut checks = claim_text();
    checks.extend([
        must_not_match(format!("(?:{other_separator})(?:!+/|/[^ ])| or$"), "/a and /b"),
        in_condition("[^ !/]|!(?:[^/]|$)|!(?:[^= ]| +[^=/! ])*=|[^=]*~(?:[^01]|$)", "a=b"),
        in_condition("[^=]*/(?:/|!?=|$| or )", "/"),
        in_condition("[^=]*=(?:null)?(?:$| or )", "/a="),
        in_condition(&format!("[^=]*(?:{SPACE}!?=|={SPACE})"), "/a = b"),
        in_condition("[^=]*(?:[<>]!?=|==)", "/a==b"),
        in_condition(r#"[^=]*=["'`\[\x{2018}\x{201C}]"#, "/a=[b]"),
    ]);
    checks
}

fn no_stray_punctuation() -> PatternCheck {
    must_not_match(stray_punctuation(), "a,")
}

/// Matches a separator, a backslash or an unpaired quotation mark at the start or the end.
fn stray_punctuation() -> String {
    let quotes = QUOTES.map(unpaired_quote).join("|");
    format!(r"^[,;\\]|[,;\\]$|{quotes}")
}

fn unpaired_quote(quote: char) -> String {
    let rest = format!("[^{quote}]*");
    let pairs = format!("(?:[^{quote}]*{quote}[^{quote}]*{quote})*");
    format!("^{quote}{pairs}{rest}$|^{pairs}{rest}{quote}$")
}

fn header_name() -> Vec<PatternCheck> {
    let names = RESERVED_HEADERS.join("|");
    let prefixes = RESERVED_PREFIXES.join("|");
    vec![
        must_not_match(format!("[^{TCHAR}]"), "X Auth"),
        must_not_match(format!("(?i)^(?:(?:{names})$|(?:{prefixes}))"), "Host"),
    ]
}

fn token_header() -> Vec<PatternCheck> {
    let names = [&RESERVED_HEADERS[..], &REQUEST_HEADERS].concat().join("|");
    vec![
        must_not_match(format!("[^{TCHAR}]"), "X Auth"),
        must_not_match(format!("(?i)^(?:{names})$"), "Authorization"),
    ]
}

/// Like [`header_name`], but allows a name that begins with [`FORWARDED_PREFIX`] if it ends in "cert".
fn certificate_header() -> Vec<PatternCheck> {
    let prefixes = RESERVED_PREFIXES
        .into_iter()
        .filter(|prefix| *prefix != FORWARDED_PREFIX)
        .collect::<Vec<_>>()
        .join("|");
    let names = RESERVED_HEADERS.join("|");
    // RE2 has no lookbehind, so this spells out "does not end in cert".
    let not_cert = "(?:.{0,3}|.*(?:[^t]|[^r]t|[^e]rt|[^c]ert))$";
    vec![
        must_not_match(format!("[^{TCHAR}]"), "X Auth"),
        must_not_match(
            format!("(?i)^(?:(?:{names})$|(?:{prefixes})|{FORWARDED_PREFIX}{not_cert})"),
            "Host",
        ),
    ]
}

fn claim_header() -> Vec<PatternCheck> {
    let names = RESERVED_HEADERS.join("|");
    let prefixes = RESERVED_PREFIXES.join("|");
    vec![
        must_match(format!("^[a-z][a-z0-9_-]{{0,63}}(?:=[{TCHAR}]{{1,128}})?$"), "Roles"),
        must_not_match(format!("(?i)=(?:(?:{names})$|(?:{prefixes}))"), "roles=Host"),
    ]
}

fn algorithm() -> Vec<PatternCheck> {
    vec![
        must_not_match("(?i)^none$", "none"),
        must_not_match("(?i)^HS(?:256|384|512)$", "HS256"),
        must_match(format!("^(?:{})$", ALGORITHMS.join("|")), "ES512"),
    ]
}

fn algorithm_or_hmac() -> Vec<PatternCheck> {
    vec![
        must_not_match("(?i)^none$", "none"),
        must_match(format!("^(?:{}|HS256|HS384|HS512)$", ALGORITHMS.join("|")), "ES512"),
    ]
}

fn time_pointer() -> Vec<PatternCheck> {
    let checks = appended(printable(), must_not_match("^/exp$", "/exp"));
    appended(checks, must_match("^/(?:[^~]|~[01])*$", "nbf"))
}

fn host() -> Vec<PatternCheck> {
    let label = "[a-z0-9_-]+";
    vec![
        must_not_match(r"\*|^\.", "*.example.com"),
        must_not_match(r"^(?:_|_default_|any|all|0\.0\.0\.0|\[::\])$", "_"),
        must_not_match(r"[^\x00-\x7F]", "é"),
        must_not_match("[A-Z]", "API.example.com"),
        must_match(
            format!(r"^(?:{label}(?:\.{label})*\.?|\[{}\])$", ipv6("0-9a-f")),
            "a:443",
        ),
    ]
}

fn methods() -> Vec<PatternCheck> {
    vec![
        must_not_match("[|/+&,]", "GET|POST"),
        must_not_match(format!("[^{TCHAR}]"), "G T"),
        must_match("^(?:(?i:any)|[^a-z]*)$", "get"),
        must_match(format!(r"^(?:\*|(?i:any)|{})$", METHODS.join("|")), "WRITE"),
    ]
}

fn route_path() -> Vec<PatternCheck> {
    // The route syntax of web frameworks, which authmesh does not support: `/:id`, `/(group)` and `/...`.
    let parameter = "[/.(-]:";
    let group = r"/(?:\([A-Za-z0-9_-]*\)|\.{3,})(?:/|$)";
    vec![
        must_not_match("://", "https://a/b"),
        must_match("^/", "admin"),
        must_not_match(r#"[^!-~]|[%\\"]"#, "/a b"),
        must_not_match(format!(r"[*{{}}<>\[\]|^`]|,/|\(/|\.\+|\$$|{parameter}|{group}"), "/a/*"),
        must_not_match("[?#;]", "/a?x"),
        must_not_match(r"//|/\.\.?(?:/|$)", "/a/../b"),
    ]
}

/// A name or address in a URL.
fn authority_host() -> String {
    format!(r"(?:[A-Za-z0-9._-]+|\[{}\])", ipv6("0-9a-fA-F"))
}

/// Accepts URLs without a port or with a valid one.
fn valid_port(scheme: &str) -> String {
    format!(r"^{scheme}://(?:\[[^/?]*\]|[^:/?]*)(?::{PORT})?(?:[/?]|$)")
}

fn url() -> Vec<PatternCheck> {
    let rest = "(?:[/?][A-Za-z0-9._~!$&'()*+,;=:@/?%-]*)?";
    vec![
        trimmed(" https://a"),
        must_not_match(stray_punctuation(), "https://a,"),
        must_not_match("#", "https://a/#x"),
        must_match("^https?://", "ftp://a"),
        must_not_match("^https?://[^/?]*@", "https://me:pw@a/"),
        must_match(valid_port("https?"), "https://a:0"),
        must_match(
            format!("^https?://{}(?::{PORT})?{rest}$", authority_host()),
            "https://a b",
        ),
    ]
}

fn issuer_url() -> Vec<PatternCheck> {
    let without_query = appended(url(), must_not_match(r"\?", "https://a?x"));
    appended(without_query, must_not_match(r"[.)]$", "https://a."))
}

/// An issuer's URL, or a name. No name matches a pattern that URLs must not match.
fn issuer() -> Vec<PatternCheck> {
    let character = "[A-Za-z0-9._~%+=@-]";
    let name = format!("^(?:/|:*{character})*:*[A-Za-z0-9]$");
    let mut checks = issuer_url();
    for check in checks.iter_mut().filter(|check| check.must_match) {
        check.pattern = format!("{name}|{}", check.pattern);
    }
    checks
}

/// The base URL of an OpenTelemetry collector, without `/v1/traces` or `/v1/metrics`.
fn collector() -> Vec<PatternCheck> {
    let base_url = must_not_match(r"\?|/v1/(?:traces|metrics)$", "http://a/v1/traces");
    appended(appended(url(), base_url), must_not_match("@", "http://a/b@c"))
}

fn redis_url() -> Vec<PatternCheck> {
    vec![
        trimmed(" redis://a"),
        must_match("^rediss?://", "a:6379"),
        must_not_match("@", "redis://me:pw@a"),
        must_not_match("[?#]", "redis://a?x=1"),
        must_match("^rediss?://[^/]*(?:/0?)?$", "redis://a/1"),
        must_match(valid_port("rediss?"), "redis://a:0"),
        must_match(
            format!("^rediss?://{}(?::{PORT})?(?:/0?)?$", authority_host()),
            "redis://a b",
        ),
    ]
}

fn database() -> Vec<PatternCheck> {
    vec![
        must_not_match("[^!-~]", "sqlite:///a b"),
        must_match("^(?:postgres(?:ql)?|sqlite)://.", "mysql://a/b"),
        must_not_match("^sqlite://:", "sqlite://:memory:"),
        must_not_match("^[a-z]+://[^/?@]*:[^/?@]*@|password=", "postgres://me:pw@a/b"),
    ]
}

fn gossip_seed() -> Vec<PatternCheck> {
    vec![
        must_not_match("://", "http://a:1"),
        must_match(":", "authmesh.prod.svc"),
        must_not_match(r"^(?:0\.0\.0\.0|\[[0:]+\]):", "0.0.0.0:7946"),
        must_match(format!(":{PORT}$"), "a:0"),
        must_match(format!("^{}:{PORT}$", authority_host()), "a b:1"),
    ]
}

/// An IPv6 address (RFC 4291 section 2.2), with `digits` as the character class of its hexadecimal digits. Of the forms
/// with a final IPv4 address, only `::ffff:192.0.2.1` is supported.
fn ipv6(digits: &str) -> String {
    let part = format!("[{digits}]{{1,4}}");
    let mut forms = vec![format!("(?:{part}:){{7}}{part}"), format!("(?:{part}:){{1,7}}:")];
    // "::" must replace at least one group, which limits the number of groups after it.
    forms.extend((1..=6).map(|before| format!("(?:{part}:){{{before}}}(?::{part}){{1,{}}}", 7 - before)));
    forms.push(format!("::(?:{part}:){{0,6}}{part}"));
    forms.push("::".to_owned());
    let byte = "(?:25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])";
    forms.push(format!(r"::ffff:{byte}(?:\.{byte}){{3}}"));
    format!("(?:{})", forms.join("|"))
}
