//! Which name a server's certificate must have if a Redis Cluster announces its nodes by IP address.
//!
//! Certificates of managed services often contain no IP addresses. The adapter connects to the announced address, and
//! accepts a certificate for the host name that the cluster announces with it, or for a configured host.

use std::net::IpAddr;

use parking_lot::Mutex;

use crate::address::Address;
use crate::config::RedisConfig;

/// The name in a server's certificate, if known: announced by the cluster, or verified by a connection.
#[derive(Default)]
pub(crate) struct CertificateName(Mutex<Option<String>>);

impl CertificateName {
    /// Records the host name that the cluster announces. A verified name takes precedence.
    pub(crate) fn set_announced(&self, name: &str) {
        let mut cached = self.0.lock();
        cached.get_or_insert_with(|| name.to_owned());
    }

    pub(super) fn set_verified(&self, name: String) {
        *self.0.lock() = Some(name);
    }

    /// The names to try, most likely first. Without TLS, or if the address is a host name, only that host is tried.
    pub(super) fn candidates(&self, config: &RedisConfig, address: &Address) -> Vec<String> {
        if !config.tls || !is_ip(&address.host) {
            return vec![address.host.clone()];
        }
        let cached = self.0.lock().clone();
        // The seeds are the configured addresses.
        let hosts = config.seeds.iter().map(|seed| &seed.host).filter(|host| !is_ip(host));
        let mut names: Vec<String> = Vec::new();
        for name in cached.into_iter().chain([address.host.clone()]).chain(hosts.cloned()) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }
}

fn is_ip(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_an_ip_address_allows_other_names() {
        let config = |url: &str| RedisConfig::new(url).unwrap();
        let tls = config("rediss://cache.example.com")
            .seeds(["rediss://10.0.0.9"])
            .unwrap();
        let ip = Address::new("10.0.0.1", 1);
        let host = Address::new("node.example.com", 1);
        let name = CertificateName::default();
        assert_eq!(name.candidates(&tls, &host), ["node.example.com"]);
        assert_eq!(name.candidates(&config("redis://cache.example.com"), &ip), ["10.0.0.1"]);
        assert_eq!(name.candidates(&tls, &ip), ["10.0.0.1", "cache.example.com"]);
        name.set_announced("n1.example.com");
        name.set_announced("n2.example.com");
        assert_eq!(
            name.candidates(&tls, &ip),
            ["n1.example.com", "10.0.0.1", "cache.example.com"]
        );
        name.set_verified("cache.example.com".into());
        name.set_announced("n1.example.com");
        assert_eq!(name.candidates(&tls, &ip), ["cache.example.com", "10.0.0.1"]);
    }
}
