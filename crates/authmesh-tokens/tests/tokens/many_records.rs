//! A sign-out ends many records in one call.

use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_core::WholeIssuer;
use authmesh_core::internal::sign_out::RecordSelector;
use authmesh_testkit::Op;
use authmesh_tokens::Store as _;

use crate::late_tokens::site::{Site, request, user};
use crate::setup::ISSUER;

const LATENCY: Duration = Duration::from_millis(2);

async fn site_with_sessions(count: usize) -> Site {
    let site = Site::start(1, false, LATENCY, |builder| builder).await;
    let session = site.sign_in("alice", "web").await;
    site.copy_row(session.id, count - 1, |_| "alice".to_owned()).await;
    site
}

async fn live_rows(site: &Site, owner: &str) -> usize {
    let rows = site.table.list(owner, None, u32::MAX).await.unwrap();
    rows.iter().filter(|row| row.ended_at.is_none()).count()
}

#[tokio::test(start_paused = true)]
async fn one_call_ends_thousands_of_sessions() {
    let site = site_with_sessions(2500).await;
    let receipt = site.sign_out(user("alice")).await;
    assert!(receipt.succeeded(), "{:?}", receipt.list_effects());
    assert_eq!(live_rows(&site, "alice").await, 0);
}

#[tokio::test(start_paused = true)]
async fn queries_grow_only_by_chunks() {
    let mut queries = Vec::new();
    for count in [10, 999, 2500] {
        let site = site_with_sessions(count).await;
        let calls = || site.stores[0].calls.load(Ordering::SeqCst);
        let before = calls();
        site.sign_out(user("alice")).await;
        queries.push(calls() - before);
    }
    // The records are listed once. Each thousand rows take one update.
    assert_eq!(queries, [2, 2, 4]);
}

#[tokio::test(start_paused = true)]
async fn an_owners_cache_entry_is_written_once() {
    let site = site_with_sessions(2500).await;
    let releases = site.mesh.node(0).redis_faults().on(Op::Unhold).count();
    site.sign_out(user("alice")).await;
    releases.wait_for_hits(1).await;
    assert_eq!(releases.hits(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_sessions_of_more_owners_than_one_write_takes_are_ended() {
    let site = Site::start(1, false, LATENCY, |builder| builder).await;
    let session = site.sign_in("alice", "web").await;
    site.copy_row(session.id, 900, |n| format!("user-{n}")).await;

    let whole_issuer = request(ISSUER, WholeIssuer::new(ISSUER).into(), RecordSelector::WholeIssuer);
    let receipt = site.sign_out(whole_issuer).await;
    assert!(receipt.succeeded(), "{:?}", receipt.list_effects());
    for n in 0..900 {
        assert_eq!(live_rows(&site, &format!("user-{n}")).await, 0);
    }
}
