//! Passes events between the gossip adapter, the node's state machine, and extensions such as the cache, which serve
//! their own kinds of request.

mod rejections;
mod report;
mod sync_watch;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::{Context, Kind, OpenError};
use authmesh_proto::gossip::{self, MemberInfo};
use rand::seq::IteratorRandom as _;
use tokio::sync::oneshot;

use super::{Codec, Node};
use crate::base::problems::kinds;
use crate::base::telemetry::{Timing, attr_value};
use crate::ports::{DatagramSeal, GossipEvent, GossipNode, GossipPeer, GossipStream, PortError};

pub(super) use rejections::RejectionLogger;
pub(super) use report::describe_silence;
pub use report::{GossipHealth, GossipStats};
pub(super) use sync_watch::SyncWatch;

/// The target of log lines about gossip. Operators filter by it, so it stays although there is no module `road`.
pub(super) const TARGET: &str = "authmesh::node::gossip::road";
/// Enforced here in case the adapter does not enforce its own timeout.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(6);

/// Encrypts and decrypts datagrams with the current key ring of the node.
pub(crate) struct DatagramSealer(Arc<Codec>);

impl fmt::Debug for DatagramSealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sealing")
    }
}

impl DatagramSeal for DatagramSealer {
    fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let sealer = self.0.sealer();
        sealer.seal(Kind::Datagram, &Context::new(), self.0.nonce(), plain)
    }

    fn open(&self, envelope: &[u8]) -> Result<Vec<u8>, OpenError> {
        self.0.sealer().open(Kind::Datagram, &Context::new(), envelope)
    }

    fn random(&self, bytes: &mut [u8]) {
        self.0.fill_random(bytes);
    }
}

fn to_member_info(member: GossipPeer) -> MemberInfo {
    MemberInfo {
        origin: member.origin,
        address: member.address.to_string(),
        name: member.name,
    }
}

/// Converts the state machine's peer type to the port's. Returns `None` if the peer has no valid address.
pub(crate) fn to_gossip_peer(member: &MemberInfo) -> Option<GossipPeer> {
    let address: SocketAddr = member.address.parse().ok()?;
    Some(GossipPeer {
        origin: member.origin,
        address,
        name: member.name.clone(),
    })
}

pub(crate) fn gossip_node(node: &Node) -> GossipNode {
    GossipNode {
        origin: node.origin,
        name: node.name.clone(),
        started: node.now().wall,
        seal: Arc::new(DatagramSealer(Arc::clone(&node.codec))),
    }
}

/// Opens the gossip adapter. Returns `None` without gossip, or on a failure, after which the caller retries.
pub(super) async fn open(node: &Node) -> Option<GossipStream> {
    let result = node.gossip()?.open(gossip_node(node)).await;
    let cause = result
        .as_ref()
        .err()
        .map(|error| format!("gossip could not be started on this node: {error}"));
    node.problems
        .set(node.now(), kinds::GOSSIP_UNREACHABLE, None, cause.as_deref());
    result.ok()
}

/// Converts a gossip event into an input for the machine, with a response channel if the event is a request
/// (`Request`). The machine's response repeats `request_id`. Requests that an [`Extension`](super::Extension) serves
/// yield no input.
pub(super) fn from_gossip(
    node: &Arc<Node>,
    event: GossipEvent,
    request_id: u64,
) -> (Option<gossip::Input>, Option<oneshot::Sender<Vec<u8>>>) {
    let input = match event {
        GossipEvent::Up(member) => gossip::Input::Up(to_member_info(member)),
        GossipEvent::Down(origin) => gossip::Input::Down(origin),
        GossipEvent::Left(origin) => gossip::Input::Gone(origin),
        GossipEvent::Item(item) => gossip::Input::Item(item),
        GossipEvent::Asked(incoming) => {
            if let Some(extension) = node
                .extensions
                .iter()
                .find(|extension| extension.handles(&incoming.request))
            {
                Arc::clone(extension).respond(node, incoming);
                return (None, None);
            }

            let input = gossip::Input::Request {
                request_id,
                from: to_member_info(incoming.from),
                request: incoming.request,
                limit: incoming.limit,
            };
            return (Some(input), Some(incoming.answer));
        }
        GossipEvent::Slow(timer_lag) => {
            let late_ms = timer_lag.as_millis();
            tracing::warn!(target: TARGET, late_ms, "this node is so slow that other members may consider it dead");
            return (None, None);
        }
    };
    (Some(input), None)
}

/// Sends a request to a member, by datagram or by stream. Returns `None` if there is no response.
pub(super) async fn exchange(node: &Node, to: &MemberInfo, request: Vec<u8>, by_stream: bool) -> Option<Vec<u8>> {
    let to = to_gossip_peer(to)?;
    let port = node.gossip()?;
    let transport = if by_stream { "stream" } else { "datagram" };
    let call = if by_stream {
        port.pull(&to, request)
    } else {
        port.ask(&to, request)
    };

    let timer = node.start_timer();
    let result = tokio::time::timeout(EXCHANGE_TIMEOUT, call).await;
    if by_stream {
        let error = match &result {
            Ok(response) => response.as_ref().err().cloned(),
            Err(_) => Some(PortError::Unknown(format!("no response within {EXCHANGE_TIMEOUT:?}"))),
        };
        let failure = error.map(|error| (node.monotonic_now(), error));
        node.sync_watch.record_tcp_result(&to.origin, failure);
    } else {
        let has_failed = !matches!(result, Ok(Ok(_)));
        node.sync_watch.record_poll_result(&to.origin, has_failed);
    }

    let (response, error) = match result {
        Ok(Ok(response)) => (Some(response), None),
        Ok(Err(error)) => (None, Some(error.code())),
        Err(_) => (None, Some("timeout")),
    };
    let attributes = [
        ("transport", attr_value(transport)),
        ("error.type", error.and_then(attr_value)),
    ];
    node.record_timing(Timing::GossipExchange, timer, &attributes);
    response
}

/// Returns `None` if the census has failed.
pub(super) async fn take_census(node: &Node, members: &[String]) -> Option<gossip::Census> {
    let members = members.iter().filter_map(|address| address.parse().ok());
    let census = node.gossip()?.census(members.collect());
    tokio::time::timeout(EXCHANGE_TIMEOUT, census).await.ok()?.ok()
}

impl Node {
    /// The other nodes that SWIM can reach.
    pub(crate) fn members_up(&self) -> Vec<MemberInfo> {
        let machine = self.machine();
        let members = machine.gossip().into_iter().flat_map(gossip::Gossip::members);
        let others = members.filter(|(member, is_up, _)| *is_up && member.origin != self.origin);
        others.map(|(member, ..)| member).collect()
    }

    /// A uniform random sample of the reachable members.
    pub(crate) fn random_members(&self, max_count: usize) -> Vec<GossipPeer> {
        let members = self.members_up();
        let peers = members.iter().filter_map(to_gossip_peer);
        peers.sample(&mut self.rng(), max_count)
    }
}
