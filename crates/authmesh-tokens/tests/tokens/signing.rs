//! Signing keys: made once, published before they sign, and kept after.

use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_test_support::eventually;
use authmesh_tokens::{Claims, MemoryStore, SigningAlgorithm, Table, Tokens};
use serde_json::Value;

use crate::faulty_store::FaultyStore;
use crate::setup::{AUDIENCE, ISSUER, TokenCluster};

pub(crate) fn kids(tokens: &Tokens) -> Vec<String> {
    let jwks: Value = serde_json::from_str(&tokens.jwks()).unwrap();
    let keys = jwks["keys"].as_array().unwrap().iter();
    keys.map(|key| key["kid"].as_str().unwrap().to_owned()).collect()
}

pub(crate) fn sign(tokens: &Tokens) -> String {
    tokens.sign(Claims::new("robot", AUDIENCE)).unwrap()
}

pub(crate) fn kid(token: &str) -> String {
    let header = authmesh_core::jose::base64url::decode(token.split('.').next().unwrap().as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&header).unwrap()["kid"]
        .as_str()
        .unwrap()
        .to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_of_every_algorithm_verify() {
    for signature in [
        SigningAlgorithm::Es256,
        SigningAlgorithm::Rs256,
        SigningAlgorithm::EdDsa,
    ] {
        let setup = TokenCluster::on_table(1, Table::new(MemoryStore::default()).signing_algorithm(signature)).await;
        let token = sign(&setup.tokens[0]);
        let verdict = setup.node(0).verifier().verify(&token).await.unwrap();
        assert_eq!(verdict.subject(), Some("robot"), "{signature:?}");
        setup.mesh.shutdown().await;
    }
}

/// Whether a node signs, and by which key.
fn signer(tokens: &Tokens) -> Option<String> {
    tokens
        .sign(Claims::new("robot", AUDIENCE))
        .ok()
        .map(|token| kid(&token))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_signs_with_a_withdrawn_key() {
    let store = FaultyStore::default();
    let setup = TokenCluster::with(3, |_| Table::new(store.clone())).await;
    let old = sign(&setup.tokens[1]);
    for node in 0..3 {
        setup.node(node).verifier().verify(&old).await.unwrap();
    }
    let rotated = setup.tokens[0].rotate_key(Some(&kid(&old))).await.unwrap().unwrap();
    assert_eq!((rotated.replaced, rotated.may_still_sign), (kid(&old), vec![]));
    for tokens in &setup.tokens {
        assert_ne!(signer(tokens), Some(kid(&old)));
    }
    assert_eq!(setup.tokens[0].rotate(Some("unknown")).await.unwrap(), None);
    for node in 0..3 {
        setup.until_refused(node, &old, "the old token is refused").await;
        eventually("the node signs by the new key", async || {
            signer(&setup.tokens[node]).is_some()
        })
        .await;
        assert!(!kids(&setup.tokens[node]).contains(&kid(&old)));
    }
    let new = sign(&setup.tokens[0]);
    for node in 0..3 {
        setup.node(node).verifier().verify(&new).await.unwrap();
    }
    setup.mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_rotation_names_nodes_that_may_still_sign_with_the_withdrawn_key() {
    let store = FaultyStore::default();
    let cut_off = store.for_another_node();
    let setup = TokenCluster::with(2, |node| Table::new([&store, &cut_off][node].clone())).await;
    let old = kid(&sign(&setup.tokens[1]));
    setup.mesh.cut_from_redis(&[1]);
    cut_off.is_down.store(true, Ordering::SeqCst);
    let rotated = setup.tokens[0].rotate_key(Some(&old)).await.unwrap().unwrap();
    assert_eq!(rotated.may_still_sign, [setup.node(1).stats().node]);
    assert_eq!(rotated.for_seconds, 120);
    assert_eq!(signer(&setup.tokens[1]), Some(old.clone()), "it cannot know");
    setup
        .mesh
        .clock()
        .advance(Duration::from_secs(rotated.for_seconds + 1))
        .await;
    assert_eq!(signer(&setup.tokens[1]), None);

    cut_off.is_down.store(false, Ordering::SeqCst);
    setup.mesh.clock().advance(Duration::from_secs(61)).await;
    assert!(signer(&setup.tokens[1]).is_some_and(|kid| kid != old));
    setup.mesh.shutdown().await;
}

/// RFC 9068 section 2.2.
#[tokio::test]
async fn a_signed_token_names_its_client() {
    let setup = TokenCluster::in_memory(1).await;
    for (claims, client) in [
        (Claims::new("robot", AUDIENCE), ISSUER),
        (Claims::new("robot", AUDIENCE).client("sign-up"), "sign-up"),
        (
            Claims::new("robot", AUDIENCE)
                .client("sign-up")
                .with("client_id", "shop"),
            "shop",
        ),
    ] {
        let token = setup.tokens[0].sign(claims).unwrap();
        let verdict = setup.node(0).verifier().verify(&token).await.unwrap();
        assert_eq!(verdict.client(), Some(client));
    }
    setup.mesh.shutdown().await;
}
