//! The kinds of parameters, such as a tenant, that a provider's preset inserts into its URL templates. Each kind
//! restricts its values so that they cannot change other parts of the URL.

use std::fmt;
use std::sync::LazyLock;

use serde::Deserialize;

use crate::endpoint::{Endpoint, UrlPolicy};

/// The same as the limit for a URL.
const MAX_VALUE_BYTES: usize = 2_048;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ParameterKind {
    /// A host name of at least two labels, in lower case.
    Host,
    /// Like `Host`, or the URL of a self-hosted server.
    #[serde(rename = "host-or-url")]
    HostOrUrl,
    /// A host name, optionally with port and path (`sso.example.com:8443/auth`). A single label is allowed, for
    /// container networks. The URL of the server is accepted too.
    #[serde(rename = "place")]
    HostPortPath,
    /// One label of a host name.
    Label,
    /// One segment of a path: letters, digits, `.`, `_`, `~`, `-`.
    Segment,
    /// Letters, digits, `_`, `-`.
    Word,
    Uuid,
    /// A whole issuer: a URL without a query.
    Issuer,
    /// A URL without a query, to which the preset appends paths. A trailing slash is ignored.
    Base,
}

impl ParameterKind {
    pub(super) fn accepts(self, value: &str) -> bool {
        if value.is_empty() || value.len() > MAX_VALUE_BYTES {
            return false;
        }
        match self {
            Self::Host => is_host(value),
            Self::HostOrUrl => is_host(value) || is_server_url(value),
            Self::HostPortPath => is_host_port_path(value) || is_server_url(value),
            Self::Label => is_label(value),
            Self::Segment => is_segment(value),
            Self::Word => is_alphanumeric_or(value, b"_-"),
            Self::Uuid => is_uuid(value),
            // The HTTP client decides whether to allow http.
            Self::Issuer | Self::Base => {
                let policy = UrlPolicy {
                    allow_http: true,
                    public_only: false,
                };
                Endpoint::parse_issuer(value, policy).is_ok()
            }
        }
    }

    pub(super) fn normalize(self, value: &str) -> String {
        match self {
            Self::Base => value.trim_end_matches('/').to_owned(),
            _ => value.to_owned(),
        }
    }

    /// The rule of [`accepts`](Self::accepts), except for lengths, as a pattern in RE2 syntax.
    pub(super) fn pattern(self) -> &'static str {
        static HOST_OR_URL: LazyLock<String> = LazyLock::new(|| format!("{HOST_PATTERN}|{SERVER_URL_PATTERN}"));
        static HOST_PORT_PATH: LazyLock<String> =
            LazyLock::new(|| format!("{HOST_PORT_PATH_PATTERN}|{SERVER_URL_PATTERN}"));
        match self {
            Self::Host => HOST_PATTERN,
            Self::HostOrUrl => &HOST_OR_URL,
            Self::HostPortPath => &HOST_PORT_PATH,
            Self::Label => "^[a-z0-9]([a-z0-9-]*[a-z0-9])?$",
            Self::Segment => r"^([A-Za-z0-9_~-]|\.[A-Za-z0-9_~-]|\.\.[A-Za-z0-9._~-])[A-Za-z0-9._~-]*$",
            Self::Word => "^[A-Za-z0-9_-]+$",
            Self::Uuid => "^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$",
            Self::Issuer | Self::Base => r"^https?://[^\s@?#/]+(/[^\s?#]*)?$",
        }
    }
}

/// At least two labels, the last of which does not begin with a digit.
const HOST_PATTERN: &str = r"^([a-z0-9]([a-z0-9-]*[a-z0-9])?\.)+[a-z]([a-z0-9-]*[a-z0-9])?$";
/// One or more labels, an optional port other than 443, and an optional path.
const HOST_PORT_PATH_PATTERN: &str = concat!(
    r"^([a-z0-9]([a-z0-9-]*[a-z0-9])?\.)*[a-z]([a-z0-9-]*[a-z0-9])?",
    "(:([1-9][0-9]?|[1-35-9][0-9]{2}|4[0-35-9][0-9]|44[0-24-9]|[1-9][0-9]{3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}",
    "|655[0-2][0-9]|6553[0-5]))?(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)*$"
);
const SERVER_URL_PATTERN: &str =
    r"^https?://([a-z0-9.-]+|\[[0-9a-f:]+\])(:[0-9]{1,5})?(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)*$";

impl fmt::Display for ParameterKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Host => "a host name in lower case, without https:// and without a slash",
            Self::HostOrUrl => "a URL or a host name, in lower case and without a trailing slash",
            Self::HostPortPath => {
                "a URL, or a host name with optional port and path, in lower case and without a trailing slash"
            }
            Self::Label => "lower case letters, digits and hyphens",
            Self::Segment => "letters, digits, dots, hyphens, underscores and tildes",
            Self::Word => "letters, digits, hyphens and underscores",
            Self::Uuid => "a UUID in lower case",
            Self::Issuer | Self::Base => "a URL without a query and a fragment",
        })
    }
}

fn is_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && !text.starts_with('-')
        && !text.ends_with('-')
        && text
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

fn is_host(text: &str) -> bool {
    text.contains('.') && is_host_or_label(text)
}

