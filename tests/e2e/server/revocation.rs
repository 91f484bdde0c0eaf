//! Tests that revoked tokens are refused immediately.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::Method;
use authmesh_test_support::forge;
use authmesh_test_support::idp::{Idp, Order};
use authmesh_test_support::stack::Stack;
use serde_json::{Value, json};

use super::steps::{expect_outcome, revoke_subject};

#[tokio::test(flavor = "multi_thread")]
async fn revoked_subjects_are_refused_immediately() {
    let stack = Stack::start().await;
    let alice = stack.idp.token(Order::default()).await;
    let unseen = stack
        .idp
        .token(Order {
            alg: "ES256",
            ..Order::default()
        })
        .await;
    let bob = stack.idp.token(Order::client("bob")).await;
    for _ in 0..2 {
        stack.get(&alice).await.expect(200, "alice, before");
        stack.get(&bob).await.expect(200, "bob, before");
    }

    let receipt = revoke_subject(&stack.authmesh, "alice").await;
    let refused = stack.get(&alice).await;
    refused.expect(401, "alice, immediately after the revocation");
    assert!(
        refused.header("www-authenticate").contains("error=\"invalid_token\""),
        "{refused:?}"
    );
    stack.get(&unseen).await.expect(401, "a new token of alice");
    stack.get(&bob).await.expect(200, "bob, who is not affected");

    assert!(
        ["committed", "unconfirmed"].contains(&receipt["state"].as_str().unwrap_or_default()),
        "{receipt}"
    );
    assert!(receipt["single_copy"].is_boolean(), "{receipt}");
    let not_before = receipt["not_before"]
        .as_u64()
        .unwrap_or_else(|| panic!("no not_before: {receipt}"));
    let issued = forge::claims(&unseen)["iat"].as_u64().unwrap();
    assert!(
        not_before >= issued,
        "a token of {issued} was refused, but the revocation only covers those up to {not_before}"
    );

    // Callers know from the receipt when new tokens are valid again.
    let replacement = loop {
        let token = stack.idp.token(Order::default()).await;
        if forge::claims(&token)["iat"].as_u64().unwrap() > not_before {
            break token;
        }
        // Wait for the next second, because `iat` has no fractions.
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    };
    stack.get(&replacement).await.expect(200, "a later token");
}

#[tokio::test(flavor = "multi_thread")]
async fn revocations_only_affect_their_scope() {
    let idp = Idp::start().await;
    let bob = idp.token(Order::client("bob")).await;
    // Gets a token and its claims.
    type Scope = fn(&str, &Value) -> Value;
    let scopes: [(&str, Scope); 5] = [
        ("token", |token, _| json!({ "token": token })),
        ("jti", |_, claims| json!({ "jti": claims["jti"] })),
        ("session", |_, claims| json!({ "session": claims["sid"] })),
        (
            "client",
            |_, claims| json!({ "client": claims["client_id"], "confirm": claims["client_id"] }),
        ),
        ("subject", |_, claims| json!({ "subject": claims["sub"] })),
    ];
    for (name, scope) in scopes {
        // Use a new node for each scope, because previous revocations would hide an error.
        let authmesh = Authmesh::start(&idp.issuer()).await;
        let alice = idp.token(Order::default()).await;
        authmesh.verify(&alice).await.expect(200, name);
        authmesh.verify(&bob).await.expect(200, name);
        let mut revocation = scope(&alice, &forge::claims(&alice));
        revocation["why"] = "end-to-end test".into();
        revocation["issuer"] = idp.issuer().into();
        authmesh.revoke(&revocation).await;
        authmesh.verify(&alice).await.expect(401, name);
        authmesh.verify(&bob).await.expect(200, name);
    }
    let authmesh = Authmesh::start(&idp.issuer()).await;
    authmesh.verify(&bob).await.expect(200, "before the issuer is revoked");
    authmesh
        .revoke(&json!({
            "whole_issuer": true, "issuer": idp.issuer(), "confirm": idp.issuer(), "why": "end-to-end test",
        }))
        .await;
    authmesh.verify(&bob).await.expect(401, "after the issuer was revoked");
}

#[tokio::test(flavor = "multi_thread")]
async fn clearing_the_cache_keeps_revocations() {
    let idp = Idp::start().await;
    let authmesh = Authmesh::start(&idp.issuer()).await;
    let alice = idp.token(Order::default()).await;
    let bob = idp.token(Order::client("bob")).await;
    authmesh.verify(&alice).await.expect(200, "before");
    authmesh.verify(&bob).await.expect(200, "before");
    expect_outcome(&authmesh, &bob, "hit").await;
    revoke_subject(&authmesh, "alice").await;

    let cleared = authmesh
        .admin(Method::POST, "/v1/clear", Some(&json!({ "why": "end-to-end test" })))
        .await;
    assert!((200..300).contains(&cleared.status), "{cleared:?}");
    expect_outcome(&authmesh, &bob, "verified").await;
    authmesh.verify(&alice).await.expect(401, "revocations must remain");
}
