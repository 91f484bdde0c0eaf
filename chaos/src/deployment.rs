//! Starts authmesh nodes, a Redis Cluster, identity providers, and the network between them.
//!
//! If possible, each authmesh and Redis node gets its own network namespace, and the kernel simulates network faults.
//! Otherwise all use loopback, and scenarios with network faults are skipped.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_test_support::authmesh::NodeSite;
use authmesh_test_support::client::Answer;
use authmesh_test_support::fleet::{Fleet, Placement, Program, key_ring};
use authmesh_test_support::gossip_proxy::{GossipProxy, ProxiedNode};
use authmesh_test_support::idp::Idp;
use authmesh_test_support::mock_provider::{MockBehavior, MockProvider};
use authmesh_test_support::netns::Namespaces;
use authmesh_test_support::ports::Port;
use authmesh_test_support::redis_cluster::{NODES as REDIS_NODES, RedisCluster};
use authmesh_test_support::redis_server::SENTINEL_PRIMARY;
use authmesh_test_support::relay::Relay;
use authmesh_test_support::servers::NAME;
use authmesh_test_support::tools;
use tempfile::TempDir;

use crate::database::Database;
use crate::history::{EventKind, Recorder};
use crate::sentinels::SentinelGroup;
use crate::token_database::TokenDatabase;
use crate::workers::Workers;

pub const CACHE_API_TOKEN: &str = "credential-of-the-cache-api";
/// How long the cluster may take to become healthy on a busy machine.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(90);
const NAMESPACE_GOSSIP_PORT: u16 = 7_946;
/// Timers round up to the next millisecond, so a round trip takes about twice as long.
const DISTANT_REDIS_DELAY: Duration = Duration::from_millis(1);

/// The network between the processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Network {
    /// Namespaces if available, else loopback.
    #[default]
    Any,
    /// Namespaces, so that the kernel can drop packets. The scenario is skipped if they are not available.
    Kernel,
    /// Loopback with a proxy between the nodes that can duplicate, reorder, capture and replay datagrams.
    Proxy,
    /// Loopback, for scenarios that add relays or further servers.
    Loopback,
}

/// What `redis.url` lists. All but the first need [`Network::Loopback`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedisAccess {
    /// The servers of the Redis Cluster.
    Direct,
    /// Those servers, about 2 ms away.
    Distant,
    /// A relay to the Redis Cluster, which stands for a DNS name.
    Relay,
    /// The Sentinels of a [`SentinelGroup`].
    Sentinel,
    /// One address for those Sentinels.
    SentinelService,
}

impl RedisAccess {
    pub fn uses_sentinel(self) -> bool {
        matches!(self, Self::Sentinel | Self::SentinelService)
    }
}

/// The processes and settings that a scenario needs.
#[derive(Clone, Debug)]
pub struct ClusterSpec {
    pub nodes: usize,
    /// How many authmesh nodes, counted from the last, are services that embed the SDK. The others are servers.
    pub embedded: usize,
    /// Whether the servers run the previous release of authmesh at first, if it is available ([`Program::previous`]).
    pub starts_on_previous_release: bool,
    /// The mechanisms that the embedded nodes disable, such as `anti-entropy`, separated by commas. Tests use this to
    /// show that the suite detects a broken node.
    pub disabled_defences: &'static str,
    /// Whether there is a Redis Cluster of three primaries and three replicas.
    pub redis: bool,
    pub redis_access: RedisAccess,
    pub gossip: bool,
    pub network: Network,
    /// Whether nodes save their revocations to disk.
    pub snapshot: bool,
    /// Number of simulated identity providers.
    pub issuers: usize,
    /// Whether a real provider, the npm package `oidc-provider`, is an additional issuer.
    pub real_issuer: bool,
    /// Whether a simulated provider of opaque tokens is an additional issuer.
    pub opaque_issuer: bool,
    /// Replaces the default time for which that provider's responses are cached.
    pub opaque_lifetime: Option<Duration>,
    /// Whether the nodes have token records in PostgreSQL. Needs [`Network::Loopback`].
    pub token_records: bool,
    /// Whether the servers offer the cache API. Needs [`Network::Loopback`].
    pub cache_api: bool,
    /// The clock skew that nodes tolerate for `exp` and `nbf`, in seconds.
    pub leeway: u64,
    /// Additional lines of TOML for the first `[[issuers]]` section of each node's configuration.
    pub issuer_settings: String,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            nodes: 4,
            embedded: 2,
            starts_on_previous_release: false,
            disabled_defences: "",
            redis: true,
            redis_access: RedisAccess::Direct,
            gossip: true,
            network: Network::Any,
            snapshot: false,
            issuers: 2,
            real_issuer: false,
            opaque_issuer: false,
            opaque_lifetime: None,
            token_records: false,
            cache_api: false,
            leeway: 0,
            issuer_settings: String::new(),
        }
    }
}

