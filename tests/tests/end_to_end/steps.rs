//! Steps and checks that many tests share.

use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use authmesh_tests::authmesh::Authmesh;
use authmesh_tests::eventually;
use serde_json::{Value, json};

#[track_caller]
pub(super) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
}

/// Runs a command against a node, asserts its exit code, and returns its standard output.
#[track_caller]
pub(super) fn expect_exit(node: &Authmesh, expected: i32, arguments: &[&str]) -> String {
    let (code, output, errors) = node.command(arguments);
    assert_eq!(code, expected, "{output}{errors}");
    output
}

/// Runs a program to its end, with this text on its standard input.
pub(super) fn output_with_input(run: &mut Command, input: &str) -> Output {
    run.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = run.spawn().unwrap();
    // After a usage error, a command does not read its input.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    child.wait_with_output().unwrap()
}

/// Verifies a token, and asserts that it is accepted with this `X-Authmesh-Outcome`.
pub(super) async fn expect_outcome(node: &Authmesh, token: &str, outcome: &str) {
    let answer = node.verify(token).await;
    assert_eq!(answer.expect(200, outcome).header("x-authmesh-outcome"), outcome);
}

/// Waits until the node responds to a token with this status.
pub(super) async fn wait_for_status(node: &Authmesh, token: &str, status: u16, what: &str) {
    eventually(what, async || node.verify(token).await.status == status).await;
}

/// Revokes a subject, and returns the receipt in whatever state.
pub(super) async fn revoke_subject(node: &Authmesh, subject: &str) -> Value {
    node.revoke(&json!({ "subject": subject, "why": "end to end" })).await
}

/// Waits for the first log line that contains `text`.
pub(super) async fn log_line(node: &mut Authmesh, text: &str) -> String {
    let mut line = None;
    eventually(text, async || {
        let log = node.process().log();
        line = log.lines().find(|line| line.contains(text)).map(str::to_owned);
        line.is_some()
    })
    .await;
    line.unwrap()
}
