//! Replays the documents and tokens of real providers through their presets.

use std::sync::Arc;

use authmesh_core::ports::{TokenSource as _, TokenState};
use authmesh_core::{AuthMesh, UpstreamRules};
use authmesh_oidc::ClientAuth;
use authmesh_oidc::presets::{self, Preset};
use authmesh_test_support::mock_provider::MockProvider;

use super::documents::RecordedDocuments;
use crate::fixture::{clock_at, local};
use crate::recording::{HYDRA, KEYCLOAKS, KUBERNETES, Recording};

const ISSUER: &str = "https://login.example.com";

/// Starts a node at the time of the recording. It accepts logout tokens for `client`.
async fn start(recording: Recording, preset: Preset, client: &str) -> (AuthMesh, RecordedDocuments) {
    let provider = preset.build().unwrap();
    let documents = RecordedDocuments::start(&format!("real/{}", recording.0)).await;
    let keys = Arc::new(provider.key_source(&documents.client(false)).unwrap());
    let builder = AuthMesh::builder()
        .clock(clock_at(recording.time()))
        .logout(&provider.issuer, provider.logout_rules([client]))
        .issuer(provider.issuer, keys, provider.rules);
    (builder.start().await.unwrap(), documents)
}

/// Those of the recorded tokens that the node accepts.
async fn accepted<'a>(mesh: &AuthMesh, recording: Recording, names: &[&'a str]) -> Vec<&'a str> {
    let mut accepted = Vec::new();
    for name in names {
        match mesh.verifier().verify(recording.token(name)).await {
            Ok(_) => accepted.push(*name),
            Err(error) => assert!(error.retry_after().is_none(), "{recording:?} {name}: {error}"),
        }
    }
    accepted
}

/// Checks that only access tokens are accepted, and that the logout token revokes only its session.
async fn check_sign_in_and_logout(recording: Recording, preset: Preset, client: &str) {
    let (mesh, _documents) = start(recording, preset, client).await;
    let names = [
        "access",
        "access_other_session",
        "access_other_audience",
        "id",
        "refresh",
        "logout",
    ];
    assert_eq!(accepted(&mesh, recording, &names).await, names[..2], "{recording:?}");
    mesh.back_channel_logout(recording.token("logout")).await.unwrap();
    assert_eq!(accepted(&mesh, recording, &names).await, names[1..2], "{recording:?}");
}

#[tokio::test]
async fn keycloak() {
    for recording in KEYCLOAKS {
        let preset = presets::keycloak("sso.example.com", "acme").unwrap();
        check_sign_in_and_logout(recording, preset.audience("acme-services"), "web").await;
    }
}

#[tokio::test]
async fn hydra() {
    let preset = presets::hydra(ISSUER).unwrap().audience("orders-api");
    // The recording's client has a random ID.
    let (mesh, _documents) = start(HYDRA, preset.clone(), "unused").await;
    let verdict = mesh.verifier().verify(HYDRA.token("access")).await.unwrap();
    let names = ["access_of_client", "access_without_session", "access_without_audience"];
    assert_eq!(accepted(&mesh, HYDRA, &names).await, names[..2]);
    check_sign_in_and_logout(HYDRA, preset, verdict.client().unwrap()).await;
}

#[tokio::test]
async fn hydra_introspects_at_its_admin_port_without_credentials() {
    let admin = MockProvider::scripted(|request| HYDRA.reply(&request.field("token").unwrap())).await;
    let preset = presets::hydra(ISSUER).unwrap().audience("orders-api");
    let preset = preset.with("admin", format!("{}/", admin.issuer())).unwrap();
    let provider = preset.build().unwrap();
    let source = provider.introspection(ClientAuth::none(), &local().build().unwrap());
    let source = Arc::new(source.unwrap().clock(clock_at(HYDRA.time())));
    let state = source.ask("introspection_inactive").await.unwrap();
    assert_eq!(state, TokenState::Inactive);
    let request = admin.requests().remove(0);
    assert_eq!(format!("POST {}", request.path), HYDRA.request("introspection_active"));
    assert_eq!(request.header("authorization"), None);
    assert_eq!(request.field("client_id"), None);

    let rules = UpstreamRules::new(provider.rules.opaque(true));
    let builder = AuthMesh::builder()
        .clock(clock_at(HYDRA.time()))
        .upstream(ISSUER, source, rules);
    let verifier = builder.start().await.unwrap().verifier();
    verifier.verify("introspection_active").await.unwrap();
    for token in ["introspection_without_audience", "introspection_refresh_token"] {
        let error = verifier.verify(token).await.unwrap_err();
        assert!(error.retry_after().is_none(), "{token}: {error}");
    }
}

#[tokio::test]
async fn kubernetes() {
    let preset = presets::kubernetes(ISSUER).unwrap().audience("orders-api");
    let (mesh, _documents) = start(KUBERNETES, preset, "unused").await;
    let names = ["access", "access_other_audience", "default_of_pod"];
    assert_eq!(accepted(&mesh, KUBERNETES, &names).await, names[..1]);
}
