//! Tests what SECURITY.md says about attackers who can reach the listeners.

use serde_json::json;

use crate::serve::api::admin;
use crate::serve::tests::*;

async fn text(router: &Router, path: &str) -> (u16, String) {
    let response = call(router, "GET", path, &[], "").await;
    (response.status().as_u16(), text_body(response).await)
}

#[tokio::test]
async fn forward_auth_listener_reveals_nothing_without_a_token() {
    let setup = TestServer::new(&[]).await;
    let token = setup.token("alice", "read");
    let own = setup.verify(Some(&token), &[]).await;
    assert_eq!((own.status().as_u16(), header(&own, "X-Auth-Subject")), (200, "alice"));
    setup.revoke(json!({ "subject": "bob" })).await;

    let (status, refused) = text(&setup.forward, "/verify").await;
    assert_eq!(status, 401, "{refused}");
    let document: Value = serde_json::from_str(&admin::DOCUMENT).unwrap();
    let admin = document["paths"].as_object().unwrap().keys().map(String::as_str);
    for path in admin.chain(["/", "/metrics", "/readyz", "/livez"]) {
        let (status, body) = text(&setup.forward, path).await;
        assert!(status == 404 || !path.starts_with("/v1/"), "{path}: {status}");
        for name in ["alice", "bob", &token] {
            assert!(!body.contains(name), "{path} names a user: {body}");
        }
    }
}

/// The node itself does not know which user a revocation applies to.
#[tokio::test]
async fn the_admin_api_names_no_revoked_user() {
    let setup = TestServer::new(&[]).await;
    let token = setup.token("alice-of-acme", "read");
    assert_eq!(setup.code(Some(&token), &[]).await, 200);
    let order = json!({ "subject": "alice-of-acme", "why": "laptop stolen" });
    assert_eq!(setup.revoke(order).await.0, 200);
    let (_, revocations) = setup.get("/v1/marks").await;
    assert!(revocations.to_string().contains("laptop stolen"), "{revocations}");
    for path in ["marks", "misses", "stats", "history", "health", "members"] {
        let (status, response) = setup.get(&format!("/v1/{path}")).await;
        assert_eq!(status, 200, "{path}");
        assert!(!response.to_string().contains("alice-of-acme"), "{path}: {response}");
    }
}
