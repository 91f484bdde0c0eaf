//! A Redis Cluster with three primaries and three replicas, on loopback ports or in network namespaces. It has no
//! persistence.

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tempfile::TempDir;

use crate::certificates::{Authority, CertifiedKey};
use crate::netns::Namespaces;
use crate::ports::Port;
use crate::process::{NotReady, Process, command, started};
use crate::relay::{Chunk, Direction, Relay};
use crate::tools;

/// Number of nodes. The first half starts as primaries, and node `n + 3` as the replica of node `n`.
pub const NODES: usize = 6;
const PRIMARIES: usize = NODES / 2;
const SLOTS: usize = 16_384;
const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the nodes to agree, long enough for busy machines.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// A poll starts `redis-cli` up to 18 times.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A running cluster, whose nodes stop when this value is dropped.
#[derive(Debug)]
pub struct RedisCluster {
    nodes: Vec<RedisNode>,
    tls: Option<Tls>,
    _folder: TempDir,
}

#[derive(Debug)]
struct RedisNode {
    addresses: NodeAddresses,
    folder: PathBuf,
    state: Mutex<ProcessState>,
}

#[derive(Debug)]
struct NodeAddresses {
    address: SocketAddr,
    /// The port for connections between the nodes.
    bus_port: u16,
    reservation: Reservation,
    /// If set, the node announces this address to clients and replicas.
    relay: Option<Relay>,
}

/// What keeps a node's addresses free: reserved loopback ports, or a network namespace with its index.
#[derive(Debug)]
enum Reservation {
    Ports { _both: [Port; 2] },
    Namespace(Arc<Namespaces>, usize),
}

impl NodeAddresses {
    fn on_loopback() -> Self {
        let both = [Port::reserve(), Port::reserve()];
        Self {
            address: both[0].address(),
            bus_port: both[1].number(),
            reservation: Reservation::Ports { _both: both },
            relay: None,
        }
    }

    async fn behind_relay(delay: Duration) -> Self {
        let mut addresses = Self::on_loopback();
        let delay_responses = move |chunk: &mut Chunk| {
            if chunk.direction == Direction::Response {
                chunk.delay = delay;
            }
        };
        addresses.relay = Some(Relay::filtered(addresses.address, delay_responses).await);
        addresses
    }

    fn announced(&self) -> SocketAddr {
        self.relay.as_ref().map_or(self.address, Relay::address)
    }

    /// The addresses of node `n` in the namespace `index`. The ports are fixed, because nothing else listens there.
    /// Each node has another port, because the port identifies the node.
    fn in_namespace(namespaces: &Arc<Namespaces>, index: usize, n: usize) -> Self {
        let port = 6_379 + u16::try_from(n).expect("a few nodes");
        Self {
            address: SocketAddr::from((namespaces.address(index), port)),
            bus_port: port + 10_000,
            reservation: Reservation::Namespace(Arc::clone(namespaces), index),
            relay: None,
        }
    }

    fn command(&self, program: &str) -> Command {
        match &self.reservation {
            Reservation::Ports { .. } => command(program),
            Reservation::Namespace(namespaces, index) => namespaces.command(*index, program),
        }
    }
}

#[derive(Debug)]
struct ProcessState {
    process: Process,
    paused: bool,
}

#[derive(Debug, Clone)]
struct Tls {
    authority: PathBuf,
    signed: CertifiedKey,
}

/// What one node knows about a node of the cluster: a line of the output of `CLUSTER NODES`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ClusterNodesLine {
    port: u16,
    id: String,
    primary: bool,
    failed: bool,
    /// The ID of a replica's primary, or `-`.
    primary_id: String,
    /// Ranges of hash slots, each with its first and last slot.
    slots: Vec<(u16, u16)>,
}

impl RedisCluster {
    /// Starts a cluster, and waits until all nodes are ready and all replicas are synchronized.
    pub async fn start() -> Self {
        Self::start_with(None, async |_| NodeAddresses::on_loopback()).await
    }

    /// Like [`start`](Self::start), with node `n` in the network namespace `first + n`.
    pub async fn start_in(namespaces: &Arc<Namespaces>, first: usize) -> Self {
        Self::start_with(None, async |n| NodeAddresses::in_namespace(namespaces, first + n, n)).await
    }

    /// Like [`start`](Self::start), with a relay in front of each node that delays its responses. The node timeout is
    /// 5 s, as in production, so that a burst of work causes no failover.
    pub async fn start_behind_relays(delay: Duration) -> Self {
        Self::start_with(None, async |_| NodeAddresses::behind_relay(delay).await).await
    }

