//! Nodes that share a Redis Cluster, during a takeover and a slot migration.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use authmesh_core::ports::Log as _;
use authmesh_core::{AuthMesh, Subject};
use authmesh_proto::crypto::Namer;
use authmesh_proto::ident::{ChannelId, Nonce, Position, StreamId};
use authmesh_proto::lifetimes;
use authmesh_proto::log::{LogEntry, Payload};
use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_test_support::redis_cluster::RedisCluster;
use authmesh_testkit::{ISSUER, TestIssuer, key_ring};

use super::{ClusterLoan, config, shared};
use crate::fixture::{SLOT, eventually};
use crate::nodes::{accepts, node, refuses};

/// Longer than the lease, which ends if a channel cannot be confirmed for so long.
const STABLE_PERIOD: Duration = Duration::from_secs(4);
/// The time between revocations. The nodes take turns.
const REVOCATION_INTERVAL: Duration = Duration::from_millis(25);

/// The hash tags of some channels, spread over all primaries.
const TAGS: [&str; 16] = [
    "14", "6h", "29", "5e", "7f", "7w", "4k", "6", "7a", "7p", "4l", "1", "13", "6o", "5s", "5b",
];

const LOG_START: Position = Position {
    id: StreamId { millis: 0, sequence: 0 },
    nonce: Nonce([0; 16]),
};

struct Fixture {
    cluster: ClusterLoan,
    config: RedisConfig,
    issuer: TestIssuer,
    nodes: Vec<AuthMesh>,
    /// The revoked tokens.
    revoked: Mutex<Vec<String>>,
}

impl Fixture {
    async fn new() -> Self {
        let cluster = shared().await;
        let config = config(&cluster);
        let issuer = TestIssuer::new();
        let mut nodes = Vec::new();
        for name in ["a", "b", "c"] {
            nodes.push(node(name, RedisAdapter::lazy(config.clone()).unwrap(), &issuer).await);
        }
        let fixture = Self {
            cluster,
            config,
            issuer,
            nodes,
            revoked: Mutex::default(),
        };
        let token = fixture.issuer.token("unaffected");
        for mesh in &fixture.nodes {
            eventually("the node is coherent", async || accepts(mesh, &token).await).await;
        }
        fixture
    }

    /// A new node, which knows only what Redis contains.
    async fn start_new_node(&self, name: &str) -> AuthMesh {
        node(name, RedisAdapter::lazy(self.config.clone()).unwrap(), &self.issuer).await
    }

    /// Counts log-only entries in all logs.
    async fn log_only_entries(&self) -> usize {
        let adapter = RedisAdapter::lazy(self.config.clone()).unwrap();
        let mut log_only = 0;
        for channel in ChannelId::all() {
            let slice = adapter.read(channel, LOG_START, 4096).await.unwrap();
            let is_log_only =
                |entry: &&LogEntry| matches!(&entry.payload, Payload::Bare(statement) if !statement.is_empty());
            log_only += slice.entries.iter().filter(is_log_only).count();
        }
        log_only
    }

    fn revoked(&self) -> Vec<String> {
        self.revoked.lock().unwrap().clone()
    }

    /// Revokes on all nodes in turn during the fault and for a second after it, and then waits for the recovery.
    async fn under_load(&self, fault: impl Future<Output = ()>) {
        let stop = AtomicBool::new(false);
        let act = async {
            eventually("the load has begun", async || self.revoked().len() >= 12).await;
            fault.await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            stop.store(true, Ordering::Release);
        };
        tokio::join!(self.revoke_until(&stop), self.observe_until(&stop), act);
        self.wait_for_recovery().await;
    }

    async fn revoke_until(&self, stop: &AtomicBool) {
        let mut waiting = tokio::task::JoinSet::new();
        let mut n = 0_usize;
        while !stop.load(Ordering::Acquire) {
            let subject = format!("subject-{n}");
            let token = self.issuer.token(&subject);
            // Puts the token into the memory of every node.
            for mesh in &self.nodes {
                accepts(mesh, &token).await;
            }
            let mesh = self.nodes[n % self.nodes.len()].clone();
            self.revoked.lock().unwrap().push(token.clone());
            waiting.spawn(async move {
                let receipt = mesh.revoke(Subject::new(ISSUER, &subject)).await;
                assert!(refuses(&mesh, &token).await, "the revoking node refuses at once");
                receipt
            });
            n += 1;
            tokio::time::sleep(REVOCATION_INTERVAL).await;
        }
        for receipt in waiting.join_all().await {
            receipt.expect("no revocation fails");
        }
    }

