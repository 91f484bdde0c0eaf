//! Tests of `authmesh doctor` with a running node.

use serde_json::{Value, json};

use crate::cli::tests::stub::Stub;
use crate::cli::tests::{CREDENTIAL, authmesh};

/// The findings about a node with this health, as `level text`.
fn findings(status: u16, health: &Value) -> Vec<String> {
    let stub = Stub::start(&[("/v1/health", status, health.to_string())]);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("authmesh.toml");
    // The issuer is unreachable, which is reported under another topic.
    let text = format!(
        "[admin]\nlisten = \"{}\"\n[[issuers]]\nurl = \"http://127.0.0.1:1\"\naudience = \"x\"\nkeys.max_trust_age = \"8h\"\n\
         [danger]\nallow_http = true\n",
        stub.url.trim_start_matches("http://")
    );
    std::fs::write(&file, text).unwrap();
    let ran = authmesh(&["doctor", "--json", "--config", file.to_str().unwrap()])
        .env("AUTHMESH_ADMIN_TOKEN", CREDENTIAL)
        .run();
    ran.hides(CREDENTIAL);
    let report = ran.json();
    let word = |check: &Value, name: &str| check[name].as_str().unwrap().to_owned();
    let checks = report["checks"].as_array().unwrap().iter();
    checks
        .filter(|check| check["topic"] == "node")
        .map(|check| format!("{} {}", word(check, "level"), word(check, "what")))
        .collect()
}

fn health(trusted: bool, seconds: u64, open: bool) -> Value {
    json!({
        "status": "ok", "coherent": true, "blind_for_seconds": null,
        "issuers": [{ "issuer": "http://127.0.0.1:1", "trusted": trusted, "trusted_seconds": seconds, "failures": 6,
                      "circuit_open": open, "trouble": "HTTP 500" }],
        "upstreams": [{ "issuer": "https://b", "failures": 7, "open": open, "trouble": "HTTP 501" }],
    })
}

#[test]
fn doctor_fails_if_a_proxy_hides_a_sign_out_request() {
    // The stub responds to other paths with an empty 404.
    let stub = Stub::start(&[("/sessions", 404, r#"{"error":"Session not found"}"#.to_owned())]);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("authmesh.toml");
    for (subject, session, level) in [
        ("sessions", "sessions", "ok"),
        ("sessions", "hidden", "fail"),
        ("hidden", "sessions", "fail"),
    ] {
        let text = format!(
            "admin.listen = \"off\"\ndanger.allow_http = true\n[[issuers]]\nurl = \"{0}\"\naudience = \"x\"\n\
             sign_out.subject = [\"DELETE {0}/{subject}\"]\nsign_out.session = [\"DELETE {0}/{session}\"]\n",
            stub.url
        );
        std::fs::write(&file, text).unwrap();
        let ran = authmesh(&["doctor", "--json", "--config", file.to_str().unwrap()]).run();
        let report = ran.json();
        let mut checks = report["checks"].as_array().unwrap().iter();
        let check = checks
            .find(|check| check["what"].to_string().contains("sign_out"))
            .unwrap();
        assert_eq!(check["level"], level, "{check}");
        assert_eq!(check.to_string().contains("A proxy may hide"), level == "fail");
    }
}

#[test]
fn doctor_warns_before_trusted_keys_expire() {
    for (health, expected) in [
        (
            health(true, 7_200, false),
            [
                "warn issuer http://127.0.0.1:1: the node's last JWKS fetch failed (HTTP 500)",
                "ok issuer https://b: token checks work",
            ],
        ),
        (
            health(true, 7_199, false),
            [
                "warn issuer http://127.0.0.1:1: the node stops trusting the cached JWKS in 1 h (HTTP 500)",
                "ok ",
            ],
        ),
        (
            health(true, 20_000, true),
            [
                "warn issuer http://127.0.0.1:1: 6 JWKS fetches in a row failed",
                "warn issuer https://b: 7 token checks in a row failed, so the circuit breaker is open: HTTP 501",
            ],
        ),
        (
            health(false, 0, false),
            [
                "fail issuer http://127.0.0.1:1: the node has no trusted keys (HTTP 500)",
                "ok ",
            ],
        ),
    ] {
        let found = findings(200, &health);
        assert_eq!(found.len(), 2, "{found:#?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.starts_with(expected), "{found}\n{expected}");
        }
    }
}

#[test]
fn refused_admin_credentials_are_a_warning() {
    let refused = json!({ "title": "admin-credential", "detail": "wrong" });
    let found = findings(401, &refused);
    assert!(found[0].starts_with("warn ") && found[0].contains("wrong"), "{found:?}");
}

#[test]
fn doctor_fails_for_a_node_that_cannot_commit_or_stays_blind() {
    for (health, expected) in [
        (
            json!({ "status": "degraded", "coherent": true, "redis": "connected", "trouble": "NOPERM" }),
            "fail the node reports: NOPERM",
        ),
        (
            json!({ "status": "blind", "coherent": false, "blind_for_seconds": 15 }),
            "fail the node has been blind for 15 s",
        ),
        (
            json!({ "status": "blind", "coherent": false, "blind_for_seconds": 14 }),
            "warn the node is blind",
        ),
    ] {
        let found = findings(200, &health);
        assert!(found[0].starts_with(expected), "{found:?}");
    }
}

/// `doctor` reads files and connects to servers itself, so it may succeed where the node fails.
#[test]
fn doctor_says_what_the_node_sees() {
    let file =
        |trouble: Option<&str>| json!({ "setting": "admin.operators_file", "file": "/run/ops", "trouble": trouble });
    let health = |redis: &str, files: Value| json!({ "status": "ok", "coherent": true, "redis": redis, "trouble": (redis == "unavailable").then_some("refused"), "issuers": [], "upstreams": [], "files": files });
    let unknown = "warn issuer http://127.0.0.1:1: not configured on the running node";
    assert_eq!(
        findings(200, &health("unavailable", json!([file(None), file(None)]))),
        [
            "fail the node cannot reach Redis: refused",
            "ok the node has loaded the current version of 2 files",
            unknown,
        ]
    );
    let wrong = file(Some("admin.operators_file entry 2 has no role"));
    assert_eq!(
        findings(200, &health("not_used", json!([wrong]))),
        [
            "fail admin.operators_file entry 2 has no role (/run/ops). The node keeps using the file's previous content",
            unknown,
        ]
    );
}
