//! Compares the interpretations with simple models of servers, which follow the documentation of each server.

use std::cell::Cell;
use std::time::{Duration, Instant};

use proptest::prelude::*;

use super::*;
use crate::config::covers;

/// Returns the index of the first rule that covers a path, or else the number of rules.
fn rule(path: &[u8]) -> usize {
    let rules = ["/admin", "/public", "/a/b"];
    rules
        .iter()
        .position(|rule| covers(rule, path, false))
        .unwrap_or(rules.len())
}

/// The result of all interpretations.
fn common_result<T: PartialEq>(path: &str, evaluate: impl Fn(&[u8]) -> T) -> Result<T, &'static str> {
    let mut all = results(path, evaluate)?;
    let last = all.pop().unwrap();
    if all.is_empty() { Ok(last) } else { Err("several") }
}

#[test]
fn ordinary_parameters_may_lead_to_several_rules() {
    for (path, expected) in [
        ("/admin;jsessionid=1A2B", &[3, 0][..]),
        ("/admin;x=%C3%B6/users;y", &[3, 0]),
        ("/a;v=1/b", &[3, 2]),
        ("/public;x=%2F..%2Fadmin", &[3, 1, 0]),
        ("/shop;jsessionid=1A2B", &[3]),
    ] {
        let mut found = results(path, rule).unwrap();
        found.sort_unstable_by(|a, b| b.cmp(a));
        assert_eq!(found, expected, "{path}");
    }
}

#[test]
fn ordinary_paths_match_one_rule() {
    for (path, expected) in [
        ("/", 3),
        ("/admin/users", 0),
        ("/admin/%75sers/", 0),
        ("/%61dmin", 0),
        ("/administrator", 3),
        ("/api/queues/%2F/orders", 3),
        ("/admin/queues/%2f/orders", 0),
        ("/api/v4/projects/group%2Fproject/issues", 3),
        (
            "/api/v1/repositories/https%3A%2F%2Fgithub.com%2Forg%2Fdashboard.git/apps",
            3,
        ),
        ("/api/v2.0/projects/library/repositories/team%252Fapp/artifacts", 3),
        ("/@scope%2fpackage", 3),
        ("/files/100%25%20wool.txt", 3),
        ("/files/100%", 3),
        ("/suche/K%F6ln", 3),
        ("/admin/K%C3%B6ln", 0),
        ("/%E4%C1%BB%E0%BF%80", 3),
        ("/x%5Cb", 3),
        ("/public/C%23/what%3F", 1),
        ("/shop/cart;jsessionid=0A1B", 3),
        ("/admin/cart;v=1;w=2/x", 0),
        ("/.well-known/openid-configuration", 3),
        ("/public//logo.png", 1),
        ("/public/./a/../logo.png", 1),
        ("/orders//7", 3),
    ] {
        assert_eq!(common_result(path, rule), Ok(expected), "{path}");
    }
}

#[test]
fn ambiguous_paths_are_rejected() {
    for path in [
        "///x/admin",
        "/public#/../admin",
        "/public/a%2Fb/%2e%2e/q%252Fr%2F..%2F..%2Fadmin",
        "/public/..;/admin",
        "/public/..;x=1/admin",
        "/public/..%3B/admin",
        "/public/..%253B/admin",
        "/admin%3Bx=1/users",
        "//admin",
        "/public/..%2Fadmin",
        "/public%2F..%2Fadmin",
        "/public%5C..%5Cadmin",
        "/public\\..\\admin",
        "/public/..%252Fadmin",
        "/public/..%255Cadmin",
        "/%2561dmin",
        "/public/%252e%252e/admin",
        "/public/../admin",
        "/admin/../public",
        "/admin%2Fusers",
        "/a%2Fb",
        "/a//b",
        // Resolved by a proxy, then decoded and resolved by the service.
        "/x/y%2Fz/../w%2F..%2F..%2Fadmin",
        "/%u0061dmin/%u002e%u002e/public",
        // Only IIS decodes `%u`.
        "/%u0070ublic",
        "/x%2F..%2Fadmin/%u002e%u002e/y",
        "//host/admin",
        "/admin%3Fx",
        "/admin%00.png",
        // URL parsers continue after NUL.
        "/x%00/../admin%3F/../y",
        "/ad%0Amin",
        "/public/%C0%AE%c0%ae/admin",
        "/public%E0%80%AF..%e0%80%afadmin",
    ] {
        assert_eq!(common_result(path, rule), Err(AMBIGUOUS), "{path}");
    }
}

#[test]
fn malicious_paths_are_rejected_quickly() {
    let started = Instant::now();
    for part in [
        "/..;/%2F",
        "%2F..%5C",
        "//%255C..;",
        "/a;b%3Bc%2F..",
        "%2525",
        "\\%2F;",
        "/%252e%252e%252f;x",
    ] {
        for length in [100, 1_000, 60_000] {
            let path = format!("/{}", part.repeat(length / part.len()));
            let evaluated = Cell::new(0);
            let _ = common_result(&path, |interpretation| {
                evaluated.set(evaluated.get() + interpretation.len());
            });
            assert!(evaluated.get() <= MAX_TOTAL_BYTES + path.len(), "{part}");
        }
    }
    // With exponential effort, this would not finish.
    assert!(started.elapsed() < Duration::from_secs(20));
}

