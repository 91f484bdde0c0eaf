//! The features that only the in-memory cluster has. The conformance suites cover the others.

use std::time::Duration;

use super::*;
use crate::ports::{Effect, StoredRevocation};
use authmesh_proto::ident::Digest;
use authmesh_proto::revocations::BUCKETS;

const TTL: Duration = Duration::from_secs(60);

fn name(last: u8) -> EntryName {
    // In channel 0.
    let mut bytes = [0; 32];
    bytes[31] = last;
    EntryName(bytes)
}

fn invalidation(name: EntryName, nonce: u8) -> Commit {
    Commit {
        channel: name.slot().channel,
        nonce: Nonce([nonce; 16]),
        birth: Epoch([7; 16]),
        now: 0,
        effect: Effect::Drop(name),
        statement: vec![1],
        bare_done: false,
    }
}

async fn fill(cluster: &Cluster, name: EntryName) {
    let locked = cluster.lease(name, Nonce([9; 16]), None, TTL).await.unwrap();
    assert!(matches!(locked, LeaseOutcome::Taken(..)));
    assert!(cluster.store(name, Nonce([9; 16]), vec![5], TTL).await.unwrap());
}

async fn value(cluster: &Cluster, name: EntryName) -> Option<Vec<u8>> {
    Store::read(cluster, name).await.unwrap().value
}

#[tokio::test]
async fn lost_entries_are_undone() {
    let cluster = Cluster::new();
    cluster.commit(invalidation(name(0), 1)).await.unwrap();
    fill(&cluster, name(1)).await;
    fill(&cluster, name(2)).await;
    cluster.commit(invalidation(name(1), 2)).await.unwrap();
    cluster.commit(invalidation(name(2), 3)).await.unwrap();
    let values = async || [value(&cluster, name(1)).await, value(&cluster, name(2)).await];
    assert_eq!(values().await, [None, None]);

    let channel = name(0).slot().channel;
    cluster.lose_newest(channel, 1);
    assert_eq!(values().await, [None, Some(vec![5])]);
    let head = cluster.heads().await.unwrap().heads[0].unwrap();
    assert_eq!(head.position.nonce, Nonce([2; 16]));
    cluster.lose_newest(channel, 100);
    assert_eq!(value(&cluster, name(1)).await, Some(vec![5]));
    assert_eq!(cluster.heads().await.unwrap().heads[0], None);
}

#[tokio::test]
async fn losing_a_revocation_restores_the_table_and_its_root() {
    let cluster = Cluster::new();
    let channel = name(0).slot().channel;
    let revocation = |rank: u64, digest: u8| Commit {
        effect: Effect::Mark(StoredRevocation {
            hour: 1,
            field: [0; 33],
            rank,
            digest: Digest([digest; 16]),
            sealed: vec![digest],
        }),
        ..invalidation(name(0), digest)
    };
    cluster.commit(revocation(1, 1)).await.unwrap();
    let before = cluster.load(channel, None).await.unwrap();
    cluster.commit(revocation(2, 2)).await.unwrap();
    assert_ne!(cluster.load(channel, None).await.unwrap().marks, before.marks);
    cluster.lose_newest(channel, 1);
    let after = cluster.load(channel, None).await.unwrap();
    assert_eq!((after.marks, after.head), (before.marks, before.head));
    // The next entry's root digest covers the remaining revocations.
    let committed = cluster.commit(invalidation(name(1), 3)).await.unwrap();
    assert_eq!(committed.entry.head.root, Digest([1; 16]));
}

/// A single node already stores each revocation itself, in 64 bytes.
#[tokio::test]
async fn a_single_node_has_no_second_copy_of_its_revocations() {
    let cluster = Cluster::single_node(Arc::new(SystemClock), || 0);
    let channel = name(0).slot().channel;
    for n in 0..1000 {
        let revocation = StoredRevocation {
            hour: u64::from(u32::MAX),
            field: [u8::try_from(n % 250).unwrap(); 33],
            rank: n,
            digest: Digest([7; 16]),
            sealed: vec![0; 100],
        };
        let commit = Commit {
            effect: Effect::Mark(revocation),
            ..invalidation(name(0), 1)
        };
        cluster.commit(commit).await.unwrap();
    }
    let known = [Digest([3; 16]); BUCKETS];
    for known in [None, Some(known)] {
        let table = cluster.load(channel, known).await.unwrap();
        assert!(table.marks.is_empty());
        assert!((0..BUCKETS).all(|bucket| table.equal_buckets.contains(bucket)));
    }
    let from = Position {
        id: Default::default(),
        nonce: Nonce([0; 16]),
    };
    let log = Log::read(&cluster, channel, from, 1000).await.unwrap();
    assert_eq!(log.entries.len(), SINGLE_NODE_LOG_LEN);
}

