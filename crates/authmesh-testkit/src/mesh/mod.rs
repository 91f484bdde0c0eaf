//! Nodes in one process, with in-memory replacements for Redis ([`Cluster`]) and the gossip network ([`Hub`]).

mod builder;
mod node;
mod sign_out;

use std::ops::Index;
use std::sync::Arc;

use authmesh_core::memory::{Cluster, Hub};
use authmesh_core::ports::Gossip as _;
use authmesh_core::{AuthMesh, Verdict, VerifyError};

use crate::clock::TestClock;
use crate::issuer::TestIssuer;
use crate::wait::eventually;

pub use builder::{MeshBuilder, fast_log_reader, key_ring};
pub use node::TestNode;
pub use sign_out::SignOutStep;

use builder::Settings;

/// Several nodes in this process, with an in-memory replacement for Redis and an issuer whose tokens they accept.
/// Every node is a complete [`AuthMesh`] with its own cache, and their messages are encrypted as in production.
///
/// `mesh[0]` is the first node.
///
/// ```
/// # use authmesh_core as authmesh;
/// use authmesh::Subject;
/// use authmesh_testkit::TestMesh;
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mesh = TestMesh::of(3).await;
/// let token = mesh.issuer().token("alice");
///
/// // Nodes accept it, and continue to do so while the issuer is down.
/// mesh.verify(0, &token).await?;
/// mesh.verify(2, &token).await?;
/// mesh.issuer().fail();
/// assert_eq!(mesh.verify(2, &token).await?.subject(), Some("alice"));
///
/// // Revoked on node 0, rejected on node 2.
/// mesh[0].revoke(Subject::new(mesh.issuer().url(), "alice")).why("a test").await?;
/// mesh.wait_until_revoked(2, &token).await;
/// # mesh.shutdown().await; Ok(()) }
/// ```
#[derive(Debug)]
pub struct TestMesh {
    settings: Settings,
    cluster: Cluster,
    hub: Hub,
    nodes: Vec<TestNode>,
}

impl Index<usize> for TestMesh {
    type Output = AuthMesh;

    /// # Panics
    /// If the node does not exist.
    fn index(&self, node: usize) -> &AuthMesh {
        self.nodes[node].mesh()
    }
}

impl TestMesh {
    /// Starts this many nodes with the default settings, and waits until they are coherent.
    ///
    /// # Panics
    /// If a node does not start.
    pub async fn of(nodes: usize) -> Self {
        Self::builder().nodes(nodes).start().await
    }

    /// Configures a mesh.
    pub fn builder() -> MeshBuilder {
        MeshBuilder::new()
    }

    /// The issuer whose tokens all nodes accept.
    #[must_use]
    pub fn issuer(&self) -> &TestIssuer {
        &self.settings.issuer
    }

    /// The clock of the nodes, the in-memory Redis and the default issuer.
    #[must_use]
    pub fn clock(&self) -> &TestClock {
        &self.settings.clock
    }

    /// The in-memory replacement for Redis, in which a test can cause an outage or a loss of data. Not used if the mesh
    /// was built without Redis.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// A node with its connections to Redis and gossip, for injecting faults.
    ///
    /// # Panics
    /// If the node does not exist.
    #[must_use]
    pub fn node(&self, node: usize) -> &TestNode {
        &self.nodes[node]
    }

    /// All nodes, in order.
    pub fn nodes(&self) -> impl Iterator<Item = &TestNode> {
        self.nodes.iter()
    }

    /// Verifies a token on a node, with the node's policy.
    ///
    /// # Errors
    /// The node's rejection.
    ///
    /// # Panics
    /// If the node does not exist.
    pub async fn verify(&self, node: usize, token: &str) -> Result<Arc<Verdict>, VerifyError> {
        self[node].verifier().verify(token).await
    }

    /// Waits until a node rejects a token as revoked.
    ///
    /// # Panics
    /// After [`DEADLINE`](crate::DEADLINE).
    pub async fn wait_until_revoked(&self, node: usize, token: &str) {
        eventually("a node refuses the token as revoked", || async {
            matches!(self.verify(node, token).await, Err(VerifyError::Revoked(_)))
        })
        .await;
    }

    /// Waits until a node accepts a token.
    ///
    /// # Panics
    /// After [`DEADLINE`](crate::DEADLINE).
    pub async fn wait_until_accepted(&self, node: usize, token: &str) {
        eventually("a node accepts the token", || async {
            self.verify(node, token).await.is_ok()
        })
        .await;
    }

