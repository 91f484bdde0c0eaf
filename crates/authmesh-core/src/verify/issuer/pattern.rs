//! URL patterns for issuer templates, such as `https://login.example.com/{tenant}`.
//!
//! A pattern consists of the labels of its host and the segments of its path. A parameter, written in braces, stands
//! for exactly one label or segment. Issuers are compared byte by byte, without any normalization.

use std::collections::BTreeSet;

use super::IssuerTemplate;
use crate::base::error::BuildError;
use crate::base::limits;

/// The lowest allowed `max_issuers`.
const MIN_LEARNED_ISSUERS: usize = 8;
/// Limits for the value of a parameter. RFC 1035 section 2.3.4 sets the limit for labels.
const MAX_SEGMENT_BYTES: usize = 128;
const MAX_LABEL_BYTES: usize = 63;

impl IssuerTemplate {
    pub(super) fn compile(&self) -> Result<Pattern, BuildError> {
        let reject = |problem: &str| {
            let problem = format!("{}: {problem}", self.pattern);
            Err(BuildError::new("issuer_template", problem))
        };

        let [_default, max_learned_issuers] = limits::LEARNED_ISSUERS;
        if !(MIN_LEARNED_ISSUERS..=max_learned_issuers).contains(&self.max_issuers) {
            return reject("must allow 8 to 4,096 learned issuers");
        }
        if self.burst == 0 || self.period.is_zero() {
            return reject("has a rate limit of zero, so it could not learn any issuer");
        }

        let (scheme, rest) = match self.pattern.split_once("://") {
            Some((scheme @ ("https" | "http"), rest)) => (scheme, rest),
            _ => return reject("must begin with https://"),
        };
        let (host, port, path) = split_host_port_path(rest);
        if port.is_some_and(|port| port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit())) {
            return reject("has a port that is not a number");
        }

        let is_local = ["localhost", "127.0.0.1"].contains(&host);
        let parse = |text: &str, separator: char, kind: PartKind| -> Vec<Option<Part>> {
            text.split(separator).map(|part| self.parse_part(part, kind)).collect()
        };
        let host = parse(host, '.', PartKind::Label);
        let path = path.map(|path| parse(path, '/', PartKind::Segment));
        if host.iter().chain(path.iter().flatten()).any(Option::is_none) {
            return reject(
                "has an invalid part. A parameter, such as {name}, replaces one whole label of the host or segment of the \
                 path. Empty parts, escapes and queries are not allowed",
            );
        }

        let host: Vec<Part> = host.into_iter().flatten().collect();
        let path: Option<Vec<Part>> = path.map(|path| path.into_iter().flatten().collect());
        let mut domain = host.iter().rev().take(2);
        if !is_local && (host.len() < 2 || domain.any(|part| part.parameter_name().is_some())) {
            return reject(
                "must not have a parameter in the last two labels of its host: the owner of any domain would be accepted",
            );
        }

        let pattern = Pattern {
            scheme: scheme.to_owned(),
            host,
            port: port.map(str::to_owned),
            path,
        };

        let names: Vec<_> = pattern.parts().filter_map(Part::parameter_name).collect();
        if names.is_empty() {
            return reject("has no parameter: add it as an issuer instead");
        }
        if names.iter().collect::<BTreeSet<_>>().len() < names.len() {
            return reject("has a parameter twice");
        }

