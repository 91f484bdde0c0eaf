//! Runs several authmesh processes, which tests can kill, suspend and restart separately.

use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::authmesh::{Authmesh, NodeSite};
use crate::client::Answer;
use crate::netns::Namespaces;
use crate::process::{self, command};
use crate::tools;

/// Time for a process to listen. On two cores, sixteen debug builds start slowly.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Where the nodes of a fleet run.
#[derive(Debug)]
pub enum Placement {
    /// This number of nodes on 127.0.0.1, with separate ports.
    Loopback(usize),
    /// This number of nodes, each in a separate namespace.
    Namespaces(Arc<Namespaces>, usize),
}

impl From<usize> for Placement {
    fn from(count: usize) -> Self {
        Self::Loopback(count)
    }
}

/// The program of a node. It runs as `PROGRAM serve --config authmesh.toml` in the folder of the node.
#[derive(Clone, Debug)]
pub struct Program {
    /// Path of the program.
    pub path: PathBuf,
    /// Environment variables.
    pub environment: Vec<(String, String)>,
}

impl Program {
    /// Returns the server.
    pub fn authmesh() -> Self {
        Self {
            path: tools::authmesh_binary(),
            environment: Vec::new(),
        }
    }

    /// Returns the server of the previous version, if there is one ([`tools::previous_binary`]).
    pub fn previous() -> Option<Self> {
        Some(Self {
            path: tools::previous_binary()?,
            environment: Vec::new(),
        })
    }
}

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// The process is running.
    Running,
    /// The process is suspended.
    Frozen,
    /// The process has ended.
    Killed,
}

/// Nodes, numbered from 0. They end when this is dropped. If a test fails, their complete logs are written to files.
pub struct Fleet {
    // Dropped before the namespaces, in which the processes run.
    nodes: Vec<(Authmesh, NodeState)>,
    programs: Vec<Program>,
    namespaces: Option<Arc<Namespaces>>,
}

impl Fleet {
    /// Starts all nodes and waits until they listen. Use [`Fleet::ready`] to wait until they are ready.
    ///
    /// `config` returns the configuration of a node, which usually starts with [`NodeSite::base_config`].
    pub async fn start(placement: impl Into<Placement>, config: impl Fn(&NodeSite) -> String) -> Self {
        Self::start_programs(placement, |_| Program::authmesh(), config).await
    }

    /// Like [`Fleet::start`]. `program` returns the program for the node with a given number.
    pub async fn start_programs(
        placement: impl Into<Placement>,
        program: impl Fn(usize) -> Program,
        config: impl Fn(&NodeSite) -> String,
    ) -> Self {
        let (sites, namespaces): (Vec<NodeSite>, _) = match placement.into() {
            Placement::Loopback(count) => ((0..count).map(NodeSite::on_loopback).collect(), None),
            Placement::Namespaces(namespaces, count) => {
                let sites = (0..count).map(|index| NodeSite::on_ip(index, namespaces.address(index).into()));
                (sites.collect(), Some(namespaces))
            }
        };
        let mut fleet = Self {
            nodes: Vec::new(),
            programs: sites.iter().map(|node_site| program(node_site.index)).collect(),
            namespaces,
        };
        for node_site in sites {
            let name = node_name(node_site.index);
            let run = fleet.node_command(node_site.index);
            let text = config(&node_site);
            fleet
                .nodes
                .push((Authmesh::launch(node_site, &name, &text, run), NodeState::Running));
        }
        fleet.wait_for_all("/livez", START_TIMEOUT).await;
        fleet
    }

    /// Waits until all running nodes are ready.
    pub async fn ready(&mut self, deadline: Duration) {
        self.wait_for_all("/readyz", deadline).await;
    }

    /// Number of nodes in any state.
    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    /// A node.
    pub fn node(&self, index: usize) -> &Authmesh {
        &self.nodes[index].0
    }

    /// Returns a node, for access to its process.
    pub fn node_mut(&mut self, index: usize) -> &mut Authmesh {
        &mut self.nodes[index].0
    }

    /// Returns the numbers of the running nodes.
    pub fn running(&self) -> Vec<usize> {
        let running = |index: &usize| self.nodes[*index].1 == NodeState::Running;
        (0..self.count()).filter(running).collect()
    }

    /// Kills a node (SIGKILL), so it cannot announce that it leaves the cluster.
    pub fn kill(&mut self, index: usize) {
        let (node, state) = &mut self.nodes[index];
        node.process().kill();
        *state = NodeState::Killed;
    }

    /// Stops a node gracefully (SIGTERM), so that it leaves the cluster, and waits until it has exited.
    pub async fn leave(&mut self, index: usize, deadline: Duration) {
        let (node, state) = &mut self.nodes[index];
        node.process().signal("TERM");
        node.process().ended(deadline).await;
        *state = NodeState::Killed;
    }

