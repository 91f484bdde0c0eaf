//! Tests the contract of [`Gossip`]: membership, broadcasts of items, and requests to one node.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_core::clock::{SystemClock, SystemEntropy};
use authmesh_core::ports::{
    BoxFuture, Clock as _, DatagramSeal, Entropy as _, Gossip, GossipEvent, GossipNode, GossipPeer, GossipStream,
    MAX_GOSSIP_ITEM_BYTES, MAX_PULL_BYTES, PortError,
};
use authmesh_proto::crypto::{Context, KeyRing, Kind, NONCE_BYTES, OpenError, SECRET_BYTES, Sealer};
use authmesh_proto::ident::Origin;
use tokio::time::timeout;
use tokio_stream::StreamExt as _;

use super::checks;

/// Timeout for events that must happen, much longer than any adapter needs.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Creates adapters for the suite.
pub trait GossipFactory: Sync {
    /// Creates unopened adapters for `nodes` nodes that can reach each other.
    fn nodes(&self, nodes: usize) -> BoxFuture<'_, Vec<Arc<dyn Gossip>>>;
}

/// Runs all checks of the port.
pub async fn suite(factory: &dyn GossipFactory) {
    checks!(
        factory,
        all_nodes_find_each_other,
        items_reach_all_other_nodes,
        long_items_and_requests_are_refused,
        requests_get_responses,
        requests_without_a_response_fail,
        nodes_can_leave_and_rejoin,
        other_clusters_are_ignored,
    );
}

/// Encrypts datagrams with a fixed key ring.
pub struct Seal(Sealer);

impl Seal {
    /// Creates the seal for a cluster. All clusters use the same key ring.
    pub fn of(cluster: &str) -> Arc<Self> {
        let ring = KeyRing::new([1; SECRET_BYTES], vec![[2; SECRET_BYTES]]).expect("the keys differ");
        Arc::new(Self(Sealer::new(&ring, cluster)))
    }
}

impl fmt::Debug for Seal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seal")
    }
}

impl DatagramSeal for Seal {
    fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let mut nonce = [0; NONCE_BYTES];
        self.random(&mut nonce);
        self.0.seal(Kind::Datagram, &Context::new(), nonce, plain)
    }

    fn open(&self, envelope: &[u8]) -> Result<Vec<u8>, OpenError> {
        self.0.open(Kind::Datagram, &Context::new(), envelope)
    }

    fn random(&self, bytes: &mut [u8]) {
        SystemEntropy.fill(bytes);
    }
}

/// A node with an open adapter.
pub struct GossipMember {
    /// The adapter.
    pub gossip: Arc<dyn Gossip>,
    /// The ID of this node, which changes each time the adapter is opened.
    pub origin: Origin,
    events: GossipStream,
    /// Whether to respond to requests with their reversed bytes.
    responds: bool,
    known_members: BTreeSet<GossipPeer>,
}

impl fmt::Debug for GossipMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GossipMember")
            .field("origin", &self.origin)
            .finish_non_exhaustive()
    }
}

impl GossipMember {
    /// Opens an adapter with a new origin.
    pub async fn open(gossip: Arc<dyn Gossip>, name: &str, cluster: &str) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let mut origin = Origin([0xab; 16]);
        origin.0[..8].copy_from_slice(&NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes());
        let node = GossipNode {
            origin,
            name: name.into(),
            started: SystemClock.now().wall,
            seal: Seal::of(cluster),
        };
        let events = gossip.open(node).await.expect("could not open the adapter");
        Self {
            gossip,
            origin,
            events,
            responds: true,
            known_members: BTreeSet::new(),
        }
    }

    /// Returns the next event. Tracks the other nodes, and responds to requests.
    pub async fn event(&mut self) -> GossipEvent {
        loop {
            let event = self.events.next().await.expect("the stream does not end");
            match &event {
                GossipEvent::Up(member) => {
                    self.known_members.retain(|known| known.origin != member.origin);
                    self.known_members.insert(member.clone());
                }
                GossipEvent::Down(origin) | GossipEvent::Left(origin) => {
                    self.known_members.retain(|known| known.origin != *origin);
                }
                _ => {}
            }
            match event {
                GossipEvent::Asked(mut incoming) if self.responds => {
                    incoming.request.reverse();
                    // The request may have timed out.
                    let _ = incoming.answer.send(incoming.request);
                }
                event => return event,
            }
        }
    }

    /// Waits for an event.
    pub async fn until(&mut self, what: &str, wanted: impl Fn(&GossipEvent) -> bool) -> GossipEvent {
        let waiting = async {
            loop {
                let event = self.event().await;
                if wanted(&event) {
                    return event;
                }
            }
        };
        match timeout(TIMEOUT, waiting).await {
            Ok(event) => event,
            Err(_) => panic!("{what}: did not happen within {TIMEOUT:?}"),
        }
    }

    /// Waits until this node knows exactly this number of others.
    pub async fn company(&mut self, others: usize) -> BTreeSet<GossipPeer> {
        let waiting = async {
            while self.known_members.len() != others {
                self.event().await;
            }
        };
        if timeout(TIMEOUT, waiting).await.is_err() {
            panic!("{others} others: {:?}", self.known_members);
        }
        self.known_members.clone()
    }

    /// Processes events while a future runs.
    pub async fn during<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        loop {
            tokio::select! {
                value = &mut future => return value,
                _ = self.event() => {}
            }
        }
    }
}