impl ClusterSpec {
    pub fn with_network(network: Network) -> Self {
        Self {
            network,
            ..Self::default()
        }
    }

    pub fn servers(&self) -> Range<usize> {
        0..self.embedded_nodes().start
    }

    pub fn embedded_nodes(&self) -> Range<usize> {
        self.nodes.saturating_sub(self.embedded)..self.nodes
    }
}

/// The running processes of one scenario. Dropping this value stops them.
pub struct Deployment {
    /// The authmesh nodes.
    pub fleet: Fleet,
    pub workers: Workers,
    pub redis: Option<RedisCluster>,
    /// An address of Redis that can move to other servers.
    pub redis_relay: Option<Relay>,
    pub sentinels: Option<SentinelGroup>,
    /// The simulated identity providers.
    pub idps: Vec<Arc<MockProvider>>,
    /// The real identity provider, which gets no faults.
    pub real_idp: Option<Arc<Idp>>,
    pub opaque_idp: Option<Arc<MockProvider>>,
    /// The database whose records the embedded nodes cache.
    pub database: Database,
    pub token_database: Option<TokenDatabase>,
    /// The port of each server's cache API, if it has one.
    pub cache_api_ports: Vec<Port>,
    pub spec: ClusterSpec,
    recorder: Recorder,
    /// For each node that is down: since when, and whether its process has ended (`true`) or is frozen.
    down: Vec<Option<(Instant, bool)>>,
    namespaces: Option<Arc<Namespaces>>,
    gossip_proxy: Option<GossipProxy>,
    /// Each node's addresses in the gossip proxy. Empty without [`Network::Proxy`].
    pub proxy_addresses: Vec<ProxiedNode>,
    /// The gossip address that each node advertises.
    gossip_addresses: Vec<SocketAddr>,
    reserved_ports: Vec<Port>,
    folder: TempDir,
}

