//! Classifies IP addresses, and resolves names to public addresses only.
//!
//! An issuer that only matches a template comes from a token, so an attacker could point it at cloud metadata or an
//! admin port (SSRF). Many deployments have no firewall against that. Such requests never use an HTTP proxy, because a
//! proxy resolves names itself. A configured issuer may have any address, or most company-internal issuers would not
//! work.

use std::fmt;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};

/// The kinds of addresses that are not public.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddressKind {
    Loopback,
    Private,
    Shared,
    LinkLocal,
    UniqueLocal,
    Metadata,
    Reserved,
}

impl fmt::Display for AddressKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Loopback => "a loopback address",
            Self::Private => "a private address (RFC 1918)",
            Self::Shared => "an address in the shared address space for carrier-grade NAT (RFC 6598)",
            Self::LinkLocal => "a link-local address, where clouds serve their metadata",
            Self::UniqueLocal => "a unique-local address (RFC 4193)",
            Self::Metadata => "the address of a cloud's metadata service",
            Self::Reserved => "a reserved, multicast or documentation address",
        })
    }
}

/// Azure's virtual machines get DHCP, DNS and secrets from this address, although it lies in the public range.
const AZURE_WIRE_SERVER: Ipv4Addr = Ipv4Addr::new(168, 63, 129, 16);

/// The IP address in a URL's host, if it is not a name. IPv6 addresses have brackets there.
pub(crate) fn parse_literal(host: &str) -> Option<IpAddr> {
    let unbracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    // A final dot makes a name absolute, and the rest may still be an address.
    unbracketed.unwrap_or(host).trim_end_matches('.').parse().ok()
}

/// Why `address` is not public, by the IANA special-purpose registries for IPv4 and IPv6 (RFC 6890 and its successors).
/// Unknown ranges count as not public.
pub(crate) fn non_public_kind(address: IpAddr) -> Option<AddressKind> {
    match address {
        IpAddr::V4(v4) => non_public_kind_v4(v4),
        IpAddr::V6(v6) => non_public_kind_v6(v6),
    }
}

fn non_public_kind_v4(address: Ipv4Addr) -> Option<AddressKind> {
    if address == AZURE_WIRE_SERVER {
        return Some(AddressKind::Metadata);
    }
    match address.octets() {
        [127, ..] => Some(AddressKind::Loopback),
        [10, ..] | [172, 16..=31, ..] | [192, 168, ..] => Some(AddressKind::Private),
        [100, 64..=127, ..] => Some(AddressKind::Shared),
        [169, 254, ..] => Some(AddressKind::LinkLocal),
        // "This network"; protocol assignments; 6to4 relays; benchmarks; documentation; multicast and reserved.
        [0, ..]
        | [192, 0, 0 | 2, _]
        | [192, 88, 99, _]
        | [198, 18..=19, ..]
        | [198, 51, 100, _]
        | [203, 0, 113, _]
        | [224..=255, ..] => Some(AddressKind::Reserved),
        _ => None,
    }
}

fn non_public_kind_v6(address: Ipv6Addr) -> Option<AddressKind> {
    if address.is_loopback() {
        return Some(AddressKind::Loopback);
    }
    match address.segments() {
        // IPv4-mapped addresses, for which the system connects to the IPv4 address, and the old IPv4-compatible form.
        [0, 0, 0, 0, 0, 0xffff | 0, ..] => non_public_kind_v4(embedded_ipv4(address)).or_else(|| {
            // The compatible form is obsolete (RFC 4291 section 2.5.5.1) and reaches nothing, even for a public
            // address.
            address.to_ipv4_mapped().is_none().then_some(AddressKind::Reserved)
        }),
        // NAT64 (RFC 6052), by which IPv6-only networks reach all IPv4 hosts.
        [0x64, 0xff9b, 0, 0, 0, 0, ..] => non_public_kind_v4(embedded_ipv4(address)),
        [0xfc00..=0xfdff, ..] => Some(AddressKind::UniqueLocal),
        [0xfe80..=0xfebf, ..] => Some(AddressKind::LinkLocal),
        // Exceptions in the global unicast range, 2000::/3: protocol assignments with Teredo, documentation, 6to4.
        [0x2001, 0..=0x1ff, ..] | [0x2001, 0xdb8, ..] | [0x2002, ..] | [0x3fff, 0..=0xfff, ..] => {
            Some(AddressKind::Reserved)
        }
        [0x2000..=0x3fff, ..] => None,
        _ => Some(AddressKind::Reserved),
    }
}

fn embedded_ipv4(address: Ipv6Addr) -> Ipv4Addr {
    let [.., a, b, c, d] = address.octets();
    Ipv4Addr::new(a, b, c, d)
}

#[derive(Debug, thiserror::Error)]
#[error("{name} resolves to {address}, {kind}, and public_addresses_only is set")]
pub(crate) struct NonPublicAddress {
    name: String,
    address: IpAddr,
    kind: AddressKind,
}

type LookupFuture = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;
type LookupFn = dyn Fn(String) -> LookupFuture + Send + Sync;

/// A resolver that returns only public addresses. The connection uses exactly the addresses that were checked, which
/// prevents DNS rebinding.
pub(crate) struct PublicOnlyResolver(Arc<LookupFn>);

impl PublicOnlyResolver {
    pub(crate) fn system() -> Self {
        Self::with_lookup(|name| Box::pin(async move { Ok(tokio::net::lookup_host((name, 0)).await?.collect()) }))
    }

