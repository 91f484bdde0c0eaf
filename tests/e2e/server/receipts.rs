//! Tests that nodes keep what a receipt promises, and that an emptied Redis costs no memory.

use authmesh_test_support::authmesh::{Authmesh, NodeSettings};
use authmesh_test_support::eventually;
use authmesh_test_support::fleet::key_ring;
use authmesh_test_support::idp::{Failure, Idp, Order};
use authmesh_test_support::mock_provider::{MockProvider, status};
use authmesh_test_support::redis_server::RedisServer;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::steps::{revoke_subject, wait_for_status};

/// `AUTHMESH_REVOCATIONS` sets another number.
const REVOCATIONS: usize = 200;
/// Users with opaque tokens, which a provider validates.
const USERS: usize = 100;

struct World {
    redis: RedisServer,
    folder: TempDir,
}

impl World {
    async fn start() -> Self {
        let world = Self {
            redis: RedisServer::start(&[]).await,
            folder: tempfile::tempdir().unwrap(),
        };
        key_ring(world.folder.path());
        world
    }

    async fn node(&self, issuer: &str, name: &str, rules: &str, more: &str) -> Authmesh {
        let ring = self.folder.path().join("keyring");
        let shared = NodeSettings {
            node: name,
            redis: &[self.redis.url()],
            key_ring: ring.to_str().unwrap(),
            issuer: rules,
            more,
            ..NodeSettings::default()
        };
        Authmesh::start_with_settings(issuer, shared).await
    }
}

fn missing(receipt: &Value) -> Vec<&str> {
    let missing = receipt["missing"].as_array().unwrap();
    missing.iter().map(|member| member["node"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_accepts_a_token_after_its_receipt() {
    let (world, idp) = (World::start().await, MockProvider::start().await);
    let count = std::env::var("AUTHMESH_REVOCATIONS").map_or(REVOCATIONS, |count| count.parse().unwrap());
    let start = async |name| world.node(&idp.issuer(), name, "", "").await;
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
    let (world, idp) = (World::start().await, MockProvider::start().await);
    let admin_api = MockProvider::scripted(|_| status("204 No Content", "")).await;
    let address = admin_api.address();
    let sign_out = format!("[issuers.sign_out]\nsubject = [\"POST http://{address}/{{subject}}\"]\nsettles = \"3s\"\n");
    let mut first = world.node(&idp.issuer(), "a", &sign_out, "").await;
    eventually("the node is alone", async || {
        missing(&first.revoke(&json!({ "jti": "none" })).await).is_empty()
    })
    .await;
    let receipt = revoke_subject(&first, "alice").await;
    first.process().kill();

    let again_at = receipt["provider"]["again_at"].as_u64().unwrap();
    let issued_at = |at: u64| idp.token_with(json!({ "sub": "alice", "iat": at }));
    // This node starts later, and cannot call the provider.
    let second = world.node(&idp.issuer(), "b", "", "").await;
    let (refreshed, signed_in_again) = (issued_at(again_at), issued_at(again_at + 1));
    wait_for_status(&second, &signed_in_again, 200, "a later token is accepted").await;
    wait_for_status(&second, &refreshed, 401, "the refreshed token is revoked").await;
    second.verify(&signed_in_again).await.expect(200, "a later token");
}

/// The provider rejects every request, which is worse than a limit.
#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_redis_causes_no_calls_to_the_provider() {
    let (world, idp) = (World::start().await, Idp::start().await);
    let secret = world.folder.path().join("secret");
    std::fs::write(&secret, "carol-test-secret\n").unwrap();
    let provider = format!(
        "\n[issuers.upstream]\nclient_id = \"carol\"\nauth_method = \"client_secret_post\"\nclient_secret_file = {secret:?}\n\
         stale_for = \"0s\"\n"
    );
    let node = world
        .node(&idp.issuer(), "a", "validate = \"introspection\"\n", &provider)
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
    assert_eq!(world.redis.cli(&["FLUSHALL"]).trim(), "OK");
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