impl Deployment {
    /// Starts everything and waits until the cluster is healthy. Fails if this machine lacks what the spec needs.
    pub async fn start(spec: ClusterSpec, recorder: &Recorder, seed: u64) -> Result<Self, String> {
        let namespaces = match (spec.network, Namespaces::available()) {
            (Network::Proxy | Network::Loopback, _) => None,
            (Network::Kernel, Err(reason)) => return Err(reason),
            (Network::Any, Err(_)) => None,
            (_, Ok(())) => Some(Arc::new(Namespaces::create(spec.nodes + REDIS_NODES))),
        };
        let folder = tempfile::tempdir().expect("a scratch folder");
        let ring = key_ring(folder.path());
        let redis = match (&namespaces, spec.redis) {
            (_, false) => None,
            (Some(namespaces), true) => Some(RedisCluster::start_in(namespaces, spec.nodes).await),
            (None, true) if spec.redis_access == RedisAccess::Distant => {
                Some(RedisCluster::start_behind_relays(DISTANT_REDIS_DELAY).await)
            }
            (None, true) => Some(RedisCluster::start().await),
        };
        let host = namespaces.as_ref().map_or(Ipv4Addr::LOCALHOST, |all| all.host());
        let mut idps = Vec::new();
        for _ in 0..spec.issuers {
            idps.push(Arc::new(MockProvider::start_at(Port::reserve_on(host)).await));
        }
        let real_idp = if spec.real_issuer {
            Some(Arc::new(Idp::start_on(host).await))
        } else {
            None
        };
        let opaque_idp = if spec.opaque_issuer {
            Some(Arc::new(MockProvider::start_at(Port::reserve_on(host)).await))
        } else {
            None
        };
        let database = Database::start(host.into()).await;
        let token_database = if spec.token_records {
            Some(TokenDatabase::start(folder.path()).await)
        } else {
            None
        };
        let cache_api_ports: Vec<Port> = spec
            .servers()
            .filter(|_| spec.cache_api)
            .map(|_| Port::reserve())
            .collect();
        let proxy = (spec.network == Network::Proxy).then(|| GossipProxy::new(seed));
        let proxy_addresses: Vec<ProxiedNode> = proxy
            .iter()
            .flat_map(|proxy| (0..spec.nodes).map(|_| proxy.join()))
            .collect();
        let mut ports = Vec::new();
        // For each node: the address that it binds, and the one that it advertises.
        let gossip: Vec<(SocketAddr, SocketAddr)> = (0..spec.nodes)
            .map(|index| match (&namespaces, proxy_addresses.get(index)) {
                (_, Some(addresses)) => (addresses.bind, addresses.advertise),
                (Some(namespaces), None) => {
                    [SocketAddr::from((namespaces.address(index), NAMESPACE_GOSSIP_PORT)); 2].into()
                }
                (None, None) => {
                    ports.push(Port::reserve());
                    [ports[index].address(); 2].into()
                }
            })
            .collect();
        let mut redis_relay: Option<Relay> = None;
        let mut sentinels: Option<SentinelGroup> = None;
        let urls = match (spec.redis_access, &redis) {
            (RedisAccess::Sentinel, _) => Some(sentinels.insert(SentinelGroup::start().await).urls()),
            (RedisAccess::SentinelService, _) => Some(vec![
                sentinels.insert(SentinelGroup::start().await).service.url("redis"),
            ]),
            (RedisAccess::Relay, Some(redis)) => {
                Some(vec![redis_relay.insert(Relay::to(redis.address(0)).await).url("redis")])
            }
            (_, redis) => redis.as_ref().map(RedisCluster::urls),
        };
        let mut issuers: Vec<String> = idps.iter().map(|idp| idp.issuer()).collect();
        issuers.extend(real_idp.iter().map(|idp| idp.issuer()));
        let ring = ring.to_string_lossy();
        let config = |node_site: &NodeSite| {
            let mut config = node_config(&spec, node_site, &issuers, urls.as_deref(), &gossip, &ring);
            config.extend(opaque_idp.iter().map(|idp| opaque_issuer_config(&spec, idp, node_site)));
            config.extend(token_database.iter().map(TokenDatabase::config));
            config.extend(
                cache_api_ports
                    .get(node_site.index)
                    .map(|port| cache_api_config(port, node_site)),
            );
            config
        };
        let placement = match &namespaces {
            Some(namespaces) => Placement::Namespaces(Arc::clone(namespaces), spec.nodes),
            None => Placement::Loopback(spec.nodes),
        };
        let program = |index| node_program(&spec, index, &database);
        let fleet = Fleet::start_programs(placement, program, config).await;
        let mut deployment = Self {
            fleet,
            workers: Workers::default(),
            redis,
            redis_relay,
            sentinels,
            idps,
            real_idp,
            opaque_idp,
            database,
            token_database,
            cache_api_ports,
            down: vec![None; spec.nodes],
            spec,
            recorder: recorder.clone(),
            namespaces,
            gossip_proxy: proxy,
            proxy_addresses,
            gossip_addresses: gossip.iter().map(|(_, advertised)| *advertised).collect(),
            reserved_ports: ports,
            folder,
        };
        deployment.fleet.ready(HEALTHY_TIMEOUT).await;
        deployment.until_healthy().await;
        deployment.workers = Workers::start(&deployment.fleet, deployment.spec.servers().len()).await;
        deployment.workers.until_coherent().await;
        Ok(deployment)
    }

