//! DNS lookups of the seeds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::sockets::canonical;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const MAX_ADDRESSES_PER_SEED: usize = 256;

/// The addresses of each seed that has any, by the seed's index.
pub(crate) type Lookups = BTreeMap<usize, Vec<SocketAddr>>;

pub(crate) async fn look_up(seeds: &[String]) -> Lookups {
    let lookups = seeds.iter().cloned().enumerate();
    let lookups: JoinSet<_> = lookups
        .map(|(index, seed)| async move { (index, resolve(&seed).await) })
        .collect();
    let results = lookups.join_all().await.into_iter();
    results.filter(|(_, addresses)| !addresses.is_empty()).collect()
}

async fn resolve(seed: &str) -> Vec<SocketAddr> {
    match timeout(LOOKUP_TIMEOUT, lookup_host(seed)).await {
        Ok(Ok(addresses)) => return addresses.take(MAX_ADDRESSES_PER_SEED).map(canonical).collect(),
        Ok(Err(error)) => tracing::debug!(seed, %error, "gossip: a seed has no address"),
        Err(_) => tracing::debug!(seed, "gossip: the lookup of a seed timed out"),
    }
    Vec::new()
}
