//! Decides which nodes may bootstrap a cluster for which no Redis is configured. In such a cluster, only gossip shows
//! whether it already exists.

use alloc::vec::Vec;
use core::time::Duration;

use super::Gossip;
use super::io::GossipConfig;
use super::view::View;
use crate::ident::Origin;
use crate::time::Moment;

/// How long a starting node waits for all seeds, before a majority of them is enough.
const SEED_TIMEOUT: Duration = Duration::from_secs(10);

/// The nodes that respond at the configured seed addresses. If a cluster is running, it is at those addresses, so a
/// node that has met at most half of the seeds may have missed it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Seeds {
    /// Whether DNS resolved the host name of every seed.
    pub resolved: bool,
    /// For each address, the ID of the node that last responded there, possibly this node; `None`: no node responded.
    pub addresses: Vec<Option<Origin>>,
}

impl Gossip {
    /// Records that the node has applied revocations from its snapshot. They are not in the list of recent changes that
    /// members poll. Discarding that list makes every member compare its whole revocation table with this node's.
    pub(crate) fn restored(&mut self) {
        self.view.has_stored_revocations = true;
        self.recent.discard_changes();
    }

    /// Sets whether the node lacks revocations that are known to exist. Such a node bootstraps no cluster.
    pub(crate) const fn await_cluster(&mut self, should_wait: bool) {
        self.view.awaits_cluster = should_wait;
    }

    /// Whether a reachable member has not confirmed that it knows this node. Always `false` if Redis is configured. A
    /// member that knows that revocations are missing withholds the confirmation to block the bootstrap.
    pub(crate) fn has_unaware_member(&self) -> bool {
        let mut members = self.view.iter();
        !self.config.has_log && members.any(|(_, member)| member.is_up && !member.knows_me)
    }
}

impl View {
    /// Whether this node keeps others from bootstrapping: it knows that revocations exist, but has none from its
    /// snapshot, and no member belongs to a cluster. The new cluster would be coherent, yet lack those revocations.
    pub(super) fn blocks_bootstrap(&self) -> bool {
        self.awaits_cluster && !self.has_stored_revocations && !self.members.values().any(|member| member.joined)
    }

    /// Whether this node and the nodes that it has met may bootstrap a cluster. The expected number of nodes must be
    /// present, and they must respond at the seeds' addresses. None of them may belong to a cluster, and this node must
    /// have applied all revocations that they have.
    pub(super) fn may_bootstrap(&self, now: Moment, config: &GossipConfig) -> bool {
        let are_all_present = self.member_count() + 1 >= config.expect && self.has_met_seeds(now);
        // The last full sync with a member may have been long ago. That is safe, because the node gets a lease only
        // from recent responses.
        !self.awaits_cluster
            && are_all_present
            && self
                .members
                .values()
                .all(|member| !member.joined && !member.coherent && member.synced)
    }

    /// Whether this node has met all seeds, or a majority after [`SEED_TIMEOUT`]. Without the wait, new nodes that
    /// outnumber a running cluster could meet each other first, and bootstrap a second cluster.
    ///
    /// This node counts toward the majority only if it is a seed itself. Otherwise two nodes that are not seeds could
    /// each meet half of the seeds, and both bootstrap a cluster.
    fn has_met_seeds(&self, now: Moment) -> bool {
        let Some(seeds) = &self.seeds else { return true };
        let responders = seeds.addresses.iter().flatten();
        let met_count = responders.filter(|origin| self.contains(origin)).count();
        let seed_count = seeds.addresses.len();
        let has_met_majority = 2 * met_count > seed_count;
        let is_enough = met_count == seed_count || (has_met_majority && now >= self.started.plus(SEED_TIMEOUT));
        seeds.resolved && is_enough
    }
}
