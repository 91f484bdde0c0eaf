//! What the adapter reports for the node's list of problems.

use std::time::{Duration, Instant};

use authmesh_core::ports::{Bus as _, Log as _};
use authmesh_proto::ident::CHANNELS;

use crate::demoted::pair;
use crate::fixture::{commit_ok, eventually, invalidation, subscribe};
use crate::server::Server;

#[tokio::test]
#[ignore = "needs Redis"]
async fn denied_pubsub_is_reported_until_it_is_allowed() {
    let (server, adapter) = Server::connected().await;
    let set_rule = |rule| assert_eq!(server.cli(&["ACL", "SETUSER", "default", rule]), "OK");
    let has_error = |part| adapter.current_error().is_some_and(|error| error.contains(part));
    set_rule("resetchannels");
    assert!(adapter.subscribe().await.is_err());
    assert!(has_error("cannot subscribe"));
    set_rule("allchannels");
    let _notifications = subscribe(&adapter).await;
    assert_eq!(adapter.current_error(), None);

    set_rule("-spublish");
    commit_ok(&adapter, invalidation(1)).await;
    assert!(has_error("SPUBLISH"));
    set_rule("+spublish");
    eventually("the error ends without a commit", async || {
        adapter.current_error().is_none()
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn rejected_subscriptions_are_retried_with_backoff() {
    const ATTEMPTS: usize = 7;
    let (server, adapter) = Server::connected().await;
    let _notifications = subscribe(&adapter).await;
    let began = Instant::now();
    // This also closes the subscriber's connection.
    server.cli(&["ACL", "SETUSER", "default", "resetchannels"]);

    eventually("the adapter keeps trying", async || {
        let errors = server.cli(&["INFO", "errorstats"]);
        let count = errors
            .lines()
            .find_map(|line| line.strip_prefix("errorstat_NOPERM:count="));
        count.is_some_and(|count| count.trim().parse::<usize>().unwrap() >= ATTEMPTS * CHANNELS)
    })
    .await;
    // The delays begin at 50 ms, and double up to a second.
    assert!(began.elapsed() > Duration::from_secs(2), "{:?}", began.elapsed());
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn unsafe_replication_is_reported_until_it_is_fixed() {
    let (primary, _replica) = pair().await;
    let adapter = primary
        .adapter(primary.config().reconnect_after(Duration::from_secs(1)))
        .await;
    let commit_until = async |part: &str| {
        eventually(part, async || {
            let is_committed = adapter.commit(invalidation(1)).await.is_ok();
            is_committed
                && adapter
                    .replication_warning()
                    .as_deref()
                    .unwrap_or("no warning")
                    .contains(part)
        })
        .await;
    };
    commit_until("no warning").await;

    let second_replica = Server::start().await;
    second_replica.follow(&primary);
    commit_until("cut off from its replicas").await;
    primary.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    for (rule, part) in [
        ("-wait", "rejects WAIT"),
        ("+wait", "no warning"),
        ("-wait", "rejects WAIT"),
    ] {
        primary.cli(&["ACL", "SETUSER", "default", rule]);
        commit_until(part).await;
    }
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(600)).await;
    assert_eq!(adapter.replication_warning(), None);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_primary_that_has_lost_its_replicas_is_reported_until_one_returns() {
    let (primary, replica) = pair().await;
    let wait_for = async |state| eventually(state, async || primary.cli(&["INFO"]).contains(state)).await;
    let adapter = primary.adapter(primary.config()).await;
    wait_for("state=online").await;
    adapter.heads().await.unwrap();

    replica.cli(&["REPLICAOF", "NO", "ONE"]);
    wait_for("connected_slaves:0").await;
    adapter.heads().await.unwrap();
    assert_eq!(adapter.isolation_warning(), None);
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(20)).await;
    tokio::time::resume();
    eventually("a probe passes", async || adapter.heads().await.is_ok()).await;
    assert!(adapter.isolation_warning().is_some());

    replica.follow(&primary);
    eventually("the warning ends", async || {
        adapter.heads().await.is_ok() && adapter.isolation_warning().is_none()
    })
    .await;
}
