//! Routes JWKS requests from other members to this node's issuers. A request names its issuer by a keyed hash.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use authmesh_proto::ident::ScopeId;
use authmesh_proto::keys::{JwksRequest, JwksResponse};
use parking_lot::RwLock;
use tokio::sync::Semaphore;

use super::Issuer;
use crate::cluster::node::{Extension, Node};
use crate::ports::GossipRequest;

/// Limits concurrent key requests from members, for all issuers together. See also
/// [`MAX_REQUESTS_PER_ISSUER`](super::refresh::MAX_REQUESTS_PER_ISSUER).
const MAX_REQUESTS: usize = 1024;

/// All issuers of a node, by their keyed hashes. Does not keep them alive.
#[derive(Debug)]
pub(crate) struct Registry {
    issuers: RwLock<HashMap<ScopeId, Weak<Issuer>>>,
    request_slots: Arc<Semaphore>,
}

impl Default for Registry {
    fn default() -> Self {
        Self {
            issuers: RwLock::default(),
            request_slots: Arc::new(Semaphore::new(MAX_REQUESTS)),
        }
    }
}

impl Registry {
    pub(crate) fn add(&self, issuer: &Arc<Issuer>) {
        let mut issuers = self.issuers.write();
        issuers.retain(|_, issuer| issuer.strong_count() > 0);
        issuers.insert(issuer.scope(), Arc::downgrade(issuer));
    }

    /// Removes an issuer, unless a newer instance has replaced it.
    pub(super) fn remove(&self, issuer: &Arc<Issuer>) {
        let mut issuers = self.issuers.write();
        let entry = issuers.get(&issuer.scope());
        if entry.is_some_and(|entry| std::ptr::eq(entry.as_ptr(), Arc::as_ptr(issuer))) {
            issuers.remove(&issuer.scope());
        }
    }
}

impl Extension for Registry {
    fn handles(&self, request: &[u8]) -> bool {
        JwksRequest::matches(request)
    }

    /// Drops requests beyond the limits, so that members cannot overload this node.
    fn respond(self: Arc<Self>, node: &Arc<Node>, incoming: GossipRequest) {
        let Ok(permit) = Arc::clone(&self.request_slots).try_acquire_owned() else {
            return;
        };
        let Ok(request) = JwksRequest::decode(&incoming.request) else {
            node.counters.gossip_malformed.add();
            tracing::warn!(target: "authmesh::issuer::members", from = hex::encode(incoming.from.origin.0), "a member sent an invalid request for signing keys");
            return;
        };
        let issuer = self.issuers.read().get(&request.issuer).and_then(Weak::upgrade);
        let issuer = issuer.filter(|issuer| !issuer.has_local_keys());

        // `have` names the requester's JWKS version. The special value `HELD` asks only for this node's cached JWKS.
        // Such a request never waits for a fetch, so it has no per-issuer limit.
        let issuer_permit = issuer
            .as_ref()
            .filter(|_| request.have != JwksRequest::HELD)
            .map(|issuer| Arc::clone(&issuer.request_slots))
            .map(Semaphore::try_acquire_owned);
        if let Some(Err(_)) = issuer_permit {
            return;
        }

        let node = Arc::clone(node);
        node.tasks.clone().spawn(async move {
            let response = match issuer {
                Some(issuer) => issuer.respond(&node, &request).await,
                None => JwksResponse::Nothing,
            };
            let bytes = response.encode();
            if bytes.len() <= incoming.limit {
                // The member may have given up.
                let _ = incoming.answer.send(bytes);
            }
            drop((permit, issuer_permit));
        });
    }

    /// The node is about to become coherent, so it knows each issuer's newest JWKS generation. If a provisional JWKS
    /// from L2 or a member is older, the node stops trusting it.
    fn before_first_coherence(&self, node: &Node) {
        let issuers: Vec<_> = self.issuers.read().values().filter_map(Weak::upgrade).collect();
        for issuer in issuers {
            issuer.check_provisional(node);
        }
    }
}
