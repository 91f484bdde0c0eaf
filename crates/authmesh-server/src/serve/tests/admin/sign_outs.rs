//! Tests that a revocation terminates the sessions at the provider.

use std::sync::Mutex;

use authmesh_core::clock::ManualClock;
use authmesh_core::internal::sign_out::CallLimits;
use authmesh_core::proto::time::{Moment, Now};
use authmesh_core::{ProviderSessions, Rules, SignOutProvider};
use axum::extract::{Path, State};
use axum::routing::{delete, get, post};

use crate::serve::node::issuer::IssuerClients;
use crate::serve::tests::logs::{CapturedLog, LEAKED};
use crate::serve::tests::*;

const REVOCATIONS: &str = "/v1/revocations";
/// As Keycloak responds.
const UNKNOWN_USER: (StatusCode, &str) = (StatusCode::NOT_FOUND, r#"{"error":"User not found"}"#);

/// A provider that refreshes the user's token a second after it was called, and then terminates the session.
#[derive(Clone)]
struct MockSignOutProvider {
    issuer: DevIssuer,
    calls: Arc<Mutex<Vec<(String, String)>>>,
}

async fn end(State(provider): State<MockSignOutProvider>, Path(subject): Path<String>) -> (StatusCode, &'static str) {
    let response = match subject.as_str() {
        "nobody" | "zo%C3%AB" => UNKNOWN_USER,
        "hidden" => (StatusCode::NOT_FOUND, "404 page not found"),
        "\"ann\"" => (StatusCode::BAD_REQUEST, ""),
        "mallory" => (StatusCode::FORBIDDEN, ""),
        _ => (StatusCode::NO_CONTENT, ""),
    };
    if subject == "slow" {
        // The first revocation covers the second in which it was made.
        tokio::time::sleep(Duration::from_millis(1100)).await;
    }
    let claims = DevClaims {
        sub: subject.clone(),
        ..DevClaims::default()
    };
    let refreshed = provider.issuer.issue(&claims, DevAlg::Es256).unwrap();
    provider.calls.lock().unwrap().push((subject, refreshed));
    response
}

async fn with_provider() -> (TestServer, Router, MockSignOutProvider) {
    with_limits(CallLimits::default()).await
}

async fn with_limits(limits: CallLimits) -> (TestServer, Router, MockSignOutProvider) {
    let setup = TestServer::new(&[]).await;
    let provider = MockSignOutProvider {
        issuer: setup.issuer.clone(),
        calls: Arc::default(),
    };
    let app = Router::new()
        .route("/users/{subject}/logout", post(end))
        .route("/users/silent/logout", post(std::future::pending::<()>))
        .route(
            "/users/throttled/logout",
            post((StatusCode::TOO_MANY_REQUESTS, [("Retry-After", "60")])),
        )
        .with_state(provider.clone());
    let requests = format!("[\"POST {}/users/{{subject}}/logout\"]", serve(app).await);
    let router = admin_with_limits(&setup, &[("ISSUERS_0_SIGN_OUT_SUBJECT", &requests)], limits);
    (setup, router, provider)
}

/// The admin API of a node whose issuer has these settings.
fn admin_with(setup: &TestServer, settings: &[(&str, &str)]) -> Router {
    admin_with_limits(setup, settings, CallLimits::default())
}

fn admin_with_limits(setup: &TestServer, settings: &[(&str, &str)], limits: CallLimits) -> Router {
    let base = [
        ("ISSUERS_0_URL", ISSUER),
        ("ISSUERS_0_AUDIENCE", "dev-api"),
        ("DANGER_ALLOW_HTTP", "true"),
    ];
    let config = config(&[&base[..], settings].concat());
    let mut service = service_for(&setup.mesh);
    service.steps = service
        .steps
        .with_providers([(ISSUER.to_owned(), provider_client(&config))].into(), limits);
    admin_router(service, admin_access(CREDENTIAL), WatchedFiles::default())
}

fn provider_client(config: &Config) -> Arc<dyn SignOutProvider> {
    let clients = IssuerClients::for_node(config, &WatchedFiles::default()).unwrap();
    clients[0]
        .sign_out(config.issuers[0].sign_out.as_ref().unwrap())
        .unwrap()
}

/// Revokes, and returns what the receipt says about the provider, as `STATE: REASON`.
async fn provider_outcome(admin: &Router, body: Value) -> String {
    let (status, receipt) = send(admin, "POST", REVOCATIONS, body.to_string()).await;
    assert_eq!(status, 200, "{receipt}");
    let text = |name: &str| receipt["provider"][name].as_str().unwrap_or_default().to_owned();
    format!("{}: {}", text("state"), text("reason"))
}

#[tokio::test]
async fn the_other_sessions_are_terminated_and_the_excluded_one_stays() {
    type Sessions = Arc<Mutex<Vec<&'static str>>>;
    let setup = TestServer::new(&[]).await;
    let sessions = Sessions::default();
    // WorkOS's API.
    let list = async |State(sessions): State<Sessions>| {
        let data: Value = sessions.lock().unwrap().iter().map(|id| json!({ "id": id })).collect();
        axum::Json(json!({ "data": data }))
    };
    let revoke = async |State(sessions): State<Sessions>, axum::Json(body): axum::Json<Value>| {
        sessions.lock().unwrap().retain(|id| body["session_id"] != *id);
    };
    let app = Router::new()
        .route("/user_management/users/{subject}/sessions", get(list))
        .route("/user_management/sessions/revoke", post(revoke))
        .with_state(Arc::clone(&sessions));
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(key.path(), "sk_test_1").unwrap();
    let admin = admin_with(
        &setup,
        &[
            ("ISSUERS_0_PRESET_NAME", "workos"),
            ("ISSUERS_0_PRESET_CLIENT", "client_1"),
            ("ISSUERS_0_PRESET_ISSUER", ISSUER),
            ("ISSUERS_0_PRESET_ADMIN", &serve(app).await),
            ("ISSUERS_0_SIGN_OUT_TOKEN_FILE", key.path().to_str().unwrap()),
        ],
    );
    let claims = DevClaims {
        sub: "ann".into(),
        sid: Some("phone".into()),
        ..DevClaims::default()
    };
    let phone_token = setup.issue(&claims);
    for (body, outcome, remaining) in [
        (
            json!({ "subject": "ann", "except_token": phone_token }),
            "ended",
            "phone",
        ),
        (
            json!({ "subject": "bob", "except_token": setup.token("bob", "read") }),
            "not asked: the session of the excluded token is not known",
            "laptop phone tablet",
        ),
        (
            json!({ "subject": "ann", "except_session": " laptop" }),
            "ended",
            "laptop",
        ),
        (json!({ "session": "phone" }), "ended", "laptop tablet"),
        (json!({ "subject": "ann" }), "ended", ""),
    ] {
        *sessions.lock().unwrap() = vec!["laptop", "phone", "tablet"];
        let found = provider_outcome(&admin, body).await;
        assert!(found.starts_with(outcome), "{found}");
        assert_eq!(sessions.lock().unwrap().join(" "), remaining);
    }
}

#[tokio::test]
async fn a_receipt_says_what_a_provider_cannot_terminate() {
    let setup = TestServer::new(&[]).await;
    let app = Router::new().route(
        "/admin/oauth2/auth/sessions/{kind}",
        delete(async || StatusCode::NO_CONTENT),
    );
    let url = serve(app).await;
    let hydra = [
        ("ISSUERS_0_PRESET_NAME", "hydra"),
        ("ISSUERS_0_PRESET_ISSUER", ISSUER),
        ("ISSUERS_0_PRESET_ADMIN", &url),
    ];
    let request = format!("[\"DELETE {url}/admin/oauth2/auth/sessions/{{session}}\"]");
    let only_session = [("ISSUERS_0_SIGN_OUT_SESSION", request.as_str())];
    let subject = json!({ "subject": "ann" });
    let session = json!({ "session": "s1" });
    for (settings, body, outcome) in [
        (&hydra[..], &subject, "ended: "),
        (
            &hydra,
            &session,
            "partly ended: the provider has terminated the login, but",
        ),
        (&only_session, &session, "ended: "),
        (&only_session, &subject, "not asked: sign_out.subject is not set"),
    ] {
        let found = provider_outcome(&admin_with(&setup, settings), body.clone()).await;
        assert!(found.starts_with(outcome), "{found}");
    }
}

#[tokio::test]
async fn an_id_that_entra_cannot_know_is_no_deleted_user() {
    let url = serve(Router::new().fallback(async || UNKNOWN_USER)).await;
    let uuid = "8eaef023-2b34-4da1-9baa-8bc8c9d6a490";
    let requests = format!("[\"POST {url}/{{subject}}\"]");
    let config = config(&[
        ("ISSUERS_0_PRESET_NAME", "entra"),
        ("ISSUERS_0_PRESET_TENANT", uuid),
        ("ISSUERS_0_AUDIENCE", "dev-api"),
        ("ISSUERS_0_SIGN_OUT_SUBJECT", &requests),
        ("DANGER_ALLOW_HTTP", "true"),
    ]);
    let provider = provider_client(&config);
    for (id, error) in [
        (uuid, "Ok(NotFound("),
        ("AAAAAAAAAAAAAAAAAAAAAIkzqFVrSaSaFHy782bbtaQ", "Ok(WrongId("),
    ] {
        let result = format!("{:?}", provider.terminate(ProviderSessions::User(id)).await);
        assert!(result.starts_with(error), "{result}");
        assert!(result.contains("`oid`"), "{result}");
    }
}

#[tokio::test]
async fn a_token_that_was_refreshed_meanwhile_is_revoked_too() {
    let (setup, admin, provider) = with_provider().await;
    let first = setup.token("slow", "read");
    let (status, receipt) = send(&admin, "POST", REVOCATIONS, json!({ "subject": "slow" }).to_string()).await;
    assert_eq!(
        (status, &receipt["provider"]),
        (200, &json!({ "state": "ended" })),
        "{receipt}"
    );
    let (subject, refreshed) = provider.calls.lock().unwrap().remove(0);
    assert_eq!(subject, "slow");
    for token in [first, refreshed] {
        assert_eq!(setup.code(Some(&token), &[]).await, 401);
    }
}

#[tokio::test]
async fn a_receipt_says_what_became_of_the_sessions() {
    let (setup, admin, provider) = with_provider().await;
    for (body, state, reason) in [
        (
            json!({ "subject": "mallory" }),
            "failed",
            "403, the credentials lack a permission",
        ),
        (
            json!({ "subject": "nobody" }),
            "not found",
            "the user was deleted, or the ID is wrong",
        ),
        (json!({ "subject": "hidden" }), "failed", "A proxy may hide"),
        (
            json!({ "subject": ".." , "exact": true }),
            "failed",
            "cannot be used in a URL",
        ),
        (
            json!({ "subject": "a", "except_session": "s1" }),
            "not asked",
            "The other devices will return",
        ),
        (
            json!({ "subject": "a", "not_before": 1 }),
            "not asked",
            "would terminate more",
        ),
        (json!({ "session": "s1" }), "not asked", "terminate a single session"),
    ] {
        let (status, receipt) = send(&admin, "POST", REVOCATIONS, body.to_string()).await;
        assert_eq!((status, &receipt["state"]), (200, &json!("committed")), "{receipt}");
        let outcome = &receipt["provider"];
        assert_eq!(outcome["state"], state, "{body}: {receipt}");
        assert!(
            outcome["reason"].as_str().unwrap().contains(reason),
            "{body}: {receipt}"
        );
    }
    let calls: Vec<String> = provider
        .calls
        .lock()
        .unwrap()
        .iter()
        .map(|(subject, _)| subject.clone())
        .collect();
    assert_eq!(calls, ["mallory", "nobody", "hidden"]);
    for body in [json!({ "subject": "a", "provider": false }), json!({ "jti": "j1" })] {
        let (_, receipt) = send(&admin, "POST", REVOCATIONS, body.to_string()).await;
        assert_eq!(receipt.get("provider"), None, "{receipt}");
    }
    let (_, elsewhere) = setup.post(REVOCATIONS, json!([{ "subject": "a" }])).await;
    assert_eq!(
        elsewhere["receipts"][0]["provider"]["state"], "not configured",
        "{elsewhere}"
    );
}

#[tokio::test]
async fn list_is_revoked_before_its_sessions_are_terminated_at_the_provider() {
    let (_world, admin, provider) = with_provider().await;
    let list =
        json!([{ "subject": "a" }, { "subject": "nobody" }, { "subject": "mallory" }, { "subject": "b" }]).to_string();
    let (_, done) = send(&admin, "POST", "/v1/revocations/bulk", list.clone()).await;
    assert_eq!(
        (&done["committed"], &done["provider"]),
        (&json!(4), &json!(true)),
        "{done}"
    );
    assert!(provider.calls.lock().unwrap().is_empty());
    let (status, ended) = send(&admin, "POST", "/v1/revocations/bulk?provider=true", list).await;
    assert_eq!(
        (status, &ended["done"], &ended["unknown"], &ended["failed"]),
        (200, &json!(4), &json!(1), &json!(1)),
        "{ended}"
    );
    assert!(ended["reason"].as_str().unwrap().starts_with("403"), "{ended}");
    let has_ended = |response: &Value| -> Vec<bool> {
        let receipts = response["receipts"].as_array().unwrap().iter();
        receipts
            .map(|receipt| receipt["provider"]["state"] == "ended")
            .collect()
    };
    assert_eq!(
        (has_ended(&done), has_ended(&ended)),
        (vec![false; 4], vec![true, false, false, true])
    );
}

/// Limits under which every sign-out goes to the background.
fn no_time_for_calls() -> CallLimits {
    CallLimits {
        start_window: Duration::ZERO,
        ..CallLimits::default()
    }
}

/// Revokes the subjects in one request, and returns the provider's state in each receipt.
async fn provider_states(admin: &Router, subjects: &[&str]) -> Vec<Value> {
    let batch: Value = subjects.iter().map(|subject| json!({ "subject": subject })).collect();
    let (_, response) = send(admin, "POST", REVOCATIONS, batch.to_string()).await;
    let receipts = response["receipts"].as_array().unwrap().iter();
    receipts.map(|receipt| receipt["provider"]["state"].clone()).collect()
}

/// Waits for the audit line about the provider's sign-out of this subject.
async fn audit_line(log: &CapturedLog, subject: &str) -> String {
    log.line(&format!("at the provider whom=\"{subject}\"")).await
}

#[tokio::test]
async fn a_batch_is_finished_in_the_background() {
    let (log, _guard) = CapturedLog::begin();
    let (setup, admin, provider) = with_limits(no_time_for_calls()).await;
    let states = provider_states(&admin, &["mallory", "slow", "ann"]).await;
    assert_eq!(states, ["pending"; 3]);
    assert!(audit_line(&log, "ann").await.contains("result=\"ended\""));
    assert!(audit_line(&log, "mallory").await.contains("error=\"403"));
    let (subjects, refreshed): (Vec<_>, Vec<_>) = provider.calls.lock().unwrap().iter().cloned().unzip();
    assert_eq!(subjects, ["mallory", "mallory", "slow", "ann"]);
    assert_eq!(setup.code(Some(&refreshed[2]), &[]).await, 401, "the second revocation");
}

#[tokio::test]
async fn pending_sign_outs_are_abandoned_on_overflow_and_at_shutdown() {
    let (log, _guard) = CapturedLog::begin();
    let limits = CallLimits {
        max_pending: 2,
        ..no_time_for_calls()
    };
    let (setup, admin, _) = with_limits(limits).await;
    let states = provider_states(&admin, &["silent", "ann", "ben"]).await;
    assert_eq!(states, ["pending", "pending", "failed"]);
    assert!(audit_line(&log, "ben").await.contains("too many sign-outs are pending"));
    setup.mesh.begin_shutdown();
    for subject in ["silent", "ann"] {
        assert!(audit_line(&log, subject).await.contains("shutting down"));
    }
}

#[tokio::test]
async fn pending_sign_out_expires_and_leaves_the_queue() {
    let (log, _guard) = CapturedLog::begin();
    let limits = CallLimits {
        max_pending: 2,
        pending_lifetime: Duration::from_millis(50),
        ..no_time_for_calls()
    };
    let (_world, admin, provider) = with_limits(limits).await;
    provider_states(&admin, &["silent", "ann"]).await;
    assert!(audit_line(&log, "ann").await.contains("expired"));
    assert!(provider.calls.lock().unwrap().is_empty());
    assert_eq!(provider_states(&admin, &["ben"]).await, ["pending"]);
}

#[tokio::test]
async fn the_next_users_wait_for_the_providers_rate_limit() {
    let (_world, admin, provider) = with_provider().await;
    let states = provider_states(&admin, &["throttled", "ann"]).await;
    assert_eq!(states, ["failed", "pending"]);
    let list = json!([{ "subject": "ben" }]).to_string();
    let (_, progress) = send(&admin, "POST", "/v1/revocations/bulk?provider=true", list).await;
    assert_eq!(progress["done"], 0, "{progress}");
    assert!(progress["reason"].as_str().unwrap().contains("rate limit"));
    assert!(provider.calls.lock().unwrap().is_empty());
}

#[tokio::test]
async fn provider_is_called_for_every_spelling_of_an_id() {
    let (_, admin, provider) = with_provider().await;
    for (given, meant, state) in [
        ("zo%C3%AB", "zoë", "ended"),
        ("\"ann\"", "ann", "ended"),
        ("mallory\n", "mallory", "failed"),
    ] {
        let (_, receipt) = send(&admin, "POST", REVOCATIONS, json!({ "subject": given }).to_string()).await;
        assert_eq!(receipt["provider"]["state"], state, "{given}: {receipt}");
        let calls = provider.calls.lock().unwrap();
        assert!(calls.iter().any(|(subject, _)| subject == meant), "{given}");
    }
}

#[tokio::test]
async fn audit_trail_does_not_record_a_failure_as_a_sign_out() {
    let (log, _guard) = CapturedLog::begin();
    let (_, admin, _) = with_provider().await;
    send(&admin, "POST", REVOCATIONS, json!({ "subject": "mallory" }).to_string()).await;
    let count = |message| log.with(message).len();
    assert_eq!(
        (
            count("signed out at the provider"),
            count("could not sign out at the provider")
        ),
        (0, 1)
    );
}

#[tokio::test]
async fn a_node_whose_clock_is_far_off_says_so_in_its_receipts() {
    assert_receipts_report_clock(now() - 600, "clock_behind_seconds", "failed").await;
    assert_receipts_report_clock(now() + 600, "clock_ahead_seconds", "warning").await;
}

async fn assert_receipts_report_clock(wall: u64, field: &str, status: &str) {
    let clock = Arc::new(ManualClock::new(Now {
        boot: Moment::ORIGIN,
        wall,
    }));
    let keys = Arc::new(FixedKeys::new(r#"{"keys":[]}"#));
    let rules = Rules::for_audiences(["dev-api"]);
    let builder = AuthMesh::builder().join(Arc::new(Cluster::new())).clock(clock);
    let builder = builder.key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap());
    let mesh = builder.issuer(ISSUER, keys, rules).start().await.unwrap();
    let admin = admin_api(mesh, CREDENTIAL);
    for path in [
        REVOCATIONS,
        "/v1/revocations/bulk",
        "/v1/revocations/bulk?provider=true",
    ] {
        let list = json!([{ "subject": "alice" }, { "subject": "bob", "not_before": wall }, { "jti": "j1" }]);
        let (_, response) = send(&admin, "POST", path, list.to_string()).await;
        let missed = |at: usize| response["receipts"][at][field].as_u64();
        assert!(missed(0) >= Some(500), "{response}");
        let effect = &response["receipts"][0]["effects"][1];
        assert_eq!([&effect["name"], &effect["status"]], ["clock", status]);
        assert_eq!((missed(1), missed(2)), (None, None), "these do not depend on the clock");
    }
}

#[tokio::test]
async fn a_token_that_is_sent_as_an_id_stays_out_of_the_log() {
    let (log, _guard) = CapturedLog::begin();
    let (_, admin, _) = with_provider().await;
    let api_key = format!("acme_key_{}", "7Qz".repeat(19));
    for token in [LEAKED, &api_key] {
        let order = json!({ "subject": token, "by": token, "exact": true });
        assert_eq!(send(&admin, "POST", REVOCATIONS, order.to_string()).await.0, 200);
        assert!(!log.text().contains(token), "{}", log.text());
    }
    assert_eq!(log.with("signed out at the provider").len(), 2);
}

#[tokio::test]
async fn a_receipt_says_whether_the_sign_out_has_succeeded() {
    let (setup, admin, _) = with_provider().await;
    let check = async |admin: &Router, body: Value, expected: [bool; 2]| {
        let (_, receipt) = send(admin, "POST", REVOCATIONS, body.to_string()).await;
        assert_eq!(
            json!([receipt["succeeded"], receipt["retryable"]]),
            json!(expected),
            "{receipt}"
        );
        assert_eq!(receipt["failure"].is_null(), expected[0], "{receipt}");
    };
    check(&setup.admin, json!({ "subject": "ann" }), [true, false]).await;
    check(&admin, json!({ "subject": "ann" }), [true, false]).await;
    check(
        &admin,
        json!({ "subject": "mallory", "provider": false }),
        [true, false],
    )
    .await;
    check(&admin, json!({ "subject": "mallory" }), [false, true]).await;
    check(&admin, json!({ "subject": "nobody" }), [false, false]).await;
    check(&admin, json!({ "session": "s1" }), [false, false]).await;
    setup.cluster.set_available(false);
    check(
        &admin,
        json!({ "subject": "nobody", "deadline_seconds": 0 }),
        [false, true],
    )
    .await;
}
