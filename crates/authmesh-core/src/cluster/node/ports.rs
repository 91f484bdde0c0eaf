//! The node's ports to Redis, gossip, the clock and the random source.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::clock::NodeClock;
use crate::ports::{Bus, Clock, Entropy, Gossip, Log, Members, PortError, Store};

/// The four ports to Redis: the revocation log, pub/sub, the L2 cache, and the registry of nodes.
pub(crate) type Adapters = (Arc<dyn Log>, Arc<dyn Bus>, Arc<dyn Store>, Arc<dyn Members>);

#[derive(Debug)]
pub(crate) struct Ports {
    pub(crate) log: Arc<dyn Log>,
    pub(crate) bus: Arc<dyn Bus>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) members: Arc<dyn Members>,
    pub(crate) clock: Arc<NodeClock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    /// Whether the node shares a revocation log and an L2 cache with other nodes, normally in Redis.
    pub(crate) has_log: bool,
    /// Set before the node's event loop runs, if this node has gossip.
    pub(super) gossip: OnceLock<Arc<dyn Gossip>>,
    /// Why the last periodic read of the revocation logs failed. `None` if it succeeded.
    pub(super) log_error: Mutex<Option<String>>,
}

impl Ports {
    pub(crate) fn new(
        (log, bus, store, members): Adapters,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        has_log: bool,
    ) -> Self {
        Self {
            log,
            bus,
            store,
            members,
            clock: Arc::new(NodeClock::new(clock)),
            entropy,
            has_log,
            gossip: OnceLock::new(),
            log_error: Mutex::default(),
        }
    }
}

/// Splits the result of a port call with a timeout into its value and its error code.
pub(super) fn split_result<T>(
    result: Result<Result<T, PortError>, tokio::time::error::Elapsed>,
) -> (Option<T>, Option<&'static str>) {
    match result {
        Ok(Ok(value)) => (Some(value), None),
        Ok(Err(error)) => (None, Some(error.code())),
        Err(_) => (None, Some("timeout")),
    }
}
