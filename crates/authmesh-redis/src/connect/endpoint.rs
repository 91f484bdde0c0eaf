//! Lists the DNS records of an address, so that a connection can go to a chosen one.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use tokio::net::lookup_host;

use crate::address::Address;

const MAX_RECORDS: usize = 32;

/// One way to reach an address.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Endpoint {
    /// The server's certificate must be valid for this address.
    pub(crate) address: Address,
    /// Where the connection goes: the address itself, or one of its DNS records.
    pub(crate) target: Address,
}

impl Endpoint {
    pub(crate) fn direct(address: &Address) -> Self {
        Self {
            address: address.clone(),
            target: address.clone(),
        }
    }

    /// Never empty. If the lookup fails, a connection to the address itself reports why.
    pub(crate) async fn lookup(address: &Address, timeout: Duration) -> Vec<Self> {
        let lookup = tokio::time::timeout(timeout, lookup_host((address.host.as_str(), address.port))).await;
        let records = match lookup {
            Ok(Ok(records)) => records.map(|record| record.ip()).take(MAX_RECORDS).collect(),
            _ => BTreeSet::new(),
        };
        if records.len() <= 1 {
            return vec![Self::direct(address)];
        }

        records
            .into_iter()
            .map(|ip| Self {
                address: address.clone(),
                target: Address::new(ip.to_string(), address.port),
            })
            .collect()
    }

    /// Like [`Self::lookup`], but each `turn` begins with the next record.
    pub(crate) async fn lookup_in_turn(address: &Address, timeout: Duration, turn: usize) -> Vec<Self> {
        let mut endpoints = Self::lookup(address, timeout).await;
        let first = turn % endpoints.len();
        endpoints.rotate_left(first);
        endpoints
    }

    pub(crate) fn is_ipv6(&self) -> bool {
        self.target.host.contains(':')
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.target == self.address {
            write!(f, "{}", self.address)
        } else {
            write!(f, "{} ({})", self.address, self.target.host)
        }
    }
}
