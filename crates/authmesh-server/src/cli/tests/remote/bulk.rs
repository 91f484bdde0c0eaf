//! `authmesh revoke --from`, mostly against a real node in memory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};

use authmesh_core::memory::{Cluster, FixedKeys};
use authmesh_core::{AuthMesh, KeyRing, RevocationQuery, Rules};
use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse as _;
use http::{Method, StatusCode, Uri};
use serde_json::{Value, json};

use crate::cli::common::io::Exit;
use crate::cli::tests::forge::{ISSUER, claims, file, key_set, token};
use crate::cli::tests::stub::TestServer;
use crate::cli::tests::{CREDENTIAL, Cmd, authmesh};
use crate::serve::admin_api;

const BULK: &str = "/v1/revocations/bulk";

/// A node commits as much of a batch as it can in a few seconds. A [`TestNode`] gets only this many entries of each
/// request, so that the speed of the machine does not decide where the next request begins.
const ENTRIES_PER_REQUEST: usize = 10;

/// A request number (from 1), and the status and body that replace the node's response to that request.
type CannedResponse = (usize, u16, &'static str);

pub(super) struct TestNode {
    mesh: AuthMesh,
    /// Number of bulk requests.
    requests: Arc<Mutex<usize>>,
    server: TestServer,
}

impl TestNode {
    pub(super) fn start(cap: usize, failures: impl IntoIterator<Item = CannedResponse>) -> Self {
        let (send, started) = mpsc::channel();
        let requests = Arc::new(Mutex::new(0));
        let number = Arc::clone(&requests);
        let failures = failures.into_iter().map(|(at, status, body)| (at, (status, body)));
        let failures: BTreeMap<usize, (u16, &str)> = failures.collect();
        let fail = move |request: Request, next: Next| {
            let is_bulk = request.uri().path() == BULK && request.method() == Method::POST;
            let failure = is_bulk.then(|| {
                let mut number = number.lock().unwrap();
                *number += 1;
                failures.get(&*number).copied()
            });
            async move {
                match failure.flatten() {
                    Some((status, body)) => {
                        let status = StatusCode::from_u16(status).unwrap();
                        (status, [("Retry-After", "3")], body).into_response()
                    }
                    None if is_bulk => next.run(truncate_batch(request).await).await,
                    None => next.run(request).await,
                }
            }
        };
        let server = TestServer::start(async move {
            let mesh = AuthMesh::builder()
                .join(Arc::new(Cluster::new()))
                .key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap())
                .issuer(
                    ISSUER,
                    Arc::new(FixedKeys::new(key_set(&[]).to_string())),
                    Rules::for_audiences(["orders-api"]),
                )
                .max_revocations(cap)
                .start()
                .await
                .unwrap();
            send.send(mesh.clone()).unwrap();
            admin_api(mesh, CREDENTIAL).layer(from_fn(fail))
        });
        Self {
            mesh: started.recv().unwrap(),
            requests,
            server,
        }
    }

    pub(super) fn revoke(&self, args: &[&str]) -> Cmd {
        authmesh(&[&["revoke", "--from"], args].concat()).at(&self.server.url)
    }

    pub(super) fn is_revoked(&self, subject: &str) -> bool {
        self.mesh.is_session_revoked(ISSUER, subject, "s1", 0)
    }

    fn revocations(&self) -> usize {
        self.mesh.stats().revocations()
    }

    fn requests(&self) -> usize {
        *self.requests.lock().unwrap()
    }
}

async fn truncate_batch(request: Request) -> Request {
    let (mut head, body) = request.into_parts();
    let body = axum::body::to_bytes(body, 1 << 21).await.unwrap();
    let mut entries: Vec<Value> = serde_json::from_slice(&body).unwrap();

    entries.truncate(ENTRIES_PER_REQUEST);
    head.headers.remove(http::header::CONTENT_LENGTH);
    Request::from_parts(head, Value::from(entries).to_string().into())
}

fn users(count: usize) -> String {
    (0..count).map(|n| format!("user-{n}\n")).collect()
}

