//! Roles, tenants and sessions of each provider, and the providers without recorded documents.

use authmesh_oidc::presets::{self, PresetError, Provider};
use serde_json::{Value, json};

use crate::fixture::NOW;
use crate::presets::PresetNode;
use crate::presets::providers::token;

fn build(preset: Result<presets::Preset, PresetError>) -> Provider {
    preset.unwrap().audience("api").build().unwrap()
}

/// Checks the named claims, and the subject, client and session, of a token with these claims.
async fn check(provider: Provider, claims: Value, named: Value, [subject, client, session]: [Option<&str>; 3]) {
    let mut all =
        json!({"iss": provider.issuer, "aud": "api", "sub": "alice", "iat": NOW, "nbf": NOW, "exp": NOW + 60});
    all.as_object_mut().unwrap().extend(claims.as_object().unwrap().clone());
    let setup = PresetNode::with_keys(provider).await;
    let verdict = setup.verdict(&token("JWT", all)).await;
    let read = verdict.named_claims();
    for (name, expected) in named.as_object().unwrap() {
        assert_eq!(read.get(name), Some(expected), "{} {name}", verdict.issuer());
    }
    assert_eq!(
        (verdict.subject(), verdict.client(), verdict.session()),
        (subject, client, session),
        "{}",
        verdict.issuer()
    );
}

#[tokio::test]
async fn presets_name_roles_and_tenants() {
    let tid = "8eaef023-2b34-4da1-9baa-8bc8c9d6a490";
    let all = [
        (
            build(presets::clerk("clerk.example.com")),
            json!({"azp": "api", "sid": "s", "o": {"id": "org_1", "rol": "admin"}}),
            json!({"tenant": "org_1", "roles": "admin"}),
            [Some("alice"), Some("api"), Some("s")],
        ),
        (
            build(presets::cognito("us-east-1", "us-east-1_A")),
            json!({"client_id": "api", "token_use": "access", "origin_jti": "s", "cognito:groups": ["admin"]}),
            json!({"roles": ["admin"]}),
            [Some("alice"), Some("api"), Some("s")],
        ),
        (
            build(presets::google()),
            json!({"hd": "example.com"}),
            json!({"tenant": "example.com"}),
            [Some("alice"), None, None],
        ),
        (
            build(presets::entra_v1(tid)),
            json!({"ver": "1.0", "tid": tid, "appid": "app", "roles": ["Admin"]}),
            json!({"tenant": tid, "roles": ["Admin"]}),
            [Some("alice"), Some("app"), None],
        ),
        (
            build(presets::keycloak("sso.example.com", "acme")),
            json!({"typ": "Bearer", "azp": "shop", "realm_access": {"roles": ["admin"]}, "organization": ["acme"]}),
            json!({"roles": ["admin"], "tenant": ["acme"]}),
            [Some("alice"), Some("shop"), None],
        ),
        // A mapper that puts roles into the usual claim.
        (
            build(presets::keycloak("sso.example.com", "acme")),
            json!({"typ": "Bearer", "azp": "shop", "realm_access": {"roles": ["offline_access"]}, "roles": ["admin"]}),
            json!({"roles": ["admin"]}),
            [Some("alice"), Some("shop"), None],
        ),
        (
            build(presets::okta("acme.okta.com", "default")),
            json!({"cid": "app", "groups": ["Everyone"]}),
            json!({"roles": ["Everyone"]}),
            [Some("alice"), Some("app"), None],
        ),
        (
            build(presets::frontegg("acme.frontegg.com")),
            json!({"sub": "token-1", "userId": "alice", "type": "userApiToken", "tenantId": "t", "roles": ["Admin"]}),
            json!({"tenant": "t", "roles": ["Admin"]}),
            [Some("alice"), None, None],
        ),
        (
            build(presets::hydra("https://acme.projects.oryapis.com")),
            json!({"client_id": "web", "ext": {"sid": "s"}}),
            json!({}),
            [Some("alice"), Some("web"), Some("s")],
        ),
        (
            build(presets::supabase("abc.supabase.co")),
            json!({"session_id": "s", "role": "authenticated", "client_id": "other-app"}),
            json!({}),
            [Some("alice"), Some("other-app"), Some("s")],
        ),
        (
            build(presets::workos("client_1")),
            json!({"aud": null, "sid": "s", "org_id": "org_1", "role": "member", "roles": ["member"]}),
            json!({"tenant": "org_1", "roles": ["member"]}),
            [Some("alice"), None, Some("s")],
        ),
        (
            build(presets::github_actions("octo-org")),
            json!({"repository": "octo-org/shop", "repository_owner": "octo-org", "repository_owner_id": "65", "environment": "prod"}),
            json!({"tenant": "octo-org", "owner_id": "65", "repository": "octo-org/shop", "environment": "prod"}),
            [Some("alice"), None, None],
        ),
        (
            build(presets::kubernetes("https://kubernetes.default.svc.cluster.local")),
            json!({"kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": "web", "uid": "1"}}}),
            json!({"tenant": "shop", "account": "web"}),
            [Some("alice"), None, None],
        ),
    ];
    for (provider, claims, named, who) in all {
        check(provider, claims, named, who).await;
    }
}

#[tokio::test]
async fn other_owners_on_github_are_refused() {
    let setup = PresetNode::with_keys(build(presets::github_actions("octo-org"))).await;
    let claims = json!({"iss": "https://token.actions.githubusercontent.com", "aud": "api", "sub": "repo:evil/shop", "iat": NOW,
        "exp": NOW + 60, "repository": "evil/shop", "repository_owner": "evil"});
    assert_eq!(setup.verify(&token("JWT", claims)).await, "wrong_claim");
}

#[test]
fn optional_parameters_have_defaults() {
    let workos = presets::workos("client_1").unwrap();
    assert_eq!(
        build(Ok(workos.clone())).issuer,
        "https://api.workos.com/user_management/client_1"
    );
    assert_eq!(
        build(workos.with("issuer", "https://api.workos.com")).issuer,
        "https://api.workos.com"
    );
    let updated = presets::cognito("us-east-1", "us-east-1_A")
        .unwrap()
        .with("service", "issuer-cognito-idp");
    assert_eq!(
        build(updated).issuer,
        "https://issuer-cognito-idp.us-east-1.amazonaws.com/us-east-1_A"
    );
}
