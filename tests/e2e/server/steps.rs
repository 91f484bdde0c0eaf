//! Steps and checks that many tests share.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{RequestBuilder, send};
use authmesh_test_support::process::{command, try_run};
use authmesh_test_support::{eventually, tools};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

/// A sensitive route. All other paths are ordinary.
pub(super) const REFUND: &str = "\n[[routes]]\npath = \"/refund\"\nsensitive = true\n";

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

/// Runs a command in a folder, without any variables of authmesh. Asserts its exit code, and returns all its output.
#[track_caller]
pub(super) fn run_cli(folder: &Path, expected: i32, arguments: &str) -> String {
    let mut run = command(tools::authmesh_binary());
    run.args(arguments.split_whitespace()).current_dir(folder);
    // `health` waits only 2 s, which a busy machine can exceed. Like a probe, it gets three attempts.
    let (code, text) = (0..3)
        .map(|_| try_run(&mut run, ""))
        .find(|(_, text)| !text.contains("/readyz: operation timed out"))
        .expect("the node responds to `health`");
    assert_eq!(code, expected, "authmesh {arguments}: {text}");
    text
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

/// Runs a command without a node. Returns its exit code and output.
pub(super) fn authmesh(arguments: &[&str]) -> (i32, String) {
    try_run(command(tools::authmesh_binary()).args(arguments), "")
}

/// Waits until the node returns `status` for `path`. It must not return `never` before.
pub(super) async fn until(node: &Authmesh, path: &str, token: &str, status: u16, never: u16) {
    eventually(&format!("{status} on {path}"), async || {
        let answer = node.verify_path(path, token).await;
        assert_ne!(answer.status, never, "{answer:?}");
        answer.status == status
    })
    .await;
}

/// Waits until the nodes are coherent, so that they serve a sensitive route.
pub(super) async fn coherent(nodes: &[&Authmesh], token: &str) {
    for node in nodes {
        until(node, "/refund", token, 200, 401).await;
    }
}

pub(super) async fn revoke(node: &Authmesh, subject: &str) {
    let receipt = revoke_subject(node, subject).await;
    assert_eq!(receipt["state"], "committed", "{receipt}");
}

/// Waits until a node is blind, and checks its behavior: it serves ordinary routes, refuses sensitive ones, and never
/// accepts tokens that it knows to be revoked.
pub(super) async fn is_blind(node: &Authmesh, good: &str, revoked: &str) {
    eventually("the node is blind", async || {
        node.verify(revoked).await.expect(401, "revoked tokens");
        let sensitive = node.verify_path("/refund", good).await;
        assert!([200, 503].contains(&sensitive.status), "{sensitive:?}");
        sensitive.status == 503
    })
    .await;
    let sensitive = node.verify_path("/refund", good).await;
    assert!(!sensitive.header("retry-after").is_empty(), "{sensitive:?}");
    let ordinary = node.verify(good).await;
    ordinary.expect(200, "an ordinary route of a blind node");
    assert_eq!(ordinary.header("x-authmesh-outcome"), "blind", "{ordinary:?}");
    expect_exit(node, 1, &["status"]);
}

/// Checks that a node that has never been coherent refuses all requests.
pub(super) async fn is_not_ready(node: &Authmesh, good: &str, revoked: &str) {
    assert_eq!(node.get("/readyz").await.status, 503);
    for token in [good, revoked] {
        for path in ["/", "/refund"] {
            node.verify_path(path, token)
                .await
                .expect(503, "the node has no revocations yet");
        }
    }
}

pub(super) async fn recovered(nodes: &[&Authmesh], good: &str, revoked: &[&str]) {
    for node in nodes {
        until(node, "/refund", good, 200, 401).await;
        // A starting node serves requests before it reports that it is ready.
        if node.may_be_starting() {
            eventually("the node is ready", async || node.get("/readyz").await.status == 200).await;
        }
        node.get("/readyz").await.expect(200, "a running node stays ready");

        for token in revoked {
            until(node, "/", token, 401, 503).await;
            node.verify_path("/refund", token)
                .await
                .expect(401, "revocations must not be lost");
        }
    }
}

/// A client that repeats a request without a pause, and expects 200 each time.
pub(super) struct Load {
    responses: Arc<AtomicUsize>,
    is_stopped: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Load {
    pub(super) fn start(request: RequestBuilder) -> Self {
        let responses = Arc::new(AtomicUsize::new(0));
        let is_stopped = Arc::new(AtomicBool::new(false));
        Self {
            responses: Arc::clone(&responses),
            is_stopped: Arc::clone(&is_stopped),
            task: tokio::spawn(async move {
                while !is_stopped.load(Ordering::Relaxed) {
                    let copy = request.try_clone().unwrap();
                    send(copy).await.expect(200, "a request under load");
                    responses.fetch_add(1, Ordering::Relaxed);
                }
            }),
        }
    }

    /// Waits for ten more responses.
    pub(super) async fn advance(&self) {
        let target = self.responses.load(Ordering::Relaxed) + 10;
        eventually("the client gets responses", async || {
            assert!(!self.task.is_finished(), "a request has failed");
            self.responses.load(Ordering::Relaxed) >= target
        })
        .await;
    }

    /// Stops after ten more responses, and asserts that no request has failed.
    pub(super) async fn finish(self) {
        self.advance().await;
        self.is_stopped.store(true, Ordering::Relaxed);
        self.task.await.unwrap();
    }
}
