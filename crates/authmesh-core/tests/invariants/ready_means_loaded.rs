//! The start-up rule: a node serves without the cluster's revocations only during an outage, and only if nothing
//! suggests that revocations exist.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::ports::PortError;
use authmesh_core::proto::node::RevocationSummary;
use authmesh_core::{AuthMesh, Builder, KeyRing, LogReaderConfig, Subject, VerifyError};
use authmesh_testkit::{Call, Op, TestClock};
use tempfile::TempDir;

use crate::support::{
    START, Site, Testbed, advance_until_coherent, assert_all_revoked, builder, faulty_wire, is_revoked, join,
    manual_clock_cluster, pass, subject, until, user_tokens,
};

/// Longer than the silence after which a node assumes an outage.
const OUTAGE_SECONDS: u64 = 25;
const LACKS_REVOCATIONS: &str = "lacks earlier revocations";
const STATE_FILE: &str = "the state file";

/// Nodes that keep their snapshots in one folder, and a token of the user whom the tests sign out.
struct SnapshotNodes {
    testbed: Testbed,
    folder: TempDir,
    token: String,
}

impl SnapshotNodes {
    fn new() -> Self {
        let testbed = Testbed::new();
        Self {
            token: testbed.issuer.token("alice"),
            folder: tempfile::tempdir().unwrap(),
            testbed,
        }
    }

