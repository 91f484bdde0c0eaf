//! A refresh signs an access token like the previous one.

use authmesh_test_support::forge;
use serde_json::json;

use super::{Records, text};

#[tokio::test(flavor = "multi_thread")]
async fn a_refresh_keeps_the_values_that_it_omits() {
    let records = Records::start().await;
    let access = json!({ "audience": "orders-api", "lifetime_seconds": 900, "claims": { "role": "admin" } });
    let mut session = records
        .create(json!({ "kind": "session", "owner": "ann", "access": access }))
        .await;
    let with_claims = |claims| json!({ "audience": "orders-api", "claims": claims });
    for (access, role) in [
        (json!(null), Some("admin")),
        (json!({ "audience": "orders-api" }), Some("admin")),
        (with_claims(json!({ "role": "reader" })), Some("reader")),
        (json!(null), Some("reader")),
        (with_claims(json!({})), None),
        (json!(null), None),
    ] {
        let order = json!({ "token": session["value"], "access": access });
        session = records
            .post("/v1/tokens/refresh", order)
            .await
            .expect(200, "a refresh")
            .json();
        let token = text(&session["access_token"]);
        records.node.verify(token).await.expect(200, "the access token");
        let claims = forge::claims(token);
        assert_eq!(
            (claims["role"].as_str(), &session["expires_in"]),
            (role, &json!(900)),
            "{access}"
        );
    }
    let plain = records.create(json!({ "kind": "session", "owner": "ann" })).await;
    let next = records
        .refresh(&plain)
        .await
        .expect(200, "a session without access")
        .json();
    assert_eq!(next.get("access_token"), None);
}
