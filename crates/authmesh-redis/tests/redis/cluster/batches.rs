//! Commits that go to a Redis Cluster in one call.

use authmesh_core::ports::{Log, PortError};
use authmesh_proto::log::Payload;

use super::{adapter, config, shared};
use crate::batches::commit_batch;
use crate::fixture::{SLOT, commit_ok, eventually, invalidation, patient, revocation, revocation_commit, table};

#[tokio::test]
async fn commits_in_one_call_wait_for_one_replica_together() {
    let cluster = shared().await;
    let adapter = adapter(patient(config(&cluster))).await;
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
