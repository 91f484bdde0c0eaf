//! Gossip: the transport between nodes that needs no Redis.
//!
//! An adapter of [`Gossip`] carries bytes between members and reports membership. `authmesh_proto::gossip` decides what
//! the bytes mean, which members to trust, and when a node is coherent.

use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::OpenError;
use authmesh_proto::ident::Origin;
use authmesh_proto::time::Unix;
use tokio::sync::oneshot;
use tokio_stream::Stream;

use super::{BoxFuture, GossipCensus, GossipSeeds, PortError};

/// The maximum size of a [`Gossip::broadcast`] item, and of a [`Gossip::ask`] request or response, in bytes. With
/// header and envelope, it fits in a datagram of 1,400 bytes.
pub const MAX_GOSSIP_ITEM_BYTES: usize = 1200;

/// The maximum size of a [`Gossip::pull`] request or response, in bytes.
pub const MAX_PULL_BYTES: usize = 1 << 20;

/// A stream of gossip events. It ends when the adapter gives up; the node then opens it again.
pub type GossipStream = Pin<Box<dyn Stream<Item = GossipEvent> + Send>>;

/// Talks to the other members of the cluster.
///
/// All messages are encrypted with the cluster's key ring. Messages that fail to decrypt, are replayed, or exceed their
/// source's rate limit are dropped. Delivery is best effort: messages may be lost, duplicated, reordered and delayed.
pub trait Gossip: fmt::Debug + Send + Sync {
    /// Binds the sockets and joins the cluster. Opening again ends the previous stream.
    ///
    /// # Errors
    /// When the sockets could not be bound. Unresponsive seeds are not an error: they are retried indefinitely.
    fn open(&self, me: GossipNode) -> BoxFuture<'_, Result<GossipStream, PortError>>;

    /// Sends an item of at most [`MAX_GOSSIP_ITEM_BYTES`] bytes to every member immediately. Best effort; failures are
    /// not reported.
    fn broadcast(&self, item: Vec<u8>);