/// Decodes every escape once, except for the given characters.
fn decode_except(path: &str, except: &str) -> String {
    let Some((before, rest)) = path.split_once('%') else {
        return path.to_owned();
    };
    let code = rest
        .get(..2)
        .filter(|code| code.bytes().all(|digit| digit.is_ascii_hexdigit()));
    match code.map(|code| char::from(u8::from_str_radix(code, 16).unwrap())) {
        Some(c) if !except.contains(c) => format!("{before}{c}{}", decode_except(&rest[2..], except)),
        Some(_) => format!(
            "{before}%{}{}",
            &rest[..2].to_uppercase(),
            decode_except(&rest[2..], except)
        ),
        None => format!("{before}%{}", decode_except(rest, except)),
    }
}

fn strip_parameters(path: &str) -> String {
    let segments = path.split('/').map(|segment| segment.split(';').next().unwrap());
    segments.collect::<Vec<_>>().join("/")
}

fn collapse_slashes(path: &str) -> String {
    let shorter = path.replace("//", "/");
    if shorter == path {
        shorter
    } else {
        collapse_slashes(&shorter)
    }
}

fn resolve_dots(path: &str) -> String {
    let mut out: Vec<&str> = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => drop(out.pop()),
            other => out.push(other),
        }
    }
    let folder = if path.ends_with("/.") || path.ends_with("/..") {
        "/"
    } else {
        ""
    };
    format!("/{}{folder}", out.join("/"))
}

type ServerModel = (&'static str, fn(&str) -> String);

const SERVERS: &[ServerModel] = &[
    ("Tomcat", |path| {
        resolve_dots(&collapse_slashes(&decode_except(&strip_parameters(path), "")))
    }),
    ("Tomcat, encodedSolidusHandling=passthrough", |path| {
        resolve_dots(&collapse_slashes(&decode_except(&strip_parameters(path), "/")))
    }),
    ("Tomcat, ALLOW_BACKSLASH", |path| {
        resolve_dots(&collapse_slashes(
            &decode_except(&strip_parameters(path), "").replace('\\', "/"),
        ))
    }),
    ("Jetty", |path| {
        resolve_dots(&decode_except(&strip_parameters(path), ""))
    }),
    ("nginx", |path| {
        resolve_dots(&collapse_slashes(&decode_except(path, "")))
    }),
    ("nginx, merge_slashes off", |path| {
        resolve_dots(&decode_except(path, ""))
    }),
    ("IIS", |path| {
        resolve_dots(&collapse_slashes(&decode_except(path, "").replace('\\', "/")))
    }),
    ("Kestrel", |path| resolve_dots(&decode_except(path, "/"))),
    ("a framework that matches the raw path", |path| decode_except(path, "")),
    ("Node, new URL(..).pathname", |path| {
        let base = reqwest::Url::parse("http://service").unwrap();
        base.join(path).map_or("/".into(), |url| decode_except(url.path(), ""))
    }),
    ("Node that serves files", |path| {
        let base = reqwest::Url::parse("http://service").unwrap();
        base.join(path)
            .map_or("/".into(), |url| resolve_dots(&decode_except(url.path(), "")))
    }),
];

/// The path that a proxy forwards.
const PROXIES: &[ServerModel] = &[
    ("none", str::to_owned),
    ("Envoy, normalize_path and merge_slashes", |path| {
        collapse_slashes(&resolve_dots(&path.replace('\\', "/")))
    }),
    ("nginx that sends $uri", |path| {
        resolve_dots(&collapse_slashes(&decode_except(path, "")))
    }),
];

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn all_servers_apply_the_same_rule(parts in proptest::collection::vec(proptest::sample::select(vec![
        "/", "/", "/", "//", "///", "#", "\\", "%2F", "%2f", "%5C", "%252F", "%255c", ";", "%3B", "%253B", "x=1", ".", "..", "..", "%2e", "%2E%2e", "%252e",
        "admin", "admin", "public", "a", "b", "%61", "%2561", "%25", "%", "?", "%3F", "%23", "%00", "%0A", "%20", "%F6", "+", "0",
    ]), 0..9)) {
        let path = format!("/{}", parts.concat().replace('?', ""));
        if let Ok(matched) = results(&path, rule) {
            for (proxy, send) in PROXIES {
                for (server, read) in SERVERS {
                    let sent = send(&path);
                    let read = read(&sent);
                    prop_assert!(
                        matched.contains(&rule(read.as_bytes())),
                        "{} is {:?} for {} behind {}", path, read, server, proxy
                    );
                }
            }
        }
    }

    #[test]
    fn plain_paths_have_one_interpretation(
        path in "(/[a-zA-Z0-9_~:@!$&'()*+,=-]{1,8}){1,6}/?",
        parse_escape in any::<bool>(),
    ) {
        let spelling = if parse_escape { path.replace('a', "%61") } else { path.clone() };
        let read = |interpretation: &[u8]| interpretation.to_vec();
        prop_assert_eq!(common_result(&spelling, read), Ok(path.into_bytes()));
    }
}