    /// Suspends a node (SIGSTOP). Its connections remain open, but it does not respond.
    pub fn freeze(&mut self, index: usize) {
        let (node, state) = &mut self.nodes[index];
        node.process().signal("STOP");
        *state = NodeState::Frozen;
    }

    /// Resumes a node after [`Fleet::freeze`].
    pub fn thaw(&mut self, index: usize) {
        let (node, state) = &mut self.nodes[index];
        node.process().signal("CONT");
        *state = NodeState::Running;
    }

    /// The program for the next start of a node.
    pub fn program(&self, index: usize) -> &Program {
        &self.programs[index]
    }

    /// Sets the program for the next start of a node.
    pub fn install(&mut self, index: usize, program: Program) {
        self.programs[index] = program;
    }

    /// Replaces the process of a node, with the same addresses and configuration, and waits until it listens. A running
    /// process is killed first.
    pub async fn restart(&mut self, index: usize) {
        self.relaunch(index);
        let started = self.node_mut(index).answering("/livez", START_TIMEOUT).await;
        started.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Like [`Fleet::restart`], without waiting for the new process.
    pub fn relaunch(&mut self, index: usize) {
        let run = self.node_command(index);
        let (node, state) = &mut self.nodes[index];
        node.relaunch(&node_name(index), run);
        *state = NodeState::Running;
    }

    /// Polls a path of the admin API on all running nodes, until all responses satisfy `condition`. Returns the elapsed
    /// time.
    pub async fn until_all(
        &self,
        what: &str,
        path: &str,
        deadline: Duration,
        condition: impl Fn(usize, &Answer) -> bool,
    ) -> Duration {
        let started = Instant::now();
        let mut waiting = self.running();
        loop {
            let mut unsatisfied = Vec::new();
            let mut responses = String::new();
            for index in waiting {
                let response = self.node(index).try_admin(path, REQUEST_TIMEOUT).await;
                if !response.as_ref().is_ok_and(|response| condition(index, response)) {
                    unsatisfied.push(index);
                    responses.push_str(&format!("  node {index}: {response:?}\n"));
                }
            }
            if unsatisfied.is_empty() {
                return started.elapsed();
            }
            assert!(
                started.elapsed() < deadline,
                "not within {} ms: {what}. Other responses to GET {path}:\n{responses}",
                deadline.as_millis()
            );
            waiting = unsatisfied;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Writes the logs of all nodes to a new folder in the build directory, and returns the folder.
    pub fn write_logs(&mut self) -> PathBuf {
        static FOLDERS: AtomicU32 = AtomicU32::new(0);
        let number = FOLDERS.fetch_add(1, Ordering::Relaxed);
        let folder = tools::target_dir()
            .join("tmp")
            .join(format!("fleet-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("target/tmp");
        for (index, (node, _)) in self.nodes.iter_mut().enumerate() {
            let file = folder.join(format!("{}.log", node_name(index)));
            std::fs::write(file, node.process().log()).expect("a log file");
        }
        folder
    }

    /// Waits until a GET of `path` succeeds on every running node.
    async fn wait_for_all(&mut self, path: &str, deadline: Duration) {
        let started = Instant::now();
        for (node, _) in self.nodes.iter_mut().filter(|(_, state)| *state == NodeState::Running) {
            // The nodes start in parallel, so they share the deadline.
            let left = deadline.saturating_sub(started.elapsed()).max(REQUEST_TIMEOUT);
            let answered = node.answering(path, left).await;
            answered.unwrap_or_else(|error| panic!("{error}"));
        }
    }

    fn node_command(&self, index: usize) -> std::process::Command {
        let Program { path, environment } = &self.programs[index];
        let mut run = match &self.namespaces {
            Some(namespaces) => namespaces.command(index, path),
            None => command(path),
        };
        run.envs(environment.iter().map(|(name, value)| (name, value)));
        run
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("---- logs of all nodes: {}", self.write_logs().display());
        }
    }
}

impl fmt::Debug for Fleet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let states: Vec<NodeState> = self.nodes.iter().map(|(_, state)| *state).collect();
        write!(f, "Fleet({states:?})")
    }
}

fn node_name(index: usize) -> String {
    format!("node-{index}")
}

/// Waits until no other fleet is running, because fleets would slow each other down. This uses a file lock, because
/// some test runners start a process for each test. The lock ends when the file is dropped.
pub async fn lock_test_cluster() -> File {
    let folder = tools::target_dir().join("tmp");
    let waiting = tokio::task::spawn_blocking(move || {
        std::fs::create_dir_all(&folder).unwrap();
        let file = File::create(folder.join("gossip-fleet.lock")).unwrap();
        file.lock().unwrap();
        file
    });
    waiting.await.unwrap()
}

/// Creates a key ring file in this folder with `authmesh keyring generate`.
pub fn key_ring(folder: &Path) -> PathBuf {
    let ring = folder.join("keyring");
    let mut authmesh = command(tools::authmesh_binary());
    process::run(authmesh.args(["keyring", "generate"]).arg(&ring));
    ring
}
