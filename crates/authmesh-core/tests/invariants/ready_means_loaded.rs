//! The start-up rule: a node serves without the cluster's revocations only during an outage, and only if nothing
//! suggests that revocations exist.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use authmesh::memory::Cluster;
use authmesh::ports::PortError;
use authmesh::{AuthMesh, Builder, FollowerConfig, KeyRing, Subject, VerifyError};
use tempfile::TempDir;

use crate::support::{Place, Site, builder, is_revoked, join, pass, until, wired};

/// Longer than the silence after which a node assumes an outage.
const OUTAGE_SECONDS: u64 = 25;

/// Nodes that keep their snapshots in one folder, and a token of the user whom the tests sign out.
struct World {
    place: Place,
    folder: TempDir,
    token: String,
}

impl World {
    fn new() -> Self {
        let place = Place::new();
        Self {
            token: place.issuer.token("alice"),
            folder: tempfile::tempdir().unwrap(),
            place,
        }
    }

    fn snapshot(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A node with a snapshot and the default periods, because seconds pass here.
    fn builder(&self, name: &str) -> Builder {
        let node = builder(name, &self.place.issuer).follower(FollowerConfig::default());
        node.snapshot(self.snapshot(name))
    }

    /// Starts nodes that use gossip without Redis, and expect three members.
    async fn gossiping(&self, names: &[&str], change: impl Fn(Builder) -> Builder) -> Vec<Site> {
        let mut sites = Vec::new();
        for name in names {
            let gossip = Arc::new(self.place.hub.node());
            let site = self.place.gossiping(name, 3, gossip, |_| change(self.builder(name)));
            sites.push(site.await);
        }
        sites
    }

    async fn sign_out(&self, mesh: &AuthMesh) {
        let subject = Subject::new(self.place.issuer.url(), "alice");
        mesh.revoke(subject).await.unwrap();
    }

    /// Leaves the revocation in the snapshots of `a`, `b` and `c`.
    async fn stopped_cluster(&self) {
        let sites = self.gossiping(&["a", "b", "c"], |node| node).await;
        Place::settled(&sites).await;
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

    async fn assert_stays_unready(&self, mesh: &AuthMesh, cause: &str) {
        let valid = self.place.issuer.token("bob");
        for _ in 0..OUTAGE_SECONDS {
            let answer = mesh.verifier().verify(&valid).await;
            assert!(matches!(answer, Err(VerifyError::Blind { .. })), "{answer:?}");
            assert!(!mesh.is_ready() && !mesh.health().coherent);
            pass(Duration::from_secs(1)).await;
        }
        let trouble = mesh.health().trouble.unwrap_or_default();
        assert!(trouble.contains(cause), "{trouble}");
    }

    async fn assert_rejects_once_ready(&self, mesh: &AuthMesh) {
        until("the node is coherent", || mesh.health().coherent).await;
        assert!(mesh.is_ready() && is_revoked(mesh, &self.token).await);
        assert_eq!(mesh.health().trouble, None);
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
    let world = World::new();
    world.stopped_cluster().await;
    let restarted = world.gossiping(&["a", "b", "c"], |node| node).await;
    Place::settled(&restarted).await;
    let joiner = world.gossiping(&["d"], |node| node).await;
    world.assert_rejects_once_ready(&joiner[0].mesh).await;
}

#[tokio::test(start_paused = true)]
async fn members_get_the_revocations_that_a_joiner_read_from_disk() {
    let world = World::new();
    world.stopped_node("d").await;
    let mut sites = world.gossiping(&["a", "b", "c"], |node| node).await;
    Place::settled(&sites).await;
    sites.extend(world.gossiping(&["d"], |node| node).await);
    Place::settled(&sites).await;
    for site in &sites {
        world.assert_rejects_once_ready(&site.mesh).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_of_an_existing_cluster_waits_out_an_outage() {
    let world = World::new();
    let old = join(world.builder("old"), &world.place.cluster).await;
    world.sign_out(&old).await;
    old.shutdown().await;
    // A snapshot lacks whatever was revoked after it was written.
    for name in ["new", "old"] {
        let wire = wired(&world.place.cluster);
        wire.faults().cut();
        let node = world.builder(name).existing_cluster(true).join(Arc::clone(&wire));
        let mesh = node.start().await.unwrap();
        world.assert_stays_unready(&mesh, "cluster.existing = false").await;
        wire.faults().clear();
        world.assert_rejects_once_ready(&mesh).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_existing_cluster_without_redis_is_not_founded_again() {
    let world = World::new();
    let existing = |node: Builder| node.existing_cluster(true);
    let single = existing(world.builder("single")).start().await.unwrap();
    world.assert_stays_unready(&single, "cluster.existing = false").await;
    let sites = world.gossiping(&["x", "y", "z"], existing).await;
    world.assert_stays_unready(&sites[0].mesh, "cluster.existing").await;

    // One node with a snapshot supplies all others.
    world.stopped_node("a").await;
    let restored = world.gossiping(&["a"], existing).await;
    for site in sites.iter().chain(&restored) {
        world.assert_rejects_once_ready(&site.mesh).await;
    }
    world.stopped_node("b").await;
    let single = existing(world.builder("b")).start().await.unwrap();
    world.assert_rejects_once_ready(&single).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_redis_rejected_does_not_serve_in_a_later_outage() {
    let world = World::new();
    let wire = wired(&world.place.cluster);
    wire.faults().all().fail_with(PortError::Refused("WRONGPASS".into()));
    let mesh = world.builder("a").join(Arc::clone(&wire)).start().await.unwrap();
    world.assert_stays_unready(&mesh, "WRONGPASS").await;
    wire.faults().clear();
    wire.faults().cut();
    world.assert_stays_unready(&mesh, "").await;
}

#[tokio::test(start_paused = true)]
async fn a_single_node_that_cannot_read_its_snapshot_stays_unready() {
    let world = World::new();
    world.stopped_node("a").await;
    let path = world.snapshot("a");
    let bytes = std::fs::read(&path).unwrap();
    let renamed: fn(Builder) -> Builder = |node| node.cluster("renamed");
    for (change, cause) in [(renamed, "cluster.name"), (with_another_ring, "key ring")] {
        let mesh = change(world.builder("a")).start().await.unwrap();
        world.assert_stays_unready(&mesh, cause).await;
        world.sign_out(&mesh).await;
        assert!(mesh.forgets_at_restart());
        mesh.shutdown().await;
        assert_eq!(std::fs::read(&path).unwrap(), bytes, "the next start needs the file");
    }
    let mesh = world.builder("a").start().await.unwrap();
    world.assert_rejects_once_ready(&mesh).await;
    mesh.shutdown().await;

    truncate(&path);
    let mesh = world.builder("a").start().await.unwrap();
    world.assert_stays_unready(&mesh, path.to_str().unwrap()).await;
    mesh.shutdown().await;
    std::fs::remove_file(&path).unwrap();
    assert!(world.builder("a").start().await.unwrap().is_ready());
}

#[tokio::test(start_paused = true)]
async fn only_a_redis_with_the_cluster_replaces_an_unreadable_snapshot() {
    let world = World::new();
    world.stopped_node("a").await;
    truncate(&world.snapshot("a"));
    let cluster = Cluster::new();
    let wire = wired(&cluster);
    wire.faults().cut();
    let mesh = world.builder("a").join(Arc::clone(&wire)).start().await.unwrap();
    world.assert_stays_unready(&mesh, "snapshot").await;
    wire.faults().clear();
    world.assert_stays_unready(&mesh, "no data for this cluster").await;

    world.stopped_node("b").await;
    let _other = join(world.builder("b"), &cluster).await;
    world.assert_rejects_once_ready(&mesh).await;
}

/// A deployment tool has replaced the key ring, and an autoscaler adds a node with an empty disk.
#[tokio::test(start_paused = true)]
async fn no_cluster_is_founded_beside_unreadable_snapshots() {
    let world = World::new();
    world.stopped_cluster().await;
    let sites = world.gossiping(&["a", "b", "c", "d"], with_another_ring).await;
    world.assert_stays_unready(&sites[0].mesh, "key ring").await;
    world.assert_stays_unready(&sites[3].mesh, "").await;
}

#[tokio::test(start_paused = true)]
async fn members_replace_an_unreadable_snapshot() {
    let world = World::new();
    world.stopped_cluster().await;
    truncate(&world.snapshot("a"));
    for site in &world.gossiping(&["a", "b", "c"], |node| node).await {
        world.assert_rejects_once_ready(&site.mesh).await;
    }
}
