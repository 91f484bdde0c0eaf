//! The database commits a change, but its response is lost.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_tokens::{IssuedToken, NewToken};

use crate::audit_log::AuditLog;
use crate::late_tokens::site::{API_KEYS, Site, access_token, user_at};

/// Alice has a key whose verdict is cached.
async fn site_with_key() -> (Site, IssuedToken) {
    let site = Site::start(1, false, Duration::from_millis(1), |builder| builder).await;
    let key = site.tokens[0].create(NewToken::api_key("alice")).await.unwrap();
    site.mesh.verify(0, &key.value).await.unwrap();
    (site, key)
}

fn lose_next_response(site: &Site) {
    site.stores[0].loses_next_response.store(true, Ordering::SeqCst);
}

#[tokio::test(start_paused = true)]
async fn a_sign_out_audits_the_keys_and_revokes_them_by_id() {
    let log = AuditLog::capture();
    let (site, key) = site_with_key().await;
    lose_next_response(&site);

    assert!(!site.sign_out(user_at(API_KEYS, "alice")).await.succeeded());
    assert!(site.has_ended(key.id).await);
    assert_eq!(log.revoked_keys(), [key.id]);
    assert!(site.is_key_revoked_by_id(key.id));
}

#[tokio::test(start_paused = true)]
async fn revoking_an_owners_keys_audits_more_than_the_cache_lists() {
    let log = AuditLog::capture();
    let (site, key) = site_with_key().await;
    site.copy_row(key.id, 1000, |_| "alice".to_owned()).await;
    lose_next_response(&site);

    site.tokens[0].revoke_all("alice", "api-key").await.unwrap_err();
    assert_eq!(BTreeSet::from_iter(log.revoked_keys()).len(), 1001);
}

#[tokio::test(start_paused = true)]
async fn a_link_audits_and_revokes_the_keys_that_it_ends() {
    let log = AuditLog::capture();
    let (site, key) = site_with_key().await;
    let link = NewToken::link("reset", "alice").also_revokes("api-key");
    let link = site.tokens[0].create(link).await.unwrap();
    lose_next_response(&site);

    site.tokens[0].consume("reset", &link.value).await.unwrap_err();
    assert_eq!(log.revoked_keys(), [key.id]);
    site.mesh.verify(0, &key.value).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_link_revokes_the_access_tokens_of_the_sessions_that_it_ends() {
    let (site, _) = site_with_key().await;
    let token = access_token(&site.tokens[0], &site.sign_in("alice", "web").await).unwrap();
    let link = NewToken::link("reset", "alice").also_revokes("session");
    let link = site.tokens[0].create(link).await.unwrap();
    lose_next_response(&site);

    site.tokens[0].consume("reset", &link.value).await.unwrap_err();
    site.mesh.verify(0, &token).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn the_records_stay_uncached_while_a_link_may_still_be_ended() {
    let (site, _) = site_with_key().await;
    let link = site.tokens[0].create(NewToken::link("reset", "alice")).await.unwrap();
    lose_next_response(&site);
    site.tokens[0].consume("reset", &link.value).await.unwrap_err();

    for (pause, expected_queries) in [(1, 2), (10, 1)] {
        tokio::time::sleep(Duration::from_secs(pause)).await;
        site.stores[0].calls.store(0, Ordering::SeqCst);
        for _ in 0..2 {
            site.tokens[0].list("alice").await.unwrap();
        }
        assert_eq!(site.stores[0].calls.load(Ordering::SeqCst), expected_queries);
    }
}