/// The output for 25 users that begin in this line.
fn summary(line: usize) -> String {
    format!(
        "revoked: 25 of 25 subjects\n  in effect on all nodes: 25\n  warning  25 subjects, first in line \
         {line}: ID not checked: no tokens seen yet\n  provider 25 subjects, first in line {line}: not \
         configured: refresh tokens still work\n"
    )
}

#[test]
fn list_is_revoked_after_one_prompt() {
    let node = TestNode::start(10_000, []);
    let (_folder, list) = file("leavers.txt", format!("# left in May\n\n{}user-7\n", users(25)));
    let revoke = node.revoke(&[&list, "--why", "left", "--by", "jo"]);

    let output = revoke.run();
    output
        .assert_error("every token of 25 subjects (user-0 to user-24)")
        .assert_error("add --yes");
    for reply in ["no\n", "25\n", ""] {
        let output = node.revoke(&[&list]).terminal_input(reply).run();
        output
            .assert_output(Exit::CheckFailed, "")
            .assert_stderr_has("nothing was revoked");
    }
    assert_eq!((node.requests(), node.revocations()), (0, 0));

    let output = revoke.terminal_input("yes\n").run();
    output.assert_output(Exit::Success, &summary(3));
    assert_eq!(node.revocations(), 25);
    let revocation = node.mesh.revocations(RevocationQuery::default()).revocations()[0].clone();
    assert_eq!(
        (revocation.kind, &*revocation.why, &*revocation.by),
        ("subject", "left", "jo")
    );
    assert!(!Path::new(&format!("{list}.progress")).exists(), "the list is complete");
}

#[test]
fn values_of_a_table_are_revoked_as_the_given_kind_of_id() {
    let node = TestNode::start(10, []);
    let table = "sep=;\r\nname;\"Session ID\"\r\n\"Doe; Jane\";s1\r\nJohn;s2\r\n;;\r\n";
    let output = node
        .revoke(&["-", "--as", "session", "--column", "session id", "--yes", "--json"])
        .stdin(table)
        .run();
    let report = output.json();
    let expected = json!({
        "kind": "session", "total": 2, "committed": 2, "everywhere": 2, "missing": [], "failed": [], "stopped": null,
        "doubtful": 0, "first_doubt": null, "provider": null, "warnings": [],
        "effects": [{
            "name": "warning", "status": "info", "count": 2,
            "first": { "line": 3, "reason": "ID not checked: no tokens seen yet" },
        }, {
            "name": "provider", "status": "warning", "count": 2,
            "first": { "line": 3, "reason": "not configured: refresh tokens still work" },
        }],
    });
    assert_eq!((output.exit, report), (Exit::Success, expected), "{output:?}");
    assert_eq!(
        node.mesh.revocations(RevocationQuery::default()).revocations()[0].kind,
        "session"
    );

    let clients = node.revoke(&["-", "--as", "client", "--yes"]).stdin("app\n").run();
    clients
        .assert_exit(Exit::Success)
        .assert_stdout_has("revoked: 1 of 1 client\n  in effect on all nodes: 1\n");
}

#[test]
fn an_interrupted_list_continues_where_it_stopped() {
    // The credential was changed after the first request.
    let node = TestNode::start(10_000, [(2, 401, "")]);
    let (_folder, list) = file("leavers.txt", users(25));
    let progress = format!("{list}.progress");
    let revoke = || node.revoke(&[&list, "--yes"]).run();

    let output = revoke();
    assert_eq!((output.exit, node.revocations()), (Exit::Error, 10), "{output:?}");
    assert!(output.stdout.starts_with("revoked: 10 of 25 subjects\n"), "{output:?}");
    output.assert_stderr_has("run the same command again");
    let saved = std::fs::read_to_string(&progress).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&saved).unwrap()["finished"], 10);
    assert!(!saved.contains("user"), "{saved}");

    std::fs::write(&list, users(26)).unwrap();
    revoke().assert_error("the list has changed since 10 of its values were revoked");
    std::fs::write(&list, users(25)).unwrap();
    let declined = node.revoke(&[&list]).terminal_input("no\n").run();
    assert!(
        declined.stderr.contains("10 of them are already revoked"),
        "{declined:?}"
    );

    let output = revoke();
    output.assert_output(Exit::Success, &summary(1));
    assert_eq!(node.mesh.stats().counts.statements_made, 25, "each of them once");
    assert!(!Path::new(&progress).exists());
}