    fn snapshot(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A node with a snapshot and the default periods, because seconds pass here.
    fn builder(&self, name: &str) -> Builder {
        let node = builder(name, &self.testbed.issuer).log_reader(LogReaderConfig::default());
        node.snapshot(self.snapshot(name))
    }

    /// Starts nodes that use gossip without Redis, and expect three members.
    async fn gossiping(&self, names: &[&str], change: impl Fn(Builder) -> Builder) -> Vec<Site> {
        let mut sites = Vec::new();
        for name in names {
            let gossip = Arc::new(self.testbed.hub.node());
            let site = self.testbed.gossiping(name, 3, gossip, |_| change(self.builder(name)));
            sites.push(site.await);
        }
        sites
    }

    async fn sign_out(&self, mesh: &AuthMesh) {
        let subject = Subject::new(self.testbed.issuer.url(), "alice");
        mesh.revoke(subject).await.unwrap();
    }

    /// Leaves the revocation in the snapshots of `a`, `b` and `c`.
    async fn stopped_cluster(&self) {
        let sites = self.gossiping(&["a", "b", "c"], |node| node).await;
        Testbed::settled(&sites).await;
        self.sign_out(&sites[0].mesh).await;
        for site in sites {
            site.mesh.shutdown().await;
        }
    }

    /// Leaves the revocation in the snapshot of one node.
    async fn stopped_node(&self, name: &str) {
        let mesh = self.builder(name).start().await.unwrap();
        self.sign_out(&mesh).await;
        mesh.shutdown().await;
    }

    /// Like [`SnapshotNodes::stopped_node`]. Returns what a server without a snapshot would have in its state file.
    async fn summary_of_stopped_node(&self, name: &str) -> RevocationSummary {
        let mesh = self.builder(name).start().await.unwrap();
        self.sign_out(&mesh).await;
        let (summary, is_final) = mesh.revocation_summary();
        assert!(is_final);
        assert_eq!(summary.samples.len(), 1);
        mesh.shutdown().await;
        summary
    }

    fn waiter(&self, summary: &RevocationSummary) -> Builder {
        self.builder("waiter").await_revocations(summary.clone(), STATE_FILE)
    }

    async fn assert_stays_unready(&self, mesh: &AuthMesh, cause: &str) {
        let valid = self.testbed.issuer.token("bob");
        for _ in 0..OUTAGE_SECONDS {
            let answer = mesh.verifier().verify(&valid).await;
            assert!(matches!(answer, Err(VerifyError::Blind { .. })), "{answer:?}");
            assert!(!mesh.is_ready());
            assert!(!mesh.health().coherent);
            pass(Duration::from_secs(1)).await;
        }
        let trouble = mesh.health().current_error().unwrap_or_default().to_owned();
        assert!(trouble.contains(cause), "{trouble}");
    }

    async fn assert_rejects_once_ready(&self, mesh: &AuthMesh) {
        until("the node is coherent", || mesh.health().coherent).await;
        assert!(mesh.is_ready());
        assert!(is_revoked(mesh, &self.token).await);
        assert_eq!(mesh.health().current_error(), None);
    }
}

fn with_another_ring(node: Builder) -> Builder {
    node.key_ring(KeyRing::new([8; 32], [[9; 32]]).unwrap())
}

fn truncate(path: &Path) {
    let bytes = std::fs::read(path).unwrap();
    std::fs::write(path, &bytes[..40]).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_joiner_gets_the_revocations_that_members_read_from_disk() {
    let setup = SnapshotNodes::new();
    setup.stopped_cluster().await;
    let restarted = setup.gossiping(&["a", "b", "c"], |node| node).await;
    Testbed::settled(&restarted).await;
    let joiner = setup.gossiping(&["d"], |node| node).await;
    setup.assert_rejects_once_ready(&joiner[0].mesh).await;
}

#[tokio::test(start_paused = true)]
async fn members_get_the_revocations_that_a_joiner_read_from_disk() {
    let setup = SnapshotNodes::new();
    setup.stopped_node("d").await;
    let mut sites = setup.gossiping(&["a", "b", "c"], |node| node).await;
    Testbed::settled(&sites).await;
    sites.extend(setup.gossiping(&["d"], |node| node).await);
    Testbed::settled(&sites).await;
    for site in &sites {
        setup.assert_rejects_once_ready(&site.mesh).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_of_an_existing_cluster_waits_out_an_outage() {
    let setup = SnapshotNodes::new();
    let old = join(setup.builder("old"), &setup.testbed.cluster).await;
    setup.sign_out(&old).await;
    old.shutdown().await;
    // A snapshot lacks whatever was revoked after it was written.
    for name in ["new", "old"] {
        let wire = faulty_wire(&setup.testbed.cluster);
        wire.faults().cut();
        let node = setup.builder(name).existing_cluster(true).join(Arc::clone(&wire));
        let mesh = node.start().await.unwrap();
        setup.assert_stays_unready(&mesh, "cluster.existing = false").await;
        wire.faults().clear();
        setup.assert_rejects_once_ready(&mesh).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_existing_cluster_without_redis_is_not_bootstrapped_again() {
    let setup = SnapshotNodes::new();
    setup.stopped_node("a").await;
    let existing = |node: Builder| node.existing_cluster(true);
    let single = existing(setup.builder("single")).start().await.unwrap();
    setup.assert_stays_unready(&single, "cluster.existing = false").await;
    let sites = setup.gossiping(&["x", "y", "z"], existing).await;
    setup.assert_stays_unready(&sites[0].mesh, "cluster.existing").await;

    // One node with a snapshot supplies all others.
    let restored = setup.gossiping(&["a"], existing).await;
    for site in sites.iter().chain(&restored) {
        setup.assert_rejects_once_ready(&site.mesh).await;
    }
    setup.stopped_node("b").await;
    let single = existing(setup.builder("b")).start().await.unwrap();
    setup.assert_rejects_once_ready(&single).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_redis_rejected_does_not_serve_in_a_later_outage() {
    let setup = SnapshotNodes::new();
    let wire = faulty_wire(&setup.testbed.cluster);
    wire.faults().all().fail_with(PortError::Refused("WRONGPASS".into()));
    let mesh = setup.builder("a").join(Arc::clone(&wire)).start().await.unwrap();
    setup.assert_stays_unready(&mesh, "WRONGPASS").await;
    wire.faults().clear();
    wire.faults().cut();
    setup.assert_stays_unready(&mesh, "").await;
}

#[tokio::test(start_paused = true)]
async fn a_single_node_that_cannot_read_its_snapshot_stays_unready() {
    let setup = SnapshotNodes::new();
    setup.stopped_node("a").await;
    let path = setup.snapshot("a");
    let bytes = std::fs::read(&path).unwrap();
    let renamed: fn(Builder) -> Builder = |node| node.cluster("renamed");
    for (change, cause) in [(renamed, "cluster.name"), (with_another_ring, "key ring")] {
        let mesh = change(setup.builder("a")).start().await.unwrap();
        setup.assert_stays_unready(&mesh, cause).await;
        setup.sign_out(&mesh).await;
        assert!(mesh.loses_revocations_on_restart());
        mesh.shutdown().await;
        assert_eq!(std::fs::read(&path).unwrap(), bytes, "the next start needs the file");
    }
    let mesh = setup.builder("a").start().await.unwrap();
    setup.assert_rejects_once_ready(&mesh).await;
    mesh.shutdown().await;

    truncate(&path);
    let mesh = setup.builder("a").start().await.unwrap();
    setup.assert_stays_unready(&mesh, path.to_str().unwrap()).await;
    mesh.shutdown().await;
    std::fs::remove_file(&path).unwrap();
    assert!(setup.builder("a").start().await.unwrap().is_ready());
}

#[tokio::test(start_paused = true)]
async fn only_a_redis_with_the_cluster_replaces_an_unreadable_snapshot() {
    let setup = SnapshotNodes::new();
    setup.stopped_node("a").await;
    setup.stopped_node("b").await;
    truncate(&setup.snapshot("a"));
    let cluster = &setup.testbed.cluster;
    let wire = faulty_wire(cluster);
    wire.faults().cut();
    let mesh = setup.builder("a").join(Arc::clone(&wire)).start().await.unwrap();
    setup.assert_stays_unready(&mesh, "snapshot").await;
    wire.faults().clear();
    setup.assert_stays_unready(&mesh, "no data for this cluster").await;

    let _newcomer = join(setup.builder("newcomer"), cluster).await;
    setup.assert_stays_unready(&mesh, LACKS_REVOCATIONS).await;

    let _other = join(setup.builder("b"), cluster).await;
    setup.assert_rejects_once_ready(&mesh).await;
}

/// A deployment tool has replaced the key ring, and an autoscaler adds a node with an empty disk.
#[tokio::test(start_paused = true)]
async fn no_cluster_is_bootstrapped_beside_unreadable_snapshots() {
    let setup = SnapshotNodes::new();
    setup.stopped_cluster().await;
    let sites = setup.gossiping(&["a", "b", "c", "d"], with_another_ring).await;
    setup.assert_stays_unready(&sites[0].mesh, "key ring").await;
    setup.assert_stays_unready(&sites[3].mesh, "").await;
}

#[tokio::test(start_paused = true)]
async fn members_replace_an_unreadable_snapshot() {
    let setup = SnapshotNodes::new();
    setup.stopped_cluster().await;
    truncate(&setup.snapshot("a"));
    for site in &setup.gossiping(&["a", "b", "c"], |node| node).await {
        setup.assert_rejects_once_ready(&site.mesh).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_releases_no_node_that_waits_at_an_empty_redis() {
    let setup = SnapshotNodes::new();
    let cluster = &setup.testbed.cluster;
    let summary = setup.summary_of_stopped_node("old").await;
    let without_samples = RevocationSummary {
        samples: Vec::new(),
        ..summary.clone()
    };
    let mut waiters = vec![
        join(setup.waiter(&summary), cluster).await,
        join(
            setup.builder("b").await_revocations(without_samples, STATE_FILE),
            cluster,
        )
        .await,
        join(setup.builder("c").existing_cluster(true), cluster).await,
    ];
    pass(Duration::from_secs(2)).await;
    let newcomer = join(setup.builder("newcomer"), cluster).await;
    newcomer
        .revoke(Subject::new(setup.testbed.issuer.url(), "carol"))
        .await
        .unwrap();
    // Samples also protect a node that starts after the newcomer.
    waiters.push(join(setup.builder("d").await_revocations(summary, STATE_FILE), cluster).await);
    for waiter in &waiters {
        setup.assert_stays_unready(waiter, LACKS_REVOCATIONS).await;
    }
    assert!(!setup.snapshot("waiter").exists(), "it would overrule the evidence");

    let _old = join(setup.builder("old"), cluster).await;
    for waiter in &waiters {
        setup.assert_rejects_once_ready(waiter).await;
    }
}

#[tokio::test(start_paused = true)]
async fn newcomers_release_no_waiting_node_by_gossip() {
    let setup = SnapshotNodes::new();
    let summary = setup.summary_of_stopped_node("old").await;
    let newcomers = setup.gossiping(&["x", "y", "z"], |node| node).await;
    Testbed::settled(&newcomers).await;
    let waiter = setup.gossiping(&["waiter"], |_| setup.waiter(&summary)).await;
    setup.assert_stays_unready(&waiter[0].mesh, LACKS_REVOCATIONS).await;
    let _old = setup.gossiping(&["old"], |node| node).await;
    setup.assert_rejects_once_ready(&waiter[0].mesh).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_without_the_revocations_does_not_let_a_waiting_node_fill_an_empty_redis() {
    let setup = SnapshotNodes::new();
    let summary = setup.summary_of_stopped_node("old").await;
    let newcomer = setup.testbed.site("newcomer").await;
    setup.testbed.hub.set_seeds([&*newcomer.gossip]);
    let empty = faulty_wire(&Cluster::new());
    let waiter = setup
        .testbed
        .site_with("waiter", |_, _| setup.waiter(&summary).join(empty));
    let waiter = waiter.await;
    setup
        .assert_stays_unready(&waiter.mesh, "no data for this cluster")
        .await;
}

/// The revocation has been repeated later, and re-encrypted with a key that the waiting node did not have before.
#[tokio::test(start_paused = true)]
async fn a_later_revocation_under_another_key_ends_the_wait() {
    let setup = SnapshotNodes::new();
    let mut summary = setup.summary_of_stopped_node("old").await;
    summary.samples[0].expires -= 3600;
    let ring = |keys: &[[u8; 32]]| KeyRing::new([1; 32], keys.iter().copied()).unwrap();
    let old = setup.builder("old").key_ring(ring(&[[3; 32], [2; 32]]));
    let _old = join(old, &setup.testbed.cluster).await;
    let waiter = setup.waiter(&summary).key_ring(ring(&[[3; 32]]));
    let waiter = join(waiter, &setup.testbed.cluster).await;
    setup.assert_rejects_once_ready(&waiter).await;
}

#[tokio::test(start_paused = true)]
async fn the_wait_ends_when_the_revocations_have_expired() {
    let setup = SnapshotNodes::new();
    let mut summary = setup.summary_of_stopped_node("old").await;
    summary.until = setup.testbed.issuer.clock().now().wall + 2 * OUTAGE_SECONDS;
    summary.samples[0].expires = summary.until;
    let waiter = |name| setup.builder(name).await_revocations(summary.clone(), STATE_FILE);
    let unreachable = faulty_wire(&Cluster::new());
    unreachable.faults().cut();
    let alone = waiter("alone").start().await.unwrap();
    let at_empty_redis = join(waiter("empty"), &setup.testbed.cluster).await;
    let in_outage = waiter("outage").join(unreachable).start().await.unwrap();
    let gossiping = setup.gossiping(&["x", "y", "z"], |node| {
        node.await_revocations(summary.clone(), STATE_FILE)
    });
    let gossiping = gossiping.await;
    let nodes = [&alone, &at_empty_redis, &in_outage, &gossiping[0].mesh];
    setup.assert_stays_unready(&at_empty_redis, STATE_FILE).await;
    assert!(nodes.iter().all(|node| !node.is_ready()));
    for node in nodes {
        until("the node is ready", || node.is_ready()).await;
        assert!(!node.health().current_error().unwrap_or_default().contains(STATE_FILE));
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_ahead_of_redis_does_not_end_the_wait() {
    let setup = SnapshotNodes::new();
    let summary = setup.summary_of_stopped_node("old").await;
    let waiter = setup
        .waiter(&summary)
        .clock(Arc::new(TestClock::at(summary.until + 60)));
    let waiter = join(waiter, &setup.testbed.cluster).await;
    pass(Duration::from_secs(OUTAGE_SECONDS)).await;
    assert!(waiter.health().current_error().unwrap().contains(STATE_FILE));
}

/// No token that was revoked before the node's start is still valid by then.
#[tokio::test(start_paused = true)]
async fn a_node_without_samples_accepts_a_younger_cluster_after_the_token_lifetime() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let waiter = join(builder("waiter", &issuer).existing_cluster(true), &cluster).await;
    clock.advance(Duration::from_secs(5));
    let _newcomer = join(builder("newcomer", &issuer), &cluster).await;
    until("the node has read the logs", || {
        clock.advance(Duration::from_secs(1));
        waiter
            .health()
            .current_error()
            .is_some_and(|cause| cause.contains(LACKS_REVOCATIONS))
    })
    .await;
    clock.advance(Duration::from_secs(25 * 3600));
    advance_until_coherent(&waiter, &clock, Duration::from_millis(100)).await;
}

#[tokio::test(start_paused = true)]
async fn a_revocation_becomes_a_sample_only_after_its_commit() {
    let setup = SnapshotNodes::new();
    let wire = faulty_wire(&setup.testbed.cluster);
    let mesh = setup.builder("a").join(Arc::clone(&wire)).start().await.unwrap();
    let failing = wire.faults().on(Op::Commit).fail();
    setup.sign_out(&mesh).await;
    let (pending, is_final) = mesh.revocation_summary();
    assert!(pending.until > START);
    assert!(pending.samples.is_empty());
    assert!(!is_final);
    failing.lift();
    until("the summary is final", || mesh.revocation_summary().1).await;
    assert_eq!(mesh.revocation_summary().0.samples.len(), 1);
}

/// The writer finds logs, because a newcomer has created them. Its commits then fail for longer than five minutes.
#[tokio::test(start_paused = true)]
async fn a_joiner_waits_for_as_long_as_a_write_back_lasts() {
    let setup = SnapshotNodes::new();
    let issuer = &setup.testbed.issuer;
    let tokens = user_tokens(issuer, 3);
    let old = setup.builder("old").start().await.unwrap();
    for n in 0..tokens.len() {
        old.revoke(Subject::new(issuer.url(), format!("user-{n}")))
            .await
            .unwrap();
    }
    old.shutdown().await;
    let cluster = &setup.testbed.cluster;
    join(setup.builder("newcomer"), cluster).await.shutdown().await;

    let wire = faulty_wire(cluster);
    let failing = wire.faults().on(Op::Commit).fail();
    let _writer = setup.builder("old").join(wire).start().await.unwrap();
    let joiner = join(setup.builder("joiner"), cluster).await;
    pass(Duration::from_secs(300)).await;
    // A failed read does not show that the writer has finished.
    cluster.set_available(false);
    pass(Duration::from_secs(1)).await;
    cluster.set_available(true);
    pass(Duration::from_secs(2)).await;
    setup
        .assert_stays_unready(&joiner, "writing its revocations back")
        .await;

    failing.lift();
    until("the joiner is coherent", || joiner.health().coherent).await;
    assert_all_revoked(&joiner, &tokens).await;
}

/// While a slot is open, a commit reaches only the log, where later entries can push it out.
#[tokio::test(start_paused = true)]
async fn a_joiner_waits_until_an_open_slot_is_closed() {
    let setup = SnapshotNodes::new();
    let cluster = &setup.testbed.cluster;
    let wire = faulty_wire(cluster);
    let writer = setup.builder("writer").join(wire.clone()).start().await.unwrap();
    let log_only = PortError::Partly("hash slot 7 is open".into());
    let open_slot = wire.faults().on(Op::Commit).fail_with(log_only);
    setup.sign_out(&writer).await;
    let joiner = join(setup.builder("joiner"), cluster).await;
    pass(Duration::from_secs(OUTAGE_SECONDS)).await;
    setup.assert_stays_unready(&joiner, "hash slot").await;
    open_slot.lift();
    setup.assert_rejects_once_ready(&joiner).await;
}

#[tokio::test(start_paused = true)]
async fn a_joiner_waits_for_a_shard_that_is_down() {
    let setup = SnapshotNodes::new();
    let cluster = &setup.testbed.cluster;
    setup.sign_out(&join(setup.builder("old"), cluster).await).await;
    let lost = subject(&setup.testbed.issuer, "alice").slot().channel;
    let wire = faulty_wire(cluster);
    let down = PortError::Unavailable("the shard is down".into());
    wire.faults().on(Op::Heads).fail_with(down.clone());
    let loads_lost = move |call: &Call| matches!(call, Call::Load { channel, .. } if *channel == lost);
    wire.faults().when(loads_lost).fail_with(down);
    let joiner = setup.builder("joiner").join(wire.clone()).start().await.unwrap();
    setup.assert_stays_unready(&joiner, "the shard is down").await;
    wire.faults().clear();
    setup.assert_rejects_once_ready(&joiner).await;
}

/// The writer's repair never ends, because it cannot read a table in which it has nothing to write.
#[tokio::test(start_paused = true)]
async fn a_joiner_does_not_wait_for_a_node_that_has_stopped_writing() {
    let setup = SnapshotNodes::new();
    setup.stopped_node("old").await;
    let wire = faulty_wire(&setup.testbed.cluster);
    let unused = subject(&setup.testbed.issuer, "bob").slot().channel;
    let loads_unused = move |call: &Call| matches!(call, Call::Load { channel, .. } if *channel == unused);
    wire.faults().when(loads_unused).fail();
    let _writer = setup.builder("old").join(wire).start().await.unwrap();
    let joiner = join(setup.builder("joiner"), &setup.testbed.cluster).await;
    assert!(!joiner.is_ready());
    pass(Duration::from_secs(OUTAGE_SECONDS)).await;
    setup.assert_rejects_once_ready(&joiner).await;
}