    pub fn redis(&self) -> &RedisCluster {
        self.redis.as_ref().expect("the spec has a Redis")
    }

    /// The network namespaces: nodes first, then the Redis nodes ([`Deployment::redis_namespace`]).
    pub fn namespaces(&self) -> &Namespaces {
        self.namespaces.as_ref().expect("the spec asks for Network::Kernel")
    }

    pub fn redis_namespace(&self, redis_node: usize) -> usize {
        self.spec.nodes + redis_node
    }

    pub fn gossip_proxy(&self) -> &GossipProxy {
        self.gossip_proxy.as_ref().expect("the spec asks for Network::Proxy")
    }

    /// A temporary folder. It contains the cluster's key ring in `keyring`.
    pub fn folder(&self) -> &std::path::Path {
        self.folder.path()
    }

    /// Cuts all nodes off from Redis: existing connections are reset and new ones refused. Needs [`Network::Kernel`].
    pub fn refuse_redis(&self) {
        for node in 0..self.spec.nodes {
            self.refuse_redis_to(node);
        }
    }

    pub fn refuse_redis_to(&self, node: usize) {
        for n in 0..REDIS_NODES {
            self.namespaces().reset(node, self.redis_namespace(n));
        }
    }

    /// Number of packets from nodes to Redis that the kernel rejected, as evidence that [`Deployment::refuse_redis`] worked.
    pub fn refused_by_redis(&self) -> u64 {
        let pairs =
            (0..self.spec.nodes).flat_map(|node| (0..REDIS_NODES).map(move |n| (node, self.redis_namespace(n))));
        pairs
            .map(|(node, redis)| self.namespaces().affected_packets(node, redis))
            .sum()
    }

    /// Drops all packets between a node and the other nodes and Redis. The load and the workers still reach it.
    pub fn isolate(&self, node: usize) {
        for namespace in (0..self.namespaces().count()).filter(|namespace| *namespace != node) {
            self.namespaces().cut(node, namespace);
        }
    }

    /// Kills a node (SIGKILL).
    pub fn kill(&mut self, node: usize) {
        self.down[node] = Some((self.down[node].map_or_else(Instant::now, |(since, _)| since), true));
        self.fleet.kill(node);
    }

    /// Shuts a node down gracefully (SIGTERM).
    pub async fn leave(&mut self, node: usize) {
        self.down[node] = Some((Instant::now(), true));
        self.fleet.leave(node, Duration::from_secs(20)).await;
    }

    /// Freezes a node (SIGSTOP).
    pub fn freeze(&mut self, node: usize) {
        self.down[node] = Some((Instant::now(), false));
        self.fleet.freeze(node);
    }

    pub fn thaw(&mut self, node: usize) {
        self.fleet.thaw(node);
        self.record_up(node);
    }

    /// Restarts a node and waits until it is ready. From then on, the checker expects verdicts from it.
    pub async fn restart(&mut self, node: usize) {
        self.replace_process(node).await;
        self.fleet.ready(HEALTHY_TIMEOUT).await;
        self.record_up(node);
    }

    /// Restarts a node that may stay unready, and waits only until it listens. Its 503s count as errors.
    pub async fn restart_unready(&mut self, node: usize) {
        self.replace_process(node).await;
        self.record_up(node);
    }

    async fn replace_process(&mut self, node: usize) {
        if self.down[node].is_none() {
            self.kill(node);
        }
        self.fleet.restart(node).await;
    }

