//! A sign-out also covers the tokens that a node issues before the revocation reaches it.

mod races;
pub(crate) mod site;

use std::time::Duration;

use authmesh_core::internal::sign_out::Wait;
use authmesh_core::{Confirm, RevocationRequest, SignOutReceipt, Subject, WholeIssuer};
use authmesh_testkit::Op;
use authmesh_tokens::{NewToken, RevocationTarget};
use serde_json::json;
use tokio::time::{Instant, sleep};

use self::site::{API_KEYS, Site, access_token, user, user_at, with_cutoff};
use crate::setup::ISSUER;

const NEARBY: Duration = Duration::from_millis(1);
/// At this distance, listing a user's records takes over a second.
const FAR: Duration = Duration::from_millis(270);

fn assert_complete(receipt: &SignOutReceipt) {
    let is_complete = receipt.succeeded() && !receipt.has_missing_nodes();
    assert!(is_complete, "{:?}", receipt.list_effects());
}

fn assert_warns_of_late_tokens(receipt: &SignOutReceipt, reason: &str) {
    assert!(receipt.succeeded(), "{:?}", receipt.list_effects());
    assert!(receipt.has_missing_nodes());
    let actual = &json!(receipt)["late_tokens_reason"];
    assert!(actual.as_str().is_some_and(|text| text.contains(reason)), "{actual}");
}

