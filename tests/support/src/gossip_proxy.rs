//! A proxy between the gossip ports of several nodes on loopback, which can duplicate, reorder, delay, record and
//! inject datagrams. [`netns`](crate::netns) can lose them.
//!
//! Members of a gossip cluster exchange their addresses, so the proxy must own the advertised address of each member.
//! Nodes of a [`GossipProxy`] bind [`ProxiedNode::bind`], which other nodes do not know, and advertise
//! [`ProxiedNode::advertise`], which belongs to the proxy. Each node has a separate IP address in 127.0.0.0/8, by which
//! the proxy recognizes it. The proxy forwards data from the advertised address of the sender, so responses also pass
//! through the proxy:
//!
//! ```text
//!   a.bind ──▶ b.advertise (the proxy) ┄┄ fault? ┄┄ a.advertise (the proxy) ──▶ b.bind
//! ```
//!
//! Datagrams of other programs are dropped, because responses could not reach them. TCP streams have no faults.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::Runtime;

use crate::rng::Rng;

/// Maximum number of recorded datagrams per link. Older ones are deleted.
pub const MAX_CAPTURED: usize = 256;
const MAX_NODES: usize = 100;
/// The last byte of the address with which a proxy reserves its network.
const CLAIM_OCTET: u8 = 254;
/// Difference between the last bytes of the bound and the advertised address of a node.
const ADVERTISED_OFFSET: u8 = 100;
/// Ports below the ephemeral range of Linux, which are not assigned automatically.
const PORT_RANGE: std::ops::Range<u16> = 20_000..32_000;
const MAX_DATAGRAM_BYTES: usize = 65_536;

/// The addresses of a node of a [`GossipProxy`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxiedNode {
    index: usize,
    /// The address that the node binds for UDP and TCP. Outgoing connections must also use this IP address.
    pub bind: SocketAddr,
    /// The address that the node advertises, which is also the source address of its data for other nodes.
    pub advertise: SocketAddr,
}

/// Its nodes reach each other only through it.
#[derive(Debug)]
pub struct GossipProxy {
    network: [u8; 2],
    state: SharedState,
    /// The proxy has its own thread, so that tests may block. `None` only while the proxy is dropped.
    runtime: Option<Runtime>,
    // Reserves the network.
    _claim: TcpListener,
}

/// Selected directed links of a proxy.
#[derive(Clone, Debug)]
pub struct Links {
    state: SharedState,
    /// The one selected link. `None` selects all.
    only: Option<LinkId>,
}

/// Counters of links. Tests can verify with them that faults had an effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCounts {
    /// Duplicated datagrams.
    pub duplicated: u64,
    /// Reordered datagrams.
    pub reordered: u64,
    /// Datagrams that the proxy sent itself.
    pub injected: u64,
}

type SharedState = Arc<Mutex<ProxyState>>;

/// The indexes of the sender and the receiver.
type LinkId = (usize, usize);

#[derive(Debug)]
struct ProxyState {
    seed: u64,
    /// The nodes, with sockets that send from their advertised addresses.
    nodes: Vec<(ProxiedNode, UdpSocket)>,
    links: BTreeMap<LinkId, LinkState>,
    /// The programs that get the TCP streams in place of a node, by the node's bound address.
    sidecars: BTreeMap<SocketAddr, SocketAddr>,
}

#[derive(Debug)]
struct LinkState {
    faults: Faults,
    counts: LinkCounts,
    /// A reordered datagram, which is sent after the next one.
    held_back: Option<Vec<u8>>,
    /// Recorded datagrams, if enabled.
    captured: Option<VecDeque<Vec<u8>>>,
    rng: Rng,
}

/// Probabilities per datagram, and the maximum random delay.
#[derive(Clone, Copy, Debug, Default)]
struct Faults {
    duplication: f64,
    reordering: f64,
    jitter: Duration,
}

impl GossipProxy {
    /// Creates a proxy without nodes and faults. Random decisions depend only on the seed, the link, and the number of
    /// its previous datagrams.
    pub fn new(seed: u64) -> Self {
        let (network, claim) = claim_network();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("fault-proxy")
            .enable_all()
            .build();
        Self {
            network,
            state: Arc::new(Mutex::new(ProxyState {
                seed,
                nodes: Vec::new(),
                links: BTreeMap::new(),
                sidecars: BTreeMap::new(),
            })),
            runtime: Some(runtime.expect("a runtime for the proxy")),
            _claim: claim,
        }
    }

