//! One address that leads to several Redis processes.

use std::time::Duration;

use authmesh_core::ports::{Bus, Log, Members, PortError};
use authmesh_redis::survey::survey;
use authmesh_redis::{RedisAdapter, Secret};

use crate::demoted::pair;
use crate::fixture::{commit_ok, eventually, head, invalidation, subscribe, wait_until_notified};
use crate::proxy::{Proxy, find};
use crate::server::{Server, listed_permissions};
use crate::tracking::count_calls;

const REASON: &str = "leads to several primaries";

fn reports_several_primaries<T>(result: &Result<T, PortError>) -> bool {
    matches!(result, Err(PortError::Refused(text)) if text.contains(REASON))
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn unrelated_primaries_are_rejected_until_one_is_left() {
    let a = Server::start().await;
    let b = Server::start().await;
    for server in [&a, &b] {
        // The check must work for a user who cannot use L2.
        let user = ["ACL", "SETUSER", "node", "on", ">s3cret"];
        server.cli(&[&user[..], &listed_permissions(), &["-set", "-pexpire"]].concat());
    }
    let proxy = Proxy::to(&a).await;
    proxy.balance_over(&[&a, &a, &a, &b]);
    let config = proxy.config().username("node").password(Secret::new("s3cret"));
    let adapter = RedisAdapter::lazy(config.clone()).unwrap();
    assert!(reports_several_primaries(&adapter.heads().await));
    assert!(reports_several_primaries(&adapter.commit(invalidation(1)).await));
    let report = survey(&config).await.unwrap();
    let refusal = report.servers[0].refusal.as_ref();
    assert!(refusal.is_some_and(|text| text.contains(REASON)), "{report:?}");
    assert_eq!([a.cli(&["DBSIZE"]), b.cli(&["DBSIZE"])], ["0", "0"]);

    proxy.route_to(&b);
    eventually("the remaining primary is used", async || adapter.heads().await.is_ok()).await;
}

/// The second primary gets too few connections for a first sample to find it each time.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_short_run_of_connections_to_one_primary_does_not_end_the_rejection() {
    let a = Server::start().await;
    let b = Server::start().await;
    let proxy = Proxy::to(&a).await;
    let mut targets = [&a; 16];
    targets[1] = &b;
    proxy.balance_over(&targets);
    let adapter = RedisAdapter::lazy(proxy.config()).unwrap();
    // Up to three connections to `b` belong to the choice of a Redis.
    eventually("the adapter has connected three times", async || {
        assert!(adapter.heads().await.is_err());
        count_calls(&b.cli(&["INFO", "commandstats"]), "hello") >= 6
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_primary_that_is_added_later_is_noticed_by_each_kind_of_connection() {
    let (a, _replica) = pair().await;
    let b = Server::start().await;
    for kind in ["shared", "tracking", "pub/sub", "commit"] {
        let proxy = Proxy::to(&a).await;
        let max_age = Duration::from_secs(if kind == "shared" { 1 } else { 30 });
        let adapter = a.adapter(proxy.config().reconnect_after(max_age)).await;
        proxy.route_to(&b);
        match kind {
            "pub/sub" => drop(adapter.subscribe().await),
            "commit" => assert!(adapter.commit(invalidation(1)).await.is_err()),
            "tracking" => {
                let connections = || count_calls(&b.cli(&["INFO", "commandstats"]), "hello");
                let before = connections();
                adapter.heads().await.unwrap();
                eventually("the connection is open", async || connections() > before).await;
            }
            _ => {}
        }
        // Of any two connections in a row, at least one now leads to the new primary.
        proxy.balance_over(&[&a, &b, &b]);
        let since = std::time::Instant::now();
        eventually(kind, async || {
            reports_several_primaries(&adapter.is_registered(vec![1]).await)
        })
        .await;
        assert!(
            since.elapsed() < Duration::from_secs(25),
            "{kind}: only the renewal noticed"
        );
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_replica_behind_the_address_is_not_a_second_primary() {
    let (primary, replica) = pair().await;
    let proxy = Proxy::to(&primary).await;
    proxy.balance_over(&[&primary, &replica]);
    let adapter = primary.adapter(proxy.config()).await;
    let _notifications = subscribe(&adapter).await;
    adapter.heads().await.unwrap();
}

/// As with a managed service whose proxies each report IDs of their own.
#[tokio::test]
#[ignore = "needs Redis"]
async fn processes_that_share_their_data_count_as_one_primary() {
    let server = Server::start().await;
    let proxy = Proxy::editing(&server, |connection, replies| {
        for field in ["run_id:", "master_replid:"] {
            if let Some(at) = find(replies, field) {
                replies[at + field.len()..][..8].copy_from_slice(format!("{connection:08x}").as_bytes());
            }
        }
    })
    .await;
    let adapter = server.adapter(proxy.config()).await;
    wait_until_notified(&adapter, &mut subscribe(&adapter).await).await;
    for n in 0..3 {
        let newest = commit_ok(&adapter, invalidation(n)).await;
        assert_eq!(head(&adapter).await, Some(newest.head));
    }
}