    /// Like [`start`](Self::start), with mandatory TLS, also between the nodes. Clients need a certificate of the same
    /// authority.
    pub async fn start_tls(authority: &Authority) -> Self {
        let tls = Tls {
            authority: authority.certificate().to_owned(),
            signed: authority.sign("node"),
        };
        Self::start_with(Some(tls), async |_| NodeAddresses::on_loopback()).await
    }

    async fn start_with(tls: Option<Tls>, make_addresses: impl AsyncFn(usize) -> NodeAddresses) -> Self {
        tools::require("redis-server");
        tools::require("redis-cli");
        let cluster = started(async || {
            let folder = TempDir::new().expect("a fresh folder for the nodes");
            let mut nodes = Vec::new();
            for n in 0..NODES {
                let node_folder = folder.path().join(n.to_string());
                std::fs::create_dir(&node_folder).expect("a fresh folder for a node");
                let addresses = make_addresses(n).await;
                let process = launch(&addresses, &node_folder, tls.as_ref()).await?;
                let state = Mutex::new(ProcessState { process, paused: false });
                nodes.push(RedisNode {
                    addresses,
                    folder: node_folder,
                    state,
                });
            }
            Ok(Self {
                nodes,
                tls: tls.clone(),
                _folder: folder,
            })
        })
        .await;
        cluster.form_cluster().await;
        cluster
    }

    async fn form_cluster(&self) {
        for n in 0..NODES {
            self.cli_or_panic(n, &["CLUSTER", "SET-CONFIG-EPOCH", &(n + 1).to_string()])
                .await;
            if n < PRIMARIES {
                let first = SLOTS * n / PRIMARIES;
                let end = SLOTS * (n + 1) / PRIMARIES;
                let range = [first.to_string(), (end - 1).to_string()];
                self.cli_or_panic(n, &["CLUSTER", "ADDSLOTSRANGE", &range[0], &range[1]])
                    .await;
            }
            self.meet(n).await;
        }
        self.wait_until("know each other", async || {
            let mut is_complete = true;
            for n in 0..NODES {
                let lines = self.cluster_nodes(n).await.unwrap_or_default();
                if lines.len() == 1 {
                    // On a busy machine, the handshake can exceed the node timeout. The node then ignores its peers, so
                    // repeat it.
                    self.meet(n).await;
                }
                is_complete &= lines.len() == NODES && lines.iter().all(|line| !line.failed);
            }
            is_complete
        })
        .await;
        for n in PRIMARIES..NODES {
            let primary_id = self.id(n - PRIMARIES).await;
            self.cli_or_panic(n, &["CLUSTER", "REPLICATE", &primary_id]).await;
        }
        self.healthy().await;
    }

    /// Introduces a node to the first one.
    async fn meet(&self, n: usize) {
        let port = self.port(n).to_string();
        let bus_port = self.nodes[n].addresses.bus_port.to_string();
        self.cli_or_panic(0, &["CLUSTER", "MEET", &self.ip(n), &port, &bus_port])
            .await;
    }

    /// Resumes paused nodes and restarts killed ones, which have lost their data. Waits until the cluster is healthy.
    pub async fn revive(&self) {
        for n in 0..NODES {
            let is_dead = {
                let mut state = self.state(n);
                if std::mem::take(&mut state.paused) && state.process.is_alive() {
                    state.process.signal("CONT");
                }
                !state.process.is_alive()
            };
            if is_dead {
                self.restart(n).await;
            }
        }
        self.healthy().await;
    }

    /// Restores the initial state. Like [`RedisCluster::revive`], but also cancels incomplete moves of slots and
    /// deletes all data.
    pub async fn heal(&self) {
        self.revive().await;
        for n in self.primaries().await {
            let nodes = self.cli_or_panic(n, &["CLUSTER", "NODES"]).await;
            for marker in nodes
                .split(['[', ']'])
                .filter(|part| part.contains("->-") || part.contains("-<-"))
            {
                let slot = marker.split('-').next().unwrap_or_default();
                self.cli_or_panic(n, &["CLUSTER", "SETSLOT", slot, "STABLE"]).await;
            }
        }
        self.flushall().await;
    }

