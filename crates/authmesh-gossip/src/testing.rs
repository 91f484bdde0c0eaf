//! Test support: encryption with known keys, and a simulated network of nodes in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_core::ports::DatagramSeal;
use authmesh_proto::crypto::{Context, KeyRing, Kind, NONCE_BYTES, OpenError, SECRET_BYTES, Sealer};
use authmesh_proto::ident::Origin;
use authmesh_proto::time::Moment;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::counters::Counters;
use crate::engine::{Engine, Event};
use crate::swim::{Identity, Timings};

/// Encrypts and decrypts datagrams, with reproducible randomness.
pub(crate) struct TestSeal {
    sealer: Sealer,
    rng: Mutex<SmallRng>,
}

impl std::fmt::Debug for TestSeal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TestSeal")
    }
}

impl TestSeal {
    pub(crate) fn new(cluster: &str, key_byte: u8, seed: u64) -> Arc<Self> {
        let ring = KeyRing::new([1; SECRET_BYTES], vec![[key_byte; SECRET_BYTES]]).unwrap();
        Arc::new(Self {
            sealer: Sealer::new(&ring, cluster),
            rng: Mutex::new(SmallRng::seed_from_u64(seed)),
        })
    }
}

impl DatagramSeal for TestSeal {
    fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let mut nonce = [0; NONCE_BYTES];
        self.random(&mut nonce);
        self.sealer.seal(Kind::Datagram, &Context::new(), nonce, plain)
    }

    fn open(&self, envelope: &[u8]) -> Result<Vec<u8>, OpenError> {
        self.sealer.open(Kind::Datagram, &Context::new(), envelope)
    }

    fn random(&self, bytes: &mut [u8]) {
        self.rng.lock().unwrap().fill(bytes);
    }
}

pub(crate) const TIMINGS: Timings = Timings {
    probe_period: Duration::from_millis(1000),
    probe_rtt: Duration::from_millis(300),
    suspicion: Duration::from_millis(3000),
};

pub(crate) fn address(n: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, (n / 250) as u8, (n % 250) as u8 + 1], 7946))
}

/// The ID of the process of node `n`. In this file, `n` is always the index of a node.
pub(crate) fn origin(n: usize) -> Origin {
    let mut bytes = [7; 16];
    bytes[8..].copy_from_slice(&(n as u64 + 1).to_be_bytes());
    Origin(bytes)
}

