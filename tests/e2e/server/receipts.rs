//! Tests that nodes keep what a receipt promises.

use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::mock_provider::{MockProvider, status};
use serde_json::{Value, json};

use super::steps::{revoke_subject, wait_for_status};

fn missing(receipt: &Value) -> Vec<&str> {
    let missing = receipt["missing"].as_array().unwrap();
    missing.iter().map(|member| member["node"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promised_revocation_is_made_after_its_node_was_killed() {
    let cluster = Cluster::start().await;
    let idp = &cluster.idp;
    let admin_api = MockProvider::scripted(|_| status("204 No Content", "")).await;
    let address = admin_api.address();
    let sign_out = format!("[issuers.sign_out]\nsubject = [\"POST http://{address}/{{subject}}\"]\nsettles = \"3s\"\n");
    let mut first = cluster.node("a").issuer(&sign_out).start().await;
    eventually("the node is alone", async || {
        missing(&first.revoke(&json!({ "jti": "none" })).await).is_empty()
    })
    .await;
    let receipt = revoke_subject(&first, "alice").await;
    first.process().kill();

    let again_at = receipt["provider"]["again_at"].as_u64().unwrap();
    let issued_at = |at: u64| idp.token_with(json!({ "sub": "alice", "iat": at }));
    // This node starts later, and cannot call the provider.
    let second = cluster.node("b").start().await;
    let refreshed = issued_at(again_at);
    let signed_in_again = issued_at(again_at + 1);
    wait_for_status(&second, &signed_in_again, 200, "a later token is accepted").await;
    wait_for_status(&second, &refreshed, 401, "the refreshed token is revoked").await;
    second.verify(&signed_in_again).await.expect(200, "a later token");
}