        for (name, values) in &self.allowed {
            if !names.contains(&name.as_str()) {
                return reject(&format!("has no parameter {name}"));
            }
            let mut parts = pattern.parts().filter(|part| part.parameter_name() == Some(name));
            if values.is_empty() || !parts.all(|part| values.iter().all(|value| part.matches(value))) {
                return reject(&format!("{name} allows no value, or one that can never match"));
            }
        }
        Ok(pattern)
    }

    /// Parses a label or a segment of the pattern. Returns `None` if it is invalid.
    fn parse_part(&self, text: &str, kind: PartKind) -> Option<Part> {
        let name = text.strip_prefix('{').and_then(|text| text.strip_suffix('}'));
        if let Some(name) = name {
            let is_valid = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            return is_valid.then(|| Part::Parameter {
                name: name.to_owned(),
                allowed: self.allowed.get(name).cloned(),
                kind,
            });
        }
        let is_valid = match kind {
            PartKind::Label => is_label(text),
            // Empty if the pattern ends with a slash.
            PartKind::Segment => {
                text != "."
                    && text != ".."
                    && text
                        .bytes()
                        .all(|byte| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@".contains(&byte))
            }
        };
        is_valid.then(|| Part::Fixed(text.to_owned()))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PartKind {
    Label,
    Segment,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Fixed(String),
    Parameter {
        name: String,
        /// `None` allows every valid value.
        allowed: Option<BTreeSet<String>>,
        kind: PartKind,
    },
}

#[derive(Debug)]
pub(super) struct Pattern {
    scheme: String,
    host: Vec<Part>,
    port: Option<String>,
    path: Option<Vec<Part>>,
}

impl Pattern {
    fn parts(&self) -> impl Iterator<Item = &Part> {
        self.host.iter().chain(self.path.iter().flatten())
    }

    pub(super) fn matches(&self, issuer: &str) -> bool {
        let Some(rest) = issuer
            .strip_prefix(self.scheme.as_str())
            .and_then(|rest| rest.strip_prefix("://"))
        else {
            return false;
        };
        let (host, port, path) = split_host_port_path(rest);
        let path_matches = match (&self.path, path) {
            (Some(parts), Some(path)) => all_match(parts, path.split('/')),
            (None, None) => true,
            _ => false,
        };
        port == self.port.as_deref() && path_matches && all_match(&self.host, host.split('.'))
    }

    /// A regular expression for the whole issuer. It uses no assertions, so all regex engines interpret it alike.
    pub(super) fn to_regex(&self) -> String {
        let join = |parts: &[Part], separator| parts.iter().map(Part::to_regex).collect::<Vec<_>>().join(separator);
        let mut text = escape_regex(&format!("{}://", self.scheme)) + &join(&self.host, "\\.");
        if let Some(port) = &self.port {
            text.push_str(&escape_regex(&format!(":{port}")));
        }
        if let Some(path) = &self.path {
            text.push_str("\\/");
            text.push_str(&join(path, "\\/"));
        }
        text
    }

    /// Whether an issuer could match both patterns.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let all_overlap = |ours: &[Part], theirs: &[Part]| {
            ours.len() == theirs.len() && ours.iter().zip(theirs).all(|(ours, other)| ours.overlaps(other))
        };
        let paths_overlap = match (&self.path, &other.path) {
            (Some(ours), Some(theirs)) => all_overlap(ours, theirs),
            (None, None) => true,
            _ => false,
        };
        self.scheme == other.scheme && self.port == other.port && paths_overlap && all_overlap(&self.host, &other.host)
    }
}

fn split_host_port_path(rest: &str) -> (&str, Option<&str>, Option<&str>) {
    let cut = |text, at| match str::split_once(text, at) {
        Some((before, after)) => (before, Some(after)),
        None => (text, None),
    };
    let (authority, path) = cut(rest, '/');
    let (host, port) = cut(authority, ':');
    (host, port, path)
}

/// Escapes a string for a regex. Letters and digits stay as they are, because `\d` or `\1` would be special.
pub(crate) fn escape_regex(text: &str) -> String {
    text.chars()
        .flat_map(|c| (!c.is_ascii_alphanumeric()).then_some('\\').into_iter().chain([c]))
        .collect()
}

fn all_match<'a>(parts: &[Part], values: impl Iterator<Item = &'a str>) -> bool {
    let mut parts = parts.iter();
    for value in values {
        if !parts.next().is_some_and(|part| part.matches(value)) {
            return false;
        }
    }
    parts.next().is_none()
}

impl Part {
    fn parameter_name(&self) -> Option<&str> {
        match self {
            Self::Fixed(_) => None,
            Self::Parameter { name, .. } => Some(name),
        }
    }

    fn matches(&self, value: &str) -> bool {
        match self {
            Self::Fixed(text) => text == value,
            Self::Parameter { allowed, kind, .. } => {
                let is_valid = match kind {
                    PartKind::Label => is_label(value) && !value.bytes().any(|byte| byte.is_ascii_uppercase()),
                    PartKind::Segment => is_segment(value),
                };
                is_valid && allowed.as_ref().is_none_or(|allowed| allowed.contains(value))
            }
        }
    }