#[test]
fn a_list_with_rejected_entries_continues_after_a_comment_was_added() {
    let rejection = r#"{"type":"https://authmesh.dev/problems/bad-value","title":"Bad Request","detail":"odd","at":1}"#;
    let node = TestNode::start(10_000, [(2, 400, rejection), (3, 401, "")]);
    let (_folder, list) = file("leavers.txt", users(13));
    assert_eq!(node.revoke(&[&list, "--yes"]).run().exit, Exit::Error);
    std::fs::write(&list, format!("# left in May\n{}", users(13))).unwrap();
    let output = node.revoke(&[&list, "--yes"]).run();
    output
        .assert_exit(Exit::CheckFailed)
        .assert_stdout_has("failed   line 13: ");
    assert_eq!(
        ["user-10", "user-11", "user-12"].map(|user| node.is_revoked(user)),
        [true, false, true]
    );
}

#[test]
fn a_list_whose_last_entry_was_rejected_is_not_revoked_again() {
    let (_folder, list) = file("leavers.txt", "ann\nodd\n");
    let node = TestNode::start(10, [(1, 401, "")]);
    assert_eq!(node.revoke(&[&list, "--yes", "--exact"]).run().exit, Exit::Error);
    let output = authmesh(&["revoke", "--subject", "ann"]).at(&node.server.url).run();
    output.assert_exit(Exit::Success);
    // The progress after both entries, in the earlier format that identifies a rejected entry by its line.
    let path = format!("{list}.progress");
    let saved: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    let progress = json!({
        "list": saved["list"], "finished": 2, "committed": 1, "everywhere": 1, "missing": [],
        "failed": [{ "line": 2, "reason": "too long" }],
    });
    std::fs::write(&path, progress.to_string()).unwrap();
    let output = node.revoke(&[&list, "--yes", "--exact"]).run();
    assert_eq!((output.exit, node.requests()), (Exit::CheckFailed, 1), "{output:?}");
    output.assert_stdout_has("failed   line 2: too long");
}

#[test]
fn an_exact_list_warns_about_a_whole_token() {
    let node = TestNode::start(10, []);
    let token = token(&claims());
    let revoke = |args: &[&str]| node.revoke(args).stdin(format!("ann\n{token}\n")).run();
    let output = revoke(&["-", "--yes", "--exact", "--strict"]);
    output.assert_exit(Exit::Warning);
    output.assert_stdout_has("line 2: the subject is a whole token");
    revoke(&["-", "--exact"])
        .assert_error("add --yes")
        .assert_hidden(&token[..40]);
}

#[test]
fn a_failed_effect_of_one_entry_is_reported_with_its_line() {
    let response = r#"{"committed":2,"everywhere":2,"missing":[],"receipts":[
        {"at":0,"state":"committed","scope":"subject"},
        {"at":1,"state":"committed","scope":"subject","records":"not ended"}]}"#;
    let node = TestNode::start(10, [(1, 200, response)]);
    let output = node.revoke(&["-", "--yes"]).stdin("ann\n\nben\n").run();
    output.assert_exit(Exit::Error);
    output.assert_stdout_has("  records  1 subject, first in line 3: not ended");
}

/// The same file may be for another cluster, or the revocations may have expired since.
#[test]
fn progress_of_another_cluster_does_not_count() {
    let (_folder, list) = file("leavers.txt", users(15));
    let staging = TestNode::start(10_000, [(2, 401, "")]);
    assert_eq!(staging.revoke(&[&list, "--yes"]).run().exit, Exit::Error);
    let production = TestNode::start(10_000, []);
    let output = production.revoke(&[&list, "--yes"]).run();
    assert_eq!(
        (output.exit, production.revocations()),
        (Exit::Success, 15),
        "{output:?}"
    );
    output.assert_stderr_has("starts from the beginning");
}

