//! Tests that nodes keep what a receipt promises, and that an emptied Redis costs no memory.

use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::idp::{Failure, Order};
use authmesh_test_support::mock_provider::{MockProvider, status};
use serde_json::{Value, json};

use super::steps::{revoke_subject, wait_for_status};

/// `AUTHMESH_REVOCATIONS` sets another number.
const REVOCATIONS: usize = 200;
/// Users with opaque tokens, which a provider validates.
const USERS: usize = 100;

fn missing(receipt: &Value) -> Vec<&str> {
    let missing = receipt["missing"].as_array().unwrap();
    missing.iter().map(|member| member["node"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_accepts_a_token_after_its_receipt() {
    let cluster = Cluster::start().await;
    let idp = &cluster.idp;
    let count = std::env::var("AUTHMESH_REVOCATIONS").map_or(REVOCATIONS, |count| count.parse().unwrap());
    let start = async |name| cluster.node(name).start().await;
    let mut nodes = [start("a").await, start("b").await, start("c").await];
    eventually("the nodes know each other", async || {
        missing(&revoke_subject(&nodes[0], "nobody").await).is_empty()
    })
    .await;
    for number in 0..count {
        let user = format!("user-{number}");
        let token = idp.token(&user);
        for node in &nodes {
            node.verify(&token).await.expect(200, "before");
        }
        let receipt = revoke_subject(&nodes[0], &user).await;
        assert!(missing(&receipt).is_empty(), "{receipt}");
        for node in &nodes {
            node.verify(&token).await.expect(401, &user);
        }
    }

    nodes[2].process().signal("STOP");
    let receipt = revoke_subject(&nodes[0], "late").await;
    nodes[2].process().signal("CONT");
    assert_eq!(missing(&receipt), ["c"], "{receipt}");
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
    let (refreshed, signed_in_again) = (issued_at(again_at), issued_at(again_at + 1));
    wait_for_status(&second, &signed_in_again, 200, "a later token is accepted").await;
    wait_for_status(&second, &refreshed, 401, "the refreshed token is revoked").await;
    second.verify(&signed_in_again).await.expect(200, "a later token");
}

/// The provider rejects every request, which is worse than a limit.
#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_redis_causes_no_calls_to_the_provider() {
    let cluster = Cluster::with_real_provider().await;
    let idp = &cluster.idp;
    let secret = cluster.write("secret", "carol-test-secret\n");
    let provider = format!(
        "\n[issuers.upstream]\nclient_id = \"carol\"\nauth_method = \"client_secret_post\"\nclient_secret_file = {secret:?}\n\
         stale_for = \"0s\"\n"
    );
    let node = cluster
        .node("a")
        .issuer("validate = \"introspection\"\n")
        .sections(&provider)
        .start()
        .await;
    let mut tokens = Vec::new();
    for _ in 0..USERS {
        let token = idp.opaque_token(Order::default()).await;
        node.verify(&token).await.expect(200, "before");
        tokens.push(token);
    }
    let adopted = async || {
        node.admin(authmesh_test_support::client::Method::GET, "/v1/stats", None)
            .await
            .json()["counts"]["adoptions"]
            .as_u64()
    };
    let before = adopted().await.unwrap();

    idp.fail(Failure::Error).await;
    assert_eq!(cluster.redis.cli(&["FLUSHALL"]).trim(), "OK");
    eventually("every channel follows a new log", async || {
        for token in &tokens {
            node.verify(token).await.expect(200, "a token in memory");
        }
        adopted().await.unwrap() >= before + 64
    })
    .await;
    for token in &tokens {
        node.verify(token).await.expect(200, "a token in memory");
    }
}
