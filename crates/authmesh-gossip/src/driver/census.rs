//! Finds out at which addresses nodes may run: from the seeds' DNS names, and from refused connections.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use authmesh_proto::gossip::Census;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::seeds::{Lookups, MAX_ADDRESSES_PER_SEED};
use super::sockets::{can_reach, connect};
use crate::packet_filter::PacketFilter;

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A [`Census`] in the making.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Survey {
    /// This node's address, if a name lists it. It needs no probe, but shows that the name has resolved.
    own: Option<SocketAddr>,
    listed: BTreeSet<SocketAddr>,
    seeds: BTreeSet<SocketAddr>,
    /// The members' addresses of which DNS says nothing.
    members: BTreeSet<SocketAddr>,
    vacant: BTreeSet<SocketAddr>,
}

impl Survey {
    /// Sorts the addresses by what DNS says. `own` is the address that this node advertises.
    pub(super) fn new(seeds: &[String], lookups: &Lookups, own: SocketAddr, members: Vec<SocketAddr>) -> Self {
        // A name says nothing about another port, and a dual-stack name lists each node twice.
        let is_comparable = |address: &SocketAddr| address.port() == own.port() && address.is_ipv4() == own.is_ipv4();
        let mut survey = Self::default();
        for (index, addresses) in lookups {
            let is_name = seeds.get(*index).is_some_and(|it| it.parse::<SocketAddr>().is_err());
            if is_name && addresses.contains(&own) {
                survey.own = Some(own);
                survey.listed.extend(addresses.iter().copied().filter(is_comparable));
            } else {
                survey.seeds.extend(addresses);
            }
        }

        // A seed whose lookup has failed or was cut short may have any address.
        let whole_lookups = lookups.values().filter(|it| it.len() < MAX_ADDRESSES_PER_SEED);
        let lists_all_nodes = !survey.listed.is_empty() && whole_lookups.count() == seeds.len();
        (survey.vacant, survey.members) = members.into_iter().partition(|address| {
            let is_seed = survey.listed.contains(address) || survey.seeds.contains(address);
            lists_all_nodes && is_comparable(address) && !is_seed
        });
        survey
    }

    pub(super) fn retain_seeds(&mut self, keeps: impl Fn(SocketAddr) -> bool) {
        self.listed.retain(|address| keeps(*address));
        self.seeds.retain(|address| keeps(*address));
    }

    /// Connects to all remaining addresses at once, from the bound address `local`.
    pub(super) async fn probe(mut self, local: SocketAddr, packet_filter: &dyn PacketFilter) -> Census {
        let addresses = &(&self.listed | &self.seeds) | &self.members;
        let probes: JoinSet<_> = addresses
            .into_iter()
            .filter(|to| can_reach(local, *to) && packet_filter.stream(*to))
            .map(|to| async move {
                let result = timeout(PROBE_TIMEOUT, connect(local, to)).await;
                matches!(result, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused).then_some(to)
            })
            .collect();
        self.vacant.extend(probes.join_all().await.into_iter().flatten());
        self.listed.extend(self.own);

        let to_strings = |addresses: BTreeSet<SocketAddr>| addresses.iter().map(ToString::to_string).collect();
        Census {
            listed: to_strings(self.listed),
            seeds: to_strings(self.seeds),
            vacant: to_strings(self.vacant),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;
    use crate::packet_filter::AllowAll;

    fn pod(number: u16) -> SocketAddr {
        let [high, low] = number.to_be_bytes();
        ([10, 0, high, low], 7946).into()
    }

    /// The survey of pod 1, for which these seeds resolve to these pods.
    fn survey(seeds: &[(&str, &[u16])], members: &[SocketAddr]) -> Survey {
        let names = Vec::from_iter(seeds.iter().map(|(name, _)| (*name).to_owned()));
        let lookups = seeds.iter().map(|(_, pods)| pods.iter().copied().map(pod).collect());
        let mut lookups: Lookups = lookups.enumerate().collect();
        lookups.retain(|_, addresses| !addresses.is_empty());
        Survey::new(&names, &lookups, pod(1), members.to_vec())
    }

    #[test]
    fn an_address_is_vacant_if_a_name_has_this_node_and_no_seed_has_the_address() {
        let seeds: [(_, &[u16]); 2] = [("own:7946", &[1, 2]), ("other:7946", &[3])];
        let expected = Survey {
            own: Some(pod(1)),
            listed: [pod(1), pod(2)].into(),
            seeds: [pod(3)].into(),
            members: [pod(2), pod(3)].into(),
            vacant: [pod(4)].into(),
        };
        assert_eq!(survey(&seeds, &[pod(2), pod(3), pod(4)]), expected);
    }

    #[test]
    fn dns_is_no_evidence_unless_it_lists_all_nodes() {
        let too_many = Vec::from_iter(1..=MAX_ADDRESSES_PER_SEED as u16);
        let cases: [&[(_, &[u16])]; 5] = [
            &[],
            &[("10.0.0.1:7946", &[1])],
            &[("outdated:7946", &[2])],
            &[("own:7946", &[1]), ("failing:7946", &[])],
            &[("large:7946", &too_many)],
        ];
        for seeds in cases {
            assert_eq!(survey(seeds, &[pod(999)]).vacant, [].into(), "{seeds:?}");
        }
    }

    #[test]
    fn a_name_says_nothing_of_another_port_or_address_family() {
        let others = ["10.0.0.2:7000", "[fd00::2]:7946"].map(|address| address.parse().unwrap());
        let lookups = Lookups::from([(0, vec![pod(1), "[fd00::1]:7946".parse().unwrap()])]);
        let survey = Survey::new(&["own:7946".to_owned()], &lookups, pod(1), others.to_vec());
        assert_eq!((survey.listed, survey.vacant), ([pod(1)].into(), [].into()));
    }

    #[derive(Debug)]
    struct DropAll;

    impl PacketFilter for DropAll {
        fn datagram(&self, _: SocketAddr, _: usize) -> bool {
            false
        }

        fn stream(&self, _: SocketAddr) -> bool {
            false
        }
    }

    #[tokio::test]
    async fn a_name_without_further_addresses_differs_from_a_failed_lookup() {
        for (pods, listed) in [(&[1][..], vec![pod(1).to_string()]), (&[], vec![])] {
            let mut survey = survey(&[("own:7946", pods)], &[]);
            survey.retain_seeds(|_| false);
            assert_eq!(Vec::from_iter(survey.probe(pod(1), &DropAll).await.listed), listed);
        }
    }

    #[tokio::test]
    async fn only_a_refused_connection_shows_a_vacant_address() {
        let local: SocketAddr = ([127, 0, 0, 1], 0).into();
        let listener = TcpListener::bind(local).await.unwrap();
        // It does not listen, but keeps other tests from taking its port.
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(local).unwrap();
        let members = [listener.local_addr().unwrap(), closed.local_addr().unwrap()];

        let census = survey(&[], &members).probe(local, &AllowAll).await;
        assert_eq!(census.vacant, [members[1].to_string()].into());
        assert_eq!(survey(&[], &members).probe(local, &DropAll).await, Census::default());
    }
}