#[test]
fn outages_are_retried_until_the_timeout() {
    let busy = r#"{"title":"Service Unavailable","detail":"too many statements wait"}"#;
    let node = TestNode::start(10_000, [(1, 503, busy), (3, 502, ""), (4, 503, busy)]);
    let output = node.revoke(&["-", "--yes"]).stdin(users(20)).run();
    assert_eq!(
        (output.exit, node.revocations(), node.requests()),
        (Exit::Success, 20, 5),
        "{output:?}"
    );
    assert_eq!(output.stderr.matches("Retrying").count(), 2, "{output:?}");

    // The node stays unavailable.
    let node = TestNode::start(10, (1..=1_000).map(|at| (at, 503, busy)));
    let output = node.revoke(&["-", "--yes"]).stdin("alice\n").run();
    output.assert_exit(Exit::Error).assert_stderr_has("stopped: ");
    output.assert_stderr_has("too many statements wait");
    assert!((10..30).contains(&node.requests()), "{}", node.requests());
}

#[test]
fn an_open_slot_does_not_delay_later_batches() {
    let batch = r#"{"committed":0,"pending":1000,"everywhere":0,"missing":[]}"#;
    let entry = r#"{"committed":0,"pending":1,"everywhere":0,"missing":[]}"#;
    let stays_open = (3..100).map(|at| (at, 200, entry));
    let node = TestNode::start(10_000, stays_open.chain([(1, 200, batch)]));
    let output = node.revoke(&["-", "--yes"]).stdin(users(1_010)).run();
    output.assert_exit(Exit::Error).assert_stderr_has("hash slot is open");
    assert_eq!(node.revocations(), 10, "the second batch");

    let node = TestNode::start(10, [(1, 200, entry)]);
    let output = node.revoke(&["-", "--yes"]).stdin(users(3)).run();
    assert_eq!((output.exit, node.revocations()), (Exit::Success, 3), "{output:?}");
}

#[test]
fn rejected_lines_are_named_and_the_others_revoked() {
    let rejection =
        r#"{"type":"https://authmesh.dev/problems/bad-value","title":"Bad Request","detail":"it is odd","at":1}"#;
    let node = TestNode::start(10, [(1, 400, rejection)]);
    let output = node.revoke(&["-", "--yes"]).stdin("# ours\nalice\nbob\ncarol\n").run();
    assert_eq!((output.exit, node.revocations()), (Exit::CheckFailed, 2), "{output:?}");
    output
        .assert_stdout_has("  failed   line 3: ")
        .assert_stdout_has("it is odd");
    let output = node
        .revoke(&["-", "--issuer", "https://elsewhere.test", "--yes"])
        .stdin(users(2))
        .run();
    output.assert_exit(Exit::CheckFailed);
    assert!(output.stdout.starts_with("revoked: 0 of 2"), "{output:?}");
    assert!(output.stderr.contains("not configured here"), "{output:?}");
}

#[test]
fn ids_that_look_like_mistakes_are_revoked_with_a_warning() {
    let node = TestNode::start(100, []);
    let list = "id\nCaseyJ@example.com\nnan\nNil\n123456789012345000\n#4712\nzo%C3%AB\n";
    let output = node.revoke(&["-", "--yes"]).stdin(list).run();
    assert_eq!((output.exit, node.revocations()), (Exit::Success, 8), "{output:?}");
    output.assert_stdout_has("warning  line 3: ");
}

