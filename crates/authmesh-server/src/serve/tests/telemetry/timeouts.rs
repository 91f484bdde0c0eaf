//! Tests that a request that times out is an error in its trace.

use std::convert::Infallible;

use authmesh_core::keyring::RingFile;
use authmesh_tokens::{MemoryStore, Table, WithTokens as _};
use opentelemetry::KeyValue;
use opentelemetry::trace::Status;

use super::mocks::{CLIENT_SECRET, OPAQUE, SpanStore};
use crate::serve::IssuerClients;
use crate::serve::api::{cache, forward, tokens};
use crate::serve::base::credential::Credential;
use crate::serve::node::mesh;
use crate::serve::tests::*;

fn assert_is_error(store: &SpanStore, name: &str) {
    let span = store.all().into_iter().rfind(|span| span.name == name).unwrap();
    assert_eq!(span.status, Status::error(""), "{name}");
    let status = KeyValue::new("http.response.status_code", 503);
    assert!(span.attributes.contains(&status), "{span:?}");
}

#[tokio::test]
async fn a_timeout_in_a_json_api_is_traced_as_an_error() {
    let (store, _guard) = SpanStore::start();
    let table = Table::new(MemoryStore::default()).ring(KeyRing::new([1; 32], [[2; 32]]).unwrap());
    let builder = AuthMesh::builder().tokens(&table, "https://auth.example.com", "orders-api");
    let mesh = builder.start().await.unwrap();
    let records = table.tokens(&mesh).await.unwrap();

    let sign_outs = SignOutService::new(mesh.clone(), Some(records.clone()));
    let admin = admin_router(sign_outs, admin_access(CREDENTIAL), WatchedFiles::default());
    let credential = Credential::new(Secret::new(CREDENTIAL).unwrap());
    let cache = cache::service(mesh.clone(), credential, Limits::default()).router;
    let tokens = tokens::for_services(mesh, records, Limits::default());
    let key = json!({ "kind": "api-key", "owner": "a-service", "scopes": ["tokens:issue"] });
    let (_, key) = send(&admin, "POST", "/v1/tokens", key.to_string()).await;

    tokio::time::pause();
    for (api, name, path, credential) in [
        (admin, "POST admin", "/v1/revocations", CREDENTIAL),
        (cache, "POST cache", "/v1/cache/a/b/increment", CREDENTIAL),
        (tokens, "POST tokens", "/v1/tokens", key["value"].as_str().unwrap()),
    ] {
        let stalled_body = Body::from_stream(tokio_stream::pending::<Result<String, Infallible>>());
        let request = Request::post(path).header("Authorization", format!("Bearer {credential}"));
        let response = api.oneshot(request.body(stalled_body).unwrap()).await.unwrap();
        assert_eq!(response.status(), 503, "{name}");
        assert_is_error(&store, name);
    }
}

#[tokio::test]
async fn a_timeout_that_a_follower_has_set_is_traced_as_an_error() {
    let (store, _guard) = SpanStore::start();
    let provider = serve(Router::new().fallback(std::future::pending::<()>)).await;
    let folder = tempfile::tempdir().unwrap();
    let ring = folder.path().join("ring");
    RingFile::generate().unwrap().create(&ring).unwrap();
    let config = config(&[
        ("ISSUERS_0_URL", &provider),
        ("ISSUERS_0_AUDIENCE", "orders-api"),
        ("ISSUERS_0_VALIDATE", "introspection"),
        ("ISSUERS_0_UPSTREAM_ENDPOINT", &provider),
        ("ISSUERS_0_UPSTREAM_CLIENT_ID", "orders"),
        ("ISSUERS_0_UPSTREAM_CLIENT_SECRET", CLIENT_SECRET),
        ("CLUSTER_KEY_RING_FILE", ring.to_str().unwrap()),
        ("SERVER_FOLLOWERS", "orders-api"),
        ("DANGER_ALLOW_HTTP", "true"),
    ]);
    let metrics = Metrics::new().unwrap();
    let issuers = IssuerClients::for_node(&config, &WatchedFiles::default()).unwrap();
    let builder = mesh::builder(&config, &issuers, "127.0.0.1:1".parse().unwrap(), &metrics).unwrap();
    let mesh = builder.start().await.unwrap();
    let settings = ForwardSettings::from_config(&config, &mesh).unwrap();
    let forward = forward::service(service_for(&mesh), settings, metrics, Limits::default()).router;

    let basic = basic("orders-api", &mesh.follower_secret("orders-api"));
    let body = json!({ "token": OPAQUE, "timeout_ms": 1 }).to_string();
    let response = call(
        &forward,
        "POST",
        "/follow/verify/slow",
        &[("Authorization", &basic)],
        &body,
    )
    .await;
    assert_eq!(json_body(response).await["reason"], "could_not_ask");

    // The call to the provider holds the span open until it has timed out too.
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_is_error(&store, "POST /follow/verify");
}
