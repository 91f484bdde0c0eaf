//! Sixteen nodes, with and without packet loss.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use authmesh_conformance::gossip::GossipMember;
use authmesh_core::ports::{Gossip, GossipEvent};
use authmesh_gossip::{PacketFilter, SwimGossip};
use authmesh_proto::ident::Origin;
use authmesh_test_support::rng::Rng;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{address, config};

const NODES: usize = 16;
const DEADLINE: Duration = Duration::from_secs(30);

/// A node, and the task that collects its events.
struct Node {
    gossip: Arc<dyn Gossip>,
    origin: Origin,
    task: JoinHandle<()>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A node, and an event that it had.
type Observations = (Origin, GossipEvent);

struct Mesh {
    addresses: Vec<SocketAddr>,
    nodes: BTreeMap<usize, Node>,
    sender: mpsc::UnboundedSender<Observations>,
    incoming: mpsc::UnboundedReceiver<Observations>,
    /// Whom each node knows.
    views: BTreeMap<Origin, BTreeSet<Origin>>,
    packet_filter: Option<Arc<dyn PacketFilter>>,
}

impl Mesh {
    /// Starts all nodes, with the first one as their seed.
    async fn joined(packet_filter: Option<Arc<dyn PacketFilter>>) -> Self {
        let (sender, incoming) = mpsc::unbounded_channel();
        let mut mesh = Self {
            addresses: (0..NODES).map(|_| address()).collect(),
            nodes: BTreeMap::new(),
            sender,
            incoming,
            views: BTreeMap::new(),
            packet_filter,
        };
        let begun = Instant::now();
        for n in 0..NODES {
            mesh.start(n).await;
        }
        mesh.agrees("everyone knows everyone").await;
        eprintln!("16 nodes joined through one seed in {:?}", begun.elapsed());
        mesh
    }

    async fn start(&mut self, n: usize) {
        let config = config(self.addresses[n], &self.addresses[..1]);
        let gossip = match &self.packet_filter {
            Some(packet_filter) => SwimGossip::with_packet_filter(config, Arc::clone(packet_filter)),
            None => SwimGossip::new(config),
        };
        let mut member = GossipMember::open(Arc::new(gossip.unwrap()), &format!("node-{n}"), "sixteen").await;
        let gossip = Arc::clone(&member.gossip);
        let origin = member.origin;
        let sender = self.sender.clone();
        let task = tokio::spawn(async move {
            loop {
                let event = member.event().await;
                if sender.send((origin, event)).is_err() {
                    return;
                }
            }
        });
        self.nodes.insert(n, Node { gossip, origin, task });
    }

    async fn next(&mut self) -> Observations {
        let heard = self.incoming.recv().await.unwrap();
        let view = self.views.entry(heard.0).or_default();
        match &heard.1 {
            GossipEvent::Up(member) => drop(view.insert(member.origin)),
            GossipEvent::Down(origin) | GossipEvent::Left(origin) => drop(view.remove(origin)),
            _ => {}
        }
        heard
    }

    /// Waits until each node knows all others, and no one else. Events are not counted: on a busy machine, a node may
    /// take another one for dead for a moment.
    async fn agrees(&mut self, what: &str) {
        let all: BTreeSet<Origin> = self.nodes.values().map(|node| node.origin).collect();
        let agreed = timeout(DEADLINE, async {
            while !all.iter().all(|node| {
                let known = self.views.get(node).into_iter().flatten().chain([node]);
                known.copied().collect::<BTreeSet<_>>() == all
            }) {
                self.next().await;
            }
        });
        assert!(agreed.await.is_ok(), "{what}: did not happen within {DEADLINE:?}");
    }

