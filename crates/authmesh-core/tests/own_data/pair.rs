//! Two nodes that share a namespace.

use authmesh_core::Builder;
use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::proto::ident::ChannelId;
use tokio::task::JoinSet;

use super::*;
use crate::support::{Testbed, Wire, entry, namer, until};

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

/// The channel of a tag's invalidations. `None` stands for `clear`.
pub(super) fn channel_of_tag(tag: Option<&str>) -> ChannelId {
    let value = tag.map_or_else(String::new, |tag| format!("={tag}"));
    namer().scope(ScopeKind::Tag, SPACE, value.as_bytes()).slot().channel
}

/// Appends invalidations of an unrelated key to a log.
pub(super) async fn fill_log(cache: &Cache<String>, channel: ChannelId, entries: usize) {
    const CONCURRENT_CALLS: usize = 64;

    let key = keys_in(channel).next().unwrap();
    let mut calls = JoinSet::new();
    for _ in 0..entries {
        if calls.len() == CONCURRENT_CALLS {
            calls.join_next().await.unwrap().unwrap();
        }
        let (cache, key) = (cache.clone(), key.clone());
        calls.spawn(async move { assert!(cache.remove(key).await.unwrap().is_committed()) });
    }
    calls.join_all().await;
}
