//! The followers whose revocation streams are open on this node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;

/// Has one entry for each [`FollowerGuard`] that exists.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConnectedFollowers(Arc<Mutex<Streams>>);

#[derive(Debug, Default)]
struct Streams {
    last_id: u64,
    by_id: BTreeMap<u64, Stream>,
}

#[derive(Debug)]
struct Stream {
    name: String,
    address: Option<SocketAddr>,
    opened_at: Instant,
}

/// An open stream of revocations.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct ConnectedFollower {
    /// The follower's name in `server.followers`. Each process of a service has its own stream.
    name: String,
    /// The remote address of the connection. Behind a proxy, this is the proxy.
    address: Option<String>,
    /// Seconds since the stream was opened.
    connected_seconds: u64,
}

/// Removes a stream from the list when it is dropped.
#[derive(Debug)]
pub(crate) struct FollowerGuard {
    followers: ConnectedFollowers,
    id: u64,
}

impl ConnectedFollowers {
    pub(crate) fn add(&self, name: &str, address: Option<SocketAddr>) -> FollowerGuard {
        let stream = Stream {
            name: name.to_owned(),
            address,
            opened_at: Instant::now(),
        };
        let mut streams = self.0.lock();
        streams.last_id += 1;
        let id = streams.last_id;
        streams.by_id.insert(id, stream);
        let followers = self.clone();
        FollowerGuard { followers, id }
    }

    /// The number of streams for each name.
    pub(crate) fn counts(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for stream in self.0.lock().by_id.values() {
            *counts.entry(stream.name.clone()).or_default() += 1;
        }
        counts
    }

    /// Ordered by name, and then by age, oldest first.
    pub(crate) fn list(&self) -> Vec<ConnectedFollower> {
        let mut followers: Vec<_> = self
            .0
            .lock()
            .by_id
            .values()
            .map(|stream| ConnectedFollower {
                name: stream.name.clone(),
                address: stream.address.map(|address| address.to_string()),
                connected_seconds: stream.opened_at.elapsed().as_secs(),
            })
            .collect();
        followers.sort_by(|a, b| a.name.cmp(&b.name));
        followers
    }
}

impl Drop for FollowerGuard {
    fn drop(&mut self) {
        self.followers.0.lock().by_id.remove(&self.id);
    }
}
