//! `authmesh measure`, against a service that learns of a revocation only after some more requests.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::{Bytes, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http::header::{AUTHORIZATION, COOKIE};
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};

use crate::cli::common::io::Exit;
use crate::cli::tests::authmesh;
use crate::cli::tests::stub::TestServer;

const ACCEPTED_AFTER_REVOCATION: u32 = 3;

/// Maps each revoked token to the number of requests that are still accepted with it.
type RevokedTokens = Arc<Mutex<HashMap<String, u32>>>;

/// `/orders` needs a token, `/public` does not, and each `POST` revokes the token in its body.
fn service() -> (TestServer, RevokedTokens) {
    let revoked = RevokedTokens::default();
    let state = Arc::clone(&revoked);
    let app = Router::new().fallback(move |request: Request| {
        let revoked = Arc::clone(&state);
        async move { respond(request, &revoked).await }
    });
    (TestServer::start(async { app }), revoked)
}

async fn respond(request: Request, revoked: &Mutex<HashMap<String, u32>>) -> Response {
    let (parts, body) = request.into_parts();
    if parts.method == http::Method::POST {
        let body: Bytes = to_bytes(body, 1 << 16).await.unwrap();
        let order: Value = serde_json::from_slice(&body).unwrap();
        revoked
            .lock()
            .unwrap()
            .insert(order["token"].as_str().unwrap().into(), ACCEPTED_AFTER_REVOCATION);
        return "{}".into_response();
    }
    let status = match (parts.uri.path(), token(&parts.headers)) {
        ("/public", _) => StatusCode::OK,
        (_, None) => StatusCode::UNAUTHORIZED,
        (_, Some(token)) => match revoked.lock().unwrap().get_mut(&token) {
            None => StatusCode::OK,
            Some(0) => StatusCode::UNAUTHORIZED,
            Some(more) => {
                *more -= 1;
                StatusCode::OK
            }
        },
    };
    (status, "an answer").into_response()
}

fn token(headers: &HeaderMap) -> Option<String> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap());
    let header = text(AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer "));
    header
        .or_else(|| text(COOKIE)?.strip_prefix("session="))
        .map(str::to_owned)
}

#[test]
fn a_revocation_through_authmesh_is_measured_with_fresh_tokens() {
    let (server, revoked) = service();
    let folder = tempfile::tempdir().unwrap();
    let fresh = format!(
        "cd '{}' && echo >> count && echo token-$(wc -l < count)",
        folder.path().display()
    );
    let address = format!("{}/orders", server.url);
    let output = authmesh(&["measure", &address, "--runs", "2", "--token", &fresh])
        .at(&server.url)
        .run();
    output.assert_exit(Exit::Success);
    let lines: Vec<&str> = output.stdout.lines().collect();
    assert!(lines[0].starts_with("run "), "{output:?}");
    for (line, run) in [(lines[1], "1"), (lines[2], "2")] {
        let cells: Vec<&str> = line.split_whitespace().collect();
        let [number, _, _, accepted, _, steady, "ms"] = cells[..] else {
            panic!("{output:?}")
        };
        assert_eq!(number, run);
        assert!(
            accepted.parse::<u64>().unwrap() <= steady.parse().unwrap(),
            "{output:?}"
        );
    }
    assert!(lines[4].starts_with("Revoked tokens worked for at most "), "{output:?}");
    assert!(
        lines[4].ends_with(" ms, in 2 runs, with a request every 10 ms."),
        "{output:?}"
    );
    let both = [("token-1".to_owned(), 0), ("token-2".to_owned(), 0)];
    assert_eq!(*revoked.lock().unwrap(), HashMap::from(both));
}

#[test]
fn a_command_can_revoke_and_gets_the_token() {
    let (server, revoked) = service();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("revoked");
    let revoke = format!("cat > '{0}'; echo \" $TOKEN\" >> '{0}'; echo done", path.display());
    // The service has heard of it before.
    revoked.lock().unwrap().insert("token-1".into(), 60);
    let address = format!("{}/orders", server.url);
    let output = authmesh(&[
        "measure",
        &address,
        "--runs=1",
        "--cookie=session",
        "--token=echo token-1",
        "--revoke",
        &revoke,
    ]);
    let output = output.run();
    output.assert_exit(Exit::Success);
    assert!(!output.stdout.contains("done"), "{output:?}");
    assert_eq!(std::fs::read_to_string(path).unwrap(), "token-1 token-1\n");
}

#[test]
fn url_that_cannot_show_a_revocation_is_rejected() {
    let (server, revoked) = service();
    revoked.lock().unwrap().insert("former-token".into(), 0);
    let orders = format!("{}/orders", server.url);
    for (address, token, revoke, problem) in [
        (
            format!("{}/public", server.url),
            "echo new",
            "true",
            "returned 200 for a request without a token, but should reject that request",
        ),
        (
            orders.clone(),
            "echo former-token",
            "true",
            "returned 401 for a fresh token, but should accept that token",
        ),
        (
            orders.clone(),
            "exit 3",
            "true",
            "--token: the command failed with exit status: 3",
        ),
        (orders.clone(), "true", "true", "--token: the output of the command"),
        (
            orders,
            "echo new",
            "exit 4",
            "--revoke: the command failed with exit status: 4",
        ),
        ("http://127.0.0.1:1/".into(), "echo new", "true", "did not respond"),
        (
            "ftp://127.0.0.1/".into(),
            "echo new",
            "true",
            "must begin with https:// or http://",
        ),
    ] {
        let output = authmesh(&["measure", &address, "--token", token, "--revoke", revoke]).run();
        output.assert_error(problem).assert_hidden("former-token");
    }
}

#[test]
fn a_revocation_that_a_node_rejects_is_no_measurement() {
    let (server, _) = service();
    let refusing = crate::cli::tests::stub::Stub::start(&[(
        "/v1/revocations",
        403,
        json!({ "title": "not allowed" }).to_string(),
    )]);
    let address = format!("{}/orders", server.url);
    let output = refusing.run(&["measure", &address, "--token=echo secret-token"]);
    output.assert_error("not allowed").assert_hidden("secret-token");
}
