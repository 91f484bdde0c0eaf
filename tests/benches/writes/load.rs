//! Sends `PUT`s over keep-alive connections, with a client that leaves the CPU to the nodes.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_test_support::rng::Rng;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

pub(crate) const CREDENTIAL: &str = "the-credential-of-the-cache-api-in-benchmarks";
pub(crate) const KEYS: usize = 10_000;
pub(crate) const VALUE_BYTES: usize = 200;
/// Enough to keep a node busy.
const CALLERS_PER_NODE: usize = 32;

/// The times of independent requests, counted from the start.
pub(crate) fn arrivals(rate: u32, window: Duration) -> Vec<Duration> {
    let mut rng = Rng::new(1, &[]);
    let count = (window.as_secs_f64() * f64::from(rate)) as usize;
    let mut times: Vec<_> = (0..count).map(|_| window.mul_f64(rng.sample())).collect();
    times.sort();
    times
}

#[derive(Clone)]
pub(crate) struct Load(Arc<State>);

struct State {
    nodes: Vec<(SocketAddr, Mutex<Vec<TcpStream>>)>,
    sent: AtomicUsize,
}

impl Load {
    pub(crate) fn new(addresses: &[SocketAddr]) -> Self {
        Self(Arc::new(State {
            nodes: addresses.iter().map(|address| (*address, Mutex::default())).collect(),
            sent: AtomicUsize::new(0),
        }))
    }

    /// Does not slow down when a node does. Every write must succeed.
    pub(crate) async fn at_rate(&self, rate: u32, window: Duration) {
        let load = self.clone();
        let send_all = async move {
            let began = Instant::now();
            let mut puts = JoinSet::new();
            for (node, time) in (0..load.0.nodes.len()).cycle().zip(arrivals(rate, window)) {
                sleep_until(began + time).await;
                let load = load.clone();
                puts.spawn(async move { load.put(node).await });
            }
            puts.join_all().await
        };

        let stored = tokio::spawn(send_all).await.unwrap();
        assert!(!stored.contains(&false), "the nodes do not take {rate} writes a second");
    }

    /// Each caller sends its next write after the response to its last one.
    pub(crate) async fn stored_per_second(&self, window: Duration) -> f64 {
        let began = Instant::now();
        let mut callers = JoinSet::new();
        for node in (0..self.0.nodes.len()).flat_map(|node| [node; CALLERS_PER_NODE]) {
            let load = self.clone();
            callers.spawn(async move {
                let mut stored = 0;
                while began.elapsed() < window {
                    stored += u32::from(load.put(node).await);
                }
                stored
            });
        }

        let stored: u32 = callers.join_all().await.into_iter().sum();
        f64::from(stored) / began.elapsed().as_secs_f64()
    }

    /// Returns whether the response was 204.
    async fn put(&self, node: usize) -> bool {
        let key = self.0.sent.fetch_add(1, Ordering::Relaxed) % KEYS;
        let request = format!(
            "PUT /v1/cache/items/{key}?ttl=10m&tag=t{tag} HTTP/1.1\r\nHost: cache\r\n\
             Authorization: Bearer {CREDENTIAL}\r\nContent-Length: {VALUE_BYTES}\r\n\r\n\"{value}\"",
            tag = key / 10,
            value = "v".repeat(VALUE_BYTES - 2),
        );

        let (address, idle) = &self.0.nodes[node];
        let kept = idle.lock().unwrap().pop();
        let mut connection = match kept {
            Some(connection) => connection,
            None => TcpStream::connect(address).await.expect("the cache API listens"),
        };
        connection.write_all(request.as_bytes()).await.unwrap();

        let mut response = Vec::with_capacity(1024);
        while !response.windows(4).any(|bytes| bytes == b"\r\n\r\n") {
            assert_ne!(connection.read_buf(&mut response).await.unwrap(), 0, "no response");
        }
        // Any other response has a body, which would confuse the next request.
        let is_stored = response.starts_with(b"HTTP/1.1 204");
        if is_stored {
            idle.lock().unwrap().push(connection);
        }
        is_stored
    }
}
