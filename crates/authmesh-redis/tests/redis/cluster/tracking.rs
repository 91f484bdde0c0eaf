//! Cached heads while the slots of a Redis Cluster change their owner.

use std::sync::Arc;

use authmesh_core::ports::{Log, LogHeads};
use authmesh_redis::RedisAdapter;
use authmesh_test_support::redis_cluster::RedisCluster;

use super::{adapter, config, shared};
use crate::fixture::{SLOT, channel, commit_ok, eventually, head, invalidation};
use crate::tracking::{count_calls, create_logs};

/// An adapter that has cached the heads of the primary of [`SLOT`], and another one that writes.
async fn cached(cluster: &RedisCluster) -> (Arc<RedisAdapter>, Arc<RedisAdapter>) {
    let config = config(cluster);
    let reader = adapter(config.clone()).await;
    let writer = adapter(config).await;
    create_logs(&writer).await;
    let primary = cluster.primary_of(SLOT).await;
    eventually("the heads are cached", async || {
        cluster.cli(primary, &["CONFIG", "RESETSTAT"]).await.unwrap();
        reader.heads().await.unwrap();
        let stats = cluster.cli(primary, &["INFO", "commandstats"]).await.unwrap();
        count_calls(&stats, "xrevrange") == 0
    })
    .await;
    (reader, writer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn next_read_sees_each_commit_during_a_migration() {
    let cluster = shared().await;
    let (reader, writer) = cached(&cluster).await;
    let from = cluster.primary_of(SLOT).await;
    let to = cluster.primaries().await.into_iter().find(|n| *n != from).unwrap();
    let commit_is_read = async || {
        let newest = commit_ok(&writer, invalidation(1)).await;
        assert_eq!(head(&reader).await, Some(newest.head));
    };
    cluster.begin_move(SLOT, from, to).await;
    commit_is_read().await;
    cluster.move_keys(SLOT, from, to, None).await;
    commit_is_read().await;
    commit_is_read().await;
    cluster.end_move(SLOT, from, to).await;
    commit_is_read().await;
}

/// The server keeps the log, and sends no invalidation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn cached_head_is_not_used_after_its_hash_slot_is_removed() {
    // Not shared: even after `ADDSLOTS`, Redis 7.0 can lose a deleted slot at the next failover.
    let cluster = RedisCluster::start().await;
    let (reader, _) = cached(&cluster).await;
    let primary = cluster.primary_of(SLOT).await;
    // The probe uses the first channel of a server, so take a later one.
    let mut slot = SLOT;
    for tag in ["6q", "6h", "9a"] {
        let other = cluster.slot_of(tag).await;
        if cluster.primary_of(other).await == primary {
            slot = other;
        }
    }
    let delete = ["CLUSTER", "DELSLOTS", &slot.to_string()];
    cluster.cli(primary, &delete).await.unwrap();
    assert!(reader.heads().await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn cached_heads_are_not_used_after_a_failover() {
    let cluster = shared().await;
    let (reader, writer) = cached(&cluster).await;
    let replica = cluster.replica_of(cluster.primary_of(SLOT).await).await;
    cluster.failover(replica, false).await;
    cluster.healthy().await;
    let newest = commit_ok(&writer, invalidation(1)).await;
    eventually("the heads are read", async || {
        let heads = reader.heads().await;
        let check = |heads: &LogHeads| assert_eq!(heads.heads[channel().index()], Some(newest.head));
        heads.inspect(check).is_ok()
    })
    .await;
}