    fn to_regex(&self) -> String {
        match self {
            Self::Fixed(text) => escape_regex(text),
            Self::Parameter {
                allowed: Some(values), ..
            } => {
                let values: Vec<_> = values.iter().map(|value| escape_regex(value)).collect();
                format!("(?:{})", values.join("|"))
            }
            Self::Parameter {
                kind: PartKind::Label, ..
            } => {
                format!("[a-z0-9](?:[a-z0-9-]{{0,{}}}[a-z0-9])?", MAX_LABEL_BYTES - 2)
            }
            // Neither `.` nor `..`. `max1` and `max2` limit what follows the first one or two characters.
            Self::Parameter { .. } => {
                let any = "[A-Za-z0-9._-]";
                let max1 = MAX_SEGMENT_BYTES - 1;
                let max2 = MAX_SEGMENT_BYTES - 2;
                format!("(?:[A-Za-z0-9_-]{any}{{0,{max1}}}|\\.[A-Za-z0-9_-]{any}{{0,{max2}}}|\\.\\.{any}{{1,{max2}}})")
            }
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Fixed(text), part) | (part, Self::Fixed(text)) => part.matches(text),
            // `compile` has checked that each allowed value can match.
            (Self::Parameter { allowed: ours, .. }, Self::Parameter { allowed: theirs, .. }) => match (ours, theirs) {
                (Some(ours), Some(theirs)) => !ours.is_disjoint(theirs),
                _ => true,
            },
        }
    }
}

fn is_label(value: &str) -> bool {
    (1..=MAX_LABEL_BYTES).contains(&value.len())
        && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && !value.starts_with('-')
        && !value.ends_with('-')
}

