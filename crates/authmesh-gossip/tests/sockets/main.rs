//! The adapter over real sockets on loopback: conformance, sixteen nodes, packet loss, and traffic from strangers.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod builder;
mod mesh;
mod strangers;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use authmesh_conformance::{self as conformance, gossip};
use authmesh_core::ports::{BoxFuture, Gossip};
use authmesh_gossip::{GossipConfig, SwimGossip};

/// An address on loopback that no other test and no other process uses.
fn address() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let n = NEXT.fetch_add(1, Ordering::Relaxed);
    let process = std::process::id() % 16_384;
    // 127.64.0.0/10, with 256 addresses for each process.
    let ip = 0x7f40_0000_u32 | (process << 8) | (n % 254 + 1);
    SocketAddr::from((ip.to_be_bytes(), 7946 + (n / 254) as u16))
}

/// Settings for short tests.
fn config(bind: SocketAddr, seeds: &[SocketAddr]) -> GossipConfig {
    GossipConfig {
        bind,
        seeds: seeds.iter().map(ToString::to_string).collect(),
        probe_period: Duration::from_millis(500),
        probe_rtt: Duration::from_millis(200),
        suspicion: Duration::from_millis(1500),
        ..GossipConfig::default()
    }
}

struct Sockets;

impl gossip::GossipFactory for Sockets {
    fn nodes(&self, nodes: usize) -> BoxFuture<'_, Vec<Arc<dyn Gossip>>> {
        let addresses: Vec<_> = (0..nodes).map(|_| address()).collect();
        let adapters = addresses.iter().map(|at| {
            let gossip = SwimGossip::new(config(*at, &addresses[..1])).expect("the settings are valid");
            Arc::new(gossip) as Arc<dyn Gossip>
        });
        Box::pin(std::future::ready(adapters.collect()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the loopback addresses of Linux")]
async fn gossip_over_sockets_conforms() {
    conformance::gossip::suite(&Sockets).await;
}