    /// Sends an item from one node until all others have it. Returns how long it took to reach the last of them.
    async fn last(&mut self, from: usize, item: &str) -> Duration {
        let born = Instant::now();
        let mut missing = self.nodes.keys().copied().collect::<BTreeSet<_>>();
        missing.remove(&from);
        // A member that is taken for dead at that moment misses a broadcast, and gets later ones.
        for attempt in 0..DEADLINE.as_secs() {
            let sent = format!("{attempt} {item}").into_bytes();
            self.nodes[&from].gossip.broadcast(sent);
            let _ = timeout(Duration::from_secs(1), async {
                while !missing.is_empty() {
                    let (by, event) = self.next().await;
                    if matches!(event, GossipEvent::Item(came) if came.ends_with(item.as_bytes())) {
                        missing.retain(|node| self.nodes[node].origin != by);
                    }
                }
            })
            .await;
            if missing.is_empty() {
                return born.elapsed();
            }
        }
        panic!("{missing:?} did not get the item within {DEADLINE:?}")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the loopback addresses of Linux")]
async fn sixteen_nodes_exchange_items_lose_one_and_readmit_it() {
    let mut mesh = Mesh::joined(None).await;
    let mut took = Vec::new();
    for n in 0..200_usize {
        took.push(mesh.last(n % NODES, &format!(" item {n}").repeat(20)).await);
    }
    took.sort();
    eprintln!(
        "to the last of 16 on loopback: p50 {:?}, p99 {:?}, max {:?}",
        took[100], took[198], took[199]
    );

    // A killed node sends no leave message.
    drop(mesh.nodes.remove(&5));
    let killed = Instant::now();
    mesh.agrees("all remove the dead node").await;
    eprintln!("all removed the dead node after {:?}", killed.elapsed());

    // A restart at the same address.
    let begun = Instant::now();
    mesh.start(5).await;
    mesh.agrees("all admit the restarted node").await;
    eprintln!("all admitted the restarted node after {:?}", begun.elapsed());

    // A node that leaves.
    let leaver = mesh.nodes.remove(&9).unwrap();
    let begun = Instant::now();
    leaver.gossip.leave().await;
    mesh.agrees("all know that the node has left").await;
    eprintln!("all knew that the node had left after {:?}", begun.elapsed());
}

/// Drops 30 % of all datagrams, reproducibly.
#[derive(Debug)]
struct Lossy(AtomicU64, Mutex<Rng>);

impl PacketFilter for Lossy {
    fn datagram(&self, _: SocketAddr, _: usize) -> bool {
        // Random, because a protocol could synchronize with a simple pattern.
        let passes = self.1.lock().unwrap().below(100) >= 30;
        self.0.fetch_add(u64::from(!passes), Ordering::Relaxed);
        passes
    }

    fn stream(&self, _: SocketAddr) -> bool {
        true
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the loopback addresses of Linux")]
async fn sixteen_nodes_stay_together_at_30_percent_loss() {
    let lossy = Arc::new(Lossy(AtomicU64::new(0), Mutex::new(Rng::new(1, &[]))));
    let mut mesh = Mesh::joined(Some(Arc::clone(&lossy) as _)).await;
    let mut took = Vec::new();
    let mut complete = 0;
    let items = 100_usize;
    for n in 0..items {
        let from = n % NODES;
        let item = format!("lossy item {n}").into_bytes();
        let born = Instant::now();
        mesh.nodes[&from].gossip.broadcast(item.clone());
        let mut missing = NODES - 1;
        // Broadcasts are best effort. Later items would come from anti-entropy.
        let arrived = timeout(Duration::from_secs(1), async {
            while missing > 0 {
                if let (_, GossipEvent::Item(came)) = mesh.next().await
                    && came == item
                {
                    missing -= 1;
                }
            }
        });
        if arrived.await.is_ok() {
            complete += 1;
            took.push(born.elapsed());
        }
    }
    took.sort();
    eprintln!(
        "30 % loss: {complete} of {items} items reached all 16, p50 {:?}, max {:?}; {} datagrams lost",
        took[took.len() / 2],
        took[took.len() - 1],
        lossy.0.load(Ordering::Relaxed)
    );
    assert!(complete >= items - 2, "{complete}");
}
