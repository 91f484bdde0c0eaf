//! Revocations end the records that they cover, and no others.

use authmesh_test_support::eventually;
use serde_json::json;

use super::{API_KEYS, ISSUER, Method, Records, text};

#[tokio::test(flavor = "multi_thread")]
async fn revocations_by_claim_and_by_client_revoke_token_records() {
    let mut records = Records::start().await;
    let key = |tenant| records.create(json!({ "kind": "api-key", "owner": "ann", "data": { "tenant": tenant } }));
    let cached_key = key("acme").await;
    let idle_key = key("acme").await;
    let other_key = key("globex").await;
    assert!(records.works(&cached_key).await);
    let by_claim = records.session("ann", json!({ "tenant": ["acme"] })).await;
    let other_tenant = records.session("ann", json!({ "tenant": "globex" })).await;
    let by_client = records.session("ben", json!({})).await;
    let other_client = records.session("ben", json!({ "client_id": "shop" })).await;
    for order in [
        json!({ "claims": ["/data/tenant=acme"], "confirm": "/data/tenant=acme", "issuer": API_KEYS }),
        json!({ "claims": ["/tenant=acme"], "confirm": "/tenant=acme", "issuer": ISSUER }),
        json!({ "subject": "ben", "client": "web", "issuer": ISSUER }),
    ] {
        eventually("the receipt says that the records have ended", async || {
            let receipt = records.node.revoke(&order).await;
            assert!(
                ["ended", "pending"].map(Some).contains(&receipt["records"].as_str()),
                "{receipt}"
            );
            receipt["records"] == "ended"
        })
        .await;
    }
    let order = json!({ "subject": "ann", "client": "web", "issuer": API_KEYS });
    let receipt = records.node.revoke(&order).await;
    assert_eq!(receipt["records"], "not ended", "API keys have no client: {receipt}");
    assert_eq!(
        receipt["records_command"],
        "authmesh tokens end --owner ann --kind api-key"
    );

    records.restart().await;
    for token in [cached_key, idle_key, by_claim, by_client] {
        assert!(!records.works(&token).await, "{token}");
    }
    for token in [other_key, other_tenant, other_client] {
        assert!(records.works(&token).await, "{token}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exempt_access_token_keeps_its_session() {
    let records = Records::start().await;
    let this_device = records.session("ann", json!({})).await;
    let other_device = records.session("ann", json!({})).await;
    let order = json!({ "subject": "ann", "issuer": ISSUER, "except_token": this_device["access_token"] });
    records.node.revoke(&order).await;
    for (session, status) in [(this_device, 200), (other_device, 401)] {
        let answer = records.node.verify(text(&session["access_token"])).await;
        assert_eq!((answer.status, records.works(&session).await), (status, status == 200));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_table_is_safe_when_the_command_returns() {
    let mut records = Records::start().await;
    let session = records.session("ann", json!({})).await;
    let key = records.key("ann").await;
    let other_key = records.key("ben").await;
    let folder = records.folder.path().to_owned();
    let copy = |from: &str, to: &str| {
        for suffix in ["", "-wal"] {
            std::fs::copy(
                folder.join(format!("{from}{suffix}")),
                folder.join(format!("{to}{suffix}")),
            )
            .unwrap();
        }
    };
    records.node.process().kill();
    copy("tokens.db", "backup");
    records.restart().await;
    let order = json!({ "kind": "link", "purpose": "reset", "owner": "ann", "ends": "api-key" });
    let link = json!({ "purpose": "reset", "token": records.create(order).await["value"] });
    records.post("/v1/tokens/consume", link).await.expect(200, "the link");
    let audit = folder.join("audit.jsonl");
    eventually("the audit trail has the use of the link", async || {
        std::fs::read_to_string(&audit).unwrap().contains("/v1/tokens/consume")
    })
    .await;
    records.node.process().kill();
    copy("backup", "tokens.db");
    records.restart().await;
    assert!(records.works(&key).await, "the backup revives the key");

    let arguments = ["tokens", "restored", "--audit", audit.to_str().unwrap()];
    let (code, output) = records.command(&arguments, "").await;
    records.restart().await;
    assert!(!records.works(&session).await, "{output}");
    assert_eq!(code, 0, "{output}");
    assert!(output.contains("revoked 1 API key"), "{output}");
    assert_eq!(
        (records.works(&key).await, records.works(&other_key).await),
        (false, true)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_an_owners_tokens_succeeds_only_if_the_owner_and_kind_exist() {
    let records = Records::start().await;
    let plain = records.key("ann").await;
    let spaced = records.key("ann ").await;
    for (owner, kind, code, message, is_plain_live) in [
        ("ann ", "api-key", 0, "revoked 1 token", true),
        ("ann ", "api-key", 0, "revoked 0 tokens", true),
        ("ANN", "api-key", 3, "no record has this owner", true),
        ("ann", "apikey", 3, "these kinds: api-key", true),
        ("ann", "api-keys", 1, "the kind of token is `api-key`", true),
        ("ann", "session", 0, "revoked 0 tokens", true),
        ("ann\r", "api-key", 0, "revoked 1 token", false),
    ] {
        let result = records
            .command(&["tokens", "end", "--owner", owner, "--kind", kind], "")
            .await;
        assert_eq!(result.0, code, "{owner:?} {kind}: {result:?}");
        assert!(result.1.contains(message), "{owner:?} {kind}: {result:?}");
        assert_eq!(records.works(&plain).await, is_plain_live, "{owner:?} {kind}");
        assert!(!records.works(&spaced).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spent_refresh_token_works_no_longer_than_retry_for() {
    let records = Records::start().await;
    for seconds in [0, 1] {
        let order = json!({ "kind": "session", "owner": "ann", "retry_for_seconds": seconds });
        let session = records
            .node
            .admin(Method::POST, "/v1/tokens", Some(&order))
            .await
            .json();
        assert!(records.works(&session).await);
        eventually("the spent token is rejected", async || !records.works(&session).await).await;
    }
}
