//! One node of a test cluster, with its connections to Redis and gossip, into which tests can inject faults.

use std::sync::Arc;

use authmesh_core::AuthMesh;
use authmesh_core::memory::{Cluster, HubGossip};
use parking_lot::Mutex;

use crate::faults::{Fault, Faults, Faulty};

/// A node of a [`TestMesh`](super::TestMesh).
#[derive(Debug)]
pub struct TestNode {
    /// `None` before its first start.
    mesh: Option<AuthMesh>,
    is_running: bool,
    redis: Arc<Faulty<Cluster>>,
    gossip: Option<Arc<Faulty<HubGossip>>>,
    /// The faults that cut the node off from Redis, until `heal`.
    redis_cuts: Mutex<Vec<Fault>>,
    /// The faults that cut the node off after a crash, until it restarts.
    crash_faults: Vec<Fault>,
}

impl TestNode {
    pub(super) fn new(redis: Arc<Faulty<Cluster>>, gossip: Option<Arc<Faulty<HubGossip>>>) -> Self {
        Self {
            mesh: None,
            is_running: false,
            redis,
            gossip,
            redis_cuts: Mutex::default(),
            crash_faults: Vec::new(),
        }
    }

    /// The node's SDK handle.
    #[must_use]
    pub fn mesh(&self) -> &AuthMesh {
        match &self.mesh {
            Some(mesh) => mesh,
            None => unreachable!("the mesh contains only nodes that have started"),
        }
    }

    /// Whether the node was neither stopped nor crashed.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.is_running
    }

    /// Its connection to the in-memory replacement for Redis.
    #[must_use]
    pub fn redis(&self) -> &Arc<Faulty<Cluster>> {
        &self.redis
    }

    /// Injects faults into its calls to Redis.
    #[must_use]
    pub fn redis_faults(&self) -> &Faults {
        self.redis.faults()
    }

    /// Its connection to the in-memory gossip network; `None` if the mesh was built without gossip.
    #[must_use]
    pub fn gossip(&self) -> Option<&Arc<Faulty<HubGossip>>> {
        self.gossip.as_ref()
    }

    /// Injects faults into its gossip.
    ///
    /// # Panics
    /// If the mesh has no gossip.
    #[must_use]
    pub fn gossip_faults(&self) -> &Faults {
        match &self.gossip {
            Some(gossip) => gossip.faults(),
            None => panic!("this mesh was built without gossip"),
        }
    }

    pub(super) fn set_running(&mut self, mesh: AuthMesh) {
        for fault in self.crash_faults.drain(..) {
            fault.lift();
        }
        self.mesh = Some(mesh);
        self.is_running = true;
    }

    pub(super) async fn stop(&mut self) {
        if std::mem::take(&mut self.is_running) {
            self.mesh().shutdown().await;
        }
    }

    pub(super) async fn crash(&mut self) {
        self.crash_faults.push(self.redis.faults().cut());
        if let Some(gossip) = &self.gossip {
            self.crash_faults.push(gossip.faults().cut());
        }
        self.stop().await;
    }

    pub(super) fn cut_from_redis(&self) {
        self.redis_cuts.lock().push(self.redis.faults().cut());
    }

    pub(super) fn heal(&self) {
        for cut in self.redis_cuts.lock().drain(..) {
            cut.lift();
        }
    }
}
