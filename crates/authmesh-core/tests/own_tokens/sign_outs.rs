//! A sign-out reaches exactly its user, also through a refresh, and lets the user sign in again.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::internal::sign_out::{CallerScope, CallerSignOut};
use authmesh_core::{Claim, EffectStatus, OwnTokens, Rules, SignOutReceipt, Subject, Token};
use authmesh_testkit::{TestClock, TestMesh};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{NAME, SECRET, builder, own_tokens, refresh, refresh_token, rules, start, start_default, token};
use crate::support::{START, accepted, eventually, is_revoked, outcome};

fn warnings(receipt: &SignOutReceipt) -> Vec<&'static str> {
    let effects = receipt.list_effects().into_iter();
    let warnings = effects.filter(|effect| effect.status == EffectStatus::Warning && effect.name != "state");
    warnings.map(|effect| effect.name).collect()
}

#[tokio::test(start_paused = true)]
async fn a_sign_out_covers_both_tokens_and_the_next_sign_in_works() {
    let add_issuer =
        |_, builder: authmesh_core::Builder| builder.own_tokens(NAME, own_tokens(OwnTokens::secret(SECRET)), rules());
    let cluster = TestMesh::builder()
        .nodes(2)
        .gossip(false)
        .customize(add_issuer)
        .start()
        .await;
    let issue = |kind: &str, user: Value| {
        let now = cluster.clock().unix();
        token(json!({"token_type": kind, "user_id": user, "sub": "same for all", "iat": now, "exp": now + 600}))
    };
    let [here, there] = [0, 1].map(|index| cluster.node(index).mesh());
    let [access, other_device] = [json!(41), json!("41")].map(|user| issue("access", user));
    let [refresh_token, bystander] = [issue("refresh", json!(41)), issue("access", json!(42))];
    accepted(there, &access).await;
    assert_eq!(refresh(there, &refresh_token).await, "refreshed");

    let receipt = here.sign_out_user(&*accepted(here, &access).await).await.unwrap();
    assert_eq!(warnings(&receipt), [""; 0]);
    assert!(is_revoked(there, &access).await);
    assert!(is_revoked(there, &other_device).await);
    assert_eq!(refresh(there, &refresh_token).await, "revoked");
    accepted(there, &bystander).await;
    accepted(there, issue("access", json!(41))).await;
    let refresh_token = issue("refresh", json!(41));
    assert_eq!(refresh(there, &refresh_token).await, "refreshed");

    cluster.cut_from_redis(&[1]);
    eventually("the node is blind", || async {
        outcome(there, &bystander).await == "blind"
    })
    .await;
    assert_eq!(refresh(there, &refresh_token).await, "blind");
}