    /// Waits until all running nodes are coherent and, with gossip, know each other.
    ///
    /// # Panics
    /// After [`DEADLINE`](crate::DEADLINE), for instance if a partition was not healed.
    pub async fn wait_until_coherent(&self) {
        let running_nodes: Vec<_> = self.nodes.iter().filter(|node| node.is_running()).collect();
        eventually("all nodes are coherent and know each other", || async {
            running_nodes.iter().all(|node| {
                let health = node.mesh().health();
                let knows_all = health.gossip.is_none_or(|gossip| {
                    // While Redis works, only clusters of two to five nodes also renew their leases by gossip.
                    // `members` counts the other nodes.
                    let needs_gossip_lease = (1..5).contains(&gossip.members);
                    gossip.members + 1 == running_nodes.len() && (gossip.coherent_by_gossip || !needs_gossip_lease)
                });
                health.coherent && knows_all
            })
        })
        .await;
    }

    /// Cuts the network between two groups of nodes, until [`TestMesh::heal`]. The first group also loses Redis.
    ///
    /// # Panics
    /// If the node does not exist.
    pub fn partition(&self, without_redis: &[usize], with_redis: &[usize]) {
        for a in without_redis {
            for b in with_redis {
                self.cut_gossip(*a, *b, true);
            }
            self.nodes[*a].cut_from_redis();
        }
    }

    /// Cuts nodes off from Redis, but not from each other, until [`TestMesh::heal`].
    ///
    /// # Panics
    /// If the node does not exist.
    pub fn cut_from_redis(&self, nodes: &[usize]) {
        for node in nodes {
            self.nodes[*node].cut_from_redis();
        }
    }

    /// Makes a step of [`AuthMesh::sign_out_user`] and [`AuthMesh::sign_out_session`] fail, until [`TestMesh::heal`].
    ///
    /// # Panics
    /// For [`SignOutStep::Commit`], if a node can commit on its own. Use several nodes, or Redis without gossip.
    pub fn fail_sign_outs(&self, step: SignOutStep) {
        self.settings.failing_steps.0.lock().push(step);
        if step == SignOutStep::Commit {
            let has_gossip = self.nodes.iter().any(|node| node.gossip().is_some());
            let needs_others = if has_gossip {
                self.nodes.len() > 1
            } else {
                self.settings.redis
            };
            assert!(
                needs_others,
                "this node commits on its own: use several nodes, or Redis without gossip"
            );
            for node in 0..self.nodes.len() {
                self.partition(&[node], &Vec::from_iter(0..node));
            }
        }
    }

    /// Ends all partitions, cuts and failures of sign-outs, but no other faults. The nodes need a moment to find each
    /// other again: call [`TestMesh::wait_until_coherent`].
    pub fn heal(&self) {
        self.settings.failing_steps.0.lock().clear();
        for a in 0..self.nodes.len() {
            for b in 0..a {
                self.cut_gossip(a, b, false);
            }
            self.nodes[a].heal();
        }
    }

    fn cut_gossip(&self, a: usize, b: usize, is_cut: bool) {
        let address = |node: usize| self.nodes[node].gossip().and_then(|gossip| gossip.address());
        if let (Some(a), Some(b)) = (address(a), address(b)) {
            self.hub.cut(a, b, is_cut);
        }
    }

    /// Stops a node gracefully, as a deployment does. The stopped node can still be called, and keeps its cache.
    ///
    /// # Panics
    /// If the node does not exist.
    pub async fn stop(&mut self, node: usize) {
        self.nodes[node].stop().await;
    }

    /// Stops a node as a crash does, without notice to the others.
    ///
    /// # Panics
    /// If the node does not exist.
    pub async fn crash(&mut self, node: usize) {
        self.nodes[node].crash().await;
    }

    /// Restarts a node with an empty cache and the same name. Stops it first if it is running. The node may be blind at
    /// first: call [`TestMesh::wait_until_coherent`].
    ///
    /// # Panics
    /// If the node does not exist or does not start.
    pub async fn restart(&mut self, node: usize) {
        self.nodes[node].stop().await;
        let mesh = self.settings.start_node(node, &self.nodes[node]).await;
        self.nodes[node].set_running(mesh);
    }

    /// Stops all nodes.
    pub async fn shutdown(mut self) {
        for node in &mut self.nodes {
            node.stop().await;
        }
    }
}

fn as_dyn_clock(clock: &Arc<TestClock>) -> Arc<dyn authmesh_core::ports::Clock> {
    Arc::clone(clock) as _
}
