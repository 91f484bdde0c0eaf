//! A user who is revoked at both issuers loses their pending links and codes.

use std::time::Duration;

use authmesh_core::Subject;
use authmesh_core::internal::sign_out::Wait;
use authmesh_testkit::eventually;
use authmesh_tokens::{NewToken, Refusal};

use crate::late_tokens::site::{API_KEYS, Site, user, user_at};
use crate::links::refused;
use crate::setup::ISSUER;

async fn site() -> Site {
    Site::start(1, false, Duration::from_millis(1), |builder| builder).await
}

#[tokio::test(start_paused = true)]
async fn a_sign_out_at_all_issuers_ends_only_the_users_earlier_links_and_codes() {
    let site = site().await;
    let tokens = &site.tokens[0];
    let link = tokens.create(NewToken::link("reset", "alice")).await.unwrap();
    let code = tokens.create(NewToken::code("login", "alice")).await.unwrap();
    let of_bob = tokens.create(NewToken::link("reset", "bob")).await.unwrap();

    let requests = vec![user("alice"), user_at(API_KEYS, "alice")];
    site.mesh[0]
        .sign_outs()
        .sign_out(requests, Wait::default())
        .await
        .unwrap();
    assert!(site.has_ended(link.id).await && site.has_ended(code.id).await);
    tokens.consume("reset", &of_bob.value).await.unwrap();

    let new_link = tokens.create(NewToken::link("reset", "alice")).await.unwrap();
    tokens.consume("reset", &new_link.value).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_sign_out_at_one_issuer_leaves_links_valid() {
    let site = site().await;
    for (issuer, owner) in [(ISSUER, "alice"), (API_KEYS, "bob")] {
        let link = site.tokens[0].create(NewToken::link("confirm", owner)).await.unwrap();
        site.sign_out(user_at(issuer, owner)).await;
        site.tokens[0].consume("confirm", &link.value).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn links_and_codes_are_rejected_before_their_rows_have_ended() {
    let site = site().await;
    let tokens = &site.tokens[0];
    let link = tokens.create(NewToken::link("reset", "alice")).await.unwrap();
    let code = tokens.create(NewToken::code("login", "alice")).await.unwrap();

    let subjects = [ISSUER, API_KEYS].map(|issuer| Subject::exact(issuer, "alice"));
    site.mesh[0].revoke_all(subjects).await.unwrap();
    assert_eq!(refused(tokens.peek("reset", &link.value).await), Refusal::Ended);
    assert_eq!(refused(tokens.consume("reset", &link.value).await), Refusal::Ended);
    assert_eq!(
        refused(tokens.consume_code("login", "alice", &code.value).await),
        Refusal::Unknown
    );
    assert!(!site.has_ended(link.id).await);
    eventually("the scan ends the link", async || site.has_ended(link.id).await).await;
}
