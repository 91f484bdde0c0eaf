//! A session that a refresh restores after Keycloak has deleted it. `tests/providers` provokes that at a real Keycloak.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use authmesh_oidc::{SignOut, presets};
use authmesh_test_support::mock_provider::{MockProvider, json};
use authmesh_test_support::now;
use serde_json::json;

use super::for_preset;
use crate::recording::KEYCLOAKS;

/// Has the session `phone`, which is listed only until its first deletion.
struct Keycloak {
    provider: MockProvider,
    sign_out: SignOut,
    /// How many more deletions the session needs.
    lives: Arc<AtomicUsize>,
}

impl Keycloak {
    async fn start(lives: usize, refreshed_at: u64) -> Self {
        let lives = Arc::new(AtomicUsize::new(lives));
        let remaining = Arc::clone(&lives);
        let is_listed = AtomicBool::new(true);
        let list = json!([{"id": "phone", "start": 0, "lastAccess": refreshed_at * 1000}]).to_string();
        let provider = MockProvider::scripted(move |request| match request.path.rsplit('/').next().unwrap() {
            "sessions" if is_listed.load(SeqCst) => json(&list),
            "sessions" | "consents" => json("[]"),
            "logout" if !is_listed.load(SeqCst) => KEYCLOAKS[1].reply("end_user"),
            "logout" | "phone" if remaining.load(SeqCst) > 0 => {
                is_listed.store(false, SeqCst);
                remaining.fetch_sub(1, SeqCst);
                KEYCLOAKS[1].reply("end_session")
            }
            _ => KEYCLOAKS[1].reply("end_session_unknown"),
        })
        .await;

        let sign_out = for_preset(presets::keycloak("sso.example.com", "acme").unwrap(), &provider);
        Self {
            provider,
            sign_out,
            lives,
        }
    }
}

#[tokio::test]
async fn a_session_that_returns_is_deleted_again() {
    for scope in ["user", "others", "session"] {
        let keycloak = Keycloak::start(3, 0).await;
        let result = match scope {
            "user" => keycloak.sign_out.end_subject("ann").await,
            "others" => keycloak.sign_out.end_other_sessions("ann", "laptop").await,
            _ => keycloak.sign_out.end_session("phone").await,
        };
        result.unwrap();
        assert_eq!(keycloak.lives.load(SeqCst), 0, "{scope}");
    }
}

#[tokio::test]
async fn a_survivor_fails_the_sign_out_and_the_next_one_deletes_it() {
    let keycloak = Keycloak::start(7, 0).await;
    let error = keycloak.sign_out.end_subject("ann").await.unwrap_err();
    assert!(error.what.contains("a session returned"), "{error}");
    assert_eq!(keycloak.lives.load(SeqCst), 1);

    keycloak.sign_out.end_subject("ann").await.unwrap();
    assert_eq!(keycloak.lives.load(SeqCst), 0);
}

#[tokio::test]
async fn a_busy_session_gets_time_to_finish_its_refresh() {
    let keycloak = Keycloak::start(1, now() + 600).await;
    let start = Instant::now();
    keycloak.sign_out.end_subject("ann").await.unwrap();
    assert!(start.elapsed() >= Duration::from_millis(500));
}

#[tokio::test]
async fn a_custom_request_is_sent_once() {
    let keycloak = Keycloak::start(100, 0).await;
    let request = format!("POST {}/{{session}}", keycloak.provider.issuer());
    let sign_out = keycloak.sign_out.session([request]).unwrap();
    sign_out.end_session("phone").await.unwrap();
    assert_eq!(keycloak.lives.load(SeqCst), 99);
}