#[tokio::test]
async fn an_outage_loses_no_data() {
    let cluster = Cluster::new();
    cluster.commit(invalidation(name(0), 1)).await.unwrap();
    fill(&cluster, name(1)).await;
    cluster.set_available(false);
    let down = |error: PortError| matches!(error, PortError::Unavailable(_));
    assert!(down(cluster.commit(invalidation(name(1), 2)).await.unwrap_err()));
    assert!(down(cluster.heads().await.unwrap_err()));
    assert!(down(Store::read(&cluster, name(1)).await.unwrap_err()));
    assert!(down(cluster.list().await.unwrap_err()));
    assert!(cluster.subscribe().await.is_err());
    cluster.set_available(true);
    assert_eq!(value(&cluster, name(1)).await, Some(vec![5]));
}

#[tokio::test]
async fn the_limit_of_values_does_not_affect_logs() {
    let limits = Limits {
        values: 10,
        ..Limits::default()
    };
    let cluster = Cluster::with(limits, Arc::new(SystemClock));
    cluster.commit(invalidation(name(0), 1)).await.unwrap();
    let head = cluster.heads().await.unwrap().heads[0];
    for n in 1..=100 {
        fill(&cluster, name(n)).await;
        cluster.increment(name(n).into(), 1, TTL).await.unwrap();
    }
    let count: usize = cluster
        .state()
        .channels
        .iter()
        .map(|channel| channel.values.len())
        .sum();
    assert!(count <= 10, "{count}");
    assert_eq!(cluster.heads().await.unwrap().heads[0], head);
}

#[tokio::test]
async fn values_of_a_single_node_are_limited_in_bytes() {
    let cluster = Cluster::single_node(Arc::new(SystemClock), || 10_000);
    cluster.commit(invalidation(name(0), 1)).await.unwrap();
    let bytes = || {
        cluster
            .state()
            .channels
            .iter()
            .map(|channel| channel.values.cached_bytes())
            .sum::<u64>()
    };
    let mut max_bytes = 0;
    for n in 1..=100 {
        let stored = cluster.insert_if_absent(name(n), vec![0; 1_000], None, TTL);
        assert!(stored.await.unwrap());
        max_bytes = max_bytes.max(bytes());
    }
    assert!((9_000..12_000).contains(&max_bytes), "{max_bytes}");
    for n in 1..=100 {
        cluster.commit(invalidation(name(n), n)).await.unwrap();
    }
    assert_eq!(bytes(), 0);
}

#[tokio::test]
async fn a_hold_outlasts_the_values_of_a_full_store() {
    let cluster = Cluster::single_node(Arc::new(SystemClock), || 10_000);
    // Only the backend of a single node frees memory, and a wipe must not change its kind.
    cluster.wipe();
    cluster.commit(invalidation(name(0), 1)).await.unwrap();
    let writer = Nonce([1; 16]);
    let reader = Nonce([2; 16]);
    let outcome = cluster.hold(name(0), writer, Duration::from_secs(5)).await.unwrap();
    assert_eq!(outcome, HoldOutcome::Taken);
    assert_eq!(
        cluster
            .increment(name(0).into(), 1, Duration::from_secs(5))
            .await
            .unwrap(),
        1
    );
    for n in 1..=100 {
        let stored = cluster.insert_if_absent(name(n), vec![0; 1_000], None, TTL);
        assert!(stored.await.unwrap());
    }
    cluster.free_memory();
    assert_eq!(value(&cluster, name(100)).await, None);
    let locked = cluster.lease(name(0), reader, None, TTL).await.unwrap();
    assert_eq!(locked, LeaseOutcome::OnHold);
    assert_eq!(cluster.increment(name(0).into(), 1, TTL).await.unwrap(), 2);
}

#[tokio::test]
async fn the_length_of_logs_is_limited() {
    let limits = Limits {
        log_entries: 5,
        ..Limits::default()
    };
    let cluster = Cluster::with(limits, Arc::new(SystemClock));
    for n in 0..20 {
        cluster.commit(invalidation(name(0), n)).await.unwrap();
    }
    let start = Position {
        id: Default::default(),
        nonce: Nonce([0; 16]),
    };
    let slice = Log::read(&cluster, name(0).slot().channel, start, 100).await.unwrap();
    assert_eq!(slice.entries.len(), 5);
    assert_eq!(slice.first, Some(slice.entries[0].head.position));
    cluster.trim(name(0).slot().channel, 1);
    let slice = Log::read(&cluster, name(0).slot().channel, start, 100).await.unwrap();
    assert_eq!((slice.entries.len(), slice.head), (1, Some(slice.entries[0].head)));
}
