//! The *ports*: traits for everything external that authmesh needs.
//!
//! An *adapter* implements one or more ports, and the SDK is written against them. One conformance suite per port (in
//! the workspace's `tests` package) runs against every adapter, so that a fake is never more lenient than the real
//! thing.
//!
//! Futures are boxed so that the traits stay object safe. Every method documents what may have changed when it fails.
//!
//! | port | in Redis it is | in memory |
//! | --- | --- | --- |
//! | [`Log`] | a capped stream and 32 expiry buckets of revocations per channel | [`memory::Cluster`](crate::memory::Cluster) |
//! | [`Bus`] | sharded pub/sub | the same |
//! | [`Store`] | the L2 entries of a channel | the same |
//! | [`Members`] | one hash | the same |
//! | [`Gossip`] | - (UDP and TCP: `authmesh-gossip`) | [`memory::Hub`](crate::memory::Hub) |
//! | [`KeySource`] | - (HTTP: `authmesh-oidc`) | a fixed document: [`crate::memory::FixedKeys`] |
//! | [`KeyStore`] | one string for each signing key | [`memory::MemoryKeys`](crate::memory::MemoryKeys) |
//! | [`TokenSource`] | - (HTTP: `authmesh-oidc`) | - |
//! | [`Clock`], [`Entropy`] | - | [`crate::clock`] |
//!
//! # Terms
//!
//! Some public names in this module differ from the words of the manual:
//!
//! | in a name | meaning |
//! | --- | --- |
//! | mark | a revocation, as a table stores it |
//! | lease | in [`Store`], the single-flight lock of an L2 entry |
//! | bell | a pub/sub message |
//! | bare | log-only: in the log, but not in the table |
//! | figures | a member's statistics |
//!
//! See also [`Statement`](authmesh_proto::statement::Statement), [`Origin`],
//! [`Epoch`] and [`Head`].

mod bus;
mod clock;
mod gossip;
mod key_store;
mod keys;
mod log;
mod members;
mod store;
mod tokens;

pub use authmesh_proto::crypto::OpenError;
pub use authmesh_proto::fill::{HoldOutcome, LeaseOutcome};
pub use authmesh_proto::gossip::{Census as GossipCensus, Seeds as GossipSeeds};
pub use authmesh_proto::ident::{ChannelId, Digest, EntryName, Epoch, Nonce, Origin, Position, ServerId};
pub use authmesh_proto::log::{Head, LogEntry};
pub use authmesh_proto::revocations::{Buckets, Digests};
pub use authmesh_proto::time::{Moment, Now, Unix};
pub use bus::{Bus, BusEvent, BusStream};
pub use clock::{Clock, Entropy};
pub use gossip::{
    DatagramSeal, Gossip, GossipCounts, GossipEvent, GossipNode, GossipPeer, GossipRequest, GossipStream,
    MAX_GOSSIP_ITEM_BYTES, MAX_PULL_BYTES,
};
pub use key_store::KeyStore;
pub use keys::{FetchedBody, FetchedJwks, KeyFetch, KeySource, UpstreamError, UpstreamFault};
pub use log::{Commit, CommitResponse, Effect, Log, LogHeads, LogSlice, LogStamp, StoredRevocation, StoredTable};
pub use members::{MAX_STATS_BYTES, MemberEntry, Members, Registry};
pub use store::{CounterAccess, CounterKey, Store, StoreRead};
pub use tokens::{ActiveToken, TokenSource, TokenState};

use std::future::Future;
use std::pin::Pin;

/// A boxed future, as every port method returns it.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Why a call to a port failed. Each variant says whether anything may have changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PortError {
    /// The peer could not be reached. Nothing was changed.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The request was sent, but no response arrived. It may or may not have taken effect.
    #[error("outcome unknown: {0}")]
    Unknown(String),
    /// The peer rejected the request. Nothing was changed.
    #[error("refused: {0}")]
    Refused(String),
    /// A revocation was appended to the log, but could not be added to the revocation table, because its Redis Cluster
    /// hash slot is migrating. Nodes get such a log-only revocation from the log, or from [`StoredTable::bare`] when
    /// they load the table. To add it to the table, commit it again with [`Commit::bare_done`].
    #[error("only in the log: {0}")]
    Partly(String),
    /// The peer is out of space. Nothing was changed.
    #[error("full: {0}")]
    Full(String),
}

impl PortError {
    /// A stable label for metrics and traces.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Unavailable(_) => "unavailable",
            Self::Unknown(_) => "unknown",
            Self::Refused(_) => "refused",
            Self::Partly(_) => "partly",
            Self::Full(_) => "full",
        }
    }
}
