//! Lists a user's sessions and terminates each: at Keycloak, Clerk and WorkOS.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use authmesh_oidc::{SignOut, SignOutOutcome, presets};
use authmesh_test_support::mock_provider::{MockProvider, Reply, Request, answer, json};
use serde_json::{Value, json};

use super::{empty_reply, for_preset, json_error};
use crate::recording::{KEYCLOAKS, Recording};

/// The live sessions of the user `ann`.
#[derive(Clone)]
struct Sessions(Arc<Mutex<BTreeSet<String>>>);

impl Sessions {
    fn new<S: ToString>(ids: impl IntoIterator<Item = S>) -> Self {
        Self(Arc::new(Mutex::new(ids.into_iter().map(|id| id.to_string()).collect())))
    }

    fn numbered(count: usize) -> Self {
        Self::new((0..count).map(|number| format!("s{number:04}")))
    }

    fn ids(&self) -> Vec<String> {
        self.0.lock().unwrap().iter().cloned().collect()
    }

    fn remove(&self, id: &str) -> bool {
        self.0.lock().unwrap().remove(id)
    }
}

fn query<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    let mut pairs = request.path.split_once('?')?.1.split('&');
    pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// Replays responses recorded from Keycloak. The logout of a user leaves offline sessions in place.
async fn keycloak(recording: Recording, online: &Sessions, offline: &Sessions) -> MockProvider {
    let online = online.clone();
    let offline = offline.clone();
    let list = move |name: &str, sessions: &Sessions| {
        let entries = sessions.ids().into_iter().map(|id| {
            let mut entry = recording.body(name)[0].take();
            entry["id"] = id.into();
            entry
        });
        json(&entries.collect::<Value>().to_string())
    };
    let offline_request = recording.request("list_offline_sessions");
    let recorded_client = offline_request.rsplit('/').next().unwrap().to_owned();
    MockProvider::scripted(move |request| {
        let path = request.path.strip_prefix("/admin/realms/acme/").unwrap();
        match (request.method.as_str(), &*path.split(['/', '?']).collect::<Vec<_>>()) {
            (_, ["users", user, ..]) if *user != "ann" => recording.reply("end_user_unknown"),
            ("POST", ["users", _, "logout"]) => {
                online.0.lock().unwrap().clear();
                recording.reply("end_user")
            }
            ("GET", ["users", _, "sessions"]) => list("list_sessions", &online),
            ("GET", ["users", _, "consents"]) => recording.reply("list_consents"),
            ("GET", ["users", _, "offline-sessions", client]) if *client == recorded_client => {
                list("list_offline_sessions", &offline)
            }
            ("DELETE", ["sessions", id]) if online.remove(id) => recording.reply("end_session"),
            ("DELETE", ["sessions", id, "isOffline=true"]) if offline.remove(id) => {
                recording.reply("end_offline_session")
            }
            ("DELETE", ["sessions", ..]) => recording.reply("end_session_unknown"),
            _ => empty_reply(400),
        }
    })
    .await
}

#[tokio::test]
async fn keycloak_terminates_online_and_offline_sessions() {
    for recording in KEYCLOAKS {
        let online = Sessions::new(["both", "kept", "laptop", "tablet"]);
        let offline = Sessions::new(["both", "kept", "phone", "watch"]);
        let provider = keycloak(recording, &online, &offline).await;
        let sign_out = for_preset(presets::keycloak("sso.example.com", "acme").unwrap(), &provider);
        let remaining = || format!("{} / {}", online.ids().join(" "), offline.ids().join(" "));

        for session in ["phone", "laptop", "both"] {
            assert_eq!(sign_out.end_session(session).await.unwrap(), SignOutOutcome::Ended);
        }
        assert_eq!(remaining(), "kept tablet / kept watch");
        assert_eq!(sign_out.end_session("phone").await.unwrap(), SignOutOutcome::Unknown);

        let result = sign_out.end_other_sessions("ann", "kept").await;
        assert_eq!((result.unwrap(), &*remaining()), (SignOutOutcome::Ended, "kept / kept"));

        let result = sign_out.end_subject("ann").await;
        assert_eq!((result.unwrap(), &*remaining()), (SignOutOutcome::Ended, " / "));

        assert_eq!(sign_out.end_subject("deleted").await.unwrap(), SignOutOutcome::Unknown);
        let result = sign_out.end_other_sessions("deleted", "kept").await;
        assert_eq!(result.unwrap(), SignOutOutcome::Unknown);
    }
}

