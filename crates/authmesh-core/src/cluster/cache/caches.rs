//! The state that all cache namespaces of a node share.

use std::any::TypeId;
use std::collections::HashMap;
use std::sync::Arc;

use authmesh_proto::crypto::Namer;
use authmesh_proto::hot::HotEntriesRequest;
use authmesh_proto::ident::EntryName;
use parking_lot::Mutex;

use super::flight::Flights;
use super::summary::ValueDigester;
use super::warm::{self, WarmupState};
use super::{Entry, Namespace};
use crate::cluster::l1::{Digester, Pool, Store};
use crate::cluster::node::{Extension, Node};
use crate::ports::{Entropy, GossipRequest};

/// The cache API's callers can name any number of namespaces. Further ones work too, but the node neither remembers
/// their settings nor preloads them.
pub(super) const MAX_TRACKED_NAMESPACES: usize = 1024;

#[derive(Debug)]
pub(crate) struct Caches {
    /// The L1 entries of all namespaces.
    pub(crate) entries: Store<Entry>,
    /// Hashes L1 keys with a random per-process secret. Each policy and namespace derives its own secret from it.
    pub(crate) digester: Digester,
    /// Hashes cached values, so that nodes can compare them.
    pub(super) values: ValueDigester,
    /// The loads in progress, which concurrent callers share.
    pub(super) flights: Flights,
    /// The declared namespaces, with the types of their values.
    pub(super) declared: Mutex<HashMap<String, (Namespace, TypeId)>>,
    /// The state of preloading entries after a start.
    pub(super) warmup: WarmupState,
}

impl Caches {
    /// At start-up, the node preloads up to `entries_to_warm` of another member's most used entries.
    pub(crate) fn new(pool: &Arc<Pool>, entries_to_warm: usize, namer: &Namer, entropy: &dyn Entropy) -> Self {
        Self {
            entries: Store::new(pool),
            digester: Digester::new(entropy),
            values: ValueDigester::new(namer),
            flights: Flights::default(),
            declared: Mutex::default(),
            warmup: WarmupState::new(entries_to_warm),
        }
    }
}

/// Serves other members' requests for the names of this node's most used entries.
impl Extension for Caches {
    /// Whether this extension handles the request.
    fn handles(&self, request: &[u8]) -> bool {
        HotEntriesRequest::matches(request)
    }

    fn respond(self: Arc<Self>, node: &Arc<Node>, request: GossipRequest) {
        warm::respond(self, node, request);
    }

    /// Frees the memory of an invalidated entry.
    fn on_key_invalidated(&self, name: &EntryName) {
        self.entries.invalidate(&name.into());
    }
}