/// Excludes IP addresses, whose last label is a number.
fn is_host_or_label(text: &str) -> bool {
    let last_label = text.rsplit('.').next().unwrap_or_default();
    text.len() <= 253 && text.split('.').all(is_label) && !last_label.starts_with(|c: char| c.is_ascii_digit())
}

fn is_segment(text: &str) -> bool {
    !matches!(text, "" | "." | "..") && is_alphanumeric_or(text, b"._~-")
}

fn is_alphanumeric_or(text: &str, other_bytes: &[u8]) -> bool {
    text.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || other_bytes.contains(&byte))
}

fn is_host_port_path(text: &str) -> bool {
    let (authority, path) = text
        .split_once('/')
        .map_or((text, None), |(authority, path)| (authority, Some(path)));
    let is_valid_host = match authority.split_once(':') {
        // 443 must be left out, because https://x:443 and https://x would be different issuers.
        Some((host, port)) => {
            is_host_or_label(host)
                && !port.starts_with('0')
                && port != "443"
                && port.bytes().all(|byte| byte.is_ascii_digit())
                && port.parse::<u16>().is_ok()
        }
        None => is_host_or_label(authority),
    };
    is_valid_host && path.is_none_or(|path| path.split('/').all(is_segment))
}

/// The host may be an IP address. The HTTP client decides whether to allow http.
fn is_server_url(text: &str) -> bool {
    let Some(rest) = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")) else {
        return false;
    };

    let mut parts = rest.split('/');
    parts.next().is_some_and(is_authority) && parts.all(is_segment) && ParameterKind::Base.accepts(text)
}

fn is_authority(text: &str) -> bool {
    !text.is_empty()
        && !text.ends_with(':')
        && text
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-:[]".contains(&byte))
}

fn is_uuid(text: &str) -> bool {
    let groups: Vec<&str> = text.split('-').collect();
    groups.iter().map(|group| group.len()).eq([8, 4, 4, 4, 12])
        && groups
            .iter()
            .all(|group| group.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn no_value_can_change_other_parts_of_a_url() {
        for (kind, good, bad) in [
            (
                ParameterKind::Host,
                &["acme.eu.auth0.com", "a.b", "xn--bcher-kva.example"][..],
                &[
                    "acme",
                    "Acme.com",
                    "a..b",
                    "a.b.",
                    "-a.b",
                    "a.b/c",
                    "a.b:1",
                    "user@a.b",
                    "https://a.b",
                    "1.2.3.4",
                    "a.b?c",
                ][..],
            ),
            (
                ParameterKind::HostPortPath,
                &[
                    "sso.example.com",
                    "sso.example.com:8443",
                    "sso.example.com/auth",
                    "sso.example.com:8443/a/b",
                    "keycloak",
                    "localhost:8443",
                    "http://localhost:8080",
                    "http://[::1]:8080/auth",
                    "https://sso.example.com",
                ],
                &[
                    "http://",
                    "http:///a",
                    "http://a/",
                    "http://a:",
                    "http://A",
                    "http://a@b",
                    "http://a/../b",
                    "http://a/{subject}",
                    "http://a?b",
                    "ftp://a",
                    "127.0.0.1:8443",
                    "1",
                    "sso.example.com/",
                    "sso.example.com:443",
                    "sso.example.com:99999",
                    "sso.example.com:",
                    "a.b/../c",
                    "a.b//c",
                    "a.b/c?d",
                ],
            ),
            (
                ParameterKind::HostOrUrl,
                &["a.b", "http://127.0.0.1:54321"],
                &["a", "a.b/c", "http://a#b"],
            ),
            (
                ParameterKind::Label,
                &["eu-central-1"],
                &["eu.central", "-a", "a-", "A", "a_b"],
            ),
            (
                ParameterKind::Segment,
                &["default", "a.b_c~d-E"],
                &[".", "..", "a/b", "a%2fb", "a b", "a#", "a?"],
            ),
            (ParameterKind::Word, &["eu-central-1_AbC"], &["a.b", "a/b"]),
            (
                ParameterKind::Uuid,
                &["8eaef023-2b34-4da1-9baa-8bc8c9d6a490"],
                &[
                    "common",
                    "8EAEF023-2b34-4da1-9baa-8bc8c9d6a490",
                    "8eaef023-2b34-4da1-9baa-8bc8c9d6a49",
                    "{tenant}",
                ],
            ),
            (
                ParameterKind::Issuer,
                &["https://login.example.com", "https://login.example.com/tenant/"],
                &[
                    "login.example.com",
                    "https://a@b",
                    "https://a?b",
                    "https://a#b",
                    "ftp://a",
                ],
            ),
        ] {
            let pattern = regex_lite::Regex::new(kind.pattern()).unwrap();
            for value in good {
                assert!(kind.accepts(value), "{kind:?} {value}");
                assert!(pattern.is_match(value), "{kind:?} {value}");
            }
            for value in bad.iter().chain(&["", "\n", "a\u{0}"]) {
                assert!(!kind.accepts(value), "{kind:?} {value}");
                assert!(!pattern.is_match(value), "{kind:?} {value}");
            }
        }
    }
}
