//! Tests the harness: it must explain problems with external programs, and stop all processes after a test.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use authmesh_test_support::client::{http, send};
use authmesh_test_support::gateway::{Gateway, Kind};
use authmesh_test_support::mock_provider::{MockProvider, Reply};
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::{LOG_LINES, Process, command, started};
use authmesh_test_support::raw;
use authmesh_test_support::upstream::Upstream;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Whether a process is running. Zombie processes are not.
fn is_running(id: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|stat| {
        stat.rsplit_once(") ")
            .is_some_and(|(_, rest)| !rest.starts_with(['Z', 'X']))
    })
}

fn shell(script: &str) -> Process {
    let mut bash = command("bash");
    bash.args(["-c", script]);
    Process::spawn("bash", bash)
}

#[test]
fn dropping_a_process_kills_it() {
    let process = shell("exec sleep 600");
    let id = process.id();
    assert!(is_running(id));
    drop(process);
    assert!(
        !std::path::Path::new(&format!("/proc/{id}")).exists(),
        "process {id} still exists"
    );
}

/// A child that survived would keep the pipes open, and the end of the log would never come.
#[tokio::test]
async fn children_end_with_their_process() {
    let mut killed = shell("sleep 30 && echo survived & echo started; wait");
    let has_started = |log: &str| log.contains("started").then_some(());
    killed.printed("started", TIMEOUT, has_started).await.unwrap();
    killed.kill();
    let mut ended = shell("sleep 30 && echo survived & echo started; exit 3");
    assert_eq!(ended.ended(TIMEOUT).await.code(), Some(3));
    assert_eq!([killed.log(), ended.log()], ["out | started\n"; 2]);
}

