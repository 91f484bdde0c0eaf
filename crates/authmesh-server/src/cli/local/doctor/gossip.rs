//! The `authmesh doctor` checks of this machine's gossip addresses and of the seeds.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{UdpSocket, lookup_host};
use tokio::task::JoinSet;

use super::report::Findings;
use crate::cli::common::text::{count, sanitize};
use crate::config::{Config, Gossip};
use crate::gossip::local_address;

const DNS_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks the addresses and the seeds without sending them anything.
pub(super) async fn check(config: &Config, report: &mut Findings) {
    report.topic = "gossip";
    let Some(gossip) = &config.gossip else {
        if config.redis.is_some() {
            report.info(
                "gossip is off, so nodes are blind while Redis is unavailable and cannot detect a Redis that \
                 withholds revocations. Give only authmesh access to this Redis",
            );
        }
        return;
    };
    // Building the adapter validates its settings.
    if let Err(error) = crate::gossip::adapter(config) {
        report.fail(error.to_string(), "");
        return;
    }
    let can_bind = check_bind(gossip, report).await;
    let seeds = resolve_seeds(gossip, config.redis.is_some(), report).await;
    if can_bind {
        check_advertised_address(gossip, &seeds, report).await;
    }
    if let Some(expected_nodes) = gossip.expect.filter(|_| config.redis.is_none()) {
        report.info(format!(
            "no Redis: the cluster forms when it has {}. Without snapshots, revocations are lost if all nodes stop",
            count(expected_nodes as u64, "node", "nodes")
        ));
    }
}

/// Returns whether the bind address belongs to this machine. Ignores the port, which the node itself may be using.
async fn check_bind(gossip: &Gossip, report: &mut Findings) -> bool {
    let ip = gossip.bind.ip();
    match UdpSocket::bind(SocketAddr::new(ip, 0)).await {
        Ok(_) => {
            report.ok(format!("bind {}: an address of this machine", gossip.bind));
            true
        }
        Err(error) => {
            report.fail(
                format!("bind {}: {error}", gossip.bind),
                "Set gossip.bind to an address of this machine, or to 0.0.0.0 to listen on all addresses.",
            );
            false
        }
    }
}

async fn resolve_seeds(gossip: &Gossip, has_redis: bool, report: &mut Findings) -> Vec<SocketAddr> {
    let mut lookups = JoinSet::new();
    for seed in gossip.seeds.clone() {
        lookups.spawn(async move {
            let result = tokio::time::timeout(DNS_TIMEOUT, lookup_host(seed.clone())).await;
            let result = match result {
                Ok(Ok(addresses)) => Ok(addresses.collect::<Vec<_>>()),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err(format!("timed out after {} s", DNS_TIMEOUT.as_secs())),
            };
            (seed, result)
        });
    }
    let mut results = lookups.join_all().await;
    results.sort();
    let mut seed_addresses = Vec::new();
    for (seed, result) in results {
        let seed = sanitize(&seed);
        match result {
            Ok(addresses) if !addresses.is_empty() => {
                let address_count = count(addresses.len() as u64, "address", "addresses");
                report.ok(format!("seed {seed}: {address_count}"));
                seed_addresses.extend(addresses);
            }
            Ok(_) => report_unresolved_seed(&seed, "the name has no address", has_redis, report),
            Err(reason) => report_unresolved_seed(&seed, &reason, has_redis, report),
        }
    }
    seed_addresses
}

/// A seed's name may have no address until the first node runs. That is a failure only without Redis, because a node
/// then has no other way to find the cluster.
fn report_unresolved_seed(seed: &str, reason: &str, has_redis: bool, report: &mut Findings) {
    let message = format!("cannot look up seed {seed}: {reason}");
    let advice = "Check the name. A headless service has addresses only once its pods run.";
    if has_redis {
        report.warn(message, advice);
    } else {
        report.fail(message, advice);
    }
}

