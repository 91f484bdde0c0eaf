//! Switches for the rules about silent members. The simulator and the model checker turn one off, to show that their
//! checks detect the resulting bug.

use super::Gossip;

/// A rule of gossip. All rules are on in production.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GossipRule {
    /// A node skips silent members only with a witness, or with evidence that they have stopped.
    RequireWitness,
    /// An address that DNS lists may have a running node, even if no registration names it.
    CountListedAddresses,
    /// A lone silent member is awaited if other members have stopped, because it may have their last statements.
    CountStoppedRuns,
    /// Only an admitted node drops members, and removes their registrations.
    DropOnlyIfAdmitted,
    /// Without Redis, a leave message counts only with recent evidence of its sender.
    RequireEvidenceForLeave,
    /// While a removed run may hold a lease, a node confirms nothing to members that have joined after the removal.
    WithholdAfterRemoval,
    /// After a long time without a lease, a node gets a gossip lease only when every member has responded.
    PollAllAfterBlindness,
    /// A node that has skipped statements of a member confirms nothing to it by gossip before their full sync.
    SyncBeforeConfirming,
    /// A node flushes L2 if it is admitted without a witness, beside a run that never left.
    FlushWithoutWitness,
    /// A node does not serve without the revocations while DNS lists a node that it does not reach.
    ListedNodesRuleOutOutage,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct GossipRules {
    disabled: u16,
}

impl GossipRules {
    pub(super) const fn on(self, rule: GossipRule) -> bool {
        self.disabled & (1 << rule as u16) == 0
    }
}

impl Gossip {
    /// Switches a rule off. Call it before the first input.
    #[doc(hidden)]
    pub const fn disable_rule(&mut self, rule: GossipRule) {
        self.view.rules.disabled |= 1 << rule as u16;
    }
}
