//! Tests nodes that cannot write their log or audit log: the collector is down, or the disk is full or hangs.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::Method;
use authmesh_test_support::mock_provider::MockProvider;
use serde_json::{Value, json};
use tempfile::TempDir;

const SIGN_OUTS_TO_FILL_PIPE: usize = 300;

/// A pipe that is open, and that no one reads before [`Pipe::lines`].
struct Pipe {
    path: PathBuf,
    reader: File,
    _folder: TempDir,
}

impl Pipe {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pipe");
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
        // Also for writing, so that opening it does not wait.
        let reader = File::options().read(true).write(true).open(&path).unwrap();
        Self {
            path,
            reader,
            _folder: folder,
        }
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        let lines = BufReader::new(self.reader.try_clone().unwrap()).lines();
        lines.map(Result::unwrap)
    }
}

/// The number of lines of this kind that a node has dropped.
async fn dropped(node: &Authmesh, kind: &str) -> u64 {
    let label = format!("kind=\"{kind}\"");
    node.metric(&["authmesh_lines_dropped_total{", &label]).await.unwrap()
}

async fn sign_out(node: &Authmesh, user: &str) {
    let order = json!({ "subject": user, "why": "signed out ".repeat(20), "wait_for_next_second": false });
    let answer = node.admin(Method::POST, "/v1/revocations", Some(&order)).await;
    answer.expect(200, user);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_log_blocks_no_request() {
    let idp = MockProvider::start().await;
    let pipe = Pipe::new();
    let mut node = Authmesh::builder(&idp.issuer())
        .shell(&format!("exec \"$@\" 2> {}", pipe.path.display()))
        .start()
        .await;
    let token = idp.token("alice");
    // At level trace, each request has a line, and a pipe has room for some 500.
    for _ in 0..1000 {
        node.verify(&token).await.expect(200, "a valid token");
    }
    node.get("/livez").await.expect(200, "the node lives");

    let mut lines = pipe.lines();
    let hits = lines
        .by_ref()
        .filter(|line| line.contains("accepted from the L1 cache"));
    assert_eq!(hits.take(999).count(), 999);
    assert_eq!(dropped(&node, "log").await, 0);

    // Nothing of the end is missing.
    node.process().signal("TERM");
    assert!(lines.any(|line| line.contains("shutting down: waiting for in-flight requests")));
    assert!(node.process().ended(Duration::from_secs(20)).await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_keep_serving_without_standard_error() {
    let idp = MockProvider::start().await;
    let pipe = Pipe::new();
    for (what, log) in [
        ("a closed pipe", ">(exec true)"),
        ("a full disk", "/dev/full"),
        ("no one reads to the end", pipe.path.to_str().unwrap()),
    ] {
        let mut node = Authmesh::builder(&idp.issuer())
            .shell(&format!("exec \"$@\" 2> {log}"))
            .start()
            .await;
        for user in 0..SIGN_OUTS_TO_FILL_PIPE {
            sign_out(&node, &format!("user-{user}")).await;
        }
        node.verify(&idp.token("alice")).await.expect(200, what);
        let is_read = what.starts_with("no one");
        assert_eq!(dropped(&node, "audit").await > 0, !is_read, "{what}");
        node.process().signal("TERM");
        assert!(node.process().ended(Duration::from_secs(30)).await.success(), "{what}");
    }
}

fn users(lines: impl Iterator<Item = String>) -> Vec<String> {
    let revoked = lines.filter_map(|line| {
        let line: Value = serde_json::from_str(&line).unwrap();
        line["whom"].as_str().map(str::to_owned)
    });
    revoked.take(SIGN_OUTS_TO_FILL_PIPE).collect()
}

async fn node_with_audit_log(idp: &MockProvider, path: &Path) -> Authmesh {
    Authmesh::builder(&idp.issuer())
        .sections(&format!("\n[audit]\nfile = \"{}\"\n", path.display()))
        .start()
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_audit_log_blocks_no_request_and_loses_no_line() {
    let idp = MockProvider::start().await;
    let pipe = Pipe::new();
    let node = node_with_audit_log(&idp, &pipe.path).await;
    let expected: Vec<String> = (0..SIGN_OUTS_TO_FILL_PIPE).map(|user| format!("user-{user}")).collect();
    for user in &expected {
        sign_out(&node, user).await;
    }
    node.get("/livez").await.expect(200, "the node lives");
    assert_eq!(users(pipe.lines()), expected);
    assert_eq!(dropped(&node, "audit").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_start_before_the_reader_of_their_audit_file() {
    let idp = MockProvider::start().await;
    let pipe = Pipe::new();
    let Pipe { path, reader, _folder } = pipe;
    drop(reader);
    let node = node_with_audit_log(&idp, &path).await;
    for user in 0..SIGN_OUTS_TO_FILL_PIPE {
        sign_out(&node, &format!("user-{user}")).await;
    }
    let lines = BufReader::new(File::open(&path).unwrap()).lines();
    let read = users(lines.map(Result::unwrap));
    assert_eq!((read.len(), &*read[0]), (SIGN_OUTS_TO_FILL_PIPE, "user-0"));
}