async fn check_advertised_address(gossip: &Gossip, seeds: &[SocketAddr], report: &mut Findings) {
    let advertise = gossip.advertise.map(|address| match address.port() {
        0 => SocketAddr::new(address.ip(), gossip.bind.port()),
        _ => address,
    });
    if let Some(advertise) = advertise {
        let is_local = UdpSocket::bind(SocketAddr::new(advertise.ip(), 0)).await.is_ok();
        if is_local {
            report.ok(format!("advertise {advertise}: an address of this machine"));
        } else {
            report.warn(
                format!("advertise {advertise}: not an address of this machine"),
                "This is correct only if other nodes see packets from this node coming from that address.",
            );
        }
        return;
    }

    let bind = gossip.bind;
    let ip = if bind.ip().is_unspecified() {
        local_address(bind, seeds).await
    } else {
        Some(bind.ip())
    };
    let Some(ip) = ip else {
        report.warn(
            "cannot determine the address that other nodes use to reach this node",
            "Set gossip.advertise.",
        );
        return;
    };

    let address = SocketAddr::new(ip, bind.port());
    if ip.is_loopback() && seeds.iter().any(|seed| !seed.ip().is_loopback()) {
        report.fail(
            format!("this node advertises {address}, which is a loopback address"),
            "Set gossip.bind or gossip.advertise to an address that other machines can reach.",
        );
    } else {
        report.ok(format!("this node advertises {address}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::clustered_config_with;

    /// The findings for these settings, as pairs of level and text.
    async fn findings(settings: &[(&str, &str)]) -> Vec<(String, String)> {
        let config = clustered_config_with(settings);
        let mut report = Findings::default();
        check(&config, &mut report).await;
        let report = report.json();
        let checks = report["checks"].as_array().unwrap().iter();
        checks
            .map(|check| {
                ["level", "what"]
                    .map(|part| check[part].as_str().unwrap().to_owned())
                    .into()
            })
            .collect()
    }

    #[track_caller]
    fn assert_finding(findings: &[(String, String)], level: &str, what: &str) {
        let matches = |(found, text): &(String, String)| found == level && text.contains(what);
        assert!(findings.iter().any(matches), "{findings:?}");
    }

    #[tokio::test]
    async fn valid_addresses_and_seeds_pass() {
        let found = findings(&[
            ("GOSSIP_BIND", "127.0.0.1:7946"),
            ("GOSSIP_SEEDS", "127.0.0.1:7946,localhost:7947"),
            ("GOSSIP_EXPECT", "3"),
        ])
        .await;
        assert_finding(&found, "ok", "bind 127.0.0.1:7946: an address of this machine");
        assert_finding(&found, "ok", "seed 127.0.0.1:7946: 1 address");
        assert_finding(&found, "ok", "seed localhost:7947: ");
        assert_finding(&found, "ok", "advertises 127.0.0.1:7946");
        assert_finding(&found, "info", "forms when it has 3 nodes");
        assert!(
            found.iter().all(|(level, _)| level == "ok" || level == "info"),
            "{found:?}"
        );
    }

    #[tokio::test]
    async fn unreachable_addresses_fail() {
        // 192.0.2.0/24 is reserved for documentation (RFC 5737), and .invalid never resolves (RFC 2606).
        let found = findings(&[
            ("GOSSIP_BIND", "192.0.2.1:7946"),
            ("GOSSIP_SEEDS", "unknown.invalid:7946"),
            ("GOSSIP_EXPECT", "3"),
        ])
        .await;
        assert_finding(&found, "fail", "bind 192.0.2.1:7946: ");
        assert_finding(&found, "fail", "cannot look up seed unknown.invalid:7946");

        let found = findings(&[
            ("GOSSIP_BIND", "127.0.0.1:7946"),
            ("GOSSIP_SEEDS", "192.0.2.1:7946"),
            ("GOSSIP_EXPECT", "3"),
        ])
        .await;
        assert_finding(&found, "fail", "127.0.0.1:7946, which is a loopback address");

        let found = findings(&[
            ("GOSSIP_BIND", "0.0.0.0:7946"),
            ("GOSSIP_ADVERTISE", "192.0.2.1:0"),
            ("REDIS_URL", "redis://127.0.0.1"),
            ("GOSSIP_SEEDS", "unknown.invalid:7946"),
        ])
        .await;
        assert_finding(
            &found,
            "warn",
            "advertise 192.0.2.1:7946: not an address of this machine",
        );
        assert_finding(&found, "warn", "seed unknown.invalid:7946");
        let promises = |(_, text): &(String, String)| text.contains("coherent");
        assert!(!found.iter().any(promises), "no packet was sent: {found:?}");
    }

    #[tokio::test]
    async fn missing_gossip_is_mentioned() {
        let found = findings(&[("REDIS_URL", "redis://127.0.0.1")]).await;
        assert_finding(&found, "info", "cannot detect a Redis that withholds revocations");
        assert_eq!(findings(&[]).await, []);
    }
}