    /// Waits until all nodes are ready and agree with each other, and all replicas are synchronized.
    pub async fn healthy(&self) {
        self.wait_until("agree and serve", async || {
            let mut views = Vec::new();
            for n in 0..NODES {
                let Ok(info) = self.cli(n, &["CLUSTER", "INFO"]).await else {
                    return false;
                };
                let Ok(replication) = self.cli(n, &["INFO", "replication"]).await else {
                    return false;
                };
                let is_synchronized =
                    replication.contains("role:master") || replication.contains("master_link_status:up");
                let Ok(mut lines) = self.cluster_nodes(n).await else {
                    return false;
                };
                lines.sort();
                let primaries = lines.iter().filter(|line| line.primary).count();
                let serves_all_slots = info.contains("cluster_state:ok") && info.contains("cluster_slots_ok:16384");
                if !serves_all_slots
                    || !is_synchronized
                    || primaries != PRIMARIES
                    || lines.iter().any(|line| line.failed)
                {
                    return false;
                }
                views.push(lines);
            }
            views.windows(2).all(|pair| pair[0] == pair[1])
        })
        .await;
    }

    /// Returns the URLs of all nodes.
    pub fn urls(&self) -> Vec<String> {
        let scheme = if self.tls.is_some() { "rediss" } else { "redis" };
        (0..NODES)
            .map(|n| format!("{scheme}://{}", self.nodes[n].addresses.announced()))
            .collect()
    }

    /// Address of a node.
    pub fn address(&self, n: usize) -> SocketAddr {
        self.nodes[n].addresses.address
    }

    /// The relay in front of a node, after [`start_behind_relays`](Self::start_behind_relays).
    pub fn relay(&self, n: usize) -> &Relay {
        self.nodes[n].addresses.relay.as_ref().expect("the node has a relay")
    }

    /// Port of a node.
    pub fn port(&self, n: usize) -> u16 {
        self.nodes[n].addresses.address.port()
    }

    fn ip(&self, n: usize) -> String {
        self.nodes[n].addresses.address.ip().to_string()
    }

    /// Returns the slot of a key.
    pub async fn slot_of(&self, key: &str) -> u16 {
        let slot = self.cli_or_panic(0, &["CLUSTER", "KEYSLOT", key]).await;
        slot.trim().parse().expect("a number")
    }

