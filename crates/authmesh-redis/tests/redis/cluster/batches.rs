//! Commits that go to a Redis Cluster in one call or one pipeline.

use std::sync::Arc;

use authmesh_core::ports::{Log, PortError};
use authmesh_proto::log::Payload;
use authmesh_redis::RedisAdapter;
use authmesh_test_support::redis_cluster::RedisCluster;

use super::{adapter, config, replicating_config, shared};
use crate::batches::{begin_all, commit_batch, outcomes_of};
use crate::fixture::{
    SLOT, commit_ok, eventually, invalidation, invalidation_in, patient, revocation, revocation_commit, soon, table,
};
use crate::tracking::count_calls;

/// They share a shard, and no test moves their slots.
const NEIGHBORS: [u8; 12] = [1, 3, 5, 7, 8, 9, 10, 11, 12, 13, 14, 15];
const CHANNEL_OF_ANOTHER_SHARD: u8 = 63;
const COMMIT_CONNECTIONS: usize = 8;

/// An adapter that has started the logs of [`NEIGHBORS`], and their primary.
async fn with_logs(cluster: &RedisCluster) -> (Arc<RedisAdapter>, usize) {
    let adapter = adapter(replicating_config(cluster)).await;
    for channel in NEIGHBORS {
        commit_ok(&adapter, invalidation_in(channel)).await;
    }
    (adapter, cluster.primary_of(cluster.slot_of("{6q}").await).await)
}

async fn wait_calls(cluster: &RedisCluster, server: usize) -> usize {
    count_calls(&cluster.cli(server, &["INFO", "commandstats"]).await.unwrap(), "wait")
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn commits_in_one_call_wait_for_one_replica_together() {
    let cluster = shared().await;
    let adapter = adapter(replicating_config(&cluster)).await;
    let first = commit_ok(&adapter, invalidation(0)).await;
    let primary = cluster.primary_of(SLOT).await;
    let batch = (1..20).map(invalidation).collect();
    let outcomes = commit_batch(|| cluster.pause(primary), || cluster.resume(primary), &adapter, batch).await;
    let mut previous = first.head.position;
    for outcome in outcomes {
        let done = outcome.unwrap();
        assert_eq!((done.entry.head.previous, done.replicas), (Some(previous), 1));
        previous = done.entry.head.position;
    }
}

/// Redis refuses a call if any of its keys is on another server.
#[tokio::test]
#[ignore = "needs Redis"]
async fn each_statement_has_its_own_result_during_a_migration() {
    let cluster = shared().await;
    let adapter = adapter(patient(config(&cluster))).await;
    let kept: Vec<_> = [1, 2, 3, 4].map(revocation).to_vec();
    commit_ok(&adapter, revocation_commit(&kept[0])).await;
    let from = cluster.primary_of(SLOT).await;
    let to = cluster.primaries().await.into_iter().find(|n| *n != from).unwrap();
    cluster.begin_move(SLOT, from, to).await;
    // Its bucket is on neither server.
    let mut late = revocation(5);
    late.hour = 41;
    let batch = vec![
        revocation_commit(&kept[1]),
        revocation_commit(&kept[2]),
        revocation_commit(&late),
        invalidation(9),
        revocation_commit(&kept[3]),
    ];
    let outcomes = commit_batch(|| cluster.pause(from), || cluster.resume(from), &adapter, batch).await;
    let [first, second, missing, invalidated, last] = <[_; 5]>::try_from(outcomes).unwrap();
    for complete in [first, second, last] {
        assert!(matches!(complete.unwrap().entry.payload, Payload::Statement(_)));
    }
    assert!(matches!(missing, Err(PortError::Partly(_))), "{missing:?}");
    assert!(matches!(invalidated.unwrap().entry.payload, Payload::Bare(_)));
    assert_eq!(table(&adapter).await, kept);
    cluster.end_move(SLOT, from, to).await;
    eventually("the revocation is in the table", async || {
        adapter.commit(revocation_commit(&late)).await.is_ok()
    })
    .await;
    assert_eq!(table(&adapter).await.len(), 5);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_channels_of_a_shard_wait_for_their_replica_together() {
    let cluster = shared().await;
    let (adapter, primary) = with_logs(&cluster).await;
    let before = wait_calls(&cluster, primary).await;

    let tasks = begin_all(&adapter, NEIGHBORS.map(invalidation_in).to_vec()).await;
    for outcome in outcomes_of(tasks).await {
        assert_eq!(outcome.unwrap().replicas, 1);
    }
    assert_eq!(wait_calls(&cluster, primary).await - before, 1);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn commits_that_wait_for_a_connection_go_together() {
    let cluster = shared().await;
    let (adapter, primary) = with_logs(&cluster).await;
    let before = wait_calls(&cluster, primary).await;

    cluster.pause(primary);
    let mut tasks = Vec::new();
    for channel in NEIGHBORS {
        tasks.extend(begin_all(&adapter, vec![invalidation_in(channel)]).await);
    }
    cluster.resume(primary);

    assert!(outcomes_of(tasks).await.iter().all(Result::is_ok));
    assert_eq!(wait_calls(&cluster, primary).await - before, COMMIT_CONNECTIONS + 1);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_hanging_shard_delays_no_commit_to_another() {
    let cluster = shared().await;
    let (adapter, primary) = with_logs(&cluster).await;

    // The later rounds find all connections to the hanging shard in use.
    cluster.pause(primary);
    let mut hanging = Vec::new();
    for channel in NEIGHBORS {
        let commits = [channel, CHANNEL_OF_ANOTHER_SHARD].map(invalidation_in);
        let mut tasks = begin_all(&adapter, commits.to_vec()).await;
        soon("the other shard's outcome", tasks.remove(1))
            .await
            .unwrap()
            .unwrap();
        hanging.extend(tasks);
    }

    assert!(!hanging.iter().any(tokio::task::JoinHandle::is_finished));
    cluster.resume(primary);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_moved_slot_does_not_affect_the_rest_of_its_pipeline() {
    let cluster = shared().await;
    let (adapter, _) = with_logs(&cluster).await;
    let first = commit_ok(&adapter, invalidation(1)).await;
    let from = cluster.primary_of(SLOT).await;
    let to = cluster.primaries().await.into_iter().find(|n| *n != from).unwrap();
    cluster.begin_move(SLOT, from, to).await;
    cluster.end_move(SLOT, from, to).await;

    // Whichever shard had the slot, some of these channels share its pipeline.
    let commits = [0, 1, 33, CHANNEL_OF_ANOTHER_SHARD].map(invalidation_in);
    let outcomes = outcomes_of(begin_all(&adapter, commits.to_vec()).await).await;
    let entries: Vec<_> = outcomes.into_iter().map(|outcome| outcome.unwrap().entry).collect();
    assert_eq!(entries[0].head.previous, Some(first.head.position));
}