/// `.` and `..` are not segments: clients remove them from a path (RFC 3986 section 5.2.4).
fn is_segment(value: &str) -> bool {
    (1..=MAX_SEGMENT_BYTES).contains(&value.len())
        && value
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        && value != "."
        && value != ".."
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const ENTRA: &str = "https://login.microsoftonline.com/{tenantid}/v2.0";

    fn pattern(text: &str) -> Pattern {
        IssuerTemplate::new(text).compile().unwrap()
    }

    #[test]
    fn a_parameter_is_one_segment() {
        let entra = pattern(ENTRA);
        let with = |tenant: &str| entra.matches(&format!("https://login.microsoftonline.com/{tenant}/v2.0"));
        for good in [
            "9188040d-6c67-4c5b-b112-36a304b66dad",
            "acme",
            "A.b_c-9",
            "...",
            &"x".repeat(128),
        ] {
            assert!(with(good), "{good}");
        }
        for bad in [
            "",
            ".",
            "..",
            "a/b",
            "a%2fb",
            "%61cme",
            "a b",
            "a\0",
            "a\n",
            "ä",
            "a?b",
            "a#b",
            "a@b",
            "a:b",
            "a\\b",
            "{tenantid}",
            &"x".repeat(129),
        ] {
            assert!(!with(bad), "{bad:?}");
        }
        for other in [
            "https://login.microsoftonline.com/acme/v2.0/",
            "https://login.microsoftonline.com/acme/v2.0?x=1",
            "https://login.microsoftonline.com/acme/v2.0#x",
            "https://login.microsoftonline.com/acme/v1.0",
            "https://login.microsoftonline.com//acme/v2.0",
            "https://login.microsoftonline.com/acme",
            "https://login.microsoftonline.com:443/acme/v2.0",
            "https://login.microsoftonline.com./acme/v2.0",
            "https://LOGIN.microsoftonline.com/acme/v2.0",
            "https://user@login.microsoftonline.com/acme/v2.0",
            "https://login.microsoftonline.com.evil.test/acme/v2.0",
            "https://evil.test/https://login.microsoftonline.com/acme/v2.0",
            "http://login.microsoftonline.com/acme/v2.0",
            "HTTPS://login.microsoftonline.com/acme/v2.0",
            " https://login.microsoftonline.com/acme/v2.0",
            "https://login.microsoftonline.com/acme/v2.0 ",
            "https://login.microsoftonline.com/acme/v2.0\n",
            "",
        ] {
            assert!(!entra.matches(other), "{other:?}");
        }
    }

    #[test]
    fn a_parameter_is_one_label_of_the_host() {
        let hosts = pattern("https://{tenant}.eu.example.com/{pool}/");
        for good in ["https://acme.eu.example.com/p/", "https://a-1.eu.example.com/P_1/"] {
            assert!(hosts.matches(good), "{good}");
        }
        for bad in [
            "https://a.b.eu.example.com/p/",
            "https://.eu.example.com/p/",
            "https://ACME.eu.example.com/p/",
            "https://a_b.eu.example.com/p/",
            "https://-a.eu.example.com/p/",
            "https://a-.eu.example.com/p/",
            "https://evil.test/.eu.example.com/p/",
            "https://evil.test#.eu.example.com/p/",
            "https://acme.eu.example.com/p",
            "https://eu.example.com/p/",
        ] {
            assert!(!hosts.matches(bad), "{bad}");
        }
        let long = "x".repeat(64);
        assert!(!hosts.matches(&format!("https://{long}.eu.example.com/p/")));
    }

    #[test]
    fn only_allowed_values_match() {
        let few = IssuerTemplate::new(ENTRA)
            .allow("tenantid", ["a", "b"])
            .compile()
            .unwrap();
        assert!(few.matches("https://login.microsoftonline.com/a/v2.0"));
        assert!(!few.matches("https://login.microsoftonline.com/c/v2.0"));
    }

    #[test]
    fn invalid_patterns_are_refused() {
        for bad in [
            "https://login.example.com/v2.0",
            "ftp://login.example.com/{tenant}",
            "//login.example.com/{tenant}",
            "https://{tenant}",
            "https://{tenant}.com/x",
            "https://{a}.{b}.com/x",
            "https://login.{tenant}.com/x",
            "https://x-{tenant}.example.com/x",
            "https://login.example.com/x-{tenant}",
            "https://login.example.com/{tenant}/{tenant}",
            "https://login.example.com/{}",
            "https://login.example.com/{a b}",
            "https://login.example.com/{tenant}?x",
            "https://login.example.com/{tenant}#x",
            "https://login.example.com/%41/{tenant}",
            "https://login.example.com/../{tenant}",
            "https://user@login.example.com/{tenant}",
            "https://login.example.com:/{tenant}",
            "https://login.example.com:{port}/{tenant}",
            "https://login..example.com/{tenant}",
        ] {
            assert!(IssuerTemplate::new(bad).compile().is_err(), "{bad}");
        }
        let good = || IssuerTemplate::new(ENTRA);
        for bad in [
            good().allow("tenant", ["a"]),
            good().allow("tenantid", [] as [&str; 0]),
            good().allow("tenantid", ["a", "a/b"]),
            good().max_issuers(7),
            good().max_issuers(4097),
            good().first_fetch_limit(0, Duration::from_secs(1)),
            good().first_fetch_limit(1, Duration::ZERO),
        ] {
            assert!(bad.compile().is_err(), "{bad:?}");
        }
        good().allow("tenantid", ["a"]).compile().unwrap();
        pattern("http://localhost:8600/{tenant}");
        // Only the key source makes requests, and may use other URLs.
        pattern("http://{tenant}.example.com/adfs/services/trust");
    }

    #[test]
    fn patterns_overlap_if_an_issuer_could_match_both() {
        let meet = |a: &str, b: &str| {
            let a = pattern(a);
            let b = pattern(b);
            assert_eq!(a.overlaps(&b), b.overlaps(&a));
            a.overlaps(&b)
        };
        assert!(meet(ENTRA, "https://login.microsoftonline.com/{other}/v2.0"));
        assert!(meet("https://a.example.com/{x}/b", "https://a.example.com/a/{y}"));
        assert!(meet("https://{x}.a.example.com/b", "https://b.{y}.example.com/b"));
        assert!(!meet("https://a.example.com/{x}/b", "https://a.example.com/{x}/c"));
        assert!(!meet("https://a.example.com/{x}", "https://a.example.com/{x}/"));
        assert!(!meet("https://a.example.com/{x}", "https://a.example.com:443/{x}"));
        assert!(!meet("https://a.example.com/{x}", "https://{x}.example.com/a~b"));
        let few = |values: [&str; 2]| IssuerTemplate::new(ENTRA).allow("tenantid", values).compile().unwrap();
        assert!(few(["a", "b"]).overlaps(&few(["b", "c"])));
        assert!(!few(["a", "b"]).overlaps(&few(["c", "d"])));
        assert!(few(["a", "b"]).overlaps(&pattern(ENTRA)));
    }
}