    /// Gives a stopped node a new name and gossip address, as a new pod has. Its seeds are the current addresses of all
    /// nodes, or none.
    pub fn renew_identity(&mut self, node: usize, has_seeds: bool) {
        let port = if self.namespaces.is_some() {
            self.gossip_addresses[node].port() + 1
        } else {
            let port = Port::reserve();
            let number = port.number();
            self.reserved_ports.push(port);
            number
        };
        self.gossip_addresses[node].set_port(port);
        let address = self.gossip_addresses[node];
        let seeds: Vec<String> = self
            .gossip_addresses
            .iter()
            .filter(|_| has_seeds)
            .map(ToString::to_string)
            .collect();
        self.set_identity(node, &format!("n{node}-{port}"), address, &seeds);
    }

    pub fn gossip_address(&self, node: usize) -> SocketAddr {
        self.gossip_addresses[node]
    }

    /// Sets the name, the gossip address and the seeds for the next starts of a stopped node.
    pub fn set_identity(&mut self, node: usize, name: &str, address: SocketAddr, seeds: &[String]) {
        self.gossip_addresses[node] = address;
        let file = self.fleet.node(node).config_file();
        let config = std::fs::read_to_string(&file).expect("the node's configuration");
        let lines: Vec<String> = config
            .lines()
            .map(|line| match line.split_once(" = ") {
                Some(("node", _)) => format!("node = {name:?}"),
                Some((key @ ("bind" | "advertise"), _)) => format!("{key} = \"{address}\""),
                Some(("seeds", _)) => format!("seeds = {seeds:?}"),
                _ => line.to_owned(),
            })
            .collect();
        std::fs::write(file, lines.join("\n")).expect("the node's configuration");
    }

    /// Sets `cluster.existing` for the next starts of a stopped node.
    pub fn declare_existing(&self, node: usize) {
        const SETTING: &str = "existing = true\n";
        let file = self.fleet.node(node).config_file();
        let config = std::fs::read_to_string(&file).expect("the node's configuration");
        let config = config
            .replace(SETTING, "")
            .replace("[cluster]\n", &format!("[cluster]\n{SETTING}"));
        std::fs::write(file, config).expect("the node's configuration");
    }

    fn record_up(&mut self, node: usize) {
        if let Some((since, killed)) = self.down[node].take() {
            self.recorder
                .record_since(since, Some(node), EventKind::Down { killed });
        }
    }

    /// Ends all faults of the network, the providers and the processes. Lost data in Redis is not restored.
    pub async fn heal(&mut self) {
        if let Some(namespaces) = &self.namespaces {
            namespaces.heal();
        }
        if let Some(proxy) = &self.gossip_proxy {
            proxy.all_links().heal();
        }
        for idp in &self.idps {
            idp.behave(MockBehavior::Normal);
            idp.up().await;
        }
        if let Some(redis) = &self.redis {
            redis.revive().await;
        }
        for node in 0..self.spec.nodes {
            match self.down[node] {
                Some((_, true)) => self.restart(node).await,
                Some((_, false)) => self.thaw(node),
                None => {}
            }
        }
    }

    /// Waits until the cluster is healthy: every running node is coherent and, with gossip, knows all others. Returns
    /// how long it took.
    pub async fn until_healthy(&self) -> Duration {
        let other_members = self.fleet.running().len() - 1;
        let has_gossip = self.spec.gossip;
        let is_ok = |_, response: &Answer| {
            let health = response.json();
            health["coherent"] == true && (!has_gossip || health["gossip"]["members"] == other_members)
        };
        let goal = "every node is coherent and knows all others";
        self.fleet.until_all(goal, "/v1/health", HEALTHY_TIMEOUT, is_ok).await
    }
}

impl fmt::Debug for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "World({:?})", self.spec)
    }
}

