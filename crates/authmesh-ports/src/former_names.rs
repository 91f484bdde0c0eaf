//! Methods under their former names, so that programs that use those names keep compiling.

use std::sync::Arc;

use crate::memory::{Cluster, Hub, HubGossip};
use crate::ports::{ChannelId, Clock, StoredRevocation};

impl Hub {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn name_seeds<'a>(&self, nodes: impl IntoIterator<Item = &'a HubGossip>) {
        self.set_seeds(nodes)
    }
}

impl Cluster {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn of_one_node(clock: Arc<dyn Clock>, value_bytes: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self::single_node(clock, value_bytes)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn set_up(&self, up: bool) {
        self.set_available(up)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn set_takes_commits(&self, takes: bool) {
        self.set_accepts_commits(takes)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn plant(&self, channel: ChannelId, element: StoredRevocation) {
        self.insert_revocation(channel, element)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn uproot(&self, channel: ChannelId, elements: &[StoredRevocation]) {
        self.remove_revocations(channel, elements)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn forge_bare(&self, channel: ChannelId, statement: Vec<u8>) {
        self.forge_log_only(channel, statement)
    }
}
