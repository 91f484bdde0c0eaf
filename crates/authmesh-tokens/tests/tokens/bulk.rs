//! Sign-outs and restores of many users who have records.

use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_core::Session;
use authmesh_core::internal::sign_out::{RecordSelector, SignOutRequest, Wait};
use authmesh_testkit::eventually;
use authmesh_tokens::internal::revoke_keys_again;
use authmesh_tokens::{EarlierRevocation, NewToken, Row, Store as _, TokenId};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::audit_log::AuditLog;
use crate::late_tokens::site::{API_KEYS, Site, request, user, user_at};
use crate::setup::ISSUER;

/// Before and after each call.
const NEARBY: Duration = Duration::from_millis(2);
/// At this distance, the records end after the second of their cutoff.
const FAR: Duration = Duration::from_millis(270);

/// Gives each of `count` users a record like `new`.
async fn site_with_users(latency: Duration, new: NewToken, count: usize) -> (Site, Vec<Row>) {
    let site = Site::start(1, false, latency, |builder| builder).await;
    site.stores[0].blocks_scans.store(true, Ordering::SeqCst);
    let template = site.tokens[0].create(new).await.unwrap();
    site.copy_row(template.id, count, |n| format!("user-{n}")).await;
    let rows = live_rows(&site).await;
    assert_eq!(rows.len(), count);
    site.sleep_until_next_second().await;
    (site, rows)
}

async fn live_rows(site: &Site) -> Vec<Row> {
    let first: TokenId = "00000000-0000-8000-8000-000000000000".parse().unwrap();
    let mut rows = site.table.page(first, u32::MAX).await.unwrap();
    rows.retain(|row| row.owner.starts_with("user-") && row.ended_at.is_none());
    rows
}

fn keys_of_owner(row: &Row) -> SignOutRequest {
    user_at(API_KEYS, &row.owner)
}

fn sessions_of_owner(row: &Row) -> SignOutRequest {
    user(&row.owner)
}

fn session_by_id(row: &Row) -> SignOutRequest {
    let id = row.id.to_string();
    request(ISSUER, Session::new(ISSUER, &id).into(), RecordSelector::Session(id))
}

/// Sends the rest of the list until each row has a receipt, as the CLI does.
async fn sign_out_list(
    site: &Site,
    rows: &[Row],
    request: fn(&Row) -> SignOutRequest,
    rate: Option<u32>,
) -> Vec<Value> {
    let mut receipts = Vec::new();
    while receipts.len() < rows.len() {
        let requests = rows[receipts.len()..]
            .iter()
            .enumerate()
            .map(|(index, row)| SignOutRequest {
                entry_index: Some(index),
                ..request(row)
            });
        let result = site.mesh[0].sign_outs().sign_out_bulk(requests.collect(), rate).await;
        receipts.extend_from_slice(json!(result.unwrap())["receipts"].as_array().unwrap());
    }
    receipts
}