fn at_clerk(provider: &MockProvider) -> SignOut {
    for_preset(presets::clerk("clerk.example.com").unwrap(), provider)
}

/// A page of Clerk's list. Source: docs/sdks/sessions/README.md in clerk/clerk-sdk-python.
fn clerk_page(request: &Request, ids: &[String]) -> Reply {
    let number = |name, default| query(request, name).map_or(default, |text| text.parse().unwrap());
    let page = ids.iter().skip(number("offset", 0)).take(number("limit", 10));
    let page = page.map(|id| json!({"object": "session", "id": id, "user_id": "ann", "status": "active"}));
    json(&page.collect::<Value>().to_string())
}

/// The session in a request that revokes one at Clerk.
fn clerk_revocation(request: &Request) -> Option<&str> {
    let path = request.path.strip_prefix("/v1/sessions/")?;
    path.strip_suffix("/revoke").filter(|_| request.method == "POST")
}

#[tokio::test]
async fn clerk_terminates_the_sessions_of_all_pages() {
    // More pages than the sign-out makes attempts, so its retries cannot hide that it reads only the first page.
    let sessions = Sessions::numbered(520);
    let state = sessions.clone();
    let provider = MockProvider::scripted(move |request| match clerk_revocation(request) {
        Some(id) => empty_reply(if state.remove(id) { 200 } else { 400 }),
        None if query(request, "user_id") == Some("ann") => clerk_page(request, &state.ids()),
        None => empty_reply(422),
    })
    .await;
    let sign_out = at_clerk(&provider);
    let result = sign_out.end_other_sessions("ann", "s0101").await;
    assert_eq!(result.unwrap(), SignOutOutcome::Ended);
    assert_eq!(sessions.ids(), ["s0101"]);
    assert_eq!(sign_out.end_subject("ann").await.unwrap(), SignOutOutcome::Ended);
    assert_eq!(sessions.ids(), [""; 0]);
}

