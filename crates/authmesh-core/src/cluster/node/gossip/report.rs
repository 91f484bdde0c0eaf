//! Reports the state of gossip to operators.

use authmesh_proto::gossip::{Gossip, MemberInfo, SilentAddress};
use serde::Serialize;

use crate::cluster::node::Node;
use crate::ports::GossipCounts;

/// The state of SWIM gossip on a node that uses it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct GossipHealth {
    /// Whether every member in this node's view has admitted this node. Until then, the node has no lease.
    pub joined: bool,
    /// Whether an operator has removed this node, or a later run of the node has replaced it. A removed node stays
    /// blind until it is restarted.
    pub forgotten: bool,
    /// Whether the node's Redis proofs count: its registration is fresh, and no member can consider the node gone.
    #[serde(rename = "vouched")]
    pub(crate) is_known_to_all_members: bool,
    /// Whether the node has a lease through Redis.
    pub coherent_by_redis: bool,
    /// Whether the node has a lease through gossip.
    pub coherent_by_gossip: bool,
    /// Number of other members in the node's view.
    pub members: usize,
    /// Names of the members that have not admitted this node yet, sorted.
    pub waits_for: Vec<String>,
    /// Age of the node's oldest evidence of a member, in milliseconds. Evidence shows that the node had caught up with
    /// that member. `None` if the node is alone, or lacks evidence of a member.
    pub evidence_age_ms: Option<u64>,
    /// Age of the node's newest Redis proof, in seconds. The proof may have been relayed by another member. `None` if
    /// there is no proof.
    pub redis_proof_age_seconds: Option<u64>,
}

impl GossipHealth {
    /// Whether the node's Redis proofs count: its registration is fresh, and no member can consider the node gone.
    #[must_use]
    pub const fn is_known_to_all_members(&self) -> bool {
        self.is_known_to_all_members
    }
}

/// The SWIM gossip statistics of a node that uses gossip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct GossipStats {
    /// Number of other members in the node's view.
    pub members: usize,
    /// Number of those members that SWIM can reach.
    pub up: usize,
    /// Number of recent statements (revocations and cache invalidations) that the node keeps for other members.
    #[serde(rename = "ring")]
    pub(crate) recent_statements: usize,
    /// Number of invalidations that the node has not read from the revocation log yet. Until it has, L2 reads of the
    /// affected entries are misses.
    #[serde(rename = "unpositioned")]
    pub(crate) invalidations_ahead_of_log: usize,
    /// Number of statements that were lost because no member had them. The node invalidated their channels.
    pub lost_statements: u64,
    /// Counters of the gossip transport.
    pub counts: GossipCounts,
}

impl GossipStats {
    /// Number of recent statements (revocations and cache invalidations) that the node keeps for other members.
    #[must_use]
    pub const fn recent_statements(&self) -> usize {
        self.recent_statements
    }

    /// Number of invalidations that the node has not read from the revocation log yet. Until it has, L2 reads of the
    /// affected entries are misses.
    #[must_use]
    pub const fn invalidations_ahead_of_log(&self) -> usize {
        self.invalidations_ahead_of_log
    }
}

/// Says why these addresses keep a node blind, and how to end the wait for each.
pub(in crate::cluster::node) fn describe_silence(silent: &[SilentAddress]) -> String {
    let to_command = |member: &MemberInfo| {
        let incarnation = hex::encode(member.origin.0);
        format!("{}: `authmesh members forget {incarnation}`", member.name)
    };
    let to_entry = |SilentAddress { address, members }: &SilentAddress| match members.as_slice() {
        [] => format!("{address} (only a seed lists it: remove it from DNS)"),
        _ => format!(
            "{address} ({})",
            Vec::from_iter(members.iter().map(to_command)).join(", ")
        ),
    };
    format!(
        "nodes that have not admitted this one may be running at silent addresses. Remove those that have stopped: {}",
        Vec::from_iter(silent.iter().map(to_entry)).join(", ")
    )
}

impl Node {
    pub(crate) fn silent_addresses(&self) -> Vec<SilentAddress> {
        let machine = self.machine();
        machine.gossip().map(Gossip::silent_addresses).unwrap_or_default()
    }

    pub(crate) fn gossip_health(&self) -> Option<GossipHealth> {
        let now = self.monotonic_now();
        let machine = self.machine();
        let gossip = machine.gossip()?;
        let (redis_lease_end, gossip_lease_end) = gossip.leases(now, machine.log_reader().coherent_until());
        let mut waits_for: Vec<String> = gossip.waits_for().map(|member| member.name).collect();
        waits_for.sort();
        let evidence: Option<Vec<_>> = gossip.members().map(|(_, _, evidence_at)| evidence_at).collect();
        let oldest = evidence.and_then(|evidence| evidence.into_iter().min());
        Some(GossipHealth {
            joined: gossip.joined(),
            forgotten: gossip.forgotten(),
            is_known_to_all_members: gossip.vouched(now),
            coherent_by_redis: now < redis_lease_end,
            coherent_by_gossip: now < gossip_lease_end,
            members: gossip.members().count(),
            waits_for,
            evidence_age_ms: oldest.map(|at| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX)),
            redis_proof_age_seconds: gossip.redis_proof().map(|at| now.since(at).as_secs()),
        })
    }

    /// See [`Gossip::delays_readiness`].
    pub(crate) fn delays_readiness(&self) -> bool {
        let now = self.monotonic_now();
        self.machine()
            .gossip()
            .is_some_and(|gossip| gossip.delays_readiness(now))
    }

    pub(crate) fn gossip_stats(&self) -> Option<GossipStats> {
        let counts = self.gossip()?.counts();
        let machine = self.machine();
        let gossip: &Gossip = machine.gossip()?;
        Some(GossipStats {
            members: gossip.members().count(),
            up: gossip.members().filter(|(_, is_up, _)| *is_up).count(),
            recent_statements: gossip.recent_len(),
            invalidations_ahead_of_log: machine.unpositioned(),
            lost_statements: self.counters.gossip_lost.get(),
            counts,
        })
    }
}
