//! In-memory gossip between the nodes of one process.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_proto::ident::Origin;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use crate::ports::{
    BoxFuture, Gossip, GossipCensus, GossipCounts, GossipEvent, GossipNode, GossipPeer, GossipRequest, GossipSeeds,
    GossipStream, MAX_GOSSIP_ITEM_BYTES, MAX_PULL_BYTES, PortError,
};

/// When a node's queue is full, its events are dropped, like datagrams. A node that would miss a membership change is
/// removed from the hub instead. That ends its event stream, so the node joins again.
const EVENT_QUEUE_LEN: usize = 1024;
const SMALL_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const LARGE_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A network in memory. Clones share it; [`Hub::node`] makes the adapter of one node.
///
/// All nodes are connected, except by [`Hub::cut`], and messages arrive immediately. Nodes with different key rings
/// or cluster names cannot communicate.
#[derive(Clone, Default)]
pub struct Hub(Arc<Mutex<HubState>>);

// Users may pass a `Hub` to `catch_unwind`, but the mutex of `parking_lot` does not implement these marker traits.
impl std::panic::RefUnwindSafe for Hub {}
impl std::panic::UnwindSafe for Hub {}

#[derive(Default)]
struct HubState {
    nodes: BTreeMap<SocketAddr, Node>,
    /// The pairs of sender and receiver that are disconnected.
    cut_links: BTreeSet<(SocketAddr, SocketAddr)>,
    assigned_address_count: u32,
    /// See [`Hub::set_seeds`]. With `None`, nodes report no seeds.
    seeds: Option<Vec<SocketAddr>>,
}

struct Node {
    info: GossipNode,
    events: mpsc::Sender<GossipEvent>,
    /// The members that were reported to this node as up.
    members: BTreeMap<Origin, SocketAddr>,
    has_left: bool,
}

impl Hub {
    /// An empty network.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The gossip of one node, with its own address.
    #[must_use]
    pub fn node(&self) -> HubGossip {
        let mut state = self.state();
        state.assigned_address_count += 1;
        let [_, a, b, c] = state.assigned_address_count.to_be_bytes();
        HubGossip {
            hub: self.clone(),
            address: SocketAddr::from(([10, a, b, c], 7946)),
            counters: Counters::default(),
        }
    }

    /// Sets the seeds, as one DNS name would. Without Redis, a node must reach more than half of them before it forms a
    /// new cluster. Default: none; nodes form one once they see as many members as their settings expect.
    pub fn set_seeds<'a>(&self, nodes: impl IntoIterator<Item = &'a HubGossip>) {
        let addresses = nodes.into_iter().map(|node| node.address).collect();
        self.state().seeds = Some(addresses);
    }

    /// Disconnects two nodes, or reconnects them if `cut` is false. They notice the change immediately.
    pub fn cut(&self, a: SocketAddr, b: SocketAddr, cut: bool) {
        let mut state = self.state();
        for pair in [(a, b), (b, a)] {
            if cut {
                state.cut_links.insert(pair);
            } else {
                state.cut_links.remove(&pair);
            }
        }
        state.sync_membership();
    }

    fn state(&self) -> MutexGuard<'_, HubState> {
        self.0.lock()
    }
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("memory::Hub").finish_non_exhaustive()
    }
}

impl HubState {
    /// The origin of the node at `address`, if that node is `observer` or can reach it.
    fn origin_at(&self, address: SocketAddr, observer: SocketAddr) -> Option<Origin> {
        let is_reachable = address == observer || self.can_reach(address, observer);
        let node = self.nodes.get(&address).filter(|_| is_reachable)?;
        Some(node.info.origin)
    }

    fn can_reach(&self, from: SocketAddr, to: SocketAddr) -> bool {
        let (Some(sender), Some(receiver)) = (self.nodes.get(&from), self.nodes.get(&to)) else {
            return false;
        };
        // The receiver can decrypt what the sender encrypts only with the same keys and cluster name.
        from != to
            && !sender.has_left
            && !receiver.has_left
            && !self.cut_links.contains(&(from, to))
            && receiver.info.seal.open(&sender.info.seal.seal(b"hello")).is_ok()
    }