#[test]
fn damaged_rows_are_reported_and_the_others_revoked() {
    let token = token(&claims());
    for (column, list, lines) in [
        (
            None,
            format!("{token}\n1.08312E+20\nann\n#N/A\n1,08E+20\nben\n"),
            [1, 2, 4, 5],
        ),
        (
            Some("sub"),
            "sub,n\n#REF!,1\nann,2\n,3\nben,4\na,b,5\n1001.0,6\n".to_owned(),
            [2, 4, 6, 7],
        ),
    ] {
        let node = TestNode::start(100, []);
        let column = column.into_iter().flat_map(|column| ["--column", column]);
        let args: Vec<_> = ["-", "--yes"].into_iter().chain(column).collect();
        let output = node.revoke(&args).stdin(list).run();
        assert_eq!((output.exit, node.revocations()), (Exit::CheckFailed, 2), "{output:?}");
        assert!(output.stdout.starts_with("revoked: 2 of 6 subjects"), "{output:?}");
        for line in lines {
            output.assert_stdout_has(&format!("failed   line {line}: "));
        }
        output.assert_hidden(&token);
    }
}

#[test]
fn nothing_is_revoked_without_capacity_or_from_an_invalid_file() {
    let node = TestNode::start(100, []);
    let full = node.revoke(&["-", "--yes"]).stdin(users(101)).run();
    full.assert_error("room for 100 more revocations, and the list needs 101")
        .assert_error("--client");
    let invalid = node.revoke(&["-", "--yes"]).stdin("a,b\nc,d\ne\n").run();
    invalid
        .assert_error("standard input: line 1 has several columns")
        .assert_error("Nothing was revoked");
    node.revoke(&["-", "--yes"])
        .stdin("# none\n\n")
        .run()
        .assert_error("has no values");
    node.revoke(&["/no/such/file", "--yes"])
        .run()
        .assert_error("cannot read /no/such/file");
    let long = "x".repeat(257);
    node.revoke(&["-", "--yes", "--why", &long])
        .stdin("a")
        .run()
        .assert_error("--why has more than 256 bytes");
    let (_folder, list) = file("list", "alice\n");
    let unwritable = node
        .revoke(&[&list, "--yes", "--progress", "/no/such/folder/file"])
        .run();
    unwritable.assert_error("Choose another file with --progress");
    assert_eq!((node.requests(), node.revocations()), (0, 0));
}

/// The numbers of requests and of values sent grow linearly with the list.
#[test]
fn a_thousand_values_take_one_request() {
    // The timer of the tests counts a second for each request.
    let (count, line, progress_lines) = (10_000, "5,000 of 10,000 revoked, ", 2);
    let seen = Arc::new(Mutex::new((0, 0)));
    let log = Arc::clone(&seen);
    let server = TestServer::start(async move {
        Router::new().fallback(move |request: Request| {
            let log = Arc::clone(&log);
            async move {
                if request.method() == Method::GET {
                    return json!({ "marks": 0, "mark_cap": 1_000_000 }).to_string();
                }
                assert_eq!(request.uri().to_string(), format!("{BULK}?rate=5000"));
                let body = axum::body::to_bytes(request.into_body(), 1 << 21).await.unwrap();
                let sent = serde_json::from_slice::<Vec<Value>>(&body).unwrap().len();
                let mut log = log.lock().unwrap();
                *log = (log.0 + 1, log.1 + sent);
                json!({ "committed": sent, "everywhere": sent, "missing": [] }).to_string()
            }
        })
    });
    let revoke = authmesh(&["revoke", "--from", "-", "--yes", "--rate", "5000"]).at(&server.url);
    let output = revoke.stdin(users(count)).run();
    output.assert_exit(Exit::Success);
    assert_eq!(*seen.lock().unwrap(), (count / 1_000, count));
    assert!(output.stderr.contains(&format!("authmesh: {line}")), "{output:?}");
    assert_eq!(output.stderr.lines().count(), progress_lines, "{output:?}");
}