    async fn observe_until(&self, stop: &AtomicBool) {
        let mut refused = vec![Vec::new(); self.nodes.len()];
        while !stop.load(Ordering::Acquire) {
            self.observe(&mut refused).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Presents all revoked tokens to all nodes.
    async fn observe(&self, refused: &mut [Vec<bool>]) {
        let revoked = self.revoked();
        for (mesh, refused) in self.nodes.iter().zip(refused) {
            refused.resize(revoked.len(), false);
            for (token, refused) in revoked.iter().zip(refused) {
                // On a sensitive route, so that a blind node accepts nothing.
                if accepts(mesh, token).await {
                    assert!(!*refused, "a token that was refused is served again");
                } else {
                    *refused = refuses(mesh, token).await;
                }
            }
        }
    }

    /// Waits until all nodes are coherent for a while and refuse all revoked tokens, and checks that a new node refuses
    /// them too.
    async fn wait_for_recovery(&self) {
        let began = Instant::now();
        let mut refused = vec![Vec::new(); self.nodes.len()];
        let mut since = None;
        while since.is_none_or(|since: Instant| since.elapsed() < STABLE_PERIOD) {
            self.observe(&mut refused).await;
            let healthy = self.nodes.iter().all(|mesh| mesh.health().coherent);
            let all_refused = refused.iter().flatten().all(|refused| *refused);
            if !(healthy && all_refused) {
                since = None;
            } else if since.is_none() {
                since = Some(Instant::now());
            }
            assert!(
                began.elapsed() < Duration::from_secs(40),
                "not all nodes are coherent again: {:?}",
                self.nodes.iter().map(AuthMesh::health).collect::<Vec<_>>()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        // All revocations reach the table, also those that were committed as log-only entries.
        let adapter = RedisAdapter::lazy(self.config.clone()).unwrap();
        // Nodes also store how long revocations live.
        let guarantees = lifetimes::scope(&Namer::new(&key_ring(), "authmesh"));
        eventually("the tables contain all revocations", async || {
            let mut stored = 0;
            for channel in ChannelId::all() {
                let elements = adapter
                    .load(channel, None)
                    .await
                    .map_or(Vec::new(), |table| table.marks);
                let revocations = elements
                    .iter()
                    .filter(|revocation| !revocation.field.starts_with(guarantees.as_bytes()));
                stored += revocations.count();
            }
            stored == self.revoked().len()
        })
        .await;
        let late = self.start_new_node("late").await;
        for token in self.revoked() {
            eventually("the new node refuses", async || refuses(&late, &token).await).await;
        }
    }
}

/// Begins to migrate the slots of [`TAGS`]. Returns each slot with its old and its new primary.
async fn begin_moves(cluster: &RedisCluster) -> Vec<(u16, usize, usize)> {
    let mut moves = Vec::new();
    for tag in TAGS {
        let slot = cluster.slot_of(tag).await;
        let from = cluster.primary_of(slot).await;
        let to = cluster.primaries().await.into_iter().find(|n| *n != from).unwrap();
        cluster.begin_move(slot, from, to).await;
        moves.push((slot, from, to));
    }
    moves
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn revocations_during_a_takeover_are_refused_everywhere() {
    let fixture = Fixture::new().await;
    let cluster = &fixture.cluster;
    let replica = cluster.replica_of(cluster.primary_of(SLOT).await).await;
    fixture.under_load(cluster.failover(replica, true)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn a_new_node_waits_while_a_revocation_is_only_in_the_log() {
    let fixture = Fixture::new().await;
    let moves = begin_moves(&fixture.cluster).await;
    let mut revoked = Vec::new();
    eventually("a revocation falls into a moving slot", async || {
        let subject = format!("subject-{}", revoked.len());
        revoked.push(fixture.issuer.token(&subject));
        fixture.nodes[0].revoke(Subject::new(ISSUER, &subject)).await.unwrap();
        fixture.log_only_entries().await > 0
    })
    .await;
    let late = fixture.start_new_node("late").await;
    eventually("the new node says why it waits", async || {
        late.health()
            .current_error()
            .is_some_and(|cause| cause.contains("hash slot"))
    })
    .await;
    assert!(!late.is_ready());
    eventually("the revoking node names the slot", async || {
        let problems = format!("{:?}", fixture.nodes[0].health().problems);
        moves
            .iter()
            .any(|(slot, ..)| problems.contains(&format!("hash slot {slot} ")))
    })
    .await;
    for (slot, from, to) in moves {
        fixture.cluster.move_keys(slot, from, to, None).await;
        fixture.cluster.end_move(slot, from, to).await;
    }
}
