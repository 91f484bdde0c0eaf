//! Tests the metadata of protected resources.

use crate::serve::tests::*;

const MCP: &str = "https://api.example/mcp";

#[tokio::test]
async fn rejections_name_the_metadata_of_the_resource() {
    let setup = TestServer::new(&[
        ("ROUTES_0_PATH", "/mcp"),
        ("ROUTES_0_SCOPES", "tools"),
        ("ROUTES_0_RESOURCE", MCP),
        ("ROUTES_1_PATH", "/files"),
        ("ROUTES_1_RESOURCE", "https://files.example/"),
    ])
    .await;
    let url = "https://api.example/.well-known/oauth-protected-resource/mcp";
    let reader = setup.token("alice", "read");
    for (token, status) in [(None, 401), (Some("x"), 401), (Some(&*reader), 403)] {
        let refused = setup.verify(token, &proxy_headers("POST", "api.example", "/mcp")).await;
        assert_eq!(refused.status(), status);
        let challenge = header(&refused, "WWW-Authenticate");
        assert!(
            challenge.ends_with(&format!(", resource_metadata=\"{url}\"")),
            "{challenge}"
        );
    }
    let elsewhere = setup.verify(None, &proxy_headers("GET", "api.example", "/")).await;
    assert!(!header(&elsewhere, "WWW-Authenticate").contains("resource_metadata"));

    let get = async |method: &str, path: &str| {
        let path = format!("/.well-known/oauth-protected-resource{path}");
        call(&setup.forward, method, &path, &[("Host", "authmesh:8400")], "").await
    };
    let found = get("GET", "/mcp").await;
    assert_eq!(
        (found.status().as_u16(), header(&found, "Access-Control-Allow-Origin")),
        (200, "*")
    );
    let metadata = json!({
        "resource": MCP,
        "authorization_servers": [ISSUER],
        "scopes_supported": ["tools"],
        "bearer_methods_supported": ["header"],
    });
    assert_eq!(json_body(found).await, metadata);
    assert_eq!(
        json_body(get("GET", "").await).await["resource"],
        "https://files.example/"
    );
    assert_eq!(get("OPTIONS", "/mcp").await.status(), 204);
    assert_eq!(get("GET", "/other").await.status(), 404);
}
