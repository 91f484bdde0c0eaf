//! Commits and reads while nodes of the cluster die, freeze, change roles and move slots.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use authmesh_core::ports::{Bus, BusEvent, Commit, LeaseOutcome, Log, Members, PortError, Store};
use authmesh_proto::ident::Epoch;
use authmesh_proto::log::Payload;
use authmesh_redis::{ConnectError, RedisAdapter, RedisConfig};
use tokio_stream::StreamExt;

use super::{adapter, config, replicating_config, shared};
use crate::batches::begin_all;
use crate::fixture::{
    LONG_TTL, SLOT, channel, commit_ok, entry, eventually, head, invalidation, nonce, patient, revocation,
    revocation_commit, soon, start_epoch, subscribe, table, unique, wait_until_broken, wait_until_notified,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn a_cluster_is_found_by_any_address_and_has_one_database() {
    let cluster = shared().await;
    let urls = cluster.urls();
    // Only a replica, and a replica after a dead address.
    let replica = cluster.replica_of(cluster.primary_of(SLOT).await).await;
    let alone = adapter(RedisConfig::new(&urls[replica]).unwrap()).await;
    soon("heads", alone.heads()).await.unwrap();
    let dead = RedisConfig::new("redis://127.0.0.1:1").unwrap();
    let second = adapter(dead.seeds([&urls[replica]]).unwrap()).await;
    soon("heads", second.heads()).await.unwrap();

    let database = RedisConfig::new(&format!("{}/3", urls[0])).unwrap();
    let refused = RedisAdapter::connect(database).await.unwrap_err();
    assert!(
        matches!(&refused, ConnectError::Refused(text) if text.contains("redis.url")),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn a_commit_reports_that_a_frozen_replica_has_not_confirmed_it() {
    let cluster = shared().await;
    let adapter = adapter(patient(config(&cluster))).await;
    let is_confirmed = async || adapter.commit(invalidation(1)).await.unwrap().replicas == 1;
    eventually("the replica confirms", is_confirmed).await;

    let replica = cluster.replica_of(cluster.primary_of(SLOT).await).await;
    cluster.pause(replica);
    let began = Instant::now();
    let done = soon("the commit", adapter.commit(invalidation(1))).await.unwrap();
    assert_eq!(done.replicas, 0);
    assert!(
        began.elapsed() >= Duration::from_millis(90),
        "the commit waits for the replica"
    );

    cluster.resume(replica);
    eventually("the replica confirms again", is_confirmed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn reads_pass_a_commit_that_waits_for_the_replica() {
    let cluster = shared().await;
    let adapter = adapter(replicating_config(&cluster)).await;
    commit_ok(&adapter, invalidation(1)).await;
    let primary = cluster.primary_of(SLOT).await;
    let replica = cluster.replica_of(primary).await;

    cluster.pause(replica);
    let commit = begin_all(&adapter, vec![invalidation(1)]).await.remove(0);
    eventually("the commit waits for the replica", async || {
        let clients = cluster.cli(primary, &["INFO", "clients"]).await.unwrap();
        clients.contains("blocked_clients:1")
    })
    .await;
    soon("the entry", Store::read(&*adapter, entry(1))).await.unwrap();
    soon("the heads", adapter.heads()).await.unwrap();
    assert!(!commit.is_finished());

    cluster.resume(replica);
    assert_eq!(soon("the commit", commit).await.unwrap().unwrap().replicas, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn a_frozen_primary_fails_the_heads_and_is_replaced() {
    let cluster = shared().await;
    let adapter = adapter(config(&cluster)).await;
    commit_ok(&adapter, invalidation(1)).await;
    let primary = cluster.primary_of(SLOT).await;
    cluster.pause(primary);
    let result = soon("an answer", adapter.heads()).await;
    assert!(
        matches!(result, Err(PortError::Unavailable(_) | PortError::Unknown(_))),
        "{result:?}"
    );
    eventually("the replica has taken over", async || adapter.heads().await.is_ok()).await;
    eventually("commits succeed", async || {
        adapter.commit(invalidation(2)).await.is_ok()
    })
    .await;
    cluster.resume(primary);
    eventually("the old primary follows", async || {
        adapter
            .commit(invalidation(2))
            .await
            .is_ok_and(|done| done.replicas == 1)
    })
    .await;
}

/// The adapter never repeats a commit that may have succeeded, and a planned promotion loses nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn a_promotion_under_load_appends_every_commit_once() {
    let cluster = shared().await;
    let adapter = adapter(config(&cluster).log_entries(100_000)).await;
    commit_ok(&adapter, invalidation(1)).await;
    let replica = cluster.replica_of(cluster.primary_of(SLOT).await).await;
    let (commits, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
    let load = async {
        let mut done = Vec::new();
        let mut unknown_outcomes = 0;
        while !stop.load(Ordering::Acquire) {
            match adapter.commit(invalidation(3)).await {
                Ok(committed) => done.push(committed.entry.head.position),
                Err(PortError::Unknown(_)) => unknown_outcomes += 1,
                Err(_) => tokio::task::yield_now().await,
            }
            commits.store(done.len(), Ordering::Release);
        }
        (done, unknown_outcomes)
    };
    let await_commits = async |what: &str| {
        let goal = commits.load(Ordering::Acquire) + 200;
        eventually(what, async || commits.load(Ordering::Acquire) >= goal).await;
    };
    let promote = async {
        await_commits("the old primary commits").await;
        cluster.failover(replica, false).await;
        await_commits("the new primary commits").await;
        stop.store(true, Ordering::Release);
    };
    let ((done, unknown_outcomes), ()) = tokio::join!(load, promote);

    eventually("the adapter finds the new primary", async || {
        adapter.heads().await.is_ok()
    })
    .await;
    let first = head(&adapter).await.unwrap();
    let mut from = authmesh_proto::ident::Position {
        id: authmesh_proto::ident::StreamId { millis: 0, sequence: 0 },
        nonce: nonce(),
    };
    let mut found = Vec::new();
    loop {
        let slice = Log::read(&*adapter, channel(), from, 512).await.unwrap();
        let last = slice.entries.last().unwrap().head.position;
        found.extend(slice.entries.iter().map(|entry| entry.head.position));
        if last == first.position {
            break;
        }
        from = last;
    }
    found.sort_by_key(|position| position.id);
    found.dedup();
    for position in &done {
        assert!(found.contains(position), "an acknowledged commit was lost");
    }
    println!(
        "{} commits, {unknown_outcomes} unsure, {} in the log",
        done.len(),
        found.len()
    );
    assert!(
        found.len() <= done.len() + 1 + unknown_outcomes,
        "a commit was sent twice"
    );
}

async fn logged_payload(adapter: &RedisAdapter, commit: &Commit) -> Option<Payload> {
    let from = head(adapter).await?.position;
    let slice = Log::read(adapter, channel(), from, 10).await.ok()?;
    let entry = slice
        .entries
        .into_iter()
        .find(|entry| entry.head.position.nonce == commit.nonce)?;
    Some(entry.payload)
}

/// While a slot moves, Redis refuses commands whose keys are on two servers, for minutes if the migration takes that
/// long.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn migrating_hash_slot_loses_no_revocation() {
    let cluster = shared().await;
    let name = crate::server::new_cluster();
    let adapter = adapter(config(&cluster).cluster(name.clone())).await;
    let key = |what: &str| format!("authmesh:1:{name}:{{14}}:{what}");
    let kept = revocation(1);
    let first_commit = commit_ok(&adapter, revocation_commit(&kept)).await.head;
    let taken = adapter.lease(entry(1), nonce(), None, LONG_TTL).await.unwrap();
    assert!(matches!(taken, LeaseOutcome::Taken(..)));
    let mut notifications = subscribe(&adapter).await;
    let from = cluster.primary_of(SLOT).await;
    let to = cluster.primaries().await.into_iter().find(|n| *n != from).unwrap();

    cluster.begin_move(SLOT, from, to).await;
    for (at, step) in [
        "everything at the source",
        "the log at the target",
        "all keys at the target",
    ]
    .into_iter()
    .enumerate()
    {
        match at {
            1 => cluster.move_keys(SLOT, from, to, Some(&key("log"))).await,
            2 => cluster.move_keys(SLOT, from, to, None).await,
            _ => {}
        }
        println!("{step}");
        let before = head(&adapter).await.unwrap();
        // The invalidated entry does not exist, so its key is on neither server. The commit is complete all the same.
        let commit = invalidation(9);
        let committed = adapter.commit(commit.clone()).await.unwrap();
        assert_eq!(committed.entry.head.previous, Some(before.position), "{step}");
        assert!(
            matches!(&committed.entry.payload, Payload::Bare(statement) if *statement == commit.statement),
            "{step}: {:?}",
            committed.entry.payload
        );
        assert_eq!(
            committed.entry.head.generation,
            before.generation + 1,
            "the channel's L2 entries are invalid"
        );
        assert_eq!(committed.entry.head.root, before.root);
        wait_for_notification(&mut notifications, &committed.entry.encode(), step).await;

        // The revocation's bucket does not exist on either server.
        let mut other = revocation(u8::try_from(at + 2).unwrap());
        other.hour = 41;
        let attempted = revocation_commit(&other);
        let result = adapter.commit(attempted.clone()).await;
        assert!(matches!(result, Err(PortError::Partly(_))), "{step}: {result:?}");
        let log_only = head(&adapter).await.unwrap();
        assert_eq!(log_only.position.nonce, attempted.nonce, "{step}: the log has it");
        assert_eq!(
            logged_payload(&adapter, &attempted).await,
            Some(Payload::Bare(attempted.statement.clone()))
        );
        let mut again = attempted.clone();
        again.bare_done = true;
        let result = adapter.commit(again).await;
        assert!(matches!(result, Err(PortError::Unavailable(_))), "{step}: {result:?}");
        assert_eq!(head(&adapter).await, Some(log_only), "{step}: it is not appended twice");

        // A node that joins now finds it beside the table.
        let loaded = adapter.load(channel(), None).await.unwrap();
        assert_eq!(loaded.marks, std::slice::from_ref(&kept), "{step}");
        assert_eq!(loaded.head, Some(log_only));
        assert!(loaded.bare.iter().any(|entry| entry.head == log_only), "{step}");

        // Earlier L2 entries are invalid, and L2 still works.
        let read = Store::read(&*adapter, entry(1)).await.unwrap();
        assert_eq!(read.head, Some(log_only), "{step}");
        match adapter.lease(entry(2), nonce(), None, LONG_TTL).await {
            Ok(LeaseOutcome::Taken(epoch, generation)) => {
                assert_eq!((epoch, generation), (log_only.incarnation, log_only.generation));
            }
            Err(PortError::Unavailable(_)) => {}
            other => panic!("{step}: {other:?}"),
        }
        adapter.increment(entry(3).into(), 1, LONG_TTL).await.unwrap();
        let started = start_epoch(&adapter, Some(Epoch(unique()))).await;
        assert_eq!(started, Ok(false), "{step}");
    }
    let started = start_epoch(&adapter, Some(first_commit.incarnation)).await;
    assert_eq!(started, Ok(true), "an epoch needs only the log");
    // The node that started the epoch may have loaded the table before these entries were appended.
    let log_only = adapter.load(channel(), None).await.unwrap().bare;
    assert_eq!(
        log_only.len(),
        6,
        "three key invalidations and three revocations, which the table still lacks after the new epoch"
    );

    cluster.end_move(SLOT, from, to).await;
    let late = revocation(2);
    eventually("commits are complete again", async || {
        adapter.commit(revocation_commit(&late)).await.is_ok()
    })
    .await;
    assert_eq!(table(&adapter).await, [kept, late]);
    assert_eq!(head(&adapter).await.unwrap().generation, first_commit.generation + 7);
    wait_until_notified(&adapter, &mut notifications).await;
}

/// Waits for this notification, and ignores all other events.
async fn wait_for_notification(notifications: &mut authmesh_core::ports::BusStream, notification: &[u8], step: &str) {
    let heard = async {
        while let Some(event) = notifications.next().await {
            if event == BusEvent::Bell(notification.to_vec()) {
                return;
            }
        }
    };
    soon(step, heard).await;
}

/// A new log needs the digest of the whole table, which no server has while the slot moves.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn log_is_not_created_while_its_hash_slot_migrates() {
    let cluster = shared().await;
    let adapter = adapter(config(&cluster)).await;
    let from = cluster.primary_of(SLOT).await;
    let to = cluster.primaries().await.into_iter().find(|n| *n != from).unwrap();
    cluster.begin_move(SLOT, from, to).await;
    for commit in [invalidation(1), revocation_commit(&revocation(1))] {
        let result = soon("an answer", adapter.commit(commit)).await;
        assert!(matches!(result, Err(PortError::Unavailable(_))), "{result:?}");
    }
    assert_eq!(head(&adapter).await, None);
    cluster.end_move(SLOT, from, to).await;
    eventually("the log exists", async || adapter.commit(invalidation(1)).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn members_and_notifications_survive_a_dead_primary() {
    let cluster = shared().await;
    let adapter = adapter(config(&cluster)).await;
    commit_ok(&adapter, invalidation(1)).await;
    let mut notifications = adapter.subscribe().await.unwrap();
    adapter.announce(b"m".to_vec(), b"r".to_vec()).await.unwrap();
    cluster.kill(cluster.primary_of(SLOT).await);
    wait_until_broken(&mut notifications).await;
    wait_until_notified(&adapter, &mut notifications).await;
    eventually("members can be listed", async || {
        adapter.list().await.is_ok_and(|members| members.len() == 1)
    })
    .await;
}
