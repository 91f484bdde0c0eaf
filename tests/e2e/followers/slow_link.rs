//! A link to a node or to Redis, which can hold their responses back.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_test_support::relay::{Chunk, Direction, Relay};

pub(super) struct SlowLink {
    pub(super) relay: Relay,
    delay: Arc<Mutex<Duration>>,
}

impl SlowLink {
    pub(super) async fn to(server: SocketAddr) -> Self {
        let delay = Arc::new(Mutex::new(Duration::ZERO));
        let shared = Arc::clone(&delay);
        let mut is_post = None;
        let filter = move |chunk: &mut Chunk| {
            let is_post = *is_post.get_or_insert_with(|| chunk.bytes.starts_with(b"P"));
            if chunk.direction == Direction::Response && !is_post {
                chunk.delay = *shared.lock().unwrap();
            }
        };
        let relay = Relay::filtered(server, filter).await;
        Self { relay, delay }
    }

    pub(super) fn url(&self) -> String {
        self.relay.url("http")
    }

    /// Holds back what the server sends from now on for so long, except on connections for POST requests.
    pub(super) fn delay(&self, by: Duration) {
        *self.delay.lock().unwrap() = by;
    }
}