#[test]
fn provider_is_called_after_all_ids_are_revoked() {
    let revoked = r#"{"committed":3,"everywhere":3,"missing":[],"doubtful":0,"provider":true}"#;
    let part = r#"{"done":1,"unknown":0}"#;
    let busy = r#"{"done":0,"unknown":0,"reason":"429"}"#;
    let rest = r#"{"done":2,"unknown":1,"reason":"the provider knows no such user"}"#;
    let responses = [revoked, part, busy, rest].into_iter().enumerate();
    let node = TestNode::start(10, responses.map(|(at, body)| (at + 1, 200, body)));
    let (_folder, list) = file("leavers.txt", "a\nb\nc\n");
    let output = node.revoke(&[&list, "--yes"]).run();
    assert_eq!((output.exit, node.requests()), (Exit::Success, 4), "{output:?}");
    output.assert_stdout_has("provider terminated the sessions of 2 subjects (1 not found)\n");
}

#[test]
fn a_failure_of_the_second_revocation_is_reported_once() {
    const REVOKED: &str = r#"{"committed":2,"everywhere":2,"missing":[],"provider":true}"#;
    // Has the fields of both passes.
    const MISSED: &str = r#"{"committed":2,"everywhere":2,"missing":[],"provider":true,"done":2,"unknown":0,"receipts":[
        {"at":0,"state":"committed","scope":"subject","clock_behind_seconds":1800},
        {"at":1,"state":"committed","scope":"subject","clock_behind_seconds":1800}]}"#;
    for first_pass in [REVOKED, MISSED] {
        let node = TestNode::start(10, [(1, 200, first_pass), (2, 200, MISSED)]);
        let (_folder, list) = file("leavers.txt", "a\nb\n");
        let output = node.revoke(&[&list, "--yes", "--json"]).run();
        output.assert_exit(Exit::Error);
        let effect = &serde_json::from_str::<Value>(&output.stdout).unwrap()["effects"][0];
        assert_eq!(effect["name"], "clock", "{output:?}");
        assert_eq!(effect["count"], 2, "{output:?}");
    }
}

/// A node that rejects IDs that begin with `odd`, and the users that its provider has processed. The provider processes
/// one user per request. It does not know any `stranger`. It always fails for a `guest`, and once for `unlucky`. The
/// node makes no progress at `stuck`.
fn node_with_provider() -> (TestServer, Arc<Mutex<Vec<String>>>) {
    let processed = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&processed);
    let respond = move |uri: Uri, body: String| {
        let batch = match serde_json::from_str(&body) {
            Ok(Value::Array(batch)) => batch,
            Ok(_) => return (StatusCode::OK, json!({ "marks": [{ "kind": "subject" }] })),
            Err(_) => return (StatusCode::OK, json!({ "marks": 0 })),
        };
        let ids: Vec<&str> = batch.iter().filter_map(|entry| entry["subject"].as_str()).collect();
        if let Some(at) = ids.iter().position(|id| id.starts_with("odd")) {
            let problem = json!({ "type": "https://authmesh.dev/problems/bad-value", "title": "odd", "at": at });
            return (StatusCode::BAD_REQUEST, problem);
        }
        let response = match (uri.query(), ids[0]) {
            (None, _) => json!({ "committed": ids.len(), "everywhere": ids.len(), "missing": [], "provider": true }),
            (_, "stuck") => json!({ "done": 0, "unknown": 0, "reason": "503" }),
            (_, id) => {
                let mut log = log.lock().unwrap();
                let provider = match id {
                    _ if id.starts_with("guest") => json!({ "state": "failed", "reason": "400" }),
                    "unlucky" if !log.contains(&id.to_owned()) => json!({ "state": "failed", "reason": "502" }),
                    _ => json!({ "state": "ended" }),
                };
                log.push(id.to_owned());
                let receipt = json!({ "at": 0, "state": "committed", "scope": "subject", "provider": provider });
                json!({ "done": 1, "unknown": u8::from(id.starts_with("stranger")), "receipts": [receipt] })
            }
        };
        (StatusCode::OK, response)
    };
    let app = Router::new().fallback(move |uri: Uri, body: String| {
        let (status, response) = respond(uri, body);
        async move { (status, response.to_string()) }
    });
    (TestServer::start(async { app }), processed)
}

