//! The identity of a member in SWIM. It is new after each restart.

use std::net::SocketAddr;

use authmesh_core::ports::GossipPeer;
use authmesh_proto::ident::Origin;

pub(crate) const MAX_NAME_BYTES: usize = 64;

/// The origin of a node that is not known yet, such as a seed (an address through which a node joins).
const UNKNOWN: Origin = Origin([0; 16]);

/// One process of a node, at one address.
///
/// Of two identities at one address, the one with the higher rank replaces the other. The rank is initially the
/// wall-clock time of the start. If the clock went back between two starts, the new process loses against its
/// predecessor. It then raises its rank in steps that double ([`Identity::renew`](foca::Identity::renew)), so that it
/// rejoins after a few rounds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) origin: Origin,
    pub(crate) address: SocketAddr,
    pub(crate) rank: u64,
    /// How often the node has raised its rank, modulo 40. The next step is 2 to this power.
    pub(crate) renewals: u8,
    pub(crate) name: String,
}

impl Identity {
    /// A placeholder for whichever node listens at `address`.
    pub(crate) const fn unknown(address: SocketAddr) -> Self {
        Self {
            origin: UNKNOWN,
            address,
            rank: 0,
            renewals: 0,
            name: String::new(),
        }
    }

    pub(crate) fn is_unknown(&self) -> bool {
        self.origin == UNKNOWN
    }

    pub(crate) fn to_member(&self) -> GossipPeer {
        GossipPeer {
            origin: self.origin,
            address: self.address,
            name: self.name.clone(),
        }
    }
}

impl foca::Identity for Identity {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Self> {
        let step = 1_u64.checked_shl(u32::from(self.renewals)).unwrap_or(u64::MAX);
        Some(Self {
            rank: self.rank.saturating_add(step),
            // Start over before the steps use up the range of the rank.
            renewals: (self.renewals + 1) % 40,
            ..self.clone()
        })
    }

    fn addr(&self) -> SocketAddr {
        self.address
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.rank, self.origin, self.renewals) > (other.rank, other.origin, other.renewals)
    }
}