/// Opens nodes of one cluster, and waits until they know each other.
pub async fn open(factory: &dyn GossipFactory, nodes: usize) -> Vec<GossipMember> {
    let mut members = Vec::new();
    for (n, gossip) in factory.nodes(nodes).await.into_iter().enumerate() {
        members.push(GossipMember::open(gossip, &format!("node-{n}"), "conformance").await);
    }
    for member in &mut members {
        member.company(nodes - 1).await;
    }
    members
}

/// Returns what `member` knows about `other`.
fn view_of_member(member: &GossipMember, other: &GossipMember) -> GossipPeer {
    let seen = member.known_members.iter().find(|seen| seen.origin == other.origin);
    seen.cloned().expect("the nodes know each other")
}

async fn all_nodes_find_each_other(factory: &dyn GossipFactory) {
    let members = open(factory, 3).await;
    for (n, member) in members.iter().enumerate() {
        for (other, other_member) in members.iter().enumerate().filter(|(other, _)| *other != n) {
            let known = view_of_member(member, other_member);
            assert_eq!(known.name, format!("node-{other}"));
            assert_eq!(Some(known.address), other_member.gossip.address());
        }
        assert_eq!(member.gossip.counts().members, 2);
    }
}

async fn items_reach_all_other_nodes(factory: &dyn GossipFactory) {
    let mut members = open(factory, 3).await;
    for length in [1, 100, MAX_GOSSIP_ITEM_BYTES] {
        let item = vec![length as u8; length];
        members[0].gossip.broadcast(item.clone());
        for member in &mut members[1..] {
            let wanted = |event: &GossipEvent| matches!(event, GossipEvent::Item(received) if *received == item);
            member.until("the item", wanted).await;
        }
    }
}

async fn long_items_and_requests_are_refused(factory: &dyn GossipFactory) {
    let mut members = open(factory, 2).await;
    let to = view_of_member(&members[0], &members[1]);
    members[0].gossip.broadcast(vec![1; MAX_GOSSIP_ITEM_BYTES + 1]);
    members[0].gossip.broadcast(b"after it".to_vec());
    let item = members[1]
        .until("an item", |event| matches!(event, GossipEvent::Item(_)))
        .await;
    assert!(
        matches!(item, GossipEvent::Item(item) if item == b"after it"),
        "the longer item must be refused"
    );
    let by_udp = members[0].gossip.ask(&to, vec![1; MAX_GOSSIP_ITEM_BYTES + 1]).await;
    assert!(matches!(by_udp, Err(PortError::Refused(_))), "{by_udp:?}");
    let by_tcp = members[0].gossip.pull(&to, vec![1; MAX_PULL_BYTES + 1]).await;
    assert!(matches!(by_tcp, Err(PortError::Refused(_))), "{by_tcp:?}");
}

