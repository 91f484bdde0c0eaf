//! Tests of `authmesh doctor` with a running node.

use std::path::Path;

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
        "[admin]\nlisten = \"{}\"\n[[issuers]]\nurl = \"http://127.0.0.1:1\"\naudience = \"x\"\n\
         [danger]\nallow_http = true\n",
        stub.url.trim_start_matches("http://")
    );
    std::fs::write(&file, text).unwrap();
    let output = authmesh(&["doctor", "--json", "--config", file.to_str().unwrap()])
        .env("AUTHMESH_ADMIN_TOKEN", CREDENTIAL)
        .run();
    output.assert_hidden(CREDENTIAL);
    let report = output.json();
    let word = |check: &Value, name: &str| check[name].as_str().unwrap().to_owned();
    let checks = report["checks"].as_array().unwrap().iter();
    checks
        .filter(|check| check["topic"] == "node")
        .map(|check| format!("{} {}", word(check, "level"), word(check, "what")))
        .collect()
}

fn first_check(config: &Path, topic: &str) -> Value {
    let output = authmesh(&["doctor", "--json", "--config", config.to_str().unwrap()]).run();
    let report = output.json();
    let mut checks = report["checks"].as_array().unwrap().iter();
    checks.find(|check| check["topic"] == topic).unwrap().clone()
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
        let output = authmesh(&["doctor", "--json", "--config", file.to_str().unwrap()]).run();
        let report = output.json();
        let mut checks = report["checks"].as_array().unwrap().iter();
        let check = checks
            .find(|check| check["what"].to_string().contains("sign_out"))
            .unwrap();
        assert_eq!(check["level"], level, "{check}");
        assert_eq!(check.to_string().contains("A proxy may hide"), level == "fail");
    }
}

#[test]
fn doctor_says_why_it_checks_no_running_node() {
    let stub = Stub::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("authmesh.toml");
    for (listen, reason) in [
        (
            stub.url.trim_start_matches("http://"),
            "generates one when it first starts",
        ),
        ("off", "admin.listen is \"off\""),
        ("0.0.0.0:8500", "neither admin.token_file nor"),
    ] {
        let text = format!(
            "admin.listen = {listen:?}\ndanger.allow_http = true\n[[issuers]]\nurl = {:?}\naudience = \"x\"\n",
            stub.url
        );
        std::fs::write(&file, text).unwrap();
        let finding = &first_check(&file, "node")["what"];
        assert!(finding.as_str().unwrap().contains(reason), "{finding}");
    }
}

#[test]
fn rejected_admin_credentials_are_a_warning() {
    let refused = json!({ "title": "admin-credential", "detail": "wrong" });
    let found = findings(401, &refused);
    assert!(found[0].starts_with("warn "), "{found:?}");
    assert!(found[0].contains("wrong"), "{found:?}");
}

#[test]
fn doctor_reports_the_problems_of_a_node_unchanged() {
    let problem = |severity| {
        json!({ "kind": "new_kind", "subject": "x", "severity": severity, "for_seconds": 90, "summary": "it fails",
                "cause": "refused", "remedy": "Fix it." })
    };
    let health = |problems: Value| {
        json!({ "status": "ok", "coherent": true, "ready": true, "problems": problems, "redis": "not_used",
                "issuers": [], "rechecks": [], "files": [],
                "upstreams": [{ "issuer": "http://127.0.0.1:1", "failures": 0, "open": false }] })
    };
    assert_eq!(findings(200, &health(json!([]))), ["ok the node reports no problems"]);
    assert_eq!(
        findings(200, &health(json!([problem("a new severity"), problem("warning")]))),
        ["fail", "warn"].map(|level| format!("{level} the node reports: x: it fails (new_kind, for 1 min): refused"))
    );
}

#[test]
fn doctor_fails_if_the_snapshot_keeps_the_node_from_starting() {
    let stub = Stub::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("authmesh.toml");
    for (snapshot, level) in [("marks", "ok"), ("missing/marks", "fail")] {
        let text = format!(
            "admin.listen = \"off\"\ndanger.allow_http = true\nrevocations.snapshot = {snapshot:?}\n\
             [[issuers]]\nurl = {:?}\naudience = \"x\"\n",
            stub.url
        );
        std::fs::write(&file, text).unwrap();
        assert_eq!(first_check(&file, "snapshot")["level"], level);
        assert_eq!(folder.path().read_dir().unwrap().count(), 1, "no file is left behind");
    }
}
