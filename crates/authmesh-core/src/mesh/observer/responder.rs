//! Serves the consistency checks of other members. They compare revocations by digests: first each channel's root
//! digest, then its buckets, then the elements of a bucket. A request may also list entry names, whose cached values
//! are then compared.

use std::sync::Arc;

use authmesh_proto::ident::{ChannelId, EntryName, ScopeId};
use authmesh_proto::observe::{CheckRequest, CheckResponse, Element, MAX_ELEMENTS, ValueSummary};
use authmesh_proto::revocations::element_digest;
use authmesh_proto::time::Unix;
use tokio::sync::Semaphore;

use super::l2::is_served;
use crate::cluster::cache::Caches;
use crate::cluster::node::{Extension, Node};
use crate::ports::GossipRequest;

#[derive(Debug)]
pub(crate) struct ObserverResponder {
    caches: Arc<Caches>,
    /// Only one request is served at a time. The others are dropped, so that members cannot overload this node.
    pub(super) permits: Arc<Semaphore>,
}

impl ObserverResponder {
    pub(crate) fn new(caches: &Arc<Caches>) -> Arc<Self> {
        Arc::new(Self {
            caches: Arc::clone(caches),
            permits: Arc::new(Semaphore::new(1)),
        })
    }
}

impl Extension for ObserverResponder {
    fn handles(&self, request: &[u8]) -> bool {
        CheckRequest::matches(request)
    }

    fn respond(self: Arc<Self>, node: &Arc<Node>, incoming: GossipRequest) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            return;
        };
        let Ok(request) = CheckRequest::decode(&incoming.request) else {
            node.counters.gossip_malformed.add();
            tracing::warn!(target: "authmesh::observer::answer", from = hex::encode(incoming.from.origin.0), "a member sent an invalid request for the consistency check");
            return;
        };
        let node = Arc::clone(node);
        node.tasks.clone().spawn(async move {
            let reply = reply(&node, &self.caches, &request).await.encode();
            if reply.len() <= incoming.limit {
                // Fails only if the member has stopped waiting.
                let _ = incoming.answer.send(reply);
            }
            drop(permit);
        });
    }
}

async fn reply(node: &Node, caches: &Caches, request: &CheckRequest) -> CheckResponse {
    let mut reply = CheckResponse {
        coherent: node.coherence().is_coherent(),
        ..CheckResponse::default()
    };
    {
        let table = node.revocations();
        for (channel, root) in ChannelId::all().zip(&request.roots) {
            if table.root(channel) != *root {
                reply.channels.push((channel.number(), table.digests(channel).to_vec()));
            }
        }
    }
    let mut remaining = MAX_ELEMENTS;
    for (channel, bucket) in request.asked_buckets() {
        let elements = elements(node, channel, bucket, remaining);
        remaining -= elements.as_ref().map_or(0, Vec::len);
        let elements = elements.map(|entries| entries.into_iter().map(|entry| entry.element).collect());
        reply.buckets.push(elements);
        // Let other tasks run, because each bucket locks the revocation table and scans a whole channel.
        tokio::task::yield_now().await;
    }
    reply.entries = request
        .entries
        .iter()
        .map(|name| served_value(node, caches, name))
        .collect();
    // If the node became blind meanwhile, the response may be incomplete.
    reply.coherent &= node.coherence().is_coherent();
    reply
}

/// The digest and fill time of the value that L1 would serve for this key.
fn served_value(node: &Node, caches: &Caches, name: &EntryName) -> Option<ValueSummary> {
    let entry = caches.entries.get(&name.into())?;
    is_served(node, &entry).then_some(ValueSummary {
        digest: entry.summary.digest,
        filled_at: entry.summary.filled_at,
    })
}

/// A revocation's element, which nodes compare, with its scope and creation time for the report.
pub(super) struct BucketEntry {
    pub(super) element: Element,
    pub(super) scope: ScopeId,
    pub(super) at: Unix,
}

/// The revocations of a bucket. `None`: there are more than `limit`.
pub(super) fn elements(node: &Node, channel: ChannelId, bucket: usize, limit: usize) -> Option<Vec<BucketEntry>> {
    let revocations: Vec<_> = node
        .revocations()
        .of_bucket(channel, bucket, None)
        .take(limit + 1)
        .collect();
    (revocations.len() <= limit).then(|| {
        revocations
            .iter()
            .map(|revocation| BucketEntry {
                element: Element {
                    digest: element_digest(&node.codec.namer, revocation),
                    expires: revocation.expires,
                },
                scope: revocation.key.scope,
                at: revocation.note.at,
            })
            .collect()
    })
}
