//! Terminates sessions at a provider: the documented requests of each preset, and the escaping of IDs.

mod lists;
mod survivors;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use authmesh_core::ports::UpstreamFault;
use authmesh_oidc::presets::{self, Preset};
use authmesh_oidc::{SignOut, SignOutOutcome};
use authmesh_test_support::mock_provider::{MockProvider, Reply, Request, answer, json, status};

use crate::fixture::{OPENID, basic, local};
use crate::recording::{HYDRA, KEYCLOAKS};

/// A provider whose token endpoint gives out `access-N`, and whose other paths answer with this.
async fn provider(respond: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> MockProvider {
    let issued = AtomicUsize::new(0);
    MockProvider::scripted(move |request| match request.path.as_str() {
        OPENID => json(r#"{"issuer":"{base}","jwks_uri":"{base}/jwks","token_endpoint":"{base}/token"}"#),
        "/token" => {
            let number = issued.fetch_add(1, Ordering::Relaxed);
            json(&format!(
                r#"{{"access_token":"access-{number}","token_type":"Bearer","expires_in":3600}}"#
            ))
        }
        _ => respond(request),
    })
    .await
}

fn empty_reply(status_code: u16) -> Reply {
    status(&format!("{status_code} Answer"), "Retry-After: 0\r\n")
}

fn json_error(status_code: u16, body: &str) -> Reply {
    answer(&format!("{status_code} Error"), "application/json", "", body)
}

/// Sends the requests of a preset to `provider`, without credentials.
fn for_preset(preset: Preset, provider: &MockProvider) -> SignOut {
    let preset = preset.with("admin", provider.issuer()).unwrap().audience("api");
    let plan = preset.build().unwrap().sign_out.unwrap();
    SignOut::new(&local().build().unwrap()).plan(&plan).unwrap()
}

fn ends(provider: &MockProvider) -> Vec<(String, String, String)> {
    let requests = provider.requests().into_iter();
    let ends = requests.filter(|request| !["/token", OPENID].contains(&request.path.as_str()));
    let authorization = |request: &Request| request.header("authorization").unwrap_or_default().to_owned();
    ends.map(|request| (request.method.clone(), request.path.clone(), authorization(&request)))
        .collect()
}

fn client(provider: &MockProvider) -> SignOut {
    let request = format!("POST {}/users/{{subject}}/logout", provider.issuer());
    let sign_out = SignOut::new(&local().build().unwrap()).subject([request]).unwrap();
    sign_out
        .discover_client_credentials(&provider.issuer(), basic())
        .unwrap()
}

#[tokio::test]
async fn sign_out_reuses_its_access_token() {
    let provider = provider(|request| match request.path.contains("nobody") {
        true => KEYCLOAKS[0].reply("end_user_unknown"),
        false => empty_reply(204),
    })
    .await;
    let sign_out = client(&provider).scope_and_audience(Some("manage".into()), Some("https://api.example".into()));
    assert_eq!(sign_out.end_subject("auth0|7/..").await.unwrap(), SignOutOutcome::Ended);
    assert_eq!(sign_out.end_subject("nobody").await.unwrap(), SignOutOutcome::Unknown);
    let bearer = "Bearer access-0".to_owned();
    assert_eq!(
        ends(&provider),
        [
            ("POST".into(), "/users/auth0%7C7%2F../logout".into(), bearer.clone()),
            ("POST".into(), "/users/nobody/logout".into(), bearer),
        ]
    );
    let requests = provider.requests();
    let token = requests.iter().find(|request| request.path == "/token").unwrap();
    let fields = ["grant_type", "scope", "audience"].map(|name| token.field(name).unwrap());
    assert_eq!(fields, ["client_credentials", "manage", "https://api.example"]);
}

#[tokio::test]
async fn a_request_is_repeated_once_and_after_401_with_a_new_access_token() {
    for (first, second, expected) in [
        (401, 204, true),
        (503, 204, true),
        (429, 204, true),
        (500, 500, false),
        (403, 204, false),
    ] {
        let calls = AtomicUsize::new(0);
        let provider =
            provider(move |_| empty_reply([first, second][calls.fetch_add(1, Ordering::Relaxed).min(1)])).await;
        let result = client(&provider).end_subject("secret-name").await;
        assert_eq!(result.is_ok(), expected, "{first}: {result:?}");
        if let Err(error) = result {
            assert!(error.what.contains("/users/{subject}/logout"), "{error}");
            assert!(!error.what.contains("secret-name"), "{error}");
            assert_eq!(error.fault == UpstreamFault::Configuration, first == 403);
        }
        let last = ends(&provider).pop().unwrap().2;
        assert_eq!(last == "Bearer access-1", first == 401, "{first}: {last}");
    }
}

#[tokio::test]
async fn a_provider_without_credentials_gets_none_and_a_body_is_filled() {
    let provider = provider(|_| empty_reply(200)).await;
    let request = format!("POST {}/global-token-revocation", provider.issuer());
    let sign_out = SignOut::new(&local().build().unwrap()).subject([request]).unwrap();
    let sign_out = sign_out
        .body(r#"{"sub_id":{"format":"opaque","id":"{subject}"}}"#)
        .unwrap();
    assert_eq!(sign_out.end_subject("a\"}").await.unwrap(), SignOutOutcome::Ended);
    let request = provider.requests().remove(0);
    assert_eq!(request.header("authorization"), None);
    assert_eq!(request.body, r#"{"sub_id":{"format":"opaque","id":"a\"}"}}"#);
}

#[tokio::test]
async fn a_404_means_unknown_only_if_it_is_about_the_user() {
    const ID: &str = "6f1c2b9e-3d47-4a58-9b0e-7c2d5e8f1a34";
    let of_providers = [
        // Auth0, Okta, Microsoft Graph and WorkOS.
        r#"{"statusCode":404,"error":"Not Found","message":"The user does not exist.","errorCode":"inexistent_user"}"#,
        r#"{"errorCode":"E0000007","errorSummary":"Not found: Resource not found: 00u1 (User)"}"#,
        r#"{"error":{"code":"Request_ResourceNotFound","message":"Resource '<ID>' does not exist."}}"#,
        r#"{"message":"User not found: 'user_1'.","code":"entity_not_found"}"#,
    ];
    let of_others = [
        // Envoy, nginx, Kong, Spring Cloud Gateway and Fastify.
        "",
        "<html><head><title>404 Not Found</title></head><body>user</body></html>",
        r#"{"message":"no Route matched with those values"}"#,
        r#"{"path":"/users/<ID>/logout","status":404,"error":"Not Found"}"#,
        r#"{"message":"Route POST:/user/<ID>/session not found","error":"Not Found"}"#,
        // Keycloak, for a wrong realm and a wrong path.
        r#"{"error":"Realm not found."}"#,
        r#"{"error":"HTTP 404 Not Found"}"#,
    ];
    for body in of_providers.into_iter().chain(of_others) {
        let provider = provider(move |_| json_error(404, &body.replace("<ID>", ID))).await;
        match client(&provider).end_subject(ID).await {
            Ok(result) => {
                assert_eq!(result, SignOutOutcome::Unknown, "{body}");
                assert!(of_providers.contains(&body), "{body}");
            }
            Err(error) => {
                assert!(error.what.contains("A proxy may hide"), "{body}");
                assert!(of_others.contains(&body), "{body}");
            }
        }
    }
}

#[tokio::test]
async fn hydra_revokes_logins_and_consents_at_its_admin_port() {
    let preset = || presets::hydra("https://login.example.com").unwrap();
    let admin = MockProvider::scripted(|_| HYDRA.reply("end_logins")).await;
    let sign_out = for_preset(preset(), &admin);
    assert_eq!(sign_out.end_subject("bob").await.unwrap(), SignOutOutcome::Ended);
    assert_eq!(sign_out.end_session("unknown").await.unwrap(), SignOutOutcome::Ended);
    let sent = ends(&admin)
        .into_iter()
        .map(|(method, path, _)| format!("{method} {path}"));
    let recorded = ["end_logins", "end_consents", "end_session_unknown"].map(|name| HYDRA.request(name));
    assert_eq!(sent.collect::<Vec<_>>(), recorded);

    let public = MockProvider::scripted(|_| HYDRA.reply("end_logins_at_public_port")).await;
    for_preset(preset(), &public).end_session("s1").await.unwrap_err();
}

/// Microsoft Graph responds with 411 otherwise: <https://github.com/sreeise/graph-rs-sdk/issues/524>.
#[tokio::test]
async fn a_post_without_a_body_states_its_length() {
    let provider = provider(|request| match request.header("content-length") {
        Some("0") => empty_reply(200),
        _ => empty_reply(411),
    })
    .await;
    assert_eq!(
        client(&provider).end_subject("ann").await.unwrap(),
        SignOutOutcome::Ended
    );
}

#[tokio::test]
async fn a_retry_waits_for_the_reset_of_the_rate_limit_if_that_is_near() {
    // The names of Auth0 and Okta.
    for (header, seconds) in [("X-RateLimit-Reset", 2), ("X-Rate-Limit-Reset", 40)] {
        let times = Arc::new(std::sync::Mutex::new(Vec::new()));
        let seen = Arc::clone(&times);
        let provider = provider(move |_| {
            let mut seen = seen.lock().unwrap();
            seen.push(std::time::Instant::now());
            // The date is the Unix time 1,800,000,000.
            let limit = format!(
                "Date: Fri, 15 Jan 2027 08:00:00 GMT\r\n{header}: {}\r\n",
                1_800_000_000 + seconds
            );
            if seen.len() == 1 {
                status("429 Too Many Requests", &limit)
            } else {
                empty_reply(202)
            }
        })
        .await;
        let result = client(&provider).end_subject("ann").await;
        let times = times.lock().unwrap();
        match result {
            Ok(_) => {
                assert_eq!(seconds, 2);
                assert!((times[1] - times[0]).as_secs() >= 2);
            }
            Err(error) => {
                assert!(error.what.contains("Try again in 40 s"), "{error}");
                assert_eq!(times.len(), 1, "{error}");
            }
        }
    }
}

/// Source: <https://github.com/okta/okta-sdk-dotnet/issues/697>.
#[tokio::test]
async fn error_for_a_rejected_client_says_what_to_change() {
    let provider = MockProvider::scripted(|request| match request.path.as_str() {
        "/okta" => json_error(
            400,
            r#"{"error":"invalid_dpop_proof","error_description":"The DPoP proof JWT header is missing."}"#,
        ),
        _ => KEYCLOAKS[0].reply("token_wrong_secret"),
    })
    .await;
    for (path, advice) in [
        ("okta", "turn off \"Require Demonstrating Proof of Possession"),
        ("keycloak", "Check the client's credentials"),
    ] {
        let sign_out = client(&provider).client_credentials(&format!("{}/{path}", provider.issuer()), basic());
        let error = sign_out.unwrap().end_subject("ann").await.unwrap_err();
        assert!(error.what.contains(advice), "{error}");
    }
}

/// As the providers document them.
#[test]
fn presets_know_how_their_provider_signs_out() {
    let plan = |preset: Preset| preset.audience("api").build().unwrap().sign_out;
    let keycloak = plan(presets::keycloak("sso.example.com", "acme").unwrap()).unwrap();
    assert_eq!(
        keycloak.subject,
        ["POST https://sso.example.com/admin/realms/acme/users/{subject}/logout"]
    );
    assert_eq!(
        keycloak.session,
        [
            "DELETE https://sso.example.com/admin/realms/acme/sessions/{session}",
            "DELETE https://sso.example.com/admin/realms/acme/sessions/{session}?isOffline=true"
        ]
    );
    let okta = plan(presets::okta("acme.okta.com", "default").unwrap()).unwrap();
    assert_eq!(
        okta.subject,
        ["DELETE https://acme.okta.com/api/v1/users/{subject}/sessions?oauthTokens=true"]
    );
    assert_eq!(okta.token_url.as_deref(), Some("https://acme.okta.com/oauth2/v1/token"));
    let tenant = "8eaef023-2b34-4da1-9baa-8bc8c9d6a490";
    for entra in [presets::entra(tenant), presets::entra_v1(tenant)] {
        let entra = plan(entra.unwrap()).unwrap();
        assert_eq!(
            entra.subject,
            ["POST https://graph.microsoft.com/v1.0/users/{subject}/revokeSignInSessions"]
        );
        assert_eq!(entra.scope.as_deref(), Some("https://graph.microsoft.com/.default"));
        assert_eq!((entra.settles.as_secs(), entra.user.as_deref()), (0, Some("oid")));
    }
    let auth0 = plan(presets::auth0("acme.eu.auth0.com").unwrap()).unwrap();
    assert_eq!(auth0.subject.len(), 2);
    assert_eq!(auth0.audience.as_deref(), Some("https://acme.eu.auth0.com/api/v2/"));
    assert_eq!(plan(presets::google().unwrap()), None);
}
