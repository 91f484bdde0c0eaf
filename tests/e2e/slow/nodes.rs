//! Several nodes, and a constant load that records the responses.

use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_test_support::authmesh::NodeSite;
use authmesh_test_support::client::{Answer, http, try_send};
use authmesh_test_support::cluster::{Cluster, NoRedis};
use authmesh_test_support::fleet::{Fleet, lock_test_cluster};
use authmesh_test_support::idp::Idp;
use serde_json::Value;
use tokio::task::JoinSet;

/// Timeout, long enough for busy machines.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// Nodes with a real identity provider.
pub(crate) struct Nodes {
    pub(crate) fleet: Fleet,
    pub(crate) cluster: Cluster<Idp, NoRedis>,
    _cluster_lock: File,
}

impl Nodes {
    /// Starts nodes and waits until they are coherent. `transport` returns the configuration that connects a node to
    /// the others.
    pub(crate) async fn start(size: usize, transport: impl Fn(usize) -> String) -> Self {
        let cluster_lock = lock_test_cluster().await;
        let cluster = Cluster::new(Idp::start().await, NoRedis);
        let config = |site: &NodeSite| {
            let node = cluster.node(&format!("n{}", site.index)).log_level("info");
            let node = node.sections("\n[[routes]]\npath = \"/refund\"\nsensitive = true\n");
            node.sections(&transport(site.index)).config(site)
        };
        let mut fleet = Fleet::start(size, config).await;
        fleet.ready(DEADLINE).await;
        let setup = Self {
            fleet,
            cluster,
            _cluster_lock: cluster_lock,
        };
        setup.coherent().await;
        setup
    }

    /// Waits until all nodes are coherent, and with gossip have accepted each other.
    pub(crate) async fn coherent(&self) {
        let others = self.fleet.count() - 1;
        let condition = |_, answer: &Answer| {
            let health = answer.json();
            let gossip = &health["gossip"];
            health["coherent"] == true
                && (gossip.is_null() || gossip["coherent_by_gossip"] == true && gossip["members"] == others)
        };
        let what = "all nodes are coherent and know each other";
        self.fleet.until_all(what, "/v1/health", DEADLINE, condition).await;
    }

    /// Returns the statistics of a node.
    pub(crate) async fn stats(&self, node: usize) -> Value {
        let answer = self.fleet.node(node).try_admin("/v1/stats", DEADLINE).await.unwrap();
        answer.expect(200, "statistics").json()
    }

    /// Starts this number of clients for each node, which use the tokens of a pool and pause after each response.
    pub(crate) fn load(&self, clients: usize, pause: Duration, path: &'static str, first: String) -> Load {
        let shared = Arc::new(LoadState {
            pool: Mutex::new(vec![first]),
            stop: AtomicBool::new(false),
            responses: Mutex::new(vec![0; self.fleet.count()]),
            failures: Mutex::default(),
        });
        let mut running = JoinSet::new();
        for node in 0..self.fleet.count() {
            let url = format!("http://{}/verify", self.fleet.node(node).address());
            for _ in 0..clients {
                running.spawn(call(Arc::clone(&shared), node, url.clone(), path, pause));
            }
        }
        Load {
            shared,
            clients: running,
        }
    }
}

/// Running clients.
pub(crate) struct Load {
    shared: Arc<LoadState>,
    clients: JoinSet<()>,
}

struct LoadState {
    pool: Mutex<Vec<String>>,
    stop: AtomicBool,
    /// Number of responses with status 200 by node.
    responses: Mutex<Vec<u64>>,
    failures: Mutex<Vec<String>>,
}

impl Load {
    /// Adds a token, and removes the oldest one beyond `max`.
    pub(crate) fn add(&self, token: String, max: usize) {
        let mut pool = self.shared.pool.lock().unwrap();
        pool.push(token);
        if pool.len() > max {
            pool.remove(0);
        }
    }

    /// Stops the clients, and checks that each node has answered at least this number of requests, all with 200.
    pub(crate) async fn stop(self, at_least: u64) {
        self.shared.stop.store(true, Ordering::SeqCst);
        self.clients.join_all().await;
        let failures = self.shared.failures.lock().unwrap();
        let first = &failures[..failures.len().min(5)];
        assert!(failures.is_empty(), "{} requests failed: {first:#?}", failures.len());
        let responses = self.shared.responses.lock().unwrap();
        println!("responses of each node: {responses:?}");
        assert!(
            responses.iter().all(|count| *count >= at_least),
            "there was too little load: {responses:?}"
        );
    }
}

async fn call(shared: Arc<LoadState>, node: usize, url: String, path: &str, pause: Duration) {
    let client = http();
    let mut turn = node;
    while !shared.stop.load(Ordering::SeqCst) {
        let token = {
            let pool = shared.pool.lock().unwrap();
            turn += 1;
            pool[turn % pool.len()].clone()
        };
        let request = client.get(&url).header("X-Forwarded-Uri", path).bearer_auth(token);
        match try_send(request).await {
            Ok(answer) if answer.status == 200 => shared.responses.lock().unwrap()[node] += 1,
            other => shared.failures.lock().unwrap().push(format!("node {node}: {other:?}")),
        }
        tokio::time::sleep(pause).await;
    }
}