fn node_program(spec: &ClusterSpec, index: usize, database: &Database) -> Program {
    if !spec.embedded_nodes().contains(&index) {
        let previous = Program::previous().filter(|_| spec.starts_on_previous_release);
        return previous.unwrap_or_else(Program::authmesh);
    }
    let path = tools::built("authmesh-embedded").unwrap_or_else(|missing| {
        let missing = missing.display();
        panic!("{missing} does not exist: build it with `cargo build -p authmesh-chaos`, or run `cargo xtask chaos`")
    });
    let environment = [
        ("AUTHMESH_CHAOS_WITHOUT", spec.disabled_defences.to_owned()),
        ("AUTHMESH_CHAOS_DATABASE", database.address.to_string()),
    ];
    let environment = environment.map(|(name, value)| (name.to_owned(), value)).into();
    Program { path, environment }
}

fn cache_api_config(port: &Port, node_site: &NodeSite) -> String {
    let token_file = node_site.folder().join("cache-token");
    std::fs::write(&token_file, CACHE_API_TOKEN).expect("the credential of the cache API");
    format!(
        "\n[cache_api]\nlisten = \"{}\"\ntoken_file = {token_file:?}\n",
        port.address()
    )
}

fn opaque_issuer_config(spec: &ClusterSpec, idp: &MockProvider, node_site: &NodeSite) -> String {
    // The mock accepts any secret.
    let secret_file = node_site.folder().join("admin-token");
    let lifetime = spec
        .opaque_lifetime
        .map(|lifetime| format!("lifetime = \"{}s\"\n", lifetime.as_secs()));
    format!(
        "\n[[issuers]]\nurl = {:?}\naudience = \"orders-api\"\nvalidate = \"introspection\"\n\
         [issuers.upstream]\nclient_id = \"orders-api\"\nclient_secret_file = {secret_file:?}\n{}",
        idp.issuer(),
        lifetime.unwrap_or_default()
    )
}

/// The configuration of a node. `node_site` has the node's index, addresses and folder.
fn node_config(
    spec: &ClusterSpec,
    node_site: &NodeSite,
    issuers: &[String],
    redis_urls: Option<&[String]>,
    gossip: &[(SocketAddr, SocketAddr)],
    key_ring_path: &str,
) -> String {
    let leeway = format!("leeway = \"{}s\"\n", spec.leeway);
    let mut text = node_site
        .base_config(&issuers[0], "info")
        .replace("leeway = \"0s\"\n", &format!("{leeway}{}\n", spec.issuer_settings));
    if spec.servers().contains(&node_site.index) {
        let followers = format!("[server]\nfollowers = [{NAME:?}]\nfollowers_may_sign_out = [{NAME:?}]");
        text = text.replace("[server]", &followers);
    }
    for issuer in &issuers[1..] {
        text += &format!("\n[[issuers]]\nurl = \"{issuer}\"\naudience = \"orders-api\"\n{leeway}");
    }
    text += "\n[[routes]]\npath = \"/refund\"\nsensitive = true\n";
    text += &format!(
        "\n[cluster]\nnode = \"n{}\"\nkey_ring_file = \"{key_ring_path}\"\n",
        node_site.index
    );
    if let Some(urls) = redis_urls {
        text += &format!("\n[redis]\nurl = {urls:?}\n");
    }
    if spec.redis_access.uses_sentinel() {
        text += &format!("sentinel_primary = {SENTINEL_PRIMARY:?}\n");
    }
    if spec.gossip {
        let (bind, advertise) = gossip[node_site.index];
        let seeds: Vec<String> = gossip.iter().take(2).map(|(_, address)| address.to_string()).collect();
        text += &format!("\n[gossip]\nbind = \"{bind}\"\nadvertise = \"{advertise}\"\nseeds = {seeds:?}\n");
        if redis_urls.is_none() {
            // The number of nodes that must find each other to form a new cluster.
            text += &format!("expect = {}\n", spec.nodes);
        }
    }
    if spec.snapshot {
        text += &format!(
            "\n[revocations]\nsnapshot = \"{}\"\n",
            node_site.folder().join("marks").display()
        );
    }
    text
}