    /// Sends a request to one member and waits for the response. Both are datagrams of at most
    /// [`MAX_GOSSIP_ITEM_BYTES`] bytes. There are no retries, and the timeout is 1 s.
    ///
    /// Cancel safety: the member may or may not have seen the request.
    ///
    /// # Errors
    /// [`PortError::Unknown`] when no response arrived, [`PortError::Refused`] when the request is too long.
    fn ask(&self, to: &GossipPeer, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, PortError>>;

    /// Like [`Gossip::ask`], but over a TCP stream. Request and response have at most [`MAX_PULL_BYTES`] bytes, and the
    /// timeout is 5 s.
    ///
    /// # Errors
    /// As [`Gossip::ask`]; [`PortError::Unavailable`] when connecting failed.
    fn pull(&self, to: &GossipPeer, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, PortError>>;

    /// Suggests members that have registered their addresses in Redis. The adapter contacts them like seeds.
    fn suggest(&self, peers: Vec<GossipPeer>);

    /// Announces that this node is leaving. Takes at most 1 s.
    fn leave(&self) -> BoxFuture<'_, ()>;

    /// Where others reach this node; `None` before [`Gossip::open`].
    fn address(&self) -> Option<SocketAddr>;

    /// The adapter's counters.
    fn counts(&self) -> GossipCounts;

    /// The addresses that the seeds resolve to, and the member at each. Without Redis, a node does not bootstrap a
    /// cluster until it has reached more than half of them. With `None`, the node bootstraps once it has the
    /// expected number of members.
    fn seeds(&self) -> Option<GossipSeeds>;

    /// Looks up the seeds, and finds out which of their addresses and of these `members` have no node.
    ///
    /// # Errors
    /// When gossip is not running.
    fn census(&self, members: Vec<SocketAddr>) -> BoxFuture<'_, Result<GossipCensus, PortError>>;
}

/// A node, as its gossip adapter knows it.
#[derive(Debug, Clone)]
pub struct GossipNode {
    /// The node's random ID, which is new after each start.
    pub origin: Origin,
    /// Its configured name.
    pub name: String,
    /// The node's wall clock time at its start. If two nodes claim the same address, the later one wins.
    pub started: Unix,
    /// Encrypts outgoing messages and decrypts incoming ones.
    pub seal: Arc<dyn DatagramSeal>,
}

/// Encrypts and decrypts datagrams and stream frames with the cluster's key ring, which may be rotated at any time.
pub trait DatagramSeal: fmt::Debug + Send + Sync {
    /// Encrypts `plain`. The result is [`ENVELOPE_OVERHEAD`](authmesh_proto::crypto::ENVELOPE_OVERHEAD) bytes longer.
    fn seal(&self, plain: &[u8]) -> Vec<u8>;

    /// Decrypts an envelope.
    ///
    /// # Errors
    /// When no member of the cluster created the envelope, or this node does not have its key.
    fn open(&self, envelope: &[u8]) -> Result<Vec<u8>, OpenError>;

    /// Fills `bytes` from the node's random source.
    fn random(&self, bytes: &mut [u8]);
}

/// A member, as others reach it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GossipPeer {
    /// The member's random ID, which is new after each start.
    pub origin: Origin,
    /// Where its datagrams and streams go.
    pub address: SocketAddr,
    /// Its configured name.
    pub name: String,
}

/// An event from the gossip adapter.
#[derive(Debug)]
pub enum GossipEvent {
    /// SWIM reports that a member is alive. Also sent when the member's address or name changes.
    Up(GossipPeer),
    /// SWIM has declared a member down: it may be dead, or unreachable from this node.
    Down(Origin),
    /// A member has left gracefully. If it restarts, it has another ID.
    Left(Origin),
    /// A broadcast item of some member.
    Item(Vec<u8>),
    /// A request from a member.
    Asked(GossipRequest),
    /// This node's gossip task was delayed by this much, so it may have wrongly suspected other members. It has
    /// extended its timeouts.
    Slow(Duration),
}

/// A request from a member, through [`Gossip::ask`] or [`Gossip::pull`]. Dropping it without a response looks like
/// packet loss to the sender.
#[derive(Debug)]
pub struct GossipRequest {
    /// The sender. Its datagrams have proven that it has the key ring and is currently at its address.
    pub from: GossipPeer,
    /// The request.
    pub request: Vec<u8>,
    /// The maximum size of the response, in bytes.
    pub limit: usize,
    /// The channel for the response.
    pub answer: oneshot::Sender<Vec<u8>>,
}

/// Counters of an adapter, since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct GossipCounts {
    /// Datagrams sent.
    pub datagrams_sent: u64,
    /// Datagrams received and accepted.
    #[serde(rename = "datagrams_taken")]
    pub datagrams_accepted: u64,
    /// Bytes sent, in datagrams and streams.
    pub bytes_sent: u64,
    /// Bytes received, in datagrams and streams.
    pub bytes_received: u64,
    /// Datagrams and frames that could not be decrypted.
    #[serde(rename = "unopened")]
    pub decryption_failures: u64,
    /// Datagrams that were replayed, or older than the replay window.
    pub replayed: u64,
    /// Datagrams and streams that a rate limit rejected before decryption.
    pub limited: u64,
    /// Datagrams and frames that were decrypted but were malformed or too long.
    pub malformed: u64,
    /// Datagrams that were answered with a challenge, because the sender had not proved its address yet.
    pub challenged: u64,
    /// Broadcasts and requests dropped because a queue was full.
    pub dropped: u64,
    /// Streams opened to other nodes.
    pub streams_opened: u64,
    /// Streams that other nodes opened.
    #[serde(rename = "streams_taken")]
    pub streams_accepted: u64,
    /// Members that SWIM considers alive.
    pub members: u64,
}
