//! The node's ports to Redis, gossip, the clock and the random source. The [L2 client](crate::cluster::l2) has the store.

use std::sync::{Arc, OnceLock};

use super::clock::NodeClock;
use crate::ports::{Bus, Clock, Entropy, Gossip, Log, Members, Store};

/// The four ports to Redis: the revocation log, pub/sub, the L2 cache, and the registry of nodes.
pub(crate) type Adapters = (Arc<dyn Log>, Arc<dyn Bus>, Arc<dyn Store>, Arc<dyn Members>);

#[derive(Debug)]
pub(crate) struct Ports {
    pub(crate) log: Arc<dyn Log>,
    pub(crate) bus: Arc<dyn Bus>,
    pub(crate) members: Arc<dyn Members>,
    pub(crate) clock: Arc<NodeClock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    /// Whether the node shares a revocation log and an L2 cache with other nodes, normally in Redis.
    pub(crate) has_log: bool,
    /// Set before the node's event loop runs, if this node has gossip.
    pub(super) gossip: OnceLock<Arc<dyn Gossip>>,
}

impl Ports {
    pub(crate) fn new(
        log: Arc<dyn Log>,
        bus: Arc<dyn Bus>,
        members: Arc<dyn Members>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        has_log: bool,
    ) -> Self {
        Self {
            log,
            bus,
            members,
            clock: Arc::new(NodeClock::new(clock)),
            entropy,
            has_log,
            gossip: OnceLock::new(),
        }
    }
}