fn assert_complete(receipts: &[Value]) {
    for receipt in receipts {
        let is_complete = receipt["records"] == "ended" && receipt["late_tokens_reason"].is_null();
        assert!(receipt["succeeded"] == true && is_complete, "{receipt}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_queries_of_a_list_grow_by_chunks() {
    const USERS: usize = 640;
    for (new, request) in [
        (NewToken::api_key("template"), keys_of_owner as fn(&Row) -> _),
        (NewToken::session("template"), sessions_of_owner),
        (NewToken::session("template"), session_by_id),
    ] {
        let (site, rows) = site_with_users(NEARBY, new, USERS).await;
        site.stores[0].calls.store(0, Ordering::SeqCst);
        assert_complete(&sign_out_list(&site, &rows, request, None).await);
        assert_eq!(live_rows(&site).await, []);

        // A chunk is read, updated, and perhaps read again for its late tokens.
        let queries = site.stores[0].calls.load(Ordering::SeqCst);
        assert!(queries <= 3 * USERS / 64, "{queries}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_chunk_of_a_batch_has_its_own_time() {
    let (site, rows) = site_with_users(FAR, NewToken::session("template"), 200).await;
    let requests = rows.iter().map(sessions_of_owner).collect();
    let receipts = site.mesh[0].sign_outs().sign_out(requests, Wait::default()).await;
    assert_complete(json!(receipts.unwrap()).as_array().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_database_that_hangs_delays_a_batch_only_once() {
    let (site, rows) = site_with_users(NEARBY, NewToken::session("template"), 200).await;
    site.stores[0].crash_point.steps_left.store(1, Ordering::SeqCst);

    let started_at = Instant::now();
    let requests = rows.iter().map(sessions_of_owner).collect();
    let receipts = site.mesh[0].sign_outs().sign_out(requests, Wait::default()).await;
    assert!(receipts.unwrap().iter().all(|receipt| !receipt.succeeded()));
    assert!(started_at.elapsed() < Duration::from_secs(4));
}

#[tokio::test(start_paused = true)]
async fn the_revocations_of_late_tokens_keep_the_rate() {
    const RATE: u32 = 10;
    for (new, request) in [
        (NewToken::api_key("template"), keys_of_owner as fn(&Row) -> _),
        (NewToken::session("template"), sessions_of_owner),
    ] {
        let (site, rows) = site_with_users(FAR, new, 40).await;
        let mut most_at_once = 0;
        let watch_revocations = async {
            loop {
                let before = site.mesh[0].revocations_revision();
                sleep(Duration::from_millis(500)).await;
                most_at_once = most_at_once.max(site.mesh[0].revocations_revision() - before);
            }
        };
        let sign_out = async {
            let receipts = sign_out_list(&site, &rows, request, Some(RATE)).await;
            sleep(Duration::from_secs(1)).await;
            receipts
        };
        tokio::select! {
            receipts = sign_out => assert_complete(&receipts),
            () = watch_revocations => {}
        }
        assert_eq!(most_at_once, u64::from(RATE));
    }
}

#[tokio::test(start_paused = true)]
async fn a_low_rate_leaves_no_key_without_its_revocation() {
    let (site, rows) = site_with_users(FAR, NewToken::api_key("template"), 1).await;
    let key = site.tokens[0].create(NewToken::api_key("user-0")).await.unwrap();
    site.copy_row(key.id, 100, |_| "user-0".to_owned()).await;
    let keys = live_rows(&site).await;

    let sign_out = sign_out_list(&site, &rows, keys_of_owner, Some(1));
    assert_complete(&timeout(Duration::from_secs(15), sign_out).await.unwrap());
    assert!(keys.iter().all(|key| site.is_key_revoked_by_id(key.id)));
}

#[tokio::test(start_paused = true)]
async fn an_api_key_is_revoked_by_its_id_once() {
    for latency in [NEARBY, FAR] {
        let (site, rows) = site_with_users(latency, NewToken::api_key("template"), 1).await;
        let log = AuditLog::capture();
        assert!(site.sign_out(keys_of_owner(&rows[0])).await.succeeded());
        let events = log.events();
        let by_id = events.iter().filter(|event| event["why"] == "the token was ended");
        assert_eq!(by_id.count(), 1, "{events:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_list_still_revokes_the_keys_that_it_has_ended() {
    let (site, rows) = site_with_users(FAR, NewToken::api_key("template"), 1).await;
    // The update has begun, and its response is still on the way.
    let sign_out = sign_out_list(&site, &rows, keys_of_owner, None);
    timeout(FAR * 7 / 2, sign_out).await.unwrap_err();
    assert!(site.has_ended(rows[0].id).await);
    eventually("the key is revoked", async || site.is_key_revoked_by_id(rows[0].id)).await;
}

#[tokio::test(start_paused = true)]
async fn the_queries_of_a_restore_grow_by_chunks() {
    const USERS: usize = 640;
    let (site, _) = site_with_users(NEARBY, NewToken::link("reset", "template"), USERS).await;
    site.stores[0].blocks_scans.store(false, Ordering::SeqCst);
    site.stores[0].calls.store(0, Ordering::SeqCst);

    let (mut links, mut after) = (0, None);
    loop {
        let outcome = site.tokens[0].secure_after_restore(after).await.unwrap();
        (links, after) = (links + outcome.links, outcome.next);
        if after.is_none() {
            break;
        }
    }
    assert_eq!(
        links,
        USERS as u64 + 1,
        "the template counts, and the site's session does not"
    );
    assert_eq!(live_rows(&site).await, []);
    // The others replace the signing keys.
    let queries = site.stores[0].calls.load(Ordering::SeqCst);
    assert!(queries <= USERS / 64 + 10, "{queries}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_restore_reports_its_progress_and_skips_no_row() {
    let (site, _) = site_with_users(FAR, NewToken::link("reset", "template"), 200).await;
    site.stores[0].blocks_scans.store(false, Ordering::SeqCst);
    let mut after = site.tokens[0].secure_after_restore(None).await.unwrap().next;
    assert_ne!(live_rows(&site).await, []);
    while after.is_some() {
        after = site.tokens[0].secure_after_restore(after).await.unwrap().next;
    }
    assert_eq!(live_rows(&site).await, []);
}

#[tokio::test(start_paused = true)]
async fn the_queries_of_repeated_revocations_grow_by_chunks() {
    const USERS: usize = 640;
    let by_id: fn(&Row) -> _ = |row| EarlierRevocation::Key(row.id);
    let by_owner: fn(&Row) -> _ = |row| EarlierRevocation::Owner {
        owner: row.owner.clone(),
        at: row.created_at,
    };
    for revocation in [by_id, by_owner] {
        let (site, rows) = site_with_users(NEARBY, NewToken::api_key("template"), USERS).await;
        let newer_key = site.tokens[0].create(NewToken::api_key("user-0")).await.unwrap();
        let log = AuditLog::capture();
        site.stores[0].calls.store(0, Ordering::SeqCst);

        let mut revocations = Vec::from_iter(rows.iter().map(revocation));
        revocations.insert(0, revocation(&rows[0]));
        assert_eq!(revoke_keys_again(&site.tokens[0], &revocations).await, Ok(USERS as u64));
        let queries = site.stores[0].calls.load(Ordering::SeqCst);
        assert!(queries <= 2 * revocations.len().div_ceil(64), "{queries}");

        assert!(rows.iter().all(|row| site.is_key_revoked_by_id(row.id)));
        assert!(!site.is_key_revoked_by_id(newer_key.id));
        assert_eq!(live_rows(&site).await.len(), 1);
        assert_eq!(log.revoked_keys().len(), USERS);
    }
}