#[test]
fn processes_end_with_a_killed_test_run() {
    let mut parent = Command::new(env!("CARGO_BIN_EXE_harness-parent"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(parent.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    let id = line.trim().parse().unwrap();
    assert!(is_running(id));
    parent.kill().unwrap();
    parent.wait().unwrap();
    let started = Instant::now();
    while is_running(id) {
        assert!(started.elapsed() < TIMEOUT, "process {id} has survived its test run");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// The kernel sends the parent-death signal when the thread that forked ends, which test runners do often.
#[test]
fn processes_survive_the_thread_that_started_them() {
    let mut process = std::thread::spawn(|| shell("exec sleep 600")).join().unwrap();
    // After starting another process, the first thread has certainly ended.
    drop(shell("true"));
    assert!(process.is_alive(), "the process ended with the thread");
}

#[tokio::test]
async fn logs_only_keep_the_last_lines() {
    let mut process = shell("seq 1 5000");
    assert!(process.ended(TIMEOUT).await.success());
    let log = process.log();
    assert_eq!(log.lines().count(), LOG_LINES);
    assert!(log.ends_with("out | 4999\nout | 5000\n"), "the last lines are missing");
    assert!(!log.contains("out | 3000\n"), "the first lines must be deleted");

    // There is no order between stdout and stderr, so test stderr separately.
    let mut process = shell("echo to stderr >&2");
    assert!(process.ended(TIMEOUT).await.success());
    assert_eq!(process.log(), "err | to stderr\n");
}

#[tokio::test]
async fn errors_about_ended_programs_contain_the_log() {
    let port = Port::reserve();
    let error = shell("echo the reason; exit 3")
        .accepting(port.address(), TIMEOUT)
        .await
        .unwrap_err();
    let text = error.to_string();
    assert!(text.contains("bash ended"), "{text}");
    assert!(text.contains("exit status: 3"), "{text}");
    assert!(text.contains("the reason"), "{text}");
    assert!(!error.is_port_conflict());
}

#[tokio::test]
async fn programs_that_do_not_listen_time_out() {
    let port = Port::reserve();
    let deadline = Duration::from_millis(200);
    let error = shell("exec sleep 600")
        .accepting(port.address(), deadline)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("within 200 ms"), "{error}");
}

#[tokio::test]
async fn starts_are_repeated_after_port_conflicts() {
    let attempts = std::cell::Cell::new(0);
    let process = started(async || {
        attempts.set(attempts.get() + 1);
        let script = if attempts.get() == 1 {
            "echo EADDRINUSE; exit 1"
        } else {
            "echo up; exec sleep 600"
        };
        let mut process = shell(script);
        process
            .printed("up", TIMEOUT, |log| log.contains("up").then_some(()))
            .await?;
        Ok(process)
    })
    .await;
    assert_eq!(attempts.get(), 2);
    drop(process);
}

#[tokio::test]
async fn reserved_ports_are_free_for_their_server() {
    let port = Port::reserve();
    assert!(
        tokio::net::TcpStream::connect(port.address()).await.is_err(),
        "nothing is listening yet"
    );
    let server = tokio::net::TcpListener::bind(port.address())
        .await
        .expect("the server can use the reserved port");
    assert!(tokio::net::TcpStream::connect(port.address()).await.is_ok());
    drop(server);
    for _ in 0..200 {
        let other = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        assert_ne!(other, port.address(), "a reserved port was assigned");
    }
}

/// Tests the snippet of the documentation with a mock of authmesh that returns all kinds of responses.
#[tokio::test(flavor = "multi_thread")]
async fn nginx_snippet_forwards_all_responses() {
    let authmesh = mock_authmesh(None).await;
    let upstream = Upstream::start().await;
    let nginx = Gateway::start(Kind::Nginx, authmesh.address(), upstream.address()).await;
    let send_with = async |answer: &'static str| send(http().get(nginx.url("/x?y=1")).bearer_auth(answer)).await;

    let seen = send_with("allow").await.seen_upstream();
    assert_eq!(seen.target, "/x?y=1");
    assert_eq!(seen.all("x-auth-subject"), ["alice"]);
    assert_eq!(
        seen.all("x-auth-email"),
        [""; 0],
        "empty identity headers must not be forwarded"
    );
    assert_eq!(
        seen.all("x-asked-about"),
        [""; 0],
        "other headers must not be forwarded"
    );

    let refused = send_with("unauthorized").await;
    assert_eq!(
        (refused.status, refused.header("www-authenticate")),
        (401, "Bearer error=\"invalid_token\"")
    );
    let forbidden = send_with("forbidden").await;
    assert_eq!(
        (forbidden.status, forbidden.header("www-authenticate")),
        (403, "Bearer error=\"insufficient_scope\"")
    );
    assert_eq!(forbidden.header("cache-control"), "no-store");
    let error = send_with("unavailable").await;
    assert_eq!((error.status, error.header("retry-after")), (503, "7"));
    let malformed = send_with("malformed").await;
    assert_eq!((malformed.status, malformed.header("retry-after")), (400, ""));
    // Closing the connection is like a crash of authmesh.
    let dead = send_with("die").await;
    assert_eq!((dead.status, dead.header("retry-after")), (503, "1"));

    let lines = [
        "Authorization: Bearer allow",
        "Cookie: a=1",
        "Cookie: b=2",
        "DPoP: proof",
        "User-Agent: test",
        "Traceparent: 00-a",
        "Tracestate: b=1",
        "X-HTTP-Method-Override: PUT",
        "X-HTTP-Method: PATCH",
        "X-Method-Override: DELETE",
        // Only the service needs the rest.
        "Accept: text/html",
        "Content-Type: text/plain",
        "Upgrade: h2c",
        "X-Forwarded-Uri: /public",
        "X-Forwarded-Method: OPTIONS",
        "X-Forwarded-Host: elsewhere",
        "X-Forwarded-Proto: https",
        "X-Forwarded-For: 192.0.2.1",
        "X-Real-IP: 192.0.2.1",
        "X-Original-URI: /public",
        "X-Original-URL: http://elsewhere/public",
        "X-Original-Method: OPTIONS",
    ];
    let request = raw::get("/real", &lines.map(str::as_bytes));
    let answer = raw::exchange(nginx.address(), &request, TIMEOUT).await.unwrap();
    let seen = answer.seen_upstream();
    assert_eq!(seen.all("accept"), ["text/html"]);
    assert_eq!(
        last_headers(&authmesh),
        [
            "authorization: Bearer allow",
            "cookie: a=1; b=2",
            "dpop: proof",
            "host: authmesh",
            "traceparent: 00-a",
            "tracestate: b=1",
            "user-agent: test",
            "x-forwarded-for: 127.0.0.1",
            "x-forwarded-host: 127.0.0.1",
            "x-forwarded-method: GET",
            "x-forwarded-proto: http",
            "x-forwarded-uri: /real",
            "x-http-method-override: PUT",
            "x-http-method: PATCH",
            "x-method-override: DELETE",
        ],
        "nginx must describe the original request, and send only what authmesh reads"
    );

    let credentials = ["Authorization: Bearer allow", "Authorization: Bearer unauthorized"];
    let request = raw::get("/real", &credentials.map(str::as_bytes));
    let answer = raw::exchange(nginx.address(), &request, TIMEOUT).await.unwrap();
    answer.expect(400, "two credentials");

    // nginx may send authmesh only the first line, so the service must not see another one.
    let methods = [
        "Authorization: Bearer allow",
        "X-HTTP-Method-Override: GET",
        "X-HTTP-Method-Override: DELETE",
    ];
    let request = raw::get("/real", &methods.map(str::as_bytes));
    let seen = raw::exchange(nginx.address(), &request, TIMEOUT).await.unwrap();
    let method = "x-http-method-override";
    let of_service = seen.seen_upstream().all(method).join(", ");
    let of_authmesh = last_headers(&authmesh);
    assert!(
        of_authmesh.contains(&format!("{method}: {of_service}")),
        "{of_service}: {of_authmesh:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go: cargo xtask providers go"]
async fn go_middleware_describes_the_request_and_forwards_all_responses() {
    let authmesh = mock_authmesh(None).await;
    let upstream = Upstream::start().await;
    let service = Gateway::start(Kind::Go, authmesh.address(), upstream.address()).await;
    for (token, status, retry_after) in [
        ("unauthorized", 401, ""),
        ("forbidden", 403, ""),
        ("malformed", 400, ""),
        ("unavailable", 503, "7"),
        ("die", 503, "1"),
    ] {
        let answer = send(http().get(service.url("/orders")).bearer_auth(token)).await;
        assert_eq!((answer.status, answer.header("retry-after")), (status, retry_after));
    }

    let forwarded = [
        "authorization: Bearer allow",
        "cookie: a=1",
        "dpop: proof",
        "x-http-method-override: DELETE",
        "x-http-method-override: GET",
        "x-http-method: PATCH",
        "x-method-override: PUT",
    ];
    let forged = [
        "x-forwarded-host: forged",
        "x-forwarded-method: forged",
        "x-forwarded-proto: forged",
        "x-forwarded-uri: forged",
        "x-original-method: forged",
        "x-original-uri: forged",
        "x-original-url: forged",
        "x-rewrite-url: forged",
    ];
    let lines: Vec<&[u8]> = forwarded.iter().chain(&forged).map(|line| line.as_bytes()).collect();
    for target in ["/real?a=1", "http://127.0.0.1/real?a=1"] {
        let answer = raw::exchange(service.address(), &raw::get(target, &lines), TIMEOUT).await;
        let of_service = answer.unwrap().seen_upstream();
        let of_authmesh = last_headers(&authmesh);
        let description = [
            "x-forwarded-host: 127.0.0.1",
            "x-forwarded-method: GET",
            "x-forwarded-proto: http",
            "x-forwarded-uri: /real?a=1",
        ];
        for line in forwarded.iter().chain(&description) {
            assert!(of_authmesh.iter().any(|own| own == line), "{line}: {of_authmesh:?}");
        }
        let both = format!("{of_authmesh:?} {:?}", of_service.headers);
        assert!(!both.contains("forged"), "{both}");
        assert_eq!(of_service.all("x-asked-about"), [""; 0], "only identity headers");
    }
}

/// Clients see the answer of the node that could decide.
#[tokio::test(flavor = "multi_thread")]
async fn nginx_fails_over_to_the_other_node() {
    let upstream = Upstream::start().await;
    let down = Port::reserve();
    let good = mock_authmesh(None).await;
    let undecided = mock_authmesh(Some("503 Service Unavailable\r\nRetry-After: 9")).await;
    for first in [down.address(), undecided.address()] {
        for (token, status) in [
            ("allow", 200),
            ("unauthorized", 401),
            ("forbidden", 403),
            ("malformed", 400),
            ("unavailable", 503),
        ] {
            // nginx leaves a node out after its first failure, so each case needs a new one.
            let nginx = Gateway::nginx([first, good.address()], upstream.address(), "").await;
            for _ in 0..3 {
                let answer = send(http().get(nginx.url("/orders")).bearer_auth(token)).await;
                answer.expect(status, token);
                assert_eq!(answer.has("retry-after"), status == 503, "{token}: {answer:?}");
            }
        }
    }
}

/// A mock of authmesh. The bearer token selects the response, unless `always` replaces it.
async fn mock_authmesh(always: Option<&'static str>) -> MockProvider {
    MockProvider::scripted(move |request| {
        let answer = match request.header("authorization").unwrap_or_default() {
            _ if always.is_some() => always.unwrap_or_default(),
            "Bearer allow" => "200 OK\r\nX-Auth-Subject: alice\r\nX-Auth-Email: \r\nX-Asked-About: all",
            "Bearer unauthorized" => "401 Unauthorized\r\nWWW-Authenticate: Bearer error=\"invalid_token\"",
            "Bearer forbidden" => "403 Forbidden\r\nWWW-Authenticate: Bearer error=\"insufficient_scope\"",
            "Bearer unavailable" => "503 Service Unavailable\r\nRetry-After: 7",
            "Bearer malformed" => "400 Bad Request",
            _ => return Reply::ThenClose(String::new()),
        };
        Reply::ThenClose(format!(
            "HTTP/1.1 {answer}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        ))
    })
    .await
}

/// The sorted header lines of the last request.
fn last_headers(authmesh: &MockProvider) -> Vec<String> {
    let headers = authmesh.requests().pop().unwrap().headers;
    let mut lines: Vec<String> = headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    lines.sort();
    lines
}
