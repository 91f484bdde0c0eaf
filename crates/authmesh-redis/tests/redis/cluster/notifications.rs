//! How many notifications a subscriber misses in each fault, for how long, and whether the bus reports the loss.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_core::ports::{BusEvent, Log};
use authmesh_redis::RedisAdapter;
use authmesh_test_support::redis_cluster::RedisCluster;
use tokio_stream::StreamExt;

use super::{adapter, config, shared};
use crate::fixture::{SLOT, commit_ok, invalidation, subscribe};

/// How long to watch after a fault. The cluster replaces a dead or frozen node within 2.6 s.
const OUTAGE: Duration = Duration::from_secs(7);
const NO_OUTAGE: Duration = Duration::from_secs(3);
const COMMIT_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default)]
struct NotificationStats {
    published: usize,
    lost: usize,
    /// Lost without a later report that some may be missing.
    unreported: usize,
    /// The longest time during which notifications were lost.
    gap: Duration,
    /// The longest time without a successful commit.
    outage: Duration,
}

/// Commits all the time, and compares the commits with the notifications.
async fn watch(cluster: &RedisCluster, watched: Duration, fault: impl AsyncFnOnce(&RedisCluster)) -> NotificationStats {
    let (writer, reader) = {
        let config = config(cluster).log_entries(100_000);
        (adapter(config.clone()).await, adapter(config).await)
    };
    commit_ok(&writer, invalidation(1)).await;
    let mut notifications = subscribe(&reader).await;
    let began = Instant::now();
    let until = began + Duration::from_millis(500) + watched;
    let listening = tokio::spawn(async move {
        let mut received = BTreeMap::new();
        let mut reports = Vec::new();
        let end = tokio::time::Instant::from_std(until + Duration::from_millis(500));
        while let Ok(Some(event)) = tokio::time::timeout_at(end, notifications.next()).await {
            match event {
                BusEvent::Bell(notification) => {
                    received.entry(notification).or_insert_with(Instant::now);
                }
                BusEvent::Broken => reports.push(Instant::now()),
            }
        }
        (received, reports)
    });
    let writing = tokio::spawn(write(writer, until));
    tokio::time::sleep(Duration::from_millis(500)).await;
    fault(cluster).await;
    let done = writing.await.unwrap();
    let (received, reports) = listening.await.unwrap();
    let mut stats = NotificationStats {
        published: done.len(),
        ..NotificationStats::default()
    };
    let mut last: Option<Instant> = None;
    let mut missed: Option<Instant> = None;
    for (at, notification) in &done {
        if let Some(last) = last.replace(*at) {
            stats.outage = stats.outage.max(*at - last);
        }
        if received.contains_key(notification) {
            if let Some(since) = missed.take() {
                stats.gap = stats.gap.max(*at - since);
            }
        } else {
            stats.lost += 1;
            missed.get_or_insert(*at);
            // The report may come late, but it must come.
            if !reports.iter().any(|report| report >= at) {
                stats.unreported += 1;
            }
        }
    }
    if let Some(since) = missed {
        stats.gap = stats.gap.max(until - since);
    }
    stats
}

async fn write(writer: Arc<RedisAdapter>, until: Instant) -> Vec<(Instant, Vec<u8>)> {
    let mut done = Vec::new();
    while Instant::now() < until {
        let at = Instant::now();
        if let Ok(committed) = writer.commit(invalidation(3)).await {
            done.push((at, committed.entry.encode()));
        }
        tokio::time::sleep(COMMIT_INTERVAL).await;
    }
    done
}

/// Prints a table to compare client libraries by. No fault may lose a notification without a report.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures time, on an idle machine: cargo xtask soak"]
async fn soak_no_fault_loses_a_notification_silently() {
    let cluster = shared().await;
    let mut rows = Vec::new();
    rows.push((
        "primary killed",
        watch(&cluster, OUTAGE, async |cluster| {
            cluster.kill(cluster.primary_of(SLOT).await)
        })
        .await,
    ));
    cluster.heal().await;
    rows.push((
        "CLUSTER FAILOVER",
        watch(&cluster, NO_OUTAGE, async |cluster| {
            let replica = cluster.replica_of(cluster.primary_of(SLOT).await).await;
            cluster.failover(replica, false).await;
        })
        .await,
    ));
    cluster.heal().await;
    rows.push((
        "slot migration",
        watch(&cluster, NO_OUTAGE, async |cluster| {
            let from = cluster.primary_of(SLOT).await;
            let to = cluster.primaries().await.into_iter().find(|n| *n != from).unwrap();
            cluster.begin_move(SLOT, from, to).await;
            cluster.end_move(SLOT, from, to).await;
        })
        .await,
    ));
    cluster.heal().await;
    rows.push((
        "primary stopped 6 s",
        watch(&cluster, OUTAGE, async |cluster| {
            let primary = cluster.primary_of(SLOT).await;
            cluster.pause(primary);
            tokio::time::sleep(Duration::from_secs(6)).await;
            cluster.resume(primary);
        })
        .await,
    ));
    cluster.heal().await;
    rows.push((
        "CLIENT KILL TYPE pubsub",
        watch(&cluster, NO_OUTAGE, async |cluster| cluster.client_kill_pubsub().await).await,
    ));
    println!("| fault | notifications | lost | unreported | longest gap | no commit for |");
    println!("| --- | --- | --- | --- | --- | --- |");
    for (fault, stats) in &rows {
        println!(
            "| {fault} | {} | {} | {} | {:?} | {:?} |",
            stats.published, stats.lost, stats.unreported, stats.gap, stats.outage
        );
    }
    for (fault, stats) in rows {
        assert_eq!(stats.unreported, 0, "{fault}");
        assert!(stats.published > 100, "{fault}: only {} commits", stats.published);
        assert!(stats.gap < Duration::from_secs(5), "{fault}: a gap of {:?}", stats.gap);
    }
}

/// Replicas accept subscriptions too, but for a while after a change of roles they get no notifications, and report
/// nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures time, on an idle machine: cargo xtask soak"]
async fn soak_no_change_of_roles_loses_a_notification_silently() {
    let cluster = shared().await;
    for round in 0..6 {
        let stats = watch(&cluster, Duration::from_millis(1200), async |cluster| {
            let replica = cluster.replica_of(cluster.primary_of(SLOT).await).await;
            cluster.failover(replica, false).await;
        })
        .await;
        assert_eq!(
            stats.unreported, 0,
            "round {round}: {} of {} lost",
            stats.lost, stats.published
        );
        cluster.heal().await;
    }
}
