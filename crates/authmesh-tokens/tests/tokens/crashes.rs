//! A node crashes after each step of each flow, and must leave one of the states that its test allows.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use authmesh_test_support::eventually;
use authmesh_tokens::{IssuedToken, NewToken, Refusal, Table, Tokens};

use crate::faulty_store::FaultyStore;
use crate::links::refused;
use crate::setup::TokenCluster;
use crate::signing::{kid, sign};

/// What alice has before the node crashes.
struct AliceTokens {
    key: IssuedToken,
    session: IssuedToken,
    link: IssuedToken,
    signed: String,
}

/// Runs a flow on node 0, which crashes after one more step each time, until the flow is complete. After each crash,
/// `check` asks node 1.
async fn crash_at_each_step<F: Future<Output = ()> + Send + 'static>(
    flow: impl Fn(Tokens, &AliceTokens) -> F,
    check: impl AsyncFn(&TokenCluster, &AliceTokens),
) {
    for step in 1.. {
        let first = FaultyStore::default();
        let crash_point = Arc::clone(&first.crash_point);
        let second = first.for_another_node();
        let mut setup = TokenCluster::with(2, |node| Table::new([&first, &second][node].clone())).await;
        let tokens = &setup.tokens[1];
        let alice = AliceTokens {
            key: tokens.create(NewToken::api_key("alice")).await.unwrap(),
            session: tokens.create(NewToken::session("alice")).await.unwrap(),
            link: tokens
                .create(NewToken::link("reset", "alice").also_revokes("session"))
                .await
                .unwrap(),
            signed: sign(tokens),
        };
        for node in 0..2 {
            setup.node(node).verifier().verify(&alice.key.value).await.unwrap();
            setup.tokens[node].peek("reset", &alice.link.value).await.unwrap();
        }
        crash_point.steps_left.store(step, Ordering::SeqCst);
        let running = tokio::spawn(flow(setup.tokens[0].clone(), &alice));
        let is_complete = tokio::select! {
            done = running => { done.unwrap(); true }
            () = crash_point.crashed.notified() => false,
        };
        if is_complete {
            assert!(step > 2, "the flow uses the table");
            return setup.mesh.shutdown().await;
        }
        setup.mesh.crash(0).await;
        check(&setup, &alice).await;
        setup.mesh.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn consuming_a_link_is_atomic_despite_a_crash() {
    let flow = |tokens: Tokens, alice: &AliceTokens| {
        let link = alice.link.value.clone();
        async move { drop(tokens.consume("reset", &link).await) }
    };
    crash_at_each_step(flow, async |setup, alice| {
        let tokens = &setup.tokens[1];
        let is_signed_in = tokens.refresh(&alice.session.value).await.is_ok();
        eventually("the page shows what is true", async || {
            tokens.peek("reset", &alice.link.value).await.is_ok() == is_signed_in
        })
        .await;
        assert_eq!(tokens.consume("reset", &alice.link.value).await.is_ok(), is_signed_in);
        assert_eq!(refused(tokens.refresh(&alice.session.value).await), Refusal::Ended);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn refresh_can_be_retried_after_a_crash() {
    let flow = |tokens: Tokens, alice: &AliceTokens| {
        let value = alice.session.value.clone();
        async move { drop(tokens.refresh(&value).await) }
    };
    crash_at_each_step(flow, async |setup, alice| {
        let next = setup.tokens[1].refresh(&alice.session.value).await.unwrap();
        setup.tokens[1].refresh(&next.value).await.unwrap();
    })
    .await;
}

/// The revocation comes first, so no crash leaves a key that works.
#[tokio::test(start_paused = true)]
async fn key_is_rejected_after_a_crash_during_its_revocation() {
    let has_ended = async |setup: &TokenCluster, alice: &AliceTokens| {
        let record = setup.tokens[1].get(alice.key.id).await.unwrap().unwrap();
        record.ended_at.is_some()
    };
    let end = |tokens: Tokens, alice: &AliceTokens| {
        let id = alice.key.id;
        async move { drop(tokens.revoke(id).await) }
    };
    crash_at_each_step(end, async |setup, alice| {
        setup.until_refused(1, &alice.key.value, "the key is refused").await;
        setup.tokens[1].revoke(alice.key.id).await.expect("it can be repeated");
        assert!(has_ended(setup, alice).await);
    })
    .await;
    let end_all = |tokens: Tokens, _: &AliceTokens| async move { drop(tokens.revoke_all("alice", "api-key").await) };
    crash_at_each_step(end_all, async |setup, alice| {
        setup.until_refused(1, &alice.key.value, "the key is refused").await;
        setup.tokens[1].revoke_all("alice", "api-key").await.unwrap();
        assert!(has_ended(setup, alice).await);
    })
    .await;
    let delete = |tokens: Tokens, _: &AliceTokens| async move { drop(tokens.delete_owner("alice").await) };
    crash_at_each_step(delete, async |setup, alice| {
        setup.until_refused(1, &alice.key.value, "the key is refused").await;
        setup.tokens[1].delete_owner("alice").await.unwrap();
        assert_eq!(setup.tokens[1].list("alice").await.unwrap(), []);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn crash_during_creation_leaves_no_lasting_token() {
    let flow =
        |tokens: Tokens, _: &AliceTokens| async move { drop(tokens.create(NewToken::link("invite", "alice")).await) };
    crash_at_each_step(flow, async |setup, _| {
        let more = setup.tokens[1].create(NewToken::link("invite", "alice")).await.unwrap();
        setup.tokens[1].consume("invite", &more.value).await.unwrap();
        let invitations = setup.tokens[1].list_kind("alice", "invite").await.unwrap();
        assert!(invitations.iter().all(|record| record.ended_at.is_some()));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn key_rotation_can_be_retried_after_a_crash() {
    let flow = |tokens: Tokens, alice: &AliceTokens| {
        let kid = kid(&alice.signed);
        async move { drop(tokens.rotate(Some(&kid)).await) }
    };
    crash_at_each_step(flow, async |setup, alice| {
        let tokens = &setup.tokens[1];
        let kid = kid(&alice.signed);
        assert_eq!(tokens.rotate(Some(&kid)).await.unwrap(), Some(kid));
        setup.until_refused(1, &alice.signed, "what it signed is refused").await;
        setup.node(1).verifier().verify(&sign(tokens)).await.unwrap();
    })
    .await;
}
