//! Two nodes that share a namespace.

use authmesh_core::Builder;
use authmesh_core::proto::ident::ChannelId;

use super::*;
use crate::support::{Testbed, Wire, entry, until};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Redis,
    RedisAndGossip,
}

pub(super) struct Peer<V = String> {
    pub(super) mesh: AuthMesh,
    pub(super) wire: Arc<Wire>,
    pub(super) cache: Cache<V>,
}

impl Peer {
    pub(super) async fn get(&self, key: &str) -> Option<String> {
        self.cache.get(key).await.map(Arc::unwrap_or_clone)
    }
}

pub(super) async fn pair(transport: Transport) -> (Testbed, [Peer; 2]) {
    pair_with(transport, |builder| builder).await
}

pub(super) async fn pair_with(transport: Transport, change: fn(Builder) -> Builder) -> (Testbed, [Peer; 2]) {
    pair_of(transport, change).await
}

pub(super) async fn pair_of<V>(transport: Transport, change: fn(Builder) -> Builder) -> (Testbed, [Peer<V>; 2])
where
    V: serde::Serialize + serde::de::DeserializeOwned + Send + Sync + 'static,
{
    let testbed = Testbed::new();
    let start = async |name| {
        let wire = faulty_wire(&testbed.cluster);
        let mut builder = change(testbed.builder(name)).join(Arc::clone(&wire));
        if transport == Transport::RedisAndGossip {
            builder = builder.gossip(Arc::new(testbed.hub.node()) as _);
        }
        let mesh = builder.start().await.unwrap();
        let cache = mesh.cache(plain()).unwrap();
        Peer { mesh, wire, cache }
    };
    let peers = [start("a").await, start("b").await];

    let is_settled = |peer: &Peer<V>| {
        let gossip = peer.mesh.health().gossip;
        gossip.is_none_or(|gossip| gossip.members == 1 && gossip.coherent_by_gossip && gossip.coherent_by_redis)
    };
    until("the nodes know each other", || peers.iter().all(is_settled)).await;
    (testbed, peers)
}

pub(super) fn channel_of(key: &str) -> ChannelId {
    entry(SPACE, key).slot().channel
}

/// Keys whose invalidations go to the log of this channel.
pub(super) fn keys_in(channel: ChannelId) -> impl Iterator<Item = String> {
    (0..u32::MAX)
        .map(|n| format!("key-{n}"))
        .filter(move |key| channel_of(key) == channel)
}