    fn with_lookup(look_up: impl Fn(String) -> LookupFuture + Send + Sync + 'static) -> Self {
        Self(Arc::new(look_up))
    }
}

impl Resolve for PublicOnlyResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let name = name.as_str().to_owned();
        let lookup = (self.0)(name.clone());
        Box::pin(async move {
            let addresses = lookup.await?;
            // Reject the name if any address is not public: a mix of public and private addresses suggests an attack.
            for address in addresses.iter().map(SocketAddr::ip) {
                if let Some(kind) = non_public_kind(address) {
                    return Err(NonPublicAddress { name, address, kind }.into());
                }
            }
            let addresses: Addrs = Box::new(addresses.into_iter());
            Ok(addresses)
        })
    }
}

#[cfg(test)]
mod tests {

    use std::sync::Mutex;

    use super::*;

    fn kind(address: &str) -> Option<AddressKind> {
        non_public_kind(address.parse().unwrap())
    }

    #[test]
    fn the_ranges_match_the_iana_registries() {
        for (inside, expected) in [
            ("0.0.0.0", AddressKind::Reserved),
            ("10.0.0.0", AddressKind::Private),
            ("10.255.255.255", AddressKind::Private),
            ("100.64.0.0", AddressKind::Shared),
            ("100.127.255.255", AddressKind::Shared),
            ("127.255.255.255", AddressKind::Loopback),
            ("168.63.129.16", AddressKind::Metadata),
            ("169.254.169.254", AddressKind::LinkLocal),
            ("172.16.0.0", AddressKind::Private),
            ("172.31.255.255", AddressKind::Private),
            ("192.0.0.192", AddressKind::Reserved),
            ("192.0.2.1", AddressKind::Reserved),
            ("192.168.255.255", AddressKind::Private),
            ("198.19.255.255", AddressKind::Reserved),
            ("224.0.0.1", AddressKind::Reserved),
            ("255.255.255.255", AddressKind::Reserved),
            ("::", AddressKind::Reserved),
            ("::1", AddressKind::Loopback),
            ("::ffff:127.0.0.1", AddressKind::Loopback),
            ("::ffff:192.168.0.1", AddressKind::Private),
            ("::8.8.8.8", AddressKind::Reserved),
            ("64:ff9b::10.0.0.1", AddressKind::Private),
            ("64:ff9b:1::8.8.8.8", AddressKind::Reserved),
            ("fc00::", AddressKind::UniqueLocal),
            ("fd00:ec2::254", AddressKind::UniqueLocal),
            ("fe80::1", AddressKind::LinkLocal),
            ("febf::1", AddressKind::LinkLocal),
            ("fec0::1", AddressKind::Reserved),
            ("ff02::1", AddressKind::Reserved),
            ("2001::1", AddressKind::Reserved),
            ("2001:1ff::1", AddressKind::Reserved),
            ("2001:db8::1", AddressKind::Reserved),
            ("2002:a00:1::", AddressKind::Reserved),
            ("3fff::1", AddressKind::Reserved),
            ("5f00::1", AddressKind::Reserved),
        ] {
            assert_eq!(kind(inside), Some(expected), "{inside}");
        }
        for public in [
            "1.1.1.1",
            "9.255.255.255",
            "11.0.0.0",
            "100.63.255.255",
            "100.128.0.0",
            "126.255.255.255",
            "128.0.0.0",
            "168.63.129.15",
            "169.253.255.255",
            "172.15.255.255",
            "172.32.0.0",
            "192.0.1.0",
            "192.167.255.255",
            "198.17.255.255",
            "198.20.0.0",
            "223.255.255.255",
            "::ffff:1.1.1.1",
            "64:ff9b::1.1.1.1",
            "2001:200::1",
            "2606:4700::1111",
        ] {
            assert_eq!(kind(public), None, "{public}");
        }
    }

    async fn resolved(resolver: &PublicOnlyResolver) -> Result<Vec<SocketAddr>, String> {
        let name = "login.example.com".parse().unwrap();
        match resolver.resolve(name).await {
            Ok(addresses) => Ok(addresses.collect()),
            Err(error) => Err(error.to_string()),
        }
    }

    #[tokio::test]
    async fn a_name_that_changes_to_a_private_address_is_refused() {
        let answers = Mutex::new(vec![
            vec!["127.0.0.1:0".parse().unwrap()],
            vec!["1.1.1.1:0".parse().unwrap(), "[2606:4700::1111]:0".parse().unwrap()],
        ]);
        let resolver = PublicOnlyResolver::with_lookup(move |_| {
            let answer = answers.lock().unwrap().pop().unwrap();
            Box::pin(async move { Ok(answer) })
        });
        assert_eq!(resolved(&resolver).await.unwrap().len(), 2);
        let refused = resolved(&resolver).await.unwrap_err();
        assert!(refused.contains("login.example.com resolves to 127.0.0.1"), "{refused}");
    }

    #[tokio::test]
    async fn one_private_address_among_public_ones_is_refused() {
        let resolver = PublicOnlyResolver::with_lookup(|_| {
            Box::pin(async {
                Ok(vec![
                    "1.1.1.1:0".parse().unwrap(),
                    "[::ffff:10.0.0.1]:0".parse().unwrap(),
                ])
            })
        });
        assert!(resolved(&resolver).await.unwrap_err().contains("private"));
    }
}