/// The SWIM identity of node `n`. A restart gives a node a new ID and a higher `rank`. Of two identities with one
/// address, the higher rank wins. `renewals` counts how often a running node has raised its rank.
pub(crate) fn identity(n: usize, restarts: u64) -> Identity {
    let mut origin = origin(n);
    origin.0[0] = restarts as u8;
    Identity {
        origin,
        address: address(n),
        rank: 1_700_000_000 + restarts,
        renewals: 0,
        name: format!("node-{n}"),
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Packet {
    pub(crate) from: SocketAddr,
    pub(crate) to: SocketAddr,
    pub(crate) bytes: Vec<u8>,
}

/// Nodes that exchange datagrams in virtual time. An [`Engine`] is a node's gossip without its I/O. The same seed gives
/// the same run.
pub(crate) struct Mesh {
    pub(crate) now: Moment,
    pub(crate) nodes: BTreeMap<SocketAddr, Engine>,
    pub(crate) counters: BTreeMap<SocketAddr, Arc<Counters>>,
    pub(crate) events: BTreeMap<SocketAddr, Vec<(Moment, Event)>>,
    /// Ordered by arrival time, then by sending order.
    in_flight: BTreeMap<(Moment, u64), Packet>,
    packet_count: u64,
    rng: SmallRng,
    seed: u64,
    pub(crate) loss_percent: u32,
    pub(crate) duplicate_percent: u32,
    /// Pairs of sender and receiver whose datagrams are dropped.
    pub(crate) cut: BTreeSet<(SocketAddr, SocketAddr)>,
    /// All datagrams that were sent.
    pub(crate) recorded: Vec<Packet>,
    /// How often a timer woke a node.
    pub(crate) wakeups: usize,
}

impl Mesh {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            now: Moment::ORIGIN.plus(Duration::from_secs(100)),
            nodes: BTreeMap::new(),
            counters: BTreeMap::new(),
            events: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            packet_count: 0,
            rng: SmallRng::seed_from_u64(seed),
            seed,
            loss_percent: 0,
            duplicate_percent: 0,
            cut: BTreeSet::new(),
            recorded: Vec::new(),
            wakeups: 0,
        }
    }

    /// A mesh of `nodes` nodes, which joined through the first one.
    pub(crate) fn joined(seed: u64, nodes: usize) -> Self {
        let mut mesh = Self::new(seed);
        for n in 0..nodes {
            mesh.start(n, 0);
        }
        mesh.run(Duration::from_secs(10));
        for n in 0..nodes {
            assert_eq!(mesh.members(n), nodes - 1, "node {n} knows all others");
        }
        mesh
    }

    pub(crate) fn start(&mut self, n: usize, restarts: u64) {
        let seal = TestSeal::new("test", 9, self.seed * 10_007 + n as u64 * 31 + restarts);
        self.start_with(identity(n, restarts), seal);
    }

    pub(crate) fn start_with(&mut self, me: Identity, seal: Arc<dyn DatagramSeal>) {
        let at = me.address;
        let counters = Arc::<Counters>::default();
        let mut engine = Engine::new(me, TIMINGS, seal, Arc::clone(&counters), self.now);
        // Sets node 0 as the join address, which the engine calls a seed. It is unrelated to the random seed.
        engine.update_seed(0, [address(0)], self.now);
        self.nodes.insert(at, engine);
        self.counters.insert(at, counters);
        self.events.entry(at).or_default();
    }

    pub(crate) fn kill(&mut self, n: usize) {
        self.nodes.remove(&address(n));
    }

    pub(crate) fn members(&self, n: usize) -> usize {
        self.nodes[&address(n)].member_count()
    }

    pub(crate) fn count_events(&self, n: usize, matches: impl Fn(&Event) -> bool) -> usize {
        self.events[&address(n)]
            .iter()
            .filter(|(_, event)| matches(event))
            .count()
    }

    pub(crate) fn clear_events(&mut self) {
        self.events.values_mut().for_each(Vec::clear);
    }

    /// Runs `act` on the engine of node `n`.
    pub(crate) fn at<T>(&mut self, n: usize, act: impl FnOnce(&mut Engine, Moment) -> T) -> T {
        let now = self.now;
        let result = act(self.nodes.get_mut(&address(n)).unwrap(), now);
        self.drain_outputs(address(n));
        result
    }

    /// Delivers a recorded or forged datagram.
    pub(crate) fn deliver(&mut self, packet: &Packet) {
        if let Some(node) = self.nodes.get_mut(&packet.to) {
            node.handle_datagram(packet.from, &packet.bytes, self.now);
            self.drain_outputs(packet.to);
        }
    }

    fn drain_outputs(&mut self, at: SocketAddr) {
        let Some(node) = self.nodes.get_mut(&at) else { return };
        while let Some(event) = node.poll_event() {
            self.events.entry(at).or_default().push((self.now, event));
        }
        while let Some((to, bytes)) = node.poll_transmit() {
            let packet = Packet { from: at, to, bytes };
            self.recorded.push(packet.clone());
            if self.cut.contains(&(at, to)) || self.rng.random_range(0..100) < self.loss_percent {
                continue;
            }
            let copies = 1 + u32::from(self.rng.random_range(0..100) < self.duplicate_percent);
            for _ in 0..copies {
                let arrival = self.now.plus(Duration::from_micros(self.rng.random_range(200..2000)));
                self.packet_count += 1;
                self.in_flight.insert((arrival, self.packet_count), packet.clone());
            }
        }
    }

    pub(crate) fn run(&mut self, time: Duration) {
        let deadline = self.now.plus(time);
        loop {
            let timer = self.nodes.iter().map(|(at, node)| (node.next_timer(), *at)).min();
            let arrival = self.in_flight.first_key_value().map(|((at, _), _)| *at);
            let next = timer
                .map_or(Moment::NEVER, |(due, _)| due)
                .min(arrival.unwrap_or(Moment::NEVER));
            if next > deadline {
                break;
            }
            self.now = self.now.max(next);
            if arrival == Some(next)
                && let Some((_, packet)) = self.in_flight.pop_first()
            {
                self.deliver(&packet);
            } else if let Some((_, at)) = timer {
                let now = self.now;
                if let Some(node) = self.nodes.get_mut(&at) {
                    node.run_timers(now);
                    self.wakeups += 1;
                }
                self.drain_outputs(at);
            }
        }
        self.now = deadline;
    }
}
