//! Tests the list of loaded routes.

use crate::serve::tests::*;

#[tokio::test]
async fn the_loaded_routes_are_listed_in_order() {
    let setup = TestServer::new(&[
        ("CLUSTER_WHEN_BLIND", "serve 1m"),
        ("ROUTES_0_PATH", "/refunds"),
        ("ROUTES_0_METHODS", "POST"),
        ("ROUTES_0_SCOPES", "write"),
        ("ROUTES_0_ANY_SCOPE", "orders,billing"),
        ("ROUTES_0_SENSITIVE", "true"),
        ("ROUTES_1_PATH", "/docs"),
        ("ROUTES_1_METHODS", "*"),
        ("ROUTES_1_ACCESS", "public"),
    ])
    .await;
    let loaded = setup.get("/v1/routes").await.1;
    for (pointer, expected) in [
        ("/routes/0/path", json!("/refunds")),
        ("/routes/0/methods", json!(["POST"])),
        ("/routes/0/scopes_all", json!(["write"])),
        ("/routes/0/scopes_any", json!([["orders", "billing"]])),
        ("/routes/0/serves_blind_seconds", json!(0)),
        ("/routes/1/methods", json!([])),
        ("/routes/1/public", json!(true)),
        ("/fallback/public", json!(false)),
        ("/fallback/serves_blind_seconds", json!(60)),
    ] {
        assert_eq!(loaded.pointer(pointer), Some(&expected), "{pointer}");
    }
    assert_eq!(loaded.pointer("/routes/2"), None);
}
