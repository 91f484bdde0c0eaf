//! Configures and starts the nodes of a [`TestMesh`], a cluster that runs inside a test's process.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::{Cluster, Hub, Limits};
use authmesh_core::proto::gossip::GossipConfig;
use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::{AuthMesh, Builder, KeyRing};

use super::sign_out::FailingSteps;
use super::{TestMesh, TestNode, as_dyn_clock};
use crate::clock::TestClock;
use crate::faults::Faulty;
use crate::issuer::TestIssuer;

/// The key ring that the nodes of a test share. Its keys are not secret, so use it only in tests.
#[must_use]
pub fn key_ring() -> KeyRing {
    match KeyRing::new([1; 32], [[2; 32]]) {
        Ok(ring) => ring,
        Err(error) => panic!("the test key ring is invalid: {error}"),
    }
}

/// Short intervals for the log reader, so that tests finish quickly. The lease keeps its default of 3 s.
#[must_use]
pub fn fast_log_reader() -> LogReaderConfig {
    LogReaderConfig {
        watermark_period: Duration::from_millis(50),
        repair_period: Duration::from_millis(5),
        retry_period: Duration::from_millis(20),
        mint_period: Duration::from_millis(200),
        audit_period: Duration::from_millis(20),
        ..LogReaderConfig::default()
    }
}

/// Settings of a [`TestMesh`].
#[must_use = "call `start` to run the nodes"]
#[derive(Debug)]
pub struct MeshBuilder {
    nodes: usize,
    redis: bool,
    gossip: bool,
    issuer: Option<TestIssuer>,
    clock: Option<Arc<TestClock>>,
    customize: Option<Customizer>,
}

/// What a running mesh keeps of its builder, so that it can restart nodes.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) issuer: TestIssuer,
    pub(super) clock: Arc<TestClock>,
    pub(super) failing_steps: Arc<FailingSteps>,
    nodes: usize,
    pub(super) redis: bool,
    customize: Option<Customizer>,
}

struct Customizer(Arc<dyn Fn(usize, Builder) -> Builder + Send + Sync>);

impl fmt::Debug for Customizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Custom(..)")
    }
}

impl MeshBuilder {
    pub(super) fn new() -> Self {
        Self {
            nodes: 3,
            redis: true,
            gossip: true,
            issuer: None,
            clock: None,
            customize: None,
        }
    }

    /// The number of nodes. Default: 3.
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Whether the nodes share an in-memory replacement for Redis. Default: yes. With neither Redis nor gossip, nodes
    /// are isolated.
    pub fn redis(mut self, redis: bool) -> Self {
        self.redis = redis;
        self
    }

    /// Whether the nodes use gossip. Default: yes.
    pub fn gossip(mut self, gossip: bool) -> Self {
        self.gossip = gossip;
        self
    }

    /// The issuer whose tokens all nodes accept. It keeps its own clock. Default: a [`TestIssuer`] with the mesh's
    /// clock.
    pub fn issuer(mut self, issuer: TestIssuer) -> Self {
        self.issuer = Some(issuer);
        self
    }

    /// The clock of all nodes. Default: one that starts at the machine's time.
    pub fn clock(mut self, clock: Arc<TestClock>) -> Self {
        self.clock = Some(clock);
        self
    }

    /// Changes the builder of each node before every start, for instance to set a policy, a second issuer or the
    /// default intervals. The closure gets the index of the node and its builder.
    pub fn customize(mut self, customize: impl Fn(usize, Builder) -> Builder + Send + Sync + 'static) -> Self {
        self.customize = Some(Customizer(Arc::new(customize)));
        self
    }

    /// Starts the nodes, and waits until all of them are coherent and know each other.
    ///
    /// # Panics
    /// If a node does not start, or after [`DEADLINE`](crate::DEADLINE).
    pub async fn start(self) -> TestMesh {
        let clock = self.clock.unwrap_or_default();
        let issuer = self.issuer.unwrap_or_else(|| TestIssuer::at(as_dyn_clock(&clock)));
        // The in-memory replacements for Redis and for the gossip network.
        let cluster = Cluster::with(Limits::default(), as_dyn_clock(&clock));
        let hub = Hub::new();
        let settings = Settings {
            issuer,
            clock,
            failing_steps: Arc::default(),
            nodes: self.nodes,
            redis: self.redis,
            customize: self.customize,
        };
        let mut nodes = Vec::new();
        for index in 0..self.nodes {
            let gossip = self.gossip.then(|| Faulty::new(Arc::new(hub.node())));
            let mut node = TestNode::new(Faulty::new(Arc::new(cluster.clone())), gossip);
            let sdk_handle = settings.start_node(index, &node).await;
            node.set_running(sdk_handle);
            nodes.push(node);
        }
        let mesh = TestMesh {
            settings,
            cluster,
            hub,
            nodes,
        };
        mesh.wait_until_coherent().await;
        mesh
    }
}

impl Settings {
    pub(super) async fn start_node(&self, index: usize, node: &TestNode) -> AuthMesh {
        let mesh = self.node_builder(index, node).start().await;
        let mesh = mesh.unwrap_or_else(|error| panic!("node {index} does not start: {error}"));
        mesh.sign_outs()
            .add_records(self.issuer.url(), Arc::clone(&self.failing_steps) as _);
        mesh
    }

    fn node_builder(&self, index: usize, node: &TestNode) -> Builder {
        let mut builder = AuthMesh::builder()
            .name(format!("node-{index}"))
            .key_ring(key_ring())
            .clock(as_dyn_clock(&self.clock))
            .sign_out(self.issuer.url(), Arc::clone(&self.failing_steps) as _)
            .log_reader(fast_log_reader());
        builder = self.issuer.add_to(builder);
        if self.redis {
            builder = builder.join(Arc::clone(node.redis()));
        }
        if let Some(gossip) = node.gossip() {
            builder = builder.gossip(Arc::clone(gossip) as _).gossip_config(GossipConfig {
                // The number of nodes to wait for at the start. With Redis, nodes read the list of members there.
                expect: if self.redis { 1 } else { self.nodes },
                ..GossipConfig::default()
            });
        }
        match &self.customize {
            Some(Customizer(customize)) => customize(index, builder),
            None => builder,
        }
    }
}
