//! Sessions with refresh tokens, and the access tokens that end with them.

use std::time::Duration;

use authmesh_core::Subject;
use authmesh_test_support::eventually;
use authmesh_tokens::{IssuedToken, NewToken, Refusal, Tokens};

use crate::links::refused;
use crate::setup::{AUDIENCE, ISSUER, TokenCluster};

pub(crate) fn access(tokens: &Tokens, session: &IssuedToken) -> String {
    tokens.sign(session.claims(AUDIENCE).with("role", "admin")).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copied_refresh_token_ends_the_session_on_every_node() {
    let setup = TokenCluster::in_memory(3).await;
    let session = setup.tokens[0]
        .create(NewToken::session("alice").scopes(["read"]))
        .await
        .unwrap();
    let stolen = session.value.clone();
    let second = setup.tokens[1].refresh(&session.value).await.unwrap();
    assert_eq!(
        second.value,
        setup.tokens[2].refresh(&session.value).await.unwrap().value,
        "two tabs agree"
    );
    let third = setup.tokens[2].refresh(&second.value).await.unwrap();
    // From now on the first token is of no tab.
    setup.mesh.clock().skip(Duration::from_secs(120));
    let token = access(&setup.tokens[2], &third);
    let verdict = setup.node(0).verifier().verify(&token).await.unwrap();
    assert_eq!(
        (verdict.subject(), verdict.session()),
        (Some("alice"), Some(&*session.id.to_string()))
    );

    assert_eq!(refused(setup.tokens[0].refresh(&stolen).await), Refusal::Copied);
    for node in 0..3 {
        setup.until_refused(node, &token, "the access token is refused").await;
        assert_eq!(refused(setup.tokens[node].refresh(&third.value).await), Refusal::Ended);
    }
    setup.mesh.shutdown().await;
}

/// A browser restores its tabs: one sends the cookie that it read before the others had refreshed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_tab_gets_the_current_successor() {
    let setup = TokenCluster::in_memory(2).await;
    let first = setup.tokens[0].create(NewToken::session("alice")).await.unwrap();
    let second = setup.tokens[0].refresh(&first.value).await.unwrap();
    let third = setup.tokens[1].refresh(&second.value).await.unwrap();
    setup.mesh.clock().skip(Duration::from_secs(45));
    let late = setup.tokens[1].refresh(&first.value).await.unwrap();
    assert_eq!(late.value, third.value);
    setup.mesh.clock().skip(Duration::from_secs(30));
    assert_eq!(refused(setup.tokens[0].refresh(&first.value).await), Refusal::Copied);
    setup.mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn two_holders_who_refresh_ninety_seconds_apart_are_noticed() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let copied = tokens.create(NewToken::session("alice")).await.unwrap();
    let next = tokens.refresh(&copied.value).await.unwrap();
    setup.mesh.clock().skip(Duration::from_secs(90));
    assert_eq!(refused(tokens.refresh(&copied.value).await), Refusal::Copied);
    assert_eq!(refused(tokens.refresh(&next.value).await), Refusal::Ended);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoking_the_subject_terminates_the_session() {
    let setup = TokenCluster::in_memory(2).await;
    let session = setup.tokens[0].create(NewToken::session("alice")).await.unwrap();
    setup
        .node(0)
        .revoke(Subject::new(ISSUER, "alice"))
        .why("signed out")
        .await
        .unwrap();
    eventually("the session ends", async || {
        setup.tokens[1].refresh(&session.value).await.is_err()
    })
    .await;
    setup.mesh.clock().skip(Duration::from_secs(2));
    let again = setup.tokens[1].create(NewToken::session("alice")).await.unwrap();
    setup.tokens[1]
        .refresh(&again.value)
        .await
        .expect("a new sign-in is not covered");
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_expires_when_idle_and_after_ninety_days() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let clock = setup.mesh.clock();
    let day = Duration::from_secs(86_400);
    let idle = tokens.create(NewToken::session("alice")).await.unwrap();
    let mut used = tokens.create(NewToken::session("alice")).await.unwrap();
    for _ in 0..4 {
        clock.skip(29 * day / 2 * 3 / 2);
        used = tokens.refresh(&used.value).await.unwrap();
    }
    assert_eq!(refused(tokens.refresh(&idle.value).await), Refusal::Expired);
    clock.skip(4 * day);
    assert_eq!(refused(tokens.refresh(&used.value).await), Refusal::Expired);
    setup.mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_access_token_expires_with_its_record() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let minute = Duration::from_secs(60);
    let session = tokens.create(NewToken::session("ann").lifetime(minute)).await.unwrap();
    let key = tokens.create(NewToken::api_key("ann").lifetime(minute)).await.unwrap();
    assert_eq!(session.claims(AUDIENCE).expires_in(), minute);
    setup.mesh.clock().skip(Duration::from_secs(2));
    let refreshed = tokens.refresh(&session.value).await.unwrap();
    for issued in [&session, &refreshed, &key] {
        let token = tokens.sign(issued.claims(AUDIENCE)).unwrap();
        let verdict = setup.node(0).verifier().verify(token).await.unwrap();
        assert_eq!(Some(verdict.expires_at()), issued.record.expires_at);
    }
    setup.mesh.clock().skip(minute);
    assert_eq!(refused(tokens.sign(key.claims(AUDIENCE))), Refusal::Expired);
}