/// Source: `Sessions.list`, which has no 404, and `Users.get` in clerk/clerk-sdk-python.
#[tokio::test]
async fn clerk_distinguishes_an_unknown_user_from_one_without_sessions() {
    let provider = MockProvider::scripted(|request| match request.path.strip_prefix("/v1/users/") {
        Some("ann") => json(r#"{"object":"user","id":"ann"}"#),
        Some("unlucky") => empty_reply(500),
        Some(_) => json_error(404, r#"{"errors":[{"code":"resource_not_found"}]}"#),
        None => clerk_page(request, &[]),
    })
    .await;
    let sign_out = at_clerk(&provider);
    assert_eq!(sign_out.end_subject("ann").await.unwrap(), SignOutOutcome::Ended);
    assert_eq!(sign_out.end_subject("stranger").await.unwrap(), SignOutOutcome::Unknown);
    sign_out.end_subject("unlucky").await.unwrap_err();
}

/// Source: src/user-management/fixtures/list-sessions.json in workos/workos-node.
#[tokio::test]
async fn workos_terminates_the_active_sessions_of_all_pages() {
    let all = Sessions::numbered(250);
    let live = Sessions::new(["s0000", "s0150", "s0249"]);
    let state = live.clone();
    let provider = MockProvider::scripted(move |request| {
        if request.path == "/user_management/sessions/revoke" {
            let body: Value = serde_json::from_str(&request.body).unwrap();
            let was_live = state.remove(body["session_id"].as_str().unwrap());
            return empty_reply(if was_live { 200 } else { 400 });
        }
        assert!(request.path.starts_with("/user_management/users/ann/sessions?"));
        let mut rest = all.ids();
        let live = state.ids();
        rest.retain(|id| Some(id.as_str()) > query(request, "after"));
        let page = &rest[..rest.len().min(query(request, "limit").unwrap().parse().unwrap())];
        let status = |id| if live.contains(id) { "active" } else { "revoked" };
        let data: Value = page.iter().map(|id| json!({"id": id, "status": status(id)})).collect();
        let after = page.last().filter(|_| page.len() < rest.len());
        json(&json!({"object": "list", "data": data, "list_metadata": {"before": null, "after": after}}).to_string())
    })
    .await;
    let sign_out = for_preset(presets::workos("client_1").unwrap(), &provider);
    assert_eq!(sign_out.end_subject("ann").await.unwrap(), SignOutOutcome::Ended);
    assert_eq!(live.ids(), [""; 0]);
    let requests = provider.requests();
    let revocations = requests.iter().filter(|request| request.method == "POST");
    assert_eq!(revocations.count(), 3);
}

#[tokio::test]
async fn a_session_that_is_not_confirmed_must_leave_the_list() {
    let unknown: fn() -> Reply = || json_error(404, r#"{"errors":[{"message":"Session not found"}]}"#);
    for (refusal, stays_listed) in [
        (unknown, true),
        (unknown, false),
        (|| empty_reply(400), true),
        (|| empty_reply(400), false),
    ] {
        let sessions = Sessions::new(["a", "b", "c"]);
        let state = sessions.clone();
        let provider = MockProvider::scripted(move |request| match clerk_revocation(request) {
            Some("b") if stays_listed || state.remove("b") => refusal(),
            Some(id) => empty_reply(if state.remove(id) { 200 } else { 400 }),
            None => clerk_page(request, &state.ids()),
        })
        .await;
        let result = at_clerk(&provider).end_subject("ann").await;
        assert_eq!(result.is_err(), stays_listed, "{result:?}");
        assert_eq!(sessions.ids().len(), usize::from(stays_listed), "the others have ended");
    }
}

#[tokio::test]
async fn endless_pages_and_endless_new_sessions_are_failures() {
    let provider = MockProvider::scripted(|request| match request.method.as_str() {
        "GET" => json(r#"{"data":[{"id":"s1"}],"list_metadata":{"after":"s1"}}"#),
        _ => empty_reply(200),
    })
    .await;
    let sign_out = for_preset(presets::workos("client_1").unwrap(), &provider);
    let error = sign_out.end_subject("ann").await.unwrap_err();
    assert!(error.what.contains("more than 50 requests"), "{error}");
    assert_eq!(
        provider.requests().len(),
        50 + 1 + 50,
        "the session that was found has ended"
    );

    let listings = AtomicUsize::new(0);
    let provider = MockProvider::scripted(move |request| match clerk_revocation(request) {
        Some(_) => empty_reply(200),
        None => clerk_page(request, &[listings.fetch_add(1, Ordering::Relaxed).to_string()]),
    })
    .await;
    let error = at_clerk(&provider).end_subject("ann").await.unwrap_err();
    assert!(error.what.contains("new sessions in each of 4 attempts"), "{error}");
}

#[tokio::test]
async fn a_response_that_is_no_list_is_a_failure() {
    let huge = format!("[{}]", " ".repeat(4 << 20));
    for (body, problem) in [
        ("<html>Sign in</html>", "is not JSON"),
        ("{}", "is not a list"),
        (r#"[{"sid":"s1"}]"#, "without an ID"),
        (&huge, "larger than 4 MiB"),
    ] {
        let body = body.to_owned();
        let provider = MockProvider::scripted(move |_| answer("200 OK", "text/plain", "", &body)).await;
        let error = at_clerk(&provider).end_subject("ann").await.unwrap_err();
        assert!(error.what.contains(problem), "{error}");
        assert!(!error.what.contains("ann"), "{error}");
    }
}
