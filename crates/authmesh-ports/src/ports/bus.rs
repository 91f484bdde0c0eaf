//! The pub/sub bus. It carries each new entry of the revocation log to all nodes, and notices, such as the
//! acknowledgement of a revocation, to one member.

use std::fmt;
use std::pin::Pin;

use tokio_stream::Stream;

use super::{BoxFuture, Origin, PortError};

/// A stream of log notifications. It ends when the adapter gives up; the node then subscribes again.
pub type BusStream = Pin<Box<dyn Stream<Item = BusEvent> + Send>>;

/// Delivers the log notifications of all channels.
///
/// Delivery is best effort: notifications may be lost, duplicated and reordered. The node detects this; the bus only
/// has to report when it knows that something may be missing.
pub trait Bus: fmt::Debug + Send + Sync {
    /// Subscribes to all 64 channels. The subscription is active when the future resolves: the stream delivers every
    /// log entry that is committed afterwards.
    ///
    /// # Errors
    /// When subscribing failed. No subscription exists in that case.
    fn subscribe(&self) -> BoxFuture<'_, Result<BusStream, PortError>>;

    /// Like [`Bus::subscribe`], but also delivers the notices that other members send to `me` with [`Bus::tell`], as
    /// [`BusEvent::Bell`].
    ///
    /// # Errors
    /// As [`Bus::subscribe`].
    fn subscribe_as(&self, me: Origin) -> BoxFuture<'_, Result<BusStream, PortError>>;

    /// Why subscribing or publishing fails now, for the node's list of problems. It must not block. Default: `None`.
    fn current_error(&self) -> Option<String> {
        None
    }

    /// Sends a notice to a member, best effort: the notice may be lost, and an adapter may drop all notices without an
    /// error.
    ///
    /// # Errors
    /// When the notice is known not to have been sent.
    fn tell(&self, member: Origin, message: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>>;
}

/// An event from the bus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BusEvent {
    /// A message has arrived: a log notification (an encoded [`LogEntry`](authmesh_proto::log::LogEntry)), or a notice
    /// from another member. The bytes are not validated yet.
    Bell(Vec<u8>),
    /// Notifications may have been lost: the connection broke and was replaced, or the subscriber was too slow.
    Broken,
}
