//! Tests how a channel's log starts a new epoch (`Log::mint`), which is a compare-and-set on its current epoch, and
//! how it starts a new L2 generation (`Log::flush_l2`).

use authmesh_proto::ident::{ChannelId, Digest, Epoch, Nonce, ServerId};
use authmesh_proto::log::Payload;

use super::fixture::{channel, entry_name, epoch, invalidation_commit, nonce, revocation, revocation_commit, root};
use super::log::{assert_chain, read_all, table};
use super::{ClusterFactory, Peer, TestEnv, checks};

pub(super) async fn suite(factory: &dyn ClusterFactory) {
    checks!(
        TestEnv::new(factory).await,
        epochs_create_missing_logs,
        epochs_only_start_after_the_expected_one,
        new_epochs_keep_the_log,
        only_one_of_concurrent_epochs_starts,
        a_flush_changes_only_the_l2_generation,
        a_flush_creates_no_log,
        a_stamp_is_shared_and_belongs_to_one_channel,
    );
}

/// Tries to replace the epoch `expected`. Returns whether that succeeded, the new epoch, and the nonce of its entry.
async fn start_epoch(peer: &Peer, channel: ChannelId, expected: Option<Epoch>) -> (bool, Epoch, Nonce) {
    let epoch = epoch();
    let nonce = nonce();
    let started = peer.log.mint(channel, expected, epoch, nonce).await;
    (started.expect("the log answers"), epoch, nonce)
}

async fn epochs_create_missing_logs(env: TestEnv) {
    let c = channel(20);
    let (started, ..) = start_epoch(&env.a, c, Some(epoch())).await;
    assert!(!started, "there is no log with the expected epoch");
    assert_eq!(env.a.heads().await[c.index()], None);

    let (started, epoch, nonce) = start_epoch(&env.a, c, None).await;
    assert!(started);
    let entries = read_all(&env.b, c).await;
    assert_eq!(entries.len(), 1);
    let head = entries[0].head;
    let payload = &entries[0].payload;
    assert_eq!((head.epoch(), head.position.nonce), (epoch, nonce));
    assert_eq!((head.previous, head.root), (None, Digest::EMPTY));
    assert_eq!(*payload, Payload::Mint);
    assert_eq!(env.b.head(c).await, head);

    let next = env.a.commit(invalidation_commit(entry_name(c, 1))).await.entry.head;
    assert_eq!(next.incarnation, epoch, "commits continue the existing epoch");
    assert_eq!(next.previous, Some(head.position));
}

async fn epochs_only_start_after_the_expected_one(env: TestEnv) {
    let c = channel(21);
    let before = env.a.create_log(c).await;
    for expected in [None, Some(epoch()), Some(Epoch([0; 16]))] {
        let (started, ..) = start_epoch(&env.b, c, expected).await;
        assert!(!started, "{expected:?}");
        assert_eq!(env.a.head(c).await, before);
    }
}

async fn new_epochs_keep_the_log(env: TestEnv) {
    let c = channel(22);
    let revocation = revocation(1, 1, 1);
    let old = [
        env.a.commit(revocation_commit(c, &revocation)).await.entry,
        env.a.commit(invalidation_commit(entry_name(c, 1))).await.entry,
    ];
    let (started, new, _) = start_epoch(&env.b, c, Some(old[0].head.epoch())).await;
    assert!(started);
    let after = env.a.commit(invalidation_commit(entry_name(c, 2))).await.entry;

    let entries = read_all(&env.a, c).await;
    assert_eq!(entries.len(), 4);
    assert_eq!(entries[..2], old);
    assert_chain(&entries);
    let head = entries[2].head;
    assert_eq!((head.epoch(), &entries[2].payload), (new, &Payload::Mint));
    assert!(head.generation >= old[1].head.generation, "generations never decrease");
    assert_eq!(head.root, root([&revocation]), "revocations remain");
    assert_eq!(entries[3], after);
    assert_eq!((after.head.epoch(), after.head.generation), (new, head.generation));
    assert_eq!(table(&env.a, c).await.marks, [revocation]);

    let (started, ..) = start_epoch(&env.b, c, Some(old[0].head.epoch())).await;
    assert!(!started, "an outdated epoch is refused");
}

async fn only_one_of_concurrent_epochs_starts(env: TestEnv) {
    let existing = channel(23);
    let missing = channel(24);
    let expected = env.a.create_log(existing).await.incarnation;
    for (c, expected, length) in [(existing, Some(expected), 2), (missing, None, 1)] {
        let mut tasks = tokio::task::JoinSet::new();
        for n in 0..16 {
            let peer = if n % 2 == 0 { env.a.clone() } else { env.b.clone() };
            tasks.spawn(async move { start_epoch(&peer, c, expected).await });
        }
        let all = env.before_timeout("16 new epochs", tasks.join_all()).await;
        let won: Vec<Epoch> = all
            .into_iter()
            .filter(|(won, ..)| *won)
            .map(|(_, new, _)| new)
            .collect();
        assert_eq!(won.len(), 1, "one epoch must start");
        assert_eq!(env.a.head(c).await.incarnation, won[0]);
        assert_eq!(read_all(&env.b, c).await.len(), length);
    }
}

async fn a_flush_changes_only_the_l2_generation(env: TestEnv) {
    let c = channel(24);
    let before = env.a.create_log(c).await;
    let nonce = nonce();
    assert_eq!(env.a.log.flush_l2(c, nonce).await, Ok(()));

    let entries = read_all(&env.b, c).await;
    assert_chain(&entries);
    let flush = entries.last().expect("the log has entries");
    assert_eq!(flush.payload, Payload::Bare(Vec::new()));
    assert_eq!(flush.head.position.nonce, nonce);
    assert_eq!(flush.head.place(), (before.incarnation, before.generation + 1));
    assert_eq!(flush.head.root, before.root);
    let loaded = env.b.log.load(c, None).await.expect("the table loads");
    assert_eq!(loaded.bare, [], "a flush carries no statement");
}

async fn a_flush_creates_no_log(env: TestEnv) {
    let c = channel(25);
    assert!(env.a.log.flush_l2(c, nonce()).await.is_err());
    assert_eq!(env.a.heads().await[c.index()], None);
}

async fn a_stamp_is_shared_and_belongs_to_one_channel(env: TestEnv) {
    let stamp_of = async |c| env.b.log.read_stamp(channel(c)).await.expect("the log answers").stamp;
    assert_eq!(stamp_of(20).await, ServerId::UNKNOWN);

    for server in [ServerId(1), ServerId(u64::MAX)] {
        let written = env.a.log.write_stamp(channel(20), server).await;
        written.expect("the log answers");
        assert_eq!(stamp_of(20).await, server);
    }
    assert_eq!(stamp_of(21).await, ServerId::UNKNOWN);
}