    /// Sends each node `Up` and `Down` events for the members that have become reachable or unreachable.
    fn sync_membership(&mut self) {
        self.nodes.retain(|_, node| !node.events.is_closed());

        let addresses: Vec<_> = self.nodes.keys().copied().collect();
        let mut overflowed = Vec::new();
        for addr in &addresses {
            let members: BTreeMap<Origin, GossipPeer> = addresses
                .iter()
                .filter(|other| self.can_reach(**other, *addr) && self.can_reach(*addr, **other))
                .filter_map(|other| self.nodes.get(other).map(|node| (node, *other)))
                .map(|(node, address)| (node.info.origin, to_member(&node.info, address)))
                .collect();
            let Some(node) = self.nodes.get_mut(addr) else {
                continue;
            };
            if node.has_left {
                continue;
            }

            let mut is_delivered = true;
            node.members.retain(|origin, _| {
                let is_up = members.contains_key(origin);
                is_delivered &= is_up || node.events.try_send(GossipEvent::Down(*origin)).is_ok();
                is_up
            });
            for (origin, member) in members {
                if node.members.insert(origin, member.address).is_none() {
                    is_delivered &= node.events.try_send(GossipEvent::Up(member)).is_ok();
                }
            }
            if !is_delivered {
                overflowed.push(*addr);
            }
        }

        for addr in overflowed {
            self.nodes.remove(&addr);
        }
    }
}

fn to_member(node: &GossipNode, address: SocketAddr) -> GossipPeer {
    GossipPeer {
        origin: node.origin,
        address,
        name: node.name.clone(),
    }
}

/// The gossip of one node on a [`Hub`].
#[derive(Debug)]
pub struct HubGossip {
    hub: Hub,
    address: SocketAddr,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    sent: AtomicU64,
    dropped: AtomicU64,
    streams: AtomicU64,
}

impl HubGossip {
    fn join(&self, me: GossipNode) -> GossipStream {
        let (events, receiver) = mpsc::channel(EVENT_QUEUE_LEN);
        let mut state = self.hub.state();
        // The other nodes must notice that a former node at this address is gone.
        if state.nodes.remove(&self.address).is_some() {
            state.sync_membership();
        }
        let node = Node {
            info: me,
            events,
            members: BTreeMap::new(),
            has_left: false,
        };
        state.nodes.insert(self.address, node);
        state.sync_membership();
        Box::pin(ReceiverStream::new(receiver))
    }

    async fn send_request(
        &self,
        to: &GossipPeer,
        request: Vec<u8>,
        max_bytes: usize,
        time_limit: Duration,
    ) -> Result<Vec<u8>, PortError> {
        if request.len() > max_bytes {
            let problem = format!(
                "a request may have at most {max_bytes} bytes, but this one has {}",
                request.len()
            );
            return Err(PortError::Refused(problem));
        }

        let (reply_sender, response) = oneshot::channel();
        let timed_out = || PortError::Unknown("no response arrived in time".into());
        {
            let state = self.hub.state();
            let target = state
                .nodes
                .get(&to.address)
                .filter(|node| node.info.origin == to.origin);
            let sender = state.nodes.get(&self.address);
            let (Some(target), Some(sender), true) = (target, sender, state.can_reach(self.address, to.address)) else {
                // A stream notices that it cannot connect, but a datagram is simply lost.
                return Err(match max_bytes {
                    MAX_PULL_BYTES => PortError::Unavailable("the member is unavailable".into()),
                    _ => timed_out(),
                });
            };

            self.counters.sent.fetch_add(1, Ordering::Relaxed);
            let event = GossipEvent::Asked(GossipRequest {
                from: to_member(&sender.info, self.address),
                request,
                limit: max_bytes,
                answer: reply_sender,
            });
            target.events.try_send(event).map_err(|_| timed_out())?;
        }

        match timeout(time_limit, response).await {
            Ok(Ok(response)) if response.len() <= max_bytes => {
                // The two nodes may have been disconnected meanwhile.
                let is_connected = self.hub.state().can_reach(to.address, self.address);
                is_connected.then_some(response).ok_or_else(timed_out)
            }
            _ => Err(timed_out()),
        }
    }
}

