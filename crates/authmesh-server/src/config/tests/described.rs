//! The output of `authmesh config settings` must match what a node accepts.

use proptest::prelude::*;
use regex_lite::Regex;
use serde_json::Value;

use super::super::settings_as_json;
use super::*;
use crate::config::base::rules::ValidationResult;
use crate::config::engine::kind::ValueKind;
use crate::config::engine::schema::Setting;
use crate::config::settings::catalog::SETTINGS;

/// The constraints that `config settings` lists for a string setting.
struct StringConstraints {
    setting: &'static Setting,
    rule: fn(&str) -> ValidationResult,
    max_bytes: u64,
    checks: Vec<(Regex, bool, String)>,
}

impl StringConstraints {
    /// The reason to reject a string, or `None` if it is valid.
    fn rejection(&self, text: &str) -> Option<&str> {
        if text.len() as u64 > self.max_bytes {
            return Some("is too long");
        }
        let found = self
            .checks
            .iter()
            .find(|(pattern, must, _)| pattern.is_match(text) != *must);
        found.map(|(.., why)| why.as_str())
    }
}

fn all_constraints() -> Vec<StringConstraints> {
    let all: Value = serde_json::from_str(&settings_as_json()).unwrap();
    let texts = SETTINGS.iter().filter_map(|setting| match setting.kind {
        ValueKind::Text { rule, .. } | ValueKind::List { rule, .. } => Some((setting, rule)),
        ValueKind::OutputFile => Some((setting, crate::config::base::rules::output_file as _)),
        _ => None,
    });
    texts
        .map(|(setting, rule)| {
            let about = &all["settings"][setting.path];
            let checks = about["checks"].as_array().unwrap_or_else(|| {
                panic!(
                    "config/output/shape.rs has no patterns for {}: add them there",
                    setting.path
                )
            });
            let checks = checks.iter().map(|check| {
                let pattern = Regex::new(check["pattern"].as_str().unwrap());
                let pattern = pattern.unwrap_or_else(|error| panic!("{}: {error}", setting.path));
                (
                    pattern,
                    check["must"].as_bool().unwrap(),
                    check["why"].as_str().unwrap().to_owned(),
                )
            });
            StringConstraints {
                setting,
                rule,
                max_bytes: about["max_bytes"].as_u64().unwrap(),
                checks: checks.collect(),
            }
        })
        .collect()
}

#[test]
fn the_pattern_of_shares_accepts_what_a_node_does() {
    let pattern = Regex::new(crate::config::output::shape::FRACTION).unwrap();
    for text in [
        "0", "1", "0.25", ".5", "1.0", "1e-3", "1.1", "2", "-0.1", "NaN", "10 %", "",
    ] {
        let is_share = text.parse().is_ok_and(|share: f64| (0.0..=1.0).contains(&share));
        assert_eq!(pattern.is_match(text), is_share, "{text}");
    }
}

#[test]
fn patterns_have_reasons_and_accept_the_examples() {
    for constraints in all_constraints() {
        let path = constraints.setting.path;
        for (pattern, _, why) in &constraints.checks {
            assert!(
                !why.is_empty(),
                "{path}: the rule accepts the text that {pattern} refuses"
            );
        }
        let examples = constraints.setting.fallback.example();
        for example in examples.split(',').filter(|example| !example.is_empty()) {
            assert_eq!(constraints.rejection(example), None, "{path}: {example}");
        }
    }
}

#[test]
fn the_patterns_of_claim_rules_agree_with_a_node() {
    let all = all_constraints();
    let constraints = all.iter().find(|each| each.setting.key() == "claim_rules").unwrap();
    let conditions = [
        "/a",
        "!/a",
        "/a b/c~1",
        "/a!=b",
        "/a=https://b/~c/",
        "/a=b=c, d / e",
        "a",
        "!/a=b",
        "/a/",
        "/a~",
        "/a!=",
        "/a !=b",
    ];
    for (first, second) in conditions
        .iter()
        .flat_map(|first| conditions.map(|second| (first, second)))
    {
        for text in [format!("{first} or {second}"), format!("{first} and {second}")] {
            assert_eq!(
                constraints.rejection(&text).is_none(),
                (constraints.rule)(&text).is_ok(),
                "{text}"
            );
        }
    }
}