/// Revokes users who have no records.
async fn revoke_others(site: &Site, count: usize) {
    let orders = Vec::from_iter((0..count).map(|n| Subject::exact(ISSUER, format!("other-{n}"))));
    for batch in orders.chunks(1000) {
        site.mesh[0].revoke_all(batch.to_vec()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_sign_out_within_one_second_revokes_once() {
    let site = Site::start(1, false, NEARBY, |builder| builder).await;
    site.sleep_until_next_second().await;

    let commits = site.mesh.node(0).redis_faults().on(Op::Commit).count();
    assert_complete(&site.sign_out(user("alice")).await);
    assert_eq!(commits.hits(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_receipt_has_the_later_cutoff() {
    let site = Site::start(1, false, FAR, |builder| builder).await;
    site.sign_in("alice", "web").await;
    site.sleep_until_next_second().await;

    let started_at = site.mesh.clock().unix();
    let receipt = site.sign_out(user("alice")).await;
    assert_eq!(receipt.revocation().not_before, Some(started_at + 1));
}

#[tokio::test(start_paused = true)]
async fn the_callers_cutoff_is_never_moved() {
    let site = Site::start(1, false, FAR, |builder| builder).await;
    site.sign_in("alice", "web").await;
    let cutoff = site.mesh.clock().unix();
    site.sleep_until_next_second().await;
    let newer = access_token(&site.tokens[0], &site.sign_in("alice", "web").await).unwrap();

    let receipt = site.sign_out(with_cutoff(user("alice"), cutoff)).await;
    assert_eq!(receipt.revocation().not_before, Some(cutoff));
    site.mesh.verify(0, &newer).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_callers_cutoff_covers_a_session_that_another_call_has_ended() {
    let site = Site::start(1, false, NEARBY, |builder| builder).await;
    let tokens = &site.tokens[0];
    let session = site.sign_in("alice", "web").await;
    let cutoff = site.mesh.clock().unix();
    site.sleep_until_next_second().await;
    let late_token = access_token(tokens, &tokens.refresh(&session.value).await.unwrap()).unwrap();

    let alice = Subject::exact(ISSUER, "alice");
    site.mesh[0].revoke(alice).not_before(cutoff).await.unwrap();
    tokens.refresh(&session.value).await.unwrap_err();
    site.mesh.verify(0, &late_token).await.unwrap();

    assert_complete(&site.sign_out(with_cutoff(user("alice"), cutoff)).await);
    site.mesh.verify(0, &late_token).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_repeated_refresh_that_waits_for_a_cutoff_notices_the_end_of_its_session() {
    let site = Site::start(2, false, NEARBY, |builder| builder).await;
    let session = site.sign_in("alice", "web").await;
    site.tokens[1].refresh(&session.value).await.unwrap();
    site.sleep_until_next_second().await;
    let access_tokens = RevocationRequest::new(Subject::exact(ISSUER, "alice")).sparing_records();
    site.mesh[1].revoke_all([access_tokens]).await.unwrap();
    site.mesh.cut_from_redis(&[1]);

    // The refresh reads its row at once, and then waits for the next second.
    let end_session = async {
        sleep(Duration::from_millis(100)).await;
        site.tokens[0].revoke(session.id).await.unwrap();
    };
    let (refreshed, ()) = tokio::join!(site.tokens[1].refresh(&session.value), end_session);
    refreshed.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn an_api_key_is_dated_before_its_row_is_read() {
    let site = Site::start(1, false, Duration::from_millis(600), |builder| builder).await;
    let key = site.tokens[0].create(NewToken::api_key("alice")).await.unwrap();
    site.sleep_until_next_second().await;

    let started_at = site.mesh.clock().unix();
    let verdict = site.mesh.verify(0, &key.value).await.unwrap();
    assert_eq!(verdict.issued_at(), Some(started_at));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lacks_only_the_second_revocation_is_missing() {
    let site = Site::start(2, false, FAR, |builder| builder).await;
    site.sign_in("alice", "web").await;

    let cut_later = async {
        sleep(FAR).await;
        site.mesh.cut_from_redis(&[1]);
    };
    let (receipt, ()) = tokio::join!(site.sign_out(user("alice")), cut_later);
    assert!(receipt.succeeded());
    assert_eq!(receipt.revocation().missing.len(), 1);
    assert_eq!(receipt.revocation().confirmed_by, []);
}

#[tokio::test(start_paused = true)]
async fn a_second_revocation_that_is_not_committed_is_reported() {
    let site = Site::start(1, false, FAR, |builder| builder).await;
    site.sign_in("alice", "web").await;
    let commits = site.mesh.node(0).redis_faults().on(Op::Commit);
    commits.after(1).lose();

    assert_warns_of_late_tokens(&site.sign_out(user("alice")).await, "not committed");
}

#[tokio::test(start_paused = true)]
async fn the_second_revocation_needs_no_room_in_the_table() {
    let site = Site::start(1, false, FAR, |builder| builder.max_revocations(20)).await;
    site.sign_in("alice", "web").await;
    revoke_others(&site, 19).await;

    assert_complete(&site.sign_out(user("alice")).await);
}

#[tokio::test(start_paused = true)]
async fn revocations_by_id_leave_room_in_the_table_for_sign_outs() {
    let site = Site::start(1, false, NEARBY, |builder| builder.max_revocations(20)).await;
    let session = site.sign_in("alice", "web").await;
    site.copy_row(session.id, 30, |_| "alice".to_owned()).await;
    let cutoff = site.mesh.clock().unix();
    site.sleep_until_next_second().await;

    let receipt = site.sign_out(with_cutoff(user("alice"), cutoff)).await;
    assert_warns_of_late_tokens(&receipt, "room in the table");
    assert!(site.has_ended(session.id).await);
    revoke_others(&site, 10).await;
}

#[tokio::test(start_paused = true)]
async fn more_api_keys_than_the_table_has_room_for_are_ended() {
    let site = Site::start(1, false, NEARBY, |builder| builder.max_revocations(20)).await;
    let key = site.tokens[0].create(NewToken::api_key("alice")).await.unwrap();
    site.copy_row(key.id, 30, |_| "alice".to_owned()).await;

    assert!(site.sign_out(user_at(API_KEYS, "alice")).await.succeeded());
    assert!(site.has_ended(key.id).await);
    revoke_others(&site, 10).await;
}

#[tokio::test(start_paused = true)]
async fn revocations_by_id_leave_room_in_the_queue_for_sign_outs() {
    let site = Site::start(1, false, NEARBY, |builder| builder).await;
    let key = site.tokens[0].create(NewToken::api_key("alice")).await.unwrap();
    site.copy_row(key.id, 4200, |_| "alice".to_owned()).await;
    site.mesh.cut_from_redis(&[0]);

    site.mesh[0].revoke(WholeIssuer::new(API_KEYS)).await.unwrap();
    site.tokens[0].apply_revocations(RevocationTarget::All).await.unwrap();
    assert!(site.has_ended(key.id).await);
    revoke_others(&site, 1000).await;
}

#[tokio::test(start_paused = true)]
async fn a_long_queue_makes_the_receipt_incomplete() {
    let site = Site::start(2, true, FAR, |builder| builder).await;
    let session = site.sign_in("alice", "web").await;
    site.mesh.cut_from_redis(&[0, 1]);
    revoke_others(&site, 3072).await;

    let receipt = site.sign_out(user("alice")).await;
    assert_warns_of_late_tokens(&receipt, "waiting to be committed");
    assert!(site.has_ended(session.id).await);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lacks_only_the_revocation_of_a_keys_id_is_missing() {
    let site = Site::start(2, false, FAR, |builder| builder).await;
    site.tokens[0].create(NewToken::api_key("alice")).await.unwrap();
    site.sleep_until_next_second().await;

    let cut_later = async {
        sleep(Duration::from_millis(5)).await;
        site.mesh.cut_from_redis(&[1]);
    };
    let (receipt, ()) = tokio::join!(site.sign_out(user_at(API_KEYS, "alice")), cut_later);
    assert!(receipt.succeeded());
    assert_eq!(json!(receipt)["late_tokens_reason"], json!(null));
    assert_eq!(receipt.revocation().missing.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_api_key_that_is_created_during_a_sign_out_stays_valid() {
    let site = Site::at_distances(&[FAR, NEARBY], false, |builder| builder).await;
    site.tokens[0].create(NewToken::api_key("alice")).await.unwrap();
    site.sleep_until_next_second().await;

    let create_later = async {
        site.sleep_until_next_second().await;
        site.tokens[1].create(NewToken::api_key("alice")).await.unwrap()
    };
    let (receipt, key) = tokio::join!(site.sign_out(user_at(API_KEYS, "alice")), create_later);
    assert_complete(&receipt);
    site.mesh.verify(1, &key.value).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_sign_out_outwaits_the_lease_of_a_crashed_node_only_once() {
    let mut site = Site::start(2, false, NEARBY, |builder| builder).await;
    site.sign_in("alice", "web").await;
    site.mesh.crash(1).await;

    let started_at = Instant::now();
    let wait = Wait {
        confirm: Confirm::AllLive,
        timeout: None,
    };
    let receipts = site.mesh[0].sign_outs().sign_out(vec![user("alice")], wait).await;
    assert!(receipts.unwrap()[0].succeeded());
    assert!(started_at.elapsed() < Duration::from_secs(4));
}

#[tokio::test(start_paused = true)]
async fn many_late_tokens_are_revoked_in_portions() {
    const COMMIT_TIME: Duration = Duration::from_millis(20);
    let site = Site::start(1, false, NEARBY, |builder| builder).await;
    let session = site.sign_in("alice", "web").await;
    site.copy_row(session.id, 1000, |_| "alice".to_owned()).await;
    let cutoff = site.mesh.clock().unix();
    site.sleep_until_next_second().await;
    site.mesh.node(0).redis_faults().on(Op::Commit).delay(COMMIT_TIME);

    let mut most_at_once = 0;
    let watch_revocations = async {
        loop {
            let before = site.mesh[0].revocations_revision();
            sleep(COMMIT_TIME).await;
            most_at_once = most_at_once.max(site.mesh[0].revocations_revision() - before);
        }
    };
    tokio::select! {
        receipt = site.sign_out(with_cutoff(user("alice"), cutoff)) => assert_complete(&receipt),
        () = watch_revocations => {}
    }
    assert_eq!(most_at_once, 64);
}