#[test]
fn rejected_lines_are_not_sent_to_the_provider() {
    let (node, processed) = node_with_provider();
    let (_folder, list) = file("leavers.txt", "ann\nodd1\nstranger\nben\nodd2\n");
    let revoke = authmesh(&["revoke", "--from", &list, "--yes"]).at(&node.url);
    let output = revoke.run();
    assert_eq!(*processed.lock().unwrap(), ["ann", "stranger", "ben"], "{output:?}");
    assert_eq!(output.exit, Exit::CheckFailed, "{output:?}");
    assert!(!output.stderr.contains("Retrying"), "{output:?}");
    output.assert_stdout_has("sessions of 2 subjects (1 not found)");

    // The progress file has the position in the list, which includes the skipped line.
    std::fs::write(&list, "odd1\nann\nstuck\nodd2\n").unwrap();
    let output = revoke.run();
    output
        .assert_exit(Exit::Error)
        .assert_stdout_has("sessions of 1 subject (0 not found)");
    output.assert_stderr_has("stopped: line 3: 503");
    let saved = std::fs::read_to_string(format!("{list}.progress")).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&saved).unwrap()["ended"], 2);
}

#[test]
fn users_for_whom_the_provider_fails_twice_are_named() {
    let (node, processed) = node_with_provider();
    let (_folder, list) = file("leavers.txt", "guest1\nunlucky\nann\nguest2\n");
    let revoke = |option| authmesh(&["revoke", "--from", &list, "--yes", option]).at(&node.url);
    let output = revoke("--strict").run();
    let calls = "guest1 unlucky ann guest2 guest1 unlucky guest2";
    assert_eq!(processed.lock().unwrap().join(" "), calls, "{output:?}");
    output
        .assert_exit(Exit::Error)
        .assert_stdout_has("sessions of 2 subjects");
    output.assert_stdout_has("provider line 1: failed: 400");
    output
        .assert_stdout_has("provider line 4: failed: 400")
        .assert_hidden("502");
    assert_eq!(revoke("--json").run().json()["provider"]["failed"][1]["line"], 4);

    // An interruption does not lose them.
    std::fs::write(&list, "guest1\nstuck\n").unwrap();
    for _ in 0..2 {
        revoke("--strict")
            .run()
            .assert_stdout_has("provider line 1: failed: 400");
    }
}

#[test]
fn deleted_users_do_not_stop_the_list() {
    let (node, processed) = node_with_provider();
    let strangers: String = (0..101).map(|n| format!("stranger-{n}\n")).collect();
    let revoke = authmesh(&["revoke", "--from", "-", "--yes"]).at(&node.url);
    let output = revoke.stdin(strangers + "ann\n").run();
    assert_eq!(processed.lock().unwrap().last().unwrap(), "ann", "{output:?}");
    assert_eq!(
        output.stderr.matches("none of the first 100 subjects").count(),
        1,
        "{output:?}"
    );
}

#[test]
fn the_progress_line_names_the_phase() {
    let (node, _) = node_with_provider();
    let revoke = authmesh(&["revoke", "--from", "-", "--yes"]).at(&node.url);
    let output = revoke.stdin(users(10)).run();
    let (_, second) = output.stderr.split_once("Terminating the sessions").unwrap();
    assert!(second.contains(" of 10 processed by the provider, "), "{output:?}");
    assert!(!second.contains("revoked"), "{output:?}");
}

#[test]
fn a_list_with_a_sign_out_that_has_not_succeeded_exits_with_2() {
    const NOT_ASKED: &str = r#"{"committed":1,"everywhere":1,"missing":[],"receipts":[
        {"at":0,"state":"committed","scope":"subject","provider":{"state":"not asked"}}]}"#;
    const READ_ONLY: &str = r#"{"committed":1,"everywhere":1,"missing":[],"receipts":[
        {"at":0,"state":"committed","scope":"subject","records":"pending","records_reason":"read-only"}]}"#;
    for response in [NOT_ASKED, READ_ONLY] {
        let node = TestNode::start(10, [(1, 200, response)]);
        node.revoke(&["-", "--yes"])
            .stdin("ann\n")
            .run()
            .assert_exit(Exit::Error);
    }
}
