//! Addresses where other nodes may be, and when to contact them.
//!
//! The node keeps an address while a seed resolves to it, while it belongs to a member, and for a while after it was
//! found in a member's registration in Redis. Pods behind a DNS name come and go, and their old addresses must not
//! crowd out new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use authmesh_proto::ident::Origin;
use authmesh_proto::time::Moment;

const MAX_ADDRESSES: usize = 1024;
/// How long to keep a suggested address. Member registrations repeat the suggestion.
const SUGGESTION_LIFETIME: Duration = Duration::from_secs(600);
/// How often a node without other members contacts addresses, and how many each time.
const ALONE_PERIOD: Duration = Duration::from_millis(500);
const ALONE_BATCH: usize = 8;
/// The period and batch size for a node that knows other members. It contacts addresses without a known member, so that
/// the halves of a split cluster find each other.
const JOINED_PERIOD: Duration = Duration::from_secs(10);
const JOINED_BATCH: usize = 3;

/// Why the node keeps an address. An address without a reason is forgotten, unless it belongs to a member.
#[derive(Debug, Default)]
struct Reasons {
    /// The seeds whose latest DNS lookup returned the address, by index.
    seeds: BTreeSet<usize>,
    suggested_at: Option<Moment>,
}

impl Reasons {
    fn are_valid(&self, now: Moment) -> bool {
        !self.seeds.is_empty() || self.suggested_at.is_some_and(|at| now.since(at) < SUGGESTION_LIFETIME)
    }
}

#[derive(Debug)]
pub(crate) struct AddressBook {
    own_address: SocketAddr,
    addresses: BTreeMap<SocketAddr, Reasons>,
    /// Other addresses of this node, known because its own datagrams came back. A subset of `addresses`.
    aliases: BTreeSet<SocketAddr>,
    /// The origin that responds from an address, whatever address it advertises. A subset of `addresses`.
    responders: BTreeMap<SocketAddr, Origin>,
    /// The result of [`AddressBook::seed_origins`] may have changed.
    has_changed: bool,
    /// The next round of contacts continues after this address.
    last_contacted: Option<SocketAddr>,
    next_round: Moment,
}

impl AddressBook {
    pub(crate) const fn new(own_address: SocketAddr, now: Moment) -> Self {
        Self {
            own_address,
            addresses: BTreeMap::new(),
            aliases: BTreeSet::new(),
            responders: BTreeMap::new(),
            has_changed: true,
            last_contacted: None,
            next_round: now,
        }
    }

    /// Replaces the addresses of a seed after a lookup. Ignores an empty result, because an unavailable name server
    /// must not empty the table.
    pub(crate) fn update_seed(&mut self, seed: usize, addresses: impl IntoIterator<Item = SocketAddr>, now: Moment) {
        let addresses: BTreeSet<_> = addresses.into_iter().collect();
        if addresses.is_empty() {
            return;
        }
        self.has_changed = true;
        for (address, reasons) in &mut self.addresses {
            if !addresses.contains(address) {
                reasons.seeds.remove(&seed);
            }
        }
        for address in addresses {
            if let Some(reasons) = self.entry(address, now) {
                reasons.seeds.insert(seed);
            }
        }
    }

    pub(crate) fn suggest(&mut self, addresses: impl IntoIterator<Item = SocketAddr>, now: Moment) {
        for address in addresses {
            if let Some(reasons) = self.entry(address, now) {
                reasons.suggested_at = Some(now);
            }
        }
    }

    /// Adds an address, and returns its reasons for the caller to fill in. A full table evicts an address without a
    /// reason, or else the address with the oldest suggestion. `None`: the table is full of seed addresses.
    fn entry(&mut self, address: SocketAddr, now: Moment) -> Option<&mut Reasons> {
        if !self.addresses.contains_key(&address) {
            if self.addresses.len() >= MAX_ADDRESSES {
                let evictable = self.addresses.iter().filter(|(_, reasons)| reasons.seeds.is_empty());
                let victim = evictable
                    .min_by_key(|(_, reasons)| reasons.suggested_at)
                    .map(|(address, _)| *address)?;
                self.forget(victim);
            }
            self.next_round = self.next_round.min(now);
        }
        Some(self.addresses.entry(address).or_default())
    }

    fn forget(&mut self, address: SocketAddr) {
        self.addresses.remove(&address);
        self.aliases.remove(&address);
        self.responders.remove(&address);
    }

    /// Records that a datagram to `address` came back to this node.
    pub(crate) fn mark_own(&mut self, address: SocketAddr) {
        // Only addresses that the node would contact matter, and their number is bounded.
        if self.addresses.contains_key(&address) {
            self.has_changed |= self.aliases.insert(address);
        }
    }

    pub(crate) fn record_responder(&mut self, address: SocketAddr, origin: Origin) {
        if self.addresses.contains_key(&address) && self.responders.insert(address, origin) != Some(origin) {
            self.has_changed = true;
        }
    }

    /// Whether the result of [`AddressBook::seed_origins`] may have changed since the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// For each address of a seed, the node that responds there, if known.
    pub(crate) fn seed_origins(&self, me: Origin) -> Vec<Option<Origin>> {
        self.addresses
            .iter()
            .filter(|(_, reasons)| !reasons.seeds.is_empty())
            .map(|(address, _)| self.origin_at(*address, me))
            .collect()
    }

    /// The node that has last responded at an address.
    pub(crate) fn origin_at(&self, address: SocketAddr, me: Origin) -> Option<Origin> {
        if address == self.own_address || self.aliases.contains(&address) {
            Some(me)
        } else {
            self.responders.get(&address).copied()
        }
    }

    pub(crate) const fn next_round(&self) -> Moment {
        self.next_round
    }

    /// Returns the addresses to contact now, in round-robin order. Also forgets addresses that are not needed.
    pub(crate) fn start_round(
        &mut self,
        members: impl Iterator<Item = SocketAddr>,
        former_members: impl Iterator<Item = SocketAddr>,
        now: Moment,
    ) -> Vec<SocketAddr> {
        let members: BTreeSet<_> = members.collect();
        let (period, batch) = if members.is_empty() {
            (ALONE_PERIOD, ALONE_BATCH)
        } else {
            (JOINED_PERIOD, JOINED_BATCH)
        };
        self.next_round = now.plus(period);

        self.addresses
            .retain(|address, reasons| reasons.are_valid(now) || members.contains(address));
        let addresses = &self.addresses;
        self.aliases.retain(|address| addresses.contains_key(address));
        self.responders.retain(|address, _| addresses.contains_key(address));

        let mut candidates: BTreeSet<_> = self.addresses.keys().copied().chain(former_members).collect();
        candidates.retain(|to| !members.contains(to) && !self.aliases.contains(to) && *to != self.own_address);

        // Continues where the last round stopped, so that every candidate gets a turn.
        let is_after_last = |address: &&SocketAddr| self.last_contacted.is_none_or(|last| **address > last);
        let targets: Vec<_> = candidates
            .iter()
            .filter(is_after_last)
            .chain(candidates.iter().filter(|address| !is_after_last(address)))
            .take(batch)
            .copied()
            .collect();
        self.last_contacted = targets.last().copied().or(self.last_contacted);
        targets
    }
}

#[cfg(test)]
mod tests;
