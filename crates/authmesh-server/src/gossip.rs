//! Creates the gossip adapter from the configuration, and finds the address at which peers see this machine.

use std::net::{IpAddr, SocketAddr};

use authmesh_gossip::{ConfigError, GossipConfig, SwimGossip};
use tokio::net::UdpSocket;

use crate::config::Config;

/// Creates the adapter, which binds its port only when the node starts. `None` if gossip is disabled.
pub(crate) fn adapter(config: &Config) -> Result<Option<SwimGossip>, ConfigError> {
    settings(config).map(SwimGossip::new).transpose()
}

pub(crate) fn settings(config: &Config) -> Option<GossipConfig> {
    config.gossip.as_ref().map(|gossip| GossipConfig {
        bind: gossip.bind,
        advertise: gossip.advertise,
        seeds: gossip.seeds.clone(),
        probe_period: gossip.probe_period,
        probe_rtt: gossip.probe_rtt,
        suspicion: gossip.suspicion,
    })
}

/// The local address for packets to the first peer of `bind`'s IP version. Sends nothing.
pub(crate) async fn local_address(bind: SocketAddr, peers: &[SocketAddr]) -> Option<IpAddr> {
    let peer = peers.iter().find(|peer| peer.is_ipv4() == bind.is_ipv4())?;
    let socket = UdpSocket::bind(SocketAddr::new(bind.ip(), 0)).await.ok()?;
    socket.connect(peer).await.ok()?;
    socket.local_addr().ok().map(|address| address.ip())
}