/// Parts of valid and invalid names, paths, addresses and URLs.
const PIECES: &[&str] = &[
    "a",
    "B",
    "9",
    "-",
    "_",
    ".",
    "..",
    "/",
    "//",
    ":",
    "::",
    ":0",
    ":443",
    ":65536",
    "?",
    "#",
    "@",
    "*",
    "{",
    "}",
    ";",
    "%",
    "%2f",
    "\\",
    "\"",
    "'",
    "=",
    "+",
    "~",
    " ",
    "\t",
    "\n",
    "\u{7f}",
    "\u{85}",
    "\u{a0}",
    "\u{3000}",
    "é",
    "[",
    "]",
    "[::1]",
    "[::]",
    "[1::2:3]",
    "0",
    "1",
    "0.0.0.0",
    "0.5",
    "e-1",
    "http://",
    "https://",
    "HTTPS://",
    "redis://",
    "rediss://",
    "/admin",
    "GET",
    "get",
    "RS256",
    "HS256",
    "none",
    "Host",
    "x-forwarded-",
    "X-Auth-Subject",
    "at+jwt",
    "a.example.com",
    "/v1/traces",
    "name=value",
    "::ffff:192.0.2.1",
    "${HOST}",
    "<name>",
    "\u{200b}",
];

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn patterns_reject_everything_that_a_node_rejects(
        pieces in prop::collection::vec(prop::sample::select(PIECES), 0..6),
    ) {
        thread_local!(static ALL: Vec<StringConstraints> = all_constraints());
        let text = pieces.concat();
        ALL.with(|all| {
            for constraints in all {
                let rule = authmesh_core::internal::text::unfit(&text).map_or_else(|| (constraints.rule)(&text), Err);
                prop_assert!(
                    rule.is_ok() || constraints.rejection(&text).is_some(),
                    "{}: the patterns accept {text:?}, but a node refuses it: {rule:?}", constraints.setting.path
                );
            }
            Ok(())
        })?;
    }
}

#[test]
fn length_limits_match_those_of_a_node() {
    for constraints in all_constraints()
        .iter()
        .filter(|constraints| !matches!(constraints.setting.path, "revocations.snapshot" | "audit.file"))
        .filter(|constraints| !constraints.setting.path.ends_with("_files"))
    {
        let length = usize::try_from(constraints.max_bytes).unwrap() + 1;
        let verdict = (constraints.rule)(&"a".repeat(length));
        assert!(verdict.is_err(), "{}: {length} bytes", constraints.setting.path);
        let refused = verdict.is_err_and(|why| why.contains("longer than"));
        let has_limit = (constraints.rule)(&"a".repeat(10_000)).is_err_and(|why| why.contains("longer than"));
        assert_eq!(refused, has_limit, "{}: {length} bytes", constraints.setting.path);
    }
}

/// A node must reject each pair of `order` in the wrong order.
#[test]
fn node_enforces_the_described_order() {
    let all: Value = serde_json::from_str(&settings_as_json()).unwrap();
    let order = all["order"].as_array().unwrap();
    assert!(order.len() > 10);
    for pair in order {
        let (lesser, greater) = (pair["lesser"].as_str().unwrap(), pair["greater"].as_str().unwrap());
        let amount = |setting: &str, limit: &str| match all["settings"][setting]["type"].as_str() {
            Some("duration") => format!("\"{}ms\"", all["settings"][setting][limit]),
            _ => all["settings"][setting][limit].to_string(),
        };
        let (section, key) = greater.rsplit_once('.').unwrap();
        let (_, other) = lesser.rsplit_once('.').unwrap();
        let (least, most) = (amount(greater, "min"), amount(lesser, "max"));
        let (section, more) = match section.strip_prefix("issuers[]") {
            Some(below) => (format!("issuers{below}"), ""),
            None => (section.to_owned(), "bind = \"127.0.0.1:7946\"\nexpect = 1\n"),
        };
        let text = format!("{MINIMAL}[{section}]\n{more}{key} = {least}\n{other} = {most}\n");
        let found = Setup::new(&text).problems(&[]);
        let named = |path: &str| {
            found
                .iter()
                .any(|problem| problem.contains(path.rsplit('.').next().unwrap()))
        };
        assert!(
            named(lesser) || named(greater),
            "{lesser}, {greater}: {found:?}\n{text}"
        );
    }
}
