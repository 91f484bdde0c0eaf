//! The address that a node shows in the list of members.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use reqwest::Url;
use tokio::net::lookup_host;

use crate::config::Config;
use crate::gossip::local_address;

/// The address is only informative, so it must not delay the start for long.
const DNS_TIMEOUT: Duration = Duration::from_millis(500);

/// Replaces an IP address such as `0.0.0.0` with the one that this node has in the cluster's network, if that is known.
pub(super) async fn for_members(config: &Config, listening: SocketAddr) -> SocketAddr {
    if !listening.ip().is_unspecified() {
        return listening;
    }

    // A listener on `[::]` also accepts IPv4.
    let gossip_ip = gossip_ip(config).filter(|ip| listening.is_ipv6() || ip.is_ipv4());
    let ip = match gossip_ip {
        Some(ip) => Some(ip),
        None => ip_toward_cluster(config, listening).await,
    };
    SocketAddr::new(ip.unwrap_or(listening.ip()), listening.port())
}

fn gossip_ip(config: &Config) -> Option<IpAddr> {
    let gossip = config.gossip.as_ref()?;
    Some(gossip.advertise.unwrap_or(gossip.bind).ip()).filter(|ip| !ip.is_unspecified())
}

/// The local address of the route to Redis, or else to a seed.
async fn ip_toward_cluster(config: &Config, listening: SocketAddr) -> Option<IpAddr> {
    let peer = match &config.redis {
        Some(redis) => {
            let url = Url::parse(redis.url.first()?).ok()?;
            format!("{}:{}", url.host_str()?, url.port().unwrap_or(6379))
        }
        None => config.gossip.as_ref()?.seeds.first()?.clone(),
    };
    let addresses = tokio::time::timeout(DNS_TIMEOUT, lookup_host(peer)).await.ok()?.ok()?;
    local_address(listening, &addresses.collect::<Vec<_>>()).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::clustered_config_with;

    const REDIS: (&str, &str) = ("REDIS_URL", "redis://127.0.0.1:1");
    const ANY_GOSSIP_ADDRESS: (&str, &str) = ("GOSSIP_BIND", "0.0.0.0:7946");

    async fn shown(listening: &str, settings: &[(&str, &str)]) -> String {
        let config = clustered_config_with(settings);
        for_members(&config, listening.parse().unwrap()).await.to_string()
    }

    #[tokio::test]
    async fn a_specific_address_stays() {
        assert_eq!(shown("127.0.0.2:8400", &[REDIS]).await, "127.0.0.2:8400");
    }

    #[tokio::test]
    async fn a_pod_shows_the_address_that_it_advertises() {
        let settings = [REDIS, ANY_GOSSIP_ADDRESS, ("GOSSIP_ADVERTISE", "127.0.0.7:7946")];
        for listening in ["0.0.0.0:8400", "[::]:8400"] {
            assert_eq!(shown(listening, &settings).await, "127.0.0.7:8400");
        }
    }

    #[tokio::test]
    async fn a_node_without_gossip_shows_its_address_toward_redis() {
        assert_eq!(shown("0.0.0.0:8400", &[REDIS]).await, "127.0.0.1:8400");
    }

    #[tokio::test]
    async fn a_node_without_redis_shows_its_address_toward_a_seed() {
        let settings = [
            ANY_GOSSIP_ADDRESS,
            ("GOSSIP_SEEDS", "127.0.0.1:1"),
            ("GOSSIP_EXPECT", "3"),
        ];
        assert_eq!(shown("0.0.0.0:8400", &settings).await, "127.0.0.1:8400");
    }

    #[tokio::test]
    async fn a_single_node_shows_what_it_listens_on() {
        assert_eq!(shown("0.0.0.0:8400", &[]).await, "0.0.0.0:8400");
    }
}
