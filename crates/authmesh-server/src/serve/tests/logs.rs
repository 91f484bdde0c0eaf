//! Tests the log. The node of a test runs on the thread of the test, so the test only sees its own events.

use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use tracing::subscriber::DefaultGuard;
use tracing_subscriber::fmt::MakeWriter;

use super::*;

/// A token that a user pastes into a reason.
pub(crate) const LEAKED: &str = "eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhbGljZSJ9.c2lnbmF0dXJl";

#[derive(Debug, Clone, Default)]
pub(crate) struct CapturedLog(Arc<Mutex<Vec<u8>>>);

impl Write for CapturedLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for CapturedLog {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

impl CapturedLog {
    pub(crate) fn begin() -> (Self, DefaultGuard) {
        let log = Self::default();
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::INFO)
            .with_ansi(false)
            .with_writer(log.clone())
            .finish();
        (log, subscribe(subscriber))
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }

    pub(crate) fn with(&self, text: &str) -> Vec<String> {
        let all = self.text();
        all.lines()
            .filter(|line| line.contains(text))
            .map(str::to_owned)
            .collect()
    }

    pub(crate) async fn line(&self, text: &str) -> String {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
        loop {
            if let Some(line) = self.with(text).pop() {
                return line;
            }
            assert!(
                tokio::time::Instant::now() < deadline,
                "no line with {text:?}:\n{}",
                self.text()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test]
async fn debug_lines_say_hit_or_miss_and_why() {
    let log = CapturedLog::default();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .with_ansi(false)
        .with_writer(log.clone())
        .finish();
    let _guard = subscribe(subscriber);
    let setup = TestServer::new(&[]).await;
    let token = setup.token("alice", "read");
    for _ in 0..2 {
        assert_eq!(setup.code(Some(&token), &[]).await, 200);
    }
    setup.admin("POST", "/v1/clear", "").await;
    assert_eq!(setup.code(Some(&token), &[]).await, 200);
    let lines = log.with("authmesh::verify: ");
    let expected = [
        ("miss", "why=\"no cached verdict\""),
        ("hit", "outcome=\"hit\""),
        ("miss", "why=\"no cached verdict\""),
    ];
    assert_eq!(lines.len(), expected.len(), "{lines:#?}");
    for (line, (what, why)) in lines.iter().zip(expected) {
        assert!(line.contains(what), "{line}");
        assert!(line.contains(why), "{line}");
    }
    assert!(!log.text().contains(&token));
}

async fn coherent(setup: &TestServer) {
    let coherent = async {
        while setup.get("/v1/health").await.1["coherent"] != true {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), coherent).await.unwrap();
}

#[tokio::test]
async fn redis_outages_log_one_line_at_start_and_end() {
    let (log, _guard) = CapturedLog::begin();
    let setup = TestServer::new(&[]).await;
    // A node that has not read the log yet cannot notice that it lost data.
    coherent(&setup).await;
    setup.cluster.set_available(false);
    let blind = log.line("problem=\"blind\" cause=\"unavailable").await;
    assert!(blind.contains(" WARN "), "{blind}");
    // It comes back empty, like a Redis without persistence.
    setup.cluster.wipe();
    setup.cluster.set_available(true);
    log.line("is coherent again").await;
    log.line("Redis lost data").await;
    coherent(&setup).await;
    // On a machine that stalls, the node is blind more than once.
    let mut changes = log.with("authmesh::reports::coherence");
    changes.retain(|line| !(line.contains(" WARN ") && line.contains("seconds=")));
    for (n, line) in changes.iter().enumerate() {
        let (level, text) = [(" WARN ", "is blind"), (" INFO ", "is coherent again")][n % 2];
        assert!(line.contains(level), "line {n}:\n{}", log.text());
        assert!(line.contains(text), "line {n}:\n{}", log.text());
    }
    assert!(
        log.with("channel").len() <= 3,
        "expected summaries instead of one line per channel:\n{}",
        log.text()
    );
}

#[tokio::test]
async fn audit_lines_are_complete_and_cannot_be_forged() {
    let (log, _guard) = CapturedLog::begin();
    let setup = TestServer::new(&[]).await;
    let order = json!({
        "subject": "alice",
        "by": "bob\n2026-01-01T00:00:00Z  INFO authmesh::audit: revoked whom=\"carol\"",
        "why": format!("leaked: {LEAKED}"),
    });
    let (status, _) = setup.admin("POST", "/v1/revocations", &order.to_string()).await;
    assert_eq!(status, 200);
    let revoked = log.line("revoked").await;
    for part in [
        "authmesh::audit",
        "scope=\"subject\"",
        "whom=\"alice\"",
        "by=\"bob\\n2026",
        "why=\"leaked: (token)\"",
    ] {
        assert!(revoked.contains(part), "{part} is not in {revoked}");
    }
    assert_eq!(log.with("revoked").len(), 1, "{}", log.text());

    setup.admin("POST", "/v1/clear", "").await;
    let clear = log.line("POST /v1/clear").await;
    assert!(clear.contains("admin action"), "{clear}");
    assert!(clear.contains("status=200"), "{clear}");
    setup.admin("POST", "/v1/revocations", "{}").await;
    let refused = log.line("problem=\"revocation\"").await;
    assert!(refused.contains("status=400"), "{refused}");
    setup.admin("GET", "/v1/stats", "").await;
    assert_eq!(log.with("/v1/stats"), Vec::<String>::new(), "reads are not logged");
    assert!(!log.text().contains(LEAKED));
    assert!(!log.text().contains(CREDENTIAL));
}

#[tokio::test]
async fn wrong_admin_credentials_are_logged_with_a_limit() {
    let (log, _guard) = CapturedLog::begin();
    let setup = TestServer::new(&[]).await;
    for guess in 0..50 {
        let request = Request::get("/v1/stats").header("Authorization", format!("Bearer guess-{guess}"));
        let request = request.body(Body::empty()).unwrap();
        assert_eq!(setup.admin.clone().oneshot(request).await.unwrap().status(), 401);
    }
    let lines = log.with("rejected a request to the admin API");
    assert_eq!(lines.len(), 10);
    assert!(lines[0].contains("wrong credential"), "{}", lines[0]);
    assert!(lines[0].contains("GET /v1/stats"), "{}", lines[0]);
    setup.mesh.shutdown().await;
    let left_out = log.line("left_out=40").await;
    assert!(left_out.contains("authmesh::audit"), "{left_out}");
    assert!(!log.text().contains("guess-"));
}

#[tokio::test]
async fn rejected_tokens_are_logged_by_reason_but_not_shown() {
    let (log, _guard) = CapturedLog::begin();
    let setup = TestServer::new(&[]).await;
    let claims = DevClaims {
        aud: "another-api".into(),
        ..DevClaims::default()
    };
    let token = setup.issue(&claims);
    let original = [
        ("X-Forwarded-Method", "POST"),
        ("X-Forwarded-Host", "shop.example"),
        ("X-Forwarded-Uri", "/orders?key=secret"),
    ];
    for _ in 0..5 {
        assert_eq!(setup.verify(Some(&token), &original).await.status(), 401);
    }
    let lines = log.with("a request was rejected");
    assert_eq!(lines.len(), 1, "{}", log.text());
    for part in [
        "authmesh::refused",
        "reason=\"wrong-audience\"",
        "method=\"POST\"",
        "host=\"shop.example\"",
        "path=\"/orders\"",
        "audience=\"another-api\"",
        "accepted_audiences=\"dev-api\"",
    ] {
        assert!(lines[0].contains(part), "{part} is not in {}", lines[0]);
    }
    setup.verify(None, &original).await;
    assert_eq!(log.with("reason=\"no-credential\"").len(), 1, "the limit is per reason");
    setup.mesh.shutdown().await;
    log.line("left_out=4").await;
    assert!(!log.text().contains(&token));
    assert!(!log.text().contains("secret"));
}
