//! `authmesh tokens`.

use std::fs;

use serde_json::json;

use crate::cli::common::io::Exit;
use crate::cli::tests::authmesh;
use crate::cli::tests::stub::Stub;

const RESTORED: &str = "/v1/tokens/restored";
const ID: &str = "0197c5e1-2a00-8f3c-9d1e-52b0a4c6e7f8";

#[test]
fn a_rotation_names_nodes_that_have_not_confirmed_it() {
    let rotated = |nodes: &[&str], seconds: u64| {
        json!({ "replaced": "old", "signs_at": 1, "may_still_sign": nodes, "for_seconds": seconds }).to_string()
    };
    let stub = Stub::start(&[("/v1/tokens/rotate", 200, rotated(&["node-c"], 120))]);
    let command = ["tokens", "rotate", "--compromised", "old"];
    let output = stub.run(&command);
    output
        .assert_output(Exit::Success, "replaced: old\n")
        .assert_stderr_has("up to 2 min: node-c");

    let stub = Stub::start(&[("/v1/tokens/rotate", 200, rotated(&[], 0))]);
    assert_eq!(stub.run(&command).stderr, "");
}

#[test]
fn restored_table_is_secured_with_the_audit_trail() {
    let done = json!({ "links": 2, "next": null, "api_keys": 1 }).to_string();
    let stub = Stub::start(&[(RESTORED, 200, done.clone())]);
    let output = stub.run(&["tokens", "restored"]);
    output.assert_output(
        Exit::Success,
        "replaced the signing keys, and revoked all sessions and 2 links and codes\n",
    );
    output.assert_stderr_has("Pass the audit trail");
    assert_eq!(stub.only().body, json!({ "after": null }));

    let folder = tempfile::tempdir().unwrap();
    let trail = folder.path().join("audit.jsonl");
    let file = trail.to_str().unwrap();
    let ended = json!({ "action": "DELETE /v1/tokens/{id}", "about": ID });
    let other = json!({ "action": "POST /v1/tokens", "about": ID });
    fs::write(&trail, format!("{other}\n{ended}\nnot JSON\n")).unwrap();
    let stub = Stub::start(&[(RESTORED, 200, done)]);
    let output = stub.run(&["tokens", "restored", "--audit", file]);
    assert!(
        output
            .stdout
            .ends_with("revoked 1 API key that the backup had made valid again\n"),
        "{output:?}"
    );
    assert_eq!(stub.seen()[1].body, json!({ "trail": [ended] }));

    let reserved_name = json!({ "$serde_json::private::RawValue": "{}" });
    fs::write(&trail, format!("some text\n{reserved_name}\n")).unwrap();
    let stub = Stub::start(&[]);
    stub.run(&["tokens", "restored", "--audit", file])
        .assert_error("not an audit trail");
    assert!(stub.seen().is_empty(), "nothing has changed");
}

#[test]
fn an_import_names_the_line_that_is_not_utf_8() {
    let stub = Stub::start(&[]);
    let lines = b"{\"sha256\": \"aa\", \"owner\": \"ann\"}\n{\"sha256\": \"bb\", \"owner\": \"Zo\xeb\"}\n".to_vec();
    let output = authmesh(&["tokens", "import"]).stdin(lines).at(&stub.url).run();
    output.assert_error("line 2 is not text in UTF-8 or UTF-16: save the file as UTF-8; nothing was imported");
    assert!(stub.seen().is_empty());
}

#[test]
fn an_import_rejects_a_file_by_its_size() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(257 << 20).unwrap();
    let output = Stub::start(&[]).run(&["tokens", "import", file.path().to_str().unwrap()]);
    output.assert_error("has more than 256 MiB. Split it");
}

#[test]
fn an_import_counts_new_and_existing_keys() {
    let lines = "{\"sha256\": \"aa\", \"owner\": \"ann\"}\n".repeat(3);
    for (imported, summary) in [
        (3, "imported 3 keys, 0 already present\n"),
        (1, "imported 1 key, 2 already present\n"),
    ] {
        let stub = Stub::start(&[("/v1/tokens/import", 200, json!({ "imported": imported }).to_string())]);
        let output = authmesh(&["tokens", "import"])
            .stdin(lines.as_str())
            .at(&stub.url)
            .run();
        output.assert_output(Exit::Success, summary);
    }
}

#[test]
fn an_import_names_each_rejected_key_and_sends_the_later_batches() {
    let rejected = json!([{ "at": 0, "reason": "`owner` is missing" }, { "at": 1, "reason": "it is odd" }]);
    let problem = json!({ "title": "Bad value", "at": 0, "imported": 1, "rejected": rejected });
    let stub = Stub::start(&[("/v1/tokens/import", 400, problem.to_string())]);
    let oversized = json!({ "label": "x".repeat(2 << 20) });
    let lines = format!("{{}}\nnull\n{{}}\n{oversized}\n{{}}\n{{}}\n{{}}\n{{}}\n");
    let output = authmesh(&["tokens", "import"]).stdin(lines).at(&stub.url).run();
    output.assert_output(Exit::CheckFailed, "imported 2 keys, 1 already present, 5 rejected\n");
    for line in [1, 2, 4, 5] {
        output.assert_stderr_has(&format!("line {line} was rejected: "));
    }
    output.assert_stderr_has("line 6 was rejected: it is odd");
}