#[tokio::test(start_paused = true)]
async fn a_session_or_one_token_is_signed_out_without_a_wait() {
    let rules = rules().named_claim("session", "/device");
    let mesh = start(own_tokens(OwnTokens::secret(SECRET)), rules).await;
    let pair = |device: u8| ["access", "refresh"].map(|kind| token(json!({"token_type": kind, "device": device})));
    let [phone, laptop, tablet] = [1, 2, 3].map(pair);
    let began = Instant::now();
    mesh.sign_out_session(&*accepted(&mesh, &phone[0]).await).await.unwrap();
    mesh.revoke(Token::new(&*laptop[0])).await.unwrap();
    mesh.revoke(Token::new(&*tablet[1])).await.unwrap();
    mesh.revoke(Subject::new(NAME, "42")).await.unwrap();
    assert!(began.elapsed() < Duration::from_millis(500));
    for ([access, refresh_token], expected) in [
        (phone, ["revoked", "revoked"]),
        (laptop, ["revoked", "refreshed"]),
        (tablet, ["verified", "revoked"]),
    ] {
        assert_eq!(
            [outcome(&mesh, &access).await, refresh(&mesh, &refresh_token).await],
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_the_next_sign_in_is_bounded() {
    let mesh = start_default().await;
    let caller = accepted(&mesh, token(json!({"iat": START + 4}))).await;
    let began = Instant::now();
    let receipt = mesh.sign_out_user(&caller).await.unwrap();
    assert!(began.elapsed() <= Duration::from_secs(3));
    assert_eq!(warnings(&receipt), ["sign-in"]);
    assert_eq!(json!(receipt)["sign_in_blocked_until"], START + 5);
    assert_eq!(refresh(&mesh, &refresh_token()).await, "revoked");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_ahead_of_redis_warns_that_the_next_sign_in_may_fail() {
    let customize = |_, builder: authmesh_core::Builder| {
        let builder = builder.clock(Arc::new(TestClock::at(START + 20)));
        builder.own_tokens(NAME, own_tokens(OwnTokens::secret(SECRET)), rules())
    };
    let cluster = TestMesh::builder().nodes(1).clock(Arc::new(TestClock::at(START)));
    let cluster = cluster.gossip(false).customize(customize).start().await;
    let mesh = cluster.node(0).mesh();
    let caller = accepted(mesh, token(json!({}))).await;
    assert_eq!(warnings(&mesh.sign_out_user(&caller).await.unwrap()), ["sign-in"]);
}

#[tokio::test(start_paused = true)]
async fn a_services_claims_identify_exactly_their_user() {
    let mesh = start_default().await;
    let options = CallerSignOut {
        scope: CallerScope::User,
        by: String::new(),
        why: String::new(),
        tokens_only: false,
    };
    let plan = |claims: Value| {
        let plan = mesh
            .sign_outs()
            .plan_for_caller(&mesh.verifier(), NAME, claims.as_object().unwrap(), &options);
        plan.ok().map(|requests| requests[0].subjects[0].clone())
    };
    let rounded_by_javascript = json!({"user_id": 1_234_567_890_123_456_800_u64, "sub": "1234567890123456789"});
    assert_eq!(plan(rounded_by_javascript).unwrap(), "1234567890123456789");
    assert_eq!(plan(json!({"user_id": 41, "sub": "7"})).unwrap(), "41");
    assert_eq!(plan(json!({"sub": "same for all"})), None);
}

#[tokio::test(start_paused = true)]
async fn a_user_within_sub_is_signed_out() {
    let rules = Rules::for_audiences(["orders-api"]).named_claim("subject", "/sub/id");
    let tokens = own_tokens(OwnTokens::secret(SECRET));
    let builder = builder().own_tokens(NAME, tokens, rules.claim_rule("/token_type=access"));
    let mesh = builder.start().await.unwrap();
    let token = token(json!({"sub": {"id": 41, "org": "acme"}}));
    let error = mesh.revoke(Claim::new(NAME, "/sub/org", "acme")).await.unwrap_err();
    assert!(error.to_string().contains("within sub"), "{error}");
    let receipt = mesh.sign_out_user(&*accepted(&mesh, &token).await).await.unwrap();
    assert_eq!(warnings(&receipt), [""; 0]);
    assert!(is_revoked(&mesh, &token).await);
}

#[tokio::test(start_paused = true)]
async fn rotated_refresh_tokens_sign_out_other_devices_only_if_the_table_is_a_quarter_full() {
    let builder = builder().own_tokens(NAME, own_tokens(OwnTokens::secret(SECRET)), rules());
    let mesh = builder.max_revocations(400).start().await.unwrap();
    let phone = refresh_token();
    for revoked in 0..=100 {
        assert_eq!(refresh(&mesh, &phone).await, "refreshed", "after {revoked}");
        let used = token(json!({"token_type": "refresh", "jti": revoked}));
        mesh.revoke(Token::new(&*used)).await.unwrap();
        assert_eq!(refresh(&mesh, &used).await, "revoked");
    }
    assert_eq!(refresh(&mesh, &phone).await, "revoked");
}