    /// Returns the primary of a slot, according to the majority of the running nodes.
    pub async fn primary_of(&self, slot: u16) -> usize {
        let mut votes = [0; NODES];
        for n in self.running_nodes() {
            for line in self.cluster_nodes(n).await.unwrap_or_default() {
                if line.primary && line.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot)) {
                    votes[self.node_at_port(line.port)] += 1;
                }
            }
        }
        let winner = (0..NODES).max_by_key(|n| votes[*n]);
        winner.filter(|n| votes[*n] > 0).expect("the slot has a primary")
    }

    /// Returns the replica of a primary.
    pub async fn replica_of(&self, primary: usize) -> usize {
        let id = self.id(primary).await;
        let lines = self.cluster_nodes(primary).await.expect("the primary answers");
        let replica = lines.iter().find(|line| line.primary_id == id);
        self.node_at_port(replica.expect("the primary has a replica").port)
    }

    /// Whether a node is running and not paused.
    pub fn runs(&self, n: usize) -> bool {
        let mut state = self.state(n);
        !state.paused && state.process.is_alive()
    }

    /// Kills a node.
    pub fn kill(&self, n: usize) {
        let mut state = self.state(n);
        state.paused = false;
        state.process.kill();
    }

    /// Restarts a killed node, which remembers the cluster but not its data.
    pub async fn restart(&self, n: usize) {
        let node = &self.nodes[n];
        let process = launch(&node.addresses, &node.folder, self.tls.as_ref()).await;
        self.state(n).process = process.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Suspends a node. Its connections remain open, but it does not respond.
    pub fn pause(&self, n: usize) {
        let mut state = self.state(n);
        state.process.signal("STOP");
        state.paused = true;
    }

    /// Resumes a suspended node.
    pub fn resume(&self, n: usize) {
        let mut state = self.state(n);
        state.process.signal("CONT");
        state.paused = false;
    }

    /// Promotes a replica, either in agreement with the current primary and without data loss (`takeover: false`), or
    /// on its own. Waits until the replica is the primary.
    pub async fn failover(&self, replica: usize, takeover: bool) {
        let arguments: &[&str] = if takeover {
            &["CLUSTER", "FAILOVER", "TAKEOVER"]
        } else {
            &["CLUSTER", "FAILOVER"]
        };
        self.cli_or_panic(replica, arguments).await;
        self.wait_until("promote the replica", async || {
            let role = self.cli(replica, &["INFO", "replication"]).await;
            role.is_ok_and(|role| role.contains("role:master"))
        })
        .await;
    }

    /// Makes these nodes announce another port, and waits until all nodes know it. [`primary_of`](Self::primary_of) and
    /// [`replica_of`](Self::replica_of) cannot find them afterwards.
    pub async fn announce_port(&self, nodes: &[usize], port: u16) {
        for n in nodes {
            self.cli_or_panic(*n, &["CONFIG", "SET", "cluster-announce-port", &port.to_string()])
                .await;
        }
        self.healthy().await;
    }

    /// Starts to migrate a hash slot from one node to another.
    pub async fn begin_move(&self, slot: u16, from: usize, to: usize) {
        let slot = slot.to_string();
        let source = self.id(from).await;
        let target = self.id(to).await;
        self.cli_or_panic(to, &["CLUSTER", "SETSLOT", &slot, "IMPORTING", &source])
            .await;
        self.cli_or_panic(from, &["CLUSTER", "SETSLOT", &slot, "MIGRATING", &target])
            .await;
    }

    /// Migrates the key `only`, or else all current keys of the slot.
    pub async fn move_keys(&self, slot: u16, from: usize, to: usize, only: Option<&str>) {
        let keys = match only {
            Some(key) => vec![key.to_owned()],
            None => {
                let keys = self
                    .cli_or_panic(from, &["CLUSTER", "GETKEYSINSLOT", &slot.to_string(), "10000"])
                    .await;
                keys.lines().map(str::to_owned).filter(|key| !key.is_empty()).collect()
            }
        };
        if keys.is_empty() {
            return;
        }
        let (ip, port) = (self.ip(to), self.port(to).to_string());
        let mut migrate = vec!["MIGRATE", &ip, &port, "", "0", "5000", "REPLACE", "KEYS"];
        migrate.extend(keys.iter().map(String::as_str));
        self.cli_or_panic(from, &migrate).await;
    }

    /// Finishes the move of a slot, including its remaining keys.
    pub async fn end_move(&self, slot: u16, from: usize, to: usize) {
        self.wait_until("move all keys", async || {
            self.move_keys(slot, from, to, None).await;
            let left = self
                .cli_or_panic(from, &["CLUSTER", "COUNTKEYSINSLOT", &slot.to_string()])
                .await;
            left.trim() == "0"
        })
        .await;
        let slot = slot.to_string();
        let target = self.id(to).await;
        for n in [to, from] {
            self.cli_or_panic(n, &["CLUSTER", "SETSLOT", &slot, "NODE", &target])
                .await;
        }
        for n in (0..NODES).filter(|n| *n != from && *n != to) {
            // Replicas refuse this, and learn about the change from others.
            let _ = self.cli(n, &["CLUSTER", "SETSLOT", &slot, "NODE", &target]).await;
        }
    }

    /// Deletes all data.
    pub async fn flushall(&self) {
        for n in self.primaries().await {
            self.cli_or_panic(n, &["FLUSHALL"]).await;
        }
    }

    /// Disconnects all subscribers of all running nodes.
    pub async fn client_kill_pubsub(&self) {
        for n in self.running_nodes() {
            self.cli_or_panic(n, &["CLIENT", "KILL", "TYPE", "pubsub"]).await;
        }
    }

    /// Returns the primaries.
    pub async fn primaries(&self) -> Vec<usize> {
        let mut all = Vec::new();
        for n in self.running_nodes() {
            let role = self.cli(n, &["INFO", "replication"]).await;
            if role.is_ok_and(|role| role.contains("role:master")) {
                all.push(n);
            }
        }
        all
    }

    /// Sends a command to a node.
    pub async fn cli(&self, n: usize, arguments: &[&str]) -> Result<String, String> {
        let mut cli = tokio::process::Command::new("redis-cli");
        cli.args(["-e", "-h", &self.ip(n), "-p", &self.port(n).to_string()]);
        if let Some(tls) = &self.tls {
            cli.arg("--tls").arg("--cacert").arg(&tls.authority);
            cli.arg("--cert").arg(&tls.signed.certificate);
            cli.arg("--key").arg(&tls.signed.key);
        }
        cli.args(arguments).kill_on_drop(true);
        let output = tokio::time::timeout(READY_TIMEOUT, cli.output()).await;
        let output = output.map_err(|_| format!("no response from node {n}"))?;
        let output = output.map_err(|error| format!("could not run redis-cli: {error}"))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() && !text.starts_with("ERR ") {
            Ok(text)
        } else {
            Err(format!("node {n}: {text}{}", String::from_utf8_lossy(&output.stderr)))
        }
    }

    async fn cli_or_panic(&self, n: usize, arguments: &[&str]) -> String {
        let result = self.cli(n, arguments).await;
        result.unwrap_or_else(|error| panic!("{arguments:?}: {error}"))
    }

    async fn id(&self, n: usize) -> String {
        self.cli_or_panic(n, &["CLUSTER", "MYID"]).await.trim().to_owned()
    }

    async fn cluster_nodes(&self, n: usize) -> Result<Vec<ClusterNodesLine>, String> {
        let text = self.cli(n, &["CLUSTER", "NODES"]).await?;
        Ok(text.lines().filter_map(parse_nodes_line).collect())
    }

    fn running_nodes(&self) -> Vec<usize> {
        (0..NODES).filter(|n| self.runs(*n)).collect()
    }

    fn node_at_port(&self, port: u16) -> usize {
        (0..NODES)
            .find(|n| self.nodes[*n].addresses.announced().port() == port)
            .expect("the port belongs to a node")
    }

    fn state(&self, n: usize) -> MutexGuard<'_, ProcessState> {
        self.nodes[n].state.lock()
    }

    async fn wait_until(&self, what: impl Display, mut condition: impl AsyncFnMut() -> bool) {
        let began = Instant::now();
        while !condition().await {
            if began.elapsed() > AGREEMENT_TIMEOUT {
                let mut views = String::new();
                for n in self.running_nodes() {
                    views += &self.cli(n, &["CLUSTER", "NODES"]).await.unwrap_or_else(|error| error);
                    views.push('\n');
                }
                panic!("the nodes did not {what} within {AGREEMENT_TIMEOUT:?}. Their views:\n{views}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// `ID IP:PORT@BUS FLAGS PRIMARY PING PONG EPOCH LINK SLOT...`
fn parse_nodes_line(line: &str) -> Option<ClusterNodesLine> {
    let mut words = line.split(' ');
    let id = words.next()?.to_owned();
    let address = words.next()?.split('@').next()?;
    let flags: Vec<&str> = words.next()?.split(',').collect();
    let primary_id = words.next()?.to_owned();
    let link = words.nth(3)?;
    let slots = words.filter(|word| !word.starts_with('[')).filter_map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some((first.parse().ok()?, last.parse().ok()?))
    });
    Some(ClusterNodesLine {
        port: address.rsplit(':').next()?.parse().ok()?,
        id,
        primary: flags.contains(&"master"),
        failed: flags
            .iter()
            .any(|flag| ["fail", "fail?", "handshake", "noaddr"].contains(flag))
            || link != "connected",
        primary_id,
        slots: slots.collect(),
    })
}

async fn launch(addresses: &NodeAddresses, folder: &PathBuf, tls: Option<&Tls>) -> Result<Process, NotReady> {
    let mut redis = addresses.command("redis-server");
    let port = addresses.address.port().to_string();
    redis
        .args(["--bind", &addresses.address.ip().to_string(), "--protected-mode", "no"])
        .args(["--daemonize", "no", "--dir"])
        .arg(folder);
    redis.args(["--cluster-enabled", "yes", "--cluster-config-file", "nodes.conf"]);
    redis.args(["--cluster-node-timeout", "1000"]);
    redis.args(["--cluster-require-full-coverage", "no"]);
    redis.args(["--cluster-port", &addresses.bus_port.to_string()]);
    redis.args(["--appendonly", "no", "--save", "", "--repl-diskless-sync-delay", "0"]);
    redis.args(["--enable-debug-command", "yes"]);
    if let Some(relay) = &addresses.relay {
        redis.args(["--cluster-announce-port", &relay.address().port().to_string()]);
        redis.args(["--cluster-node-timeout", "5000"]);
    }
    match tls {
        None => {
            redis.args(["--port", &port]);
        }
        Some(tls) => {
            redis.args(["--port", "0", "--tls-port", &port]);
            redis.args(["--tls-cluster", "yes", "--tls-replication", "yes"]);
            redis.args(["--tls-auth-clients", "yes"]);
            redis.arg("--tls-cert-file").arg(&tls.signed.certificate);
            redis.arg("--tls-key-file").arg(&tls.signed.key);
            redis.arg("--tls-ca-cert-file").arg(&tls.authority);
        }
    }
    let mut process = Process::spawn("redis-server", redis);
    process.accepting(addresses.address, READY_TIMEOUT).await?;
    Ok(process)
}