impl Drop for HubGossip {
    fn drop(&mut self) {
        let mut state = self.hub.state();
        state.nodes.remove(&self.address);
        state.sync_membership();
    }
}

impl Gossip for HubGossip {
    fn open(&self, me: GossipNode) -> BoxFuture<'_, Result<GossipStream, PortError>> {
        Box::pin(std::future::ready(Ok(self.join(me))))
    }

    fn broadcast(&self, item: Vec<u8>) {
        let mut state = self.hub.state();
        // A node that has dropped its event stream is gone.
        if state.nodes.values().any(|node| node.events.is_closed()) {
            state.sync_membership();
        }
        if item.is_empty() || item.len() > MAX_GOSSIP_ITEM_BYTES {
            self.counters.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        for (addr, node) in &state.nodes {
            if !state.can_reach(self.address, *addr) {
                continue;
            }
            let counter = match node.events.try_send(GossipEvent::Item(item.clone())) {
                Ok(()) => &self.counters.sent,
                Err(_) => &self.counters.dropped,
            };
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn ask(&self, to: &GossipPeer, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, PortError>> {
        let to = to.clone();
        Box::pin(async move {
            self.send_request(&to, request, MAX_GOSSIP_ITEM_BYTES, SMALL_REQUEST_TIMEOUT)
                .await
        })
    }

    fn pull(&self, to: &GossipPeer, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, PortError>> {
        self.counters.streams.fetch_add(1, Ordering::Relaxed);
        let to = to.clone();
        Box::pin(async move {
            self.send_request(&to, request, MAX_PULL_BYTES, LARGE_REQUEST_TIMEOUT)
                .await
        })
    }

    fn suggest(&self, _: Vec<GossipPeer>) {
        // A hub needs no discovery, because every node already knows all others.
    }

    fn leave(&self) -> BoxFuture<'_, ()> {
        let mut state = self.hub.state();
        if let Some(node) = state.nodes.get_mut(&self.address) {
            node.has_left = true;
            let origin = node.info.origin;
            for node in state.nodes.values_mut() {
                if node.members.remove(&origin).is_some() {
                    // This message can be lost, like a datagram.
                    let _ = node.events.try_send(GossipEvent::Left(origin));
                }
            }
        }
        state.sync_membership();
        Box::pin(std::future::ready(()))
    }

    fn address(&self) -> Option<SocketAddr> {
        let state = self.hub.state();
        state.nodes.contains_key(&self.address).then_some(self.address)
    }

    fn seeds(&self) -> Option<GossipSeeds> {
        let state = self.hub.state();
        let seeds = state.seeds.as_ref()?;
        Some(GossipSeeds {
            resolved: true,
            addresses: seeds.iter().map(|seed| state.origin_at(*seed, self.address)).collect(),
        })
    }

    fn census(&self, members: Vec<SocketAddr>) -> BoxFuture<'_, Result<GossipCensus, PortError>> {
        let state = self.hub.state();
        let is_refused = |to: &SocketAddr| {
            let has_stopped = state
                .nodes
                .get(to)
                .is_none_or(|it| it.has_left || it.events.is_closed());
            has_stopped && !state.cut_links.contains(&(self.address, *to))
        };
        let seeds = state.seeds.iter().filter(|seeds| seeds.contains(&self.address));
        let listed = seeds.flatten();
        let vacant = members
            .iter()
            .chain(listed.clone())
            .filter(|address| is_refused(address));
        Box::pin(std::future::ready(Ok(GossipCensus {
            listed: listed.map(ToString::to_string).collect(),
            vacant: vacant.map(ToString::to_string).collect(),
            ..GossipCensus::default()
        })))
    }

    fn counts(&self) -> GossipCounts {
        let state = self.hub.state();
        let members = state.nodes.get(&self.address).map_or(0, |node| node.members.len());
        GossipCounts {
            datagrams_sent: self.counters.sent.load(Ordering::Relaxed),
            dropped: self.counters.dropped.load(Ordering::Relaxed),
            streams_opened: self.counters.streams.load(Ordering::Relaxed),
            members: members as u64,
            ..GossipCounts::default()
        }
    }
}
