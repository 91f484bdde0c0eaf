//! DNS lookups of the seeds.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::timeout;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_ADDRESSES_PER_SEED: usize = 256;

/// Resolves all seeds. Returns the index and the addresses of each seed that has an address.
pub(crate) async fn look_up(seeds: &[String]) -> Vec<(usize, Vec<SocketAddr>)> {
    let mut lookups = Vec::new();
    for (index, seed) in seeds.iter().enumerate() {
        match timeout(LOOKUP_TIMEOUT, lookup_host(seed)).await {
            Ok(Ok(addresses)) => {
                let addresses: Vec<_> = addresses.take(MAX_ADDRESSES_PER_SEED).collect();
                if !addresses.is_empty() {
                    lookups.push((index, addresses));
                }
            }
            Ok(Err(error)) => tracing::debug!(seed, %error, "gossip: a seed has no address"),
            Err(_) => tracing::debug!(seed, "gossip: the lookup of a seed timed out"),
        }
    }
    lookups
}
