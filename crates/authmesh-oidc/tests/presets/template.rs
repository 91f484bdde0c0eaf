//! Providers from a template, whose keys must come from the public internet.

use authmesh_core::ports::{KeyFetch, KeySource, TokenSource, UpstreamFault};
use authmesh_oidc::{ClientAuth, presets};

use crate::presets::PresetNode;
use crate::presets::documents::RecordedDocuments;
use crate::presets::providers::{entra_v2, token};

#[tokio::test]
async fn tokens_of_a_templates_tenant_are_verified() {
    let template = presets::entra_any_tenant()
        .unwrap()
        .audience("6e74172b-be56-4843-9ff4-e66a39bb12e3")
        .template()
        .unwrap();
    let claims = entra_v2();
    let provider = template.provider(claims["iss"].as_str().unwrap()).unwrap();
    // The client is configured to connect to the server on loopback for this name.
    let setup = PresetNode::of("entra", provider).await;
    let token = token("JWT", claims);
    assert_eq!(setup.verify(&token).await, "accepted");
    let foreign = token.but(serde_json::json!({"tid": "72f988bf-86f1-41af-91ab-2d7cd011db47"}));
    assert_eq!(setup.verify(&foreign).await, "wrong_claim");
    setup.end().await;
}

#[tokio::test]
async fn a_template_issuer_with_a_private_address_is_refused() {
    let documents = RecordedDocuments::start("keycloak").await;
    let http = documents.client(true);
    // localhost resolves to a private address on every machine.
    let source =
        authmesh_oidc::HttpKeySource::jwks_url("https://localhost/jwks", &http.only_public_addresses().unwrap());
    let error = source.unwrap().fetch(KeyFetch::default()).await.unwrap_err();
    assert_eq!(error.fault, UpstreamFault::Configuration, "{}", error.what);
    assert!(documents.requests().is_empty());
}

/// For version 1.0, the metadata has another address than the issuer.
#[tokio::test]
async fn a_providers_other_endpoints_come_from_its_metadata() {
    let tenant = "8eaef023-2b34-4da1-9baa-8bc8c9d6a490";
    let provider = presets::entra_v1(tenant)
        .unwrap()
        .audience("api://orders")
        .build()
        .unwrap();
    let documents = RecordedDocuments::start("entra-v1").await;
    let userinfo = provider.userinfo(&documents.client(false)).unwrap();
    let error = userinfo.ask("opaque").await.unwrap_err();
    assert!(
        error.what.contains("404"),
        "the stand-in has no such page: {}",
        error.what
    );
    assert_eq!(
        documents.requests(),
        [
            format!("https://login.microsoftonline.com/{tenant}/.well-known/openid-configuration"),
            format!("https://login.microsoftonline.com/{tenant}/openid/userinfo"),
        ]
    );
    let auth = ClientAuth::client_secret_basic("orders", "hunter2").unwrap();
    let introspection = provider.introspection(auth, &documents.client(false)).unwrap();
    let error = introspection.ask("opaque").await.unwrap_err();
    assert!(error.what.contains("has no introspection_endpoint"), "{}", error.what);
}
