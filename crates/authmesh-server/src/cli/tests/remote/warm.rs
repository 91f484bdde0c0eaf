//! `authmesh warm` and `authmesh presets`.

use authmesh_oidc::presets;
use serde_json::{Value, json};

use crate::cli::common::io::Exit;
use crate::cli::tests::authmesh;
use crate::cli::tests::stub::Stub;

const KEYS: &str = "/v1/keys/refresh";
const TOKENS: &str = "/v1/warm";

fn keys(refreshed: bool) -> String {
    json!({ "issuers": [
        { "issuer": "https://a", "refreshed": true },
        { "issuer": "https://b\u{1b}", "refreshed": refreshed, "problem": if refreshed { Value::Null } else { "HTTP 500".into() } },
    ] })
    .to_string()
}

fn warmed() -> String {
    json!({ "accepted": 1, "refused": { "expired": 1 }, "unanswered": {} }).to_string()
}

#[test]
fn jwks_are_fetched_and_failures_listed() {
    let stub = Stub::start(&[(KEYS, 200, keys(true))]);
    let output = stub.run(&["warm"]);
    output.assert_output(Exit::Success, "keys     2 of 2 JWKS fetched\n");
    assert_eq!((stub.only().method.as_str(), stub.only().body), ("POST", json!({})));

    let stub = Stub::start(&[(KEYS, 200, keys(false))]);
    let output = stub.run(&["warm"]);
    output.assert_output(
        Exit::CheckFailed,
        "keys     1 of 2 JWKS fetched\n  failed   https://b?: HTTP 500\n",
    );
}

#[test]
fn tokens_come_from_standard_input_in_batches() {
    let stub = Stub::start(&[(TOKENS, 200, warmed())]);
    let tokens: String = (0..501).map(|at| format!("  token-{at} \r\n\n")).collect();
    let output = authmesh(&["warm", "--no-keys", "--tokens", "-"])
        .at(&stub.url)
        .stdin(tokens)
        .run();
    output.assert_output(
        Exit::Success,
        "tokens   2 of 501 tokens accepted\n  rejected 2 expired\n",
    );
    output.assert_stderr_has("500 of 501 tokens");
    let sizes: Vec<usize> = stub
        .seen()
        .iter()
        .map(|seen| seen.body["tokens"].as_array().unwrap().len())
        .collect();
    assert_eq!(sizes, [500, 1]);
    assert_eq!(stub.seen()[0].body["tokens"][0], "token-0");
    output.assert_hidden("token-");
}

#[test]
fn unchecked_tokens_give_exit_code_1() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tokens");
    // 2 MB need more than one request.
    std::fs::write(&file, format!("{}\n{}\n", "a".repeat(1_000_000), "b".repeat(1_000_000))).unwrap();
    let lacking = json!({ "accepted": 0, "refused": {}, "unanswered": { "could-not-ask": 1 } }).to_string();
    let stub = Stub::start(&[(KEYS, 200, keys(true)), (TOKENS, 200, lacking)]);
    let output = stub.run(&["warm", "--tokens", file.to_str().unwrap()]);
    output
        .assert_exit(Exit::CheckFailed)
        .assert_stdout_has("failed   2 could-not-ask");
    assert_eq!(stub.seen().len(), 3);
}

#[test]
fn invalid_lists_are_rejected_before_sending() {
    let stub = Stub::start(&[]);
    let warm = |stdin: &str| authmesh(&["warm", "--tokens", "-"]).at(&stub.url).stdin(stdin).run();
    let output = warm("good\nse cret\n");
    output
        .assert_error("--tokens: line 2 is not a token")
        .assert_hidden("cret");
    let given = stub.run(&["warm", "--tokens", "eyJhbGciOi.secret.x"]);
    given
        .assert_error("Tokens are not accepted as arguments")
        .assert_hidden("secret");
    stub.run(&["warm", "--no-keys"]).assert_error("--tokens");
    assert!(stub.seen().is_empty());
}

#[test]
fn tokens_quoted_by_the_node_are_hidden() {
    let quoted = json!({ "title": "Bad", "detail": "what is s3cr3t-token?" }).to_string();
    let stub = Stub::start(&[(TOKENS, 400, quoted)]);
    let output = authmesh(&["warm", "--no-keys", "--tokens", "-"])
        .at(&stub.url)
        .stdin("s3cr3t-token\n")
        .run();
    output.assert_error("responded: what is").assert_hidden("s3cr3t-token");
}

#[test]
fn presets_are_listed_with_parameters_and_docs() {
    let all = authmesh(&["presets"]).run();
    assert_eq!(all.exit, Exit::Success);
    for name in presets::names() {
        let preset = presets::Preset::named(name).unwrap();
        let one = authmesh(&["presets", name]).run();
        assert_eq!(one.exit, Exit::Success);
        assert!(all.stdout.contains(&one.stdout), "{name}");
        assert!(one.stdout.contains(&format!("  name = \"{name}\"\n")));
        for parameter in preset.parameters() {
            // Optional parameters are only described.
            let line = format!("  {} = \"{}\"\n", parameter.name, parameter.example);
            assert_eq!(one.stdout.contains(&line), parameter.default.is_none(), "{name}");
            assert!(one.stdout.contains(parameter.about), "{name}");
        }
        assert!(preset.docs().len() > 0 || name == "oidc", "{name}");
        assert!(preset.docs().all(|page| one.stdout.contains(page)), "{name}");
    }
    let json = authmesh(&["presets", "--json"]).run().json();
    assert_eq!(json["presets"].as_array().unwrap().len(), presets::names().len());

    let none = authmesh(&["presets", "auth1"]).run();
    assert_eq!(none.exit, Exit::CheckFailed, "{none:?}");
    assert!(none.stderr.contains("Available: oidc, auth0, "), "{none:?}");
    assert!(!none.stderr.contains("auth1"), "{none:?}");
}
