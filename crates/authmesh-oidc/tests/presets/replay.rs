//! Replays what real providers sent (`tests/recorded/real`) through their presets, at the time of the recording.

use std::sync::Arc;

use authmesh_core::AuthMesh;
use authmesh_oidc::presets::{self, Preset};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::documents::{RecordedDocuments, recorded};
use crate::fixture::clock_at;

const KEYCLOAKS: [&str; 2] = ["keycloak-26.4.0", "keycloak-26.7.3"];
const HYDRA: &str = "hydra-2.3.0";
const ISSUER: &str = "https://login.example.com";

/// A node that fetches the recorded discovery document and JWKS.
struct Replay {
    mesh: AuthMesh,
    tokens: Value,
    _documents: RecordedDocuments,
}

impl Replay {
    async fn start(recording: &str, preset: Preset) -> Self {
        let folder = format!("real/{recording}");
        let tokens: Value = serde_json::from_str(&recorded(&folder, "tokens.json").unwrap()).unwrap();
        let documents = RecordedDocuments::start(&folder).await;
        let provider = preset.build().unwrap();
        let mut builder = AuthMesh::builder().clock(clock_at(tokens["recorded_at"].as_u64().unwrap()));
        if let Some(access) = tokens["access"].as_str().map(claims)
            && let Some(client) = access["azp"].as_str().or(access["client_id"].as_str())
        {
            builder = builder.logout(&provider.issuer, provider.logout_rules([client]));
        }
        let keys = Arc::new(provider.key_source(&documents.client(false)).unwrap());
        let builder = builder.issuer(provider.issuer, keys, provider.rules);
        Self {
            mesh: builder.start().await.unwrap(),
            tokens,
            _documents: documents,
        }
    }

    async fn keycloak(recording: &str, audience: &str) -> Self {
        let preset = presets::keycloak("sso.example.com", "acme").unwrap();
        Self::start(recording, preset.audience(audience)).await
    }

    async fn hydra(audience: &str) -> Self {
        Self::start(HYDRA, presets::hydra(ISSUER).unwrap().audience(audience)).await
    }

    fn token(&self, name: &str) -> &str {
        self.tokens[name].as_str().unwrap()
    }

    /// Checks the result for each named token: "accepted", or the error code.
    async fn expect(&self, results: &[(&str, &str)]) {
        for (name, expected) in results {
            let result = self.mesh.verifier().verify(self.token(name)).await;
            let actual = result.map_or_else(|error| error.code(), |_| "accepted");
            assert_eq!(actual, *expected, "{name} of {}", claims(self.token("access"))["iss"]);
        }
    }

    async fn expect_logout_of_one_session(&self) {
        self.expect(&[("access", "accepted")]).await;
        for name in ["access", "id"] {
            let result = self.mesh.back_channel_logout(self.token(name)).await;
            assert!(result.is_err(), "the {name} token was taken for a logout token");
        }
        self.mesh.back_channel_logout(self.token("logout")).await.unwrap();
        self.expect(&[("access", "revoked"), ("access_other_session", "accepted")])
            .await;
    }
}

fn claims(token: &str) -> Value {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap()).unwrap()
}

#[tokio::test]
async fn keycloak_access_tokens_are_accepted() {
    for recording in KEYCLOAKS {
        let replay = Replay::keycloak(recording, "acme-services").await;
        let token = replay.token("access_organization_list");
        let verdict = replay.mesh.verifier().verify(token).await.unwrap();
        let claims = claims(token);
        assert_eq!(
            (verdict.subject(), verdict.client(), verdict.session()),
            (claims["sub"].as_str(), Some("web"), claims["sid"].as_str())
        );
        let named = verdict.named_claims();
        assert_eq!(named.get("roles"), Some(&claims["realm_access"]["roles"]));
        assert_eq!(named.get("tenant"), Some(&json!(["globex"])));
        let results = [
            ("access_organization_object", "accepted"),
            ("access_other_audience", "wrong_audience"),
        ];
        replay.expect(&results).await;
    }
}

/// With the client's ID as the audience, `aud` does not tell the kinds of tokens apart.
#[tokio::test]
async fn other_kinds_of_tokens_are_rejected() {
    let hydra_client = claims(Replay::hydra("any").await.token("id"))["aud"][0].clone();
    for replay in [
        Replay::keycloak(KEYCLOAKS[0], "web").await,
        Replay::keycloak(KEYCLOAKS[1], "web").await,
        Replay::hydra(hydra_client.as_str().unwrap()).await,
    ] {
        for name in ["id", "refresh", "logout"] {
            let error = replay.mesh.verifier().verify(replay.token(name)).await.unwrap_err();
            assert_eq!(error.fault(), authmesh_core::Fault::Token, "{name}: {error}");
            assert_ne!(error.code(), "wrong_audience", "{name}");
        }
    }
}

#[tokio::test]
async fn hydra_access_tokens_are_accepted() {
    let replay = Replay::hydra("orders-api").await;
    let token = replay.token("access");
    let verdict = replay.mesh.verifier().verify(token).await.unwrap();
    let claims = claims(token);
    assert_eq!(
        (verdict.subject(), verdict.client(), verdict.session()),
        (
            Some("alice"),
            claims["client_id"].as_str(),
            claims["ext"]["sid"].as_str()
        )
    );
    let results = [
        ("access_of_client", "accepted"),
        ("access_without_session", "accepted"),
        ("access_other_audience", "wrong_audience"),
        ("access_without_audience", "wrong_audience"),
    ];
    replay.expect(&results).await;
}

#[tokio::test]
async fn logout_tokens_revoke_their_session() {
    for recording in KEYCLOAKS {
        let replay = Replay::keycloak(recording, "acme-services").await;
        replay.expect_logout_of_one_session().await;
    }
    Replay::hydra("orders-api").await.expect_logout_of_one_session().await;
}

#[tokio::test]
async fn kubernetes_projected_tokens_are_accepted() {
    let preset = presets::kubernetes(ISSUER).unwrap().audience("orders-api");
    let replay = Replay::start("kubernetes-1.34", preset).await;
    let verdict = replay.mesh.verifier().verify(replay.token("access")).await.unwrap();
    assert_eq!(verdict.subject(), Some("system:serviceaccount:shop:web"));
    let named = verdict.named_claims();
    assert_eq!(named.get("tenant"), Some(&json!("shop")));
    assert_eq!(named.get("account"), Some(&json!("web")));
    let results = [
        ("access_without_pod", "accepted"),
        ("access_other_audience", "wrong_audience"),
        ("default_of_pod", "lifetime_too_long"),
    ];
    replay.expect(&results).await;
}
