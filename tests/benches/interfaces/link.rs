//! Relays that delay a node's requests to Redis and PostgreSQL, and count its round trips.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use authmesh_test_support::relay::{Chunk, Direction, Relay};

pub(crate) struct Link {
    pub(crate) relay: Relay,
    round_trips: Arc<AtomicU32>,
}

impl Link {
    /// A request counts if it is the first on its connection since a response. A pipeline therefore counts once, and
    /// concurrent queries on separate connections count separately.
    pub(crate) async fn start(server: SocketAddr, distance: Duration) -> Self {
        let round_trips = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&round_trips);
        let mut previous = Direction::Response;
        let filter = move |chunk: &mut Chunk| {
            if chunk.direction == Direction::Request {
                chunk.delay = distance;
                counter.fetch_add((previous == Direction::Response).into(), Ordering::Relaxed);
            }
            previous = chunk.direction;
        };
        let relay = Relay::filtered(server, filter).await;
        Self { relay, round_trips }
    }
}

pub(crate) struct Links {
    pub(crate) redis: Link,
    pub(crate) database: Link,
}

impl Links {
    /// Returns the round trips to Redis and to the database since the last call.
    pub(crate) fn take_round_trips(&self) -> [u32; 2] {
        [&self.redis, &self.database].map(|link| link.round_trips.swap(0, Ordering::Relaxed))
    }

    pub(crate) fn database_url(&self) -> String {
        format!("postgres://postgres@{}/postgres", self.database.relay.address())
    }
}