    /// Adds a node with a new IP address.
    pub fn join(&self) -> ProxiedNode {
        let mut state = self.state.lock();
        let index = state.nodes.len();
        assert!(index < MAX_NODES, "a proxy has at most {MAX_NODES} nodes");
        let last_octet = u8::try_from(index).expect("MAX_NODES fits") + 1;
        let [bind, advertise] = [last_octet, last_octet + ADVERTISED_OFFSET].map(|last| self.free_address(last));
        let node = ProxiedNode { index, bind, advertise };

        let runtime = self.runtime.as_ref().expect("the proxy is not dropped");
        let _runtime_context = runtime.enter();
        let udp = UdpSocket::bind(advertise);
        let tcp = TcpListener::bind(advertise);
        let udp = udp.expect("a free address");
        let tcp = tcp.expect("a free address");
        udp.set_nonblocking(true).expect("a non-blocking socket");
        tcp.set_nonblocking(true).expect("a non-blocking socket");
        state.add(node, udp.try_clone().expect("a second handle of a socket"));
        let udp = tokio::net::UdpSocket::from_std(udp).expect("a socket of this runtime");
        let tcp = tokio::net::TcpListener::from_std(tcp).expect("a socket of this runtime");
        runtime.spawn(forward_datagrams(Arc::clone(&self.state), index, udp));
        runtime.spawn(forward_streams(Arc::clone(&self.state), bind, tcp));
        node
    }

    /// Sends the TCP streams for a node to `sidecar`, as a service mesh does. Datagrams still go to the node.
    pub fn redirect_streams(&self, node: ProxiedNode, sidecar: SocketAddr) {
        self.state.lock().sidecars.insert(node.bind, sidecar);
    }

    /// All links between the nodes that have joined so far.
    pub fn all_links(&self) -> Links {
        self.links(None)
    }

    /// The direction from `from` to `to`.
    pub fn one_way(&self, from: ProxiedNode, to: ProxiedNode) -> Links {
        self.links(Some((from.index, to.index)))
    }

    fn links(&self, only: Option<LinkId>) -> Links {
        Links {
            state: Arc::clone(&self.state),
            only,
        }
    }

    /// Finds a port that is free for both protocols. Other programs do not use the address, so it remains free.
    fn free_address(&self, last: u8) -> SocketAddr {
        let [high, low] = self.network;
        let ip = IpAddr::V4(Ipv4Addr::new(127, high, low, last));
        let is_free = |port: &u16| UdpSocket::bind((ip, *port)).is_ok() && TcpListener::bind((ip, *port)).is_ok();
        let port = PORT_RANGE.clone().find(is_free);
        (ip, port.unwrap_or_else(|| panic!("no free port on {ip}"))).into()
    }
}

impl Drop for GossipProxy {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Waiting would panic in asynchronous tests.
            runtime.shutdown_background();
        }
    }
}

impl Links {
    /// Duplicates datagrams with this probability.
    pub fn duplicate(&self, probability: f64) -> &Self {
        self.for_each_link(|link| link.faults.duplication = probability)
    }

    /// Delays datagrams with this probability until after the next one of the link.
    pub fn reorder(&self, probability: f64) -> &Self {
        self.for_each_link(|link| link.faults.reordering = probability)
    }

    /// Delays each datagram by a random time up to this one, which can also reorder them.
    pub fn jitter(&self, jitter: Duration) -> &Self {
        self.for_each_link(|link| link.faults.jitter = jitter)
    }

    /// Ends all faults of these links, but keeps the counters.
    pub fn heal(&self) -> &Self {
        self.for_each_link(|link| link.faults = Faults::default())
    }

    /// Starts to record datagrams, up to [`MAX_CAPTURED`] per link. Deletes earlier ones.
    pub fn capture(&self) -> &Self {
        self.for_each_link(|link| link.captured = Some(VecDeque::new()))
    }

    /// Returns the datagrams that [`Links::capture`] recorded, by link.
    pub fn captured(&self) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        self.for_each_link(|link| all.extend(link.captured.iter().flatten().cloned()));
        all
    }

    /// Sends a datagram on each of these links, with the address of their sender, as an attacker on the network could
    /// do.
    pub fn inject(&self, datagram: &[u8]) -> &Self {
        self.for_each_link(|link| link.counts.injected += 1);
        let state = self.state.lock();
        for link_id in state.links.keys().filter(|link_id| self.includes(**link_id)) {
            state.send(*link_id, datagram);
        }
        self
    }

    /// Returns the sum of the counters of these links.
    pub fn counts(&self) -> LinkCounts {
        let mut sum = LinkCounts::default();
        self.for_each_link(|link| {
            sum.duplicated += link.counts.duplicated;
            sum.reordered += link.counts.reordered;
            sum.injected += link.counts.injected;
        });
        sum
    }

    fn includes(&self, link_id: LinkId) -> bool {
        self.only.is_none_or(|only| only == link_id)
    }

    fn for_each_link(&self, act: impl FnMut(&mut LinkState)) -> &Self {
        let mut state = self.state.lock();
        let links = state.links.iter_mut().filter(|(link_id, _)| self.includes(**link_id));
        links.map(|(_, link)| link).for_each(act);
        self
    }
}