async fn requests_get_responses(factory: &dyn GossipFactory) {
    let mut members = open(factory, 2).await;
    let to = view_of_member(&members[0], &members[1]);
    let client = Arc::clone(&members[0].gossip);
    for length in [0, 1, MAX_GOSSIP_ITEM_BYTES] {
        let request: Vec<u8> = (0..length).map(|n| n as u8).collect();
        let response = members[1]
            .during(client.ask(&to, request.clone()))
            .await
            .expect("a response");
        assert!(response.iter().rev().eq(&request), "{length}");
    }
    for length in [0, MAX_GOSSIP_ITEM_BYTES + 1, MAX_PULL_BYTES] {
        let request: Vec<u8> = (0..length).map(|n| (n % 251) as u8).collect();
        let response = members[1]
            .during(client.pull(&to, request.clone()))
            .await
            .expect("a response");
        assert!(response.iter().rev().eq(&request), "{length}");
    }
    members[1].responds = false;
    let request = client.ask(&to, b"who am I".to_vec());
    let response = async {
        let event = members[1]
            .until("a request", |event| matches!(event, GossipEvent::Asked(_)))
            .await;
        let GossipEvent::Asked(incoming) = event else {
            unreachable!()
        };
        assert_eq!(incoming.request, b"who am I");
        // Headers of the datagram may need some bytes.
        assert!(
            (MAX_GOSSIP_ITEM_BYTES - 16..=MAX_GOSSIP_ITEM_BYTES).contains(&incoming.limit),
            "{}",
            incoming.limit
        );
        incoming
            .answer
            .send(incoming.from.name.into_bytes())
            .expect("the client waits for the response");
        incoming.from.origin
    };
    let (answer, from) = tokio::join!(request, response);
    assert_eq!((answer.as_deref(), from), (Ok(&b"node-0"[..]), members[0].origin));
}

async fn requests_without_a_response_fail(factory: &dyn GossipFactory) {
    let mut members = open(factory, 2).await;
    let to = view_of_member(&members[0], &members[1]);
    let client = Arc::clone(&members[0].gossip);
    members[1].responds = false;
    let unanswered = members[1].during(client.ask(&to, b"?".to_vec())).await;
    assert!(matches!(unanswered, Err(PortError::Unknown(_))), "{unanswered:?}");
    let unanswered = members[1].during(client.pull(&to, b"?".to_vec())).await;
    assert!(matches!(unanswered, Err(PortError::Unknown(_))), "{unanswered:?}");
    drop(members.pop());
    let gone = timeout(TIMEOUT, client.pull(&to, b"?".to_vec()))
        .await
        .expect("the request does not end");
    assert!(gone.is_err(), "{gone:?}");
}

async fn nodes_can_leave_and_rejoin(factory: &dyn GossipFactory) {
    let mut members = open(factory, 3).await;
    let gone = members[2].origin;
    members[2].gossip.leave().await;
    for member in &mut members[..2] {
        let wanted = |event: &GossipEvent| matches!(event, GossipEvent::Left(origin) if *origin == gone);
        member.until("the node's leave message", wanted).await;
        assert_eq!(member.company(1).await.len(), 1);
    }
    let gossip = Arc::clone(&members[2].gossip);
    let mut restarted = GossipMember::open(gossip, "node-2", "conformance").await;
    restarted.company(2).await;
    for member in &mut members[..2] {
        let known_members = member.company(2).await;
        assert!(
            known_members.iter().any(|member| member.origin == restarted.origin),
            "{known_members:?}"
        );
    }
    // A new run also replaces a node that did not leave.
    let gossip = Arc::clone(&restarted.gossip);
    let before = restarted.origin;
    let mut restarted = GossipMember::open(gossip, "node-2", "conformance").await;
    restarted.company(2).await;
    for member in &mut members[..2] {
        member
            .until(
                "the new start",
                |event| matches!(event, GossipEvent::Up(member) if member.origin == restarted.origin),
            )
            .await;
        let known_members = member.company(2).await;
        assert!(
            known_members.iter().all(|member| member.origin != before),
            "{known_members:?}"
        );
    }
}

async fn other_clusters_are_ignored(factory: &dyn GossipFactory) {
    let adapters = factory.nodes(3).await;
    let mut members = Vec::new();
    for (gossip, cluster) in adapters.into_iter().zip(["one", "one", "another"]) {
        members.push(GossipMember::open(gossip, "node", cluster).await);
    }
    let mut foreign_node = members.pop().expect("three were opened");
    for member in &mut members {
        member.company(1).await;
    }
    foreign_node.gossip.broadcast(b"other cluster".to_vec());
    members[0].gossip.broadcast(b"same cluster".to_vec());
    let item = members[1]
        .until("an item", |event| matches!(event, GossipEvent::Item(_)))
        .await;
    assert!(matches!(item, GossipEvent::Item(item) if item == b"same cluster"));
    let event = timeout(Duration::from_millis(300), foreign_node.event()).await;
    assert!(event.is_err(), "other clusters must not receive anything: {event:?}");
}