impl ProxyState {
    fn add(&mut self, node: ProxiedNode, sender: UdpSocket) {
        for other in 0..=node.index {
            for link_id in [(node.index, other), (other, node.index)] {
                let link = LinkState {
                    faults: Faults::default(),
                    counts: LinkCounts::default(),
                    held_back: None,
                    captured: None,
                    rng: Rng::new(self.seed, &[link_id.0 as u64, link_id.1 as u64]),
                };
                self.links.insert(link_id, link);
            }
        }
        self.nodes.push((node, sender));
    }

    /// Sends a datagram from the advertised address of the sender.
    fn send(&self, (from, to): LinkId, datagram: &[u8]) {
        // An error means that the buffer is full or that the node is down, as in a real network.
        let _ = self.nodes[from].1.send_to(datagram, self.nodes[to].0.bind);
    }
}

impl LinkState {
    /// Returns the datagrams to send after this one has arrived, with their delays.
    fn apply_faults(&mut self, datagram: &[u8]) -> Vec<(Vec<u8>, Duration)> {
        if let Some(captured) = &mut self.captured {
            if captured.len() == MAX_CAPTURED {
                captured.pop_front();
            }
            captured.push_back(datagram.to_vec());
        }
        // Always draw the same number of random values, so that faults do not affect each other.
        let is_duplicated = self.rng.sample() < self.faults.duplication;
        let is_reordered = self.rng.sample() < self.faults.reordering;
        let delays = [(); 3].map(|()| self.faults.jitter.mul_f64(self.rng.sample()));
        if is_reordered && self.held_back.is_none() {
            self.counts.reordered += 1;
            self.held_back = Some(datagram.to_vec());
            return Vec::new();
        }
        let mut datagrams = vec![datagram.to_vec()];
        if is_duplicated {
            self.counts.duplicated += 1;
            datagrams.push(datagram.to_vec());
        }
        datagrams.extend(self.held_back.take());
        datagrams.into_iter().zip(delays).collect()
    }
}

/// Reserves a /24 network for a proxy, by listening on its last address.
fn claim_network() -> ([u8; 2], TcpListener) {
    static ATTEMPTS: AtomicU32 = AtomicU32::new(0);
    crate::tools::require_linux("loopback addresses other than 127.0.0.1");
    for _ in 0..10_000 {
        // Different processes start at different numbers to avoid conflicts.
        let number = std::process::id()
            .wrapping_mul(97)
            .wrapping_add(ATTEMPTS.fetch_add(1, Ordering::Relaxed));
        let network = [
            1 + u8::try_from(number % 250).expect("below 250"),
            u8::try_from(number / 250 % 256).expect("below 256"),
        ];
        let address = Ipv4Addr::new(127, network[0], network[1], CLAIM_OCTET);
        if let Ok(claim) = TcpListener::bind((address, PORT_RANGE.start)) {
            return (network, claim);
        }
    }
    panic!("no free network in 127.0.0.0/8");
}

async fn forward_datagrams(shared: SharedState, to: usize, socket: tokio::net::UdpSocket) {
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    loop {
        let received = socket.recv_from(&mut buffer).await;
        let (length, source) = received.expect("could not receive on loopback");
        let mut state = shared.lock();
        let from = state.nodes.iter().position(|(node, _)| node.bind == source);
        let Some(link_id) = from.map(|from| (from, to)) else {
            continue;
        };
        let outgoing = state
            .links
            .get_mut(&link_id)
            .map(|link| link.apply_faults(&buffer[..length]));
        for (datagram, delay) in outgoing.unwrap_or_default() {
            if delay.is_zero() {
                state.send(link_id, &datagram);
                continue;
            }
            let shared = Arc::clone(&shared);
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                shared.lock().send(link_id, &datagram);
            });
        }
    }
}

async fn forward_streams(shared: SharedState, bind: SocketAddr, listener: tokio::net::TcpListener) {
    loop {
        let (client, source) = listener.accept().await.expect("could not accept on loopback");
        let from = shared
            .lock()
            .nodes
            .iter()
            .find_map(|(node, _)| (node.bind.ip() == source.ip()).then_some(node.advertise.ip()));
        let to = shared.lock().sidecars.get(&bind).copied().unwrap_or(bind);
        tokio::spawn(forward_stream(client, from, to));
    }
}

async fn forward_stream(mut client: TcpStream, from: Option<IpAddr>, to: SocketAddr) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    if let Some(ip) = from {
        socket.bind((ip, 0).into())?;
    }
    let mut server = socket.connect(to).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
