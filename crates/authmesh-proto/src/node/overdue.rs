//! Tracks the *overdue* members: those that were missing from a receipt, and have sent this node nothing since.
//!
//! They have probably crashed, so later callers need not wait long for them. That is a guess, and so it never commits
//! a revocation or completes a receipt.

use alloc::vec::Vec;

use super::{NodeMachine, SafetyRules};
use crate::ident::{Origin, StatementId};
use crate::time::Now;

impl<S: SafetyRules> NodeMachine<S> {
    /// Records that a caller has given up on the members that have not confirmed its revocation. Without a commit,
    /// that says nothing about them.
    pub fn mark_missing_as_overdue(&mut self, now: Now, id: &StatementId) {
        if !self.statements.get(id).is_some_and(|own| own.progress.committed) {
            return;
        }

        let old_count = self.overdue.len();
        let missing: Vec<Origin> = self.missing_members(id).collect();
        self.overdue.extend(missing);
        if self.overdue.len() > old_count {
            self.review_waits(now);
        }
    }

    /// Handles any message from a member. A changed registration does not count, because this node may first read it
    /// long after the member has crashed.
    pub(super) fn on_heard(&mut self, now: Now, member: &Origin) {
        if self.overdue.remove(member) {
            self.review_waits(now);
        }
    }

    /// Forgets the overdue members that no receipt waits for any more.
    pub(super) fn on_members_changed(&mut self, now: Now) {
        if self.overdue.is_empty() {
            return;
        }

        let is_in_view = |origin: &Origin| self.gossip.as_ref().is_some_and(|gossip| gossip.has_member(origin));
        self.overdue
            .retain(|origin| is_in_view(origin) || self.registration.may_be_coherent(origin));
        self.review_waits(now);
    }

    pub(super) fn awaits_only_overdue(&self, id: &StatementId) -> bool {
        if self.overdue.is_empty() || !self.statements.get(id).is_some_and(|own| own.revokes_tokens) {
            return false;
        }

        let mut missing = self.missing_members(id).peekable();
        missing.peek().is_some() && missing.all(|origin| self.overdue.contains(&origin))
    }

    fn review_waits(&mut self, now: Now) {
        let waiting: Vec<StatementId> = self
            .statements
            .iter()
            .filter(|(_, own)| own.revokes_tokens && own.progress.committed && !own.progress.everywhere)
            .map(|(id, _)| *id)
            .collect();
        for id in waiting {
            self.update_progress(now, id);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use core::time::Duration;

    use super::*;
    use crate::node::{AllSafetyRules, Members, NodeConfig};
    use crate::time::Moment;

    #[test]
    fn an_overdue_member_is_forgotten_a_lease_after_its_registration() {
        let dead = Origin([2; 16]);
        let mut node = NodeMachine::new(NodeConfig::default(), Origin([1; 16]), AllSafetyRules, Moment::ORIGIN);
        node.overdue.insert(dead);

        for (secs, sealed, is_overdue) in [(0, vec![(dead, [0; 8])], true), (40, vec![], true), (44, vec![], false)] {
            let boot = Moment::ORIGIN.plus(Duration::from_secs(secs));
            let members = Members {
                sealed,
                ..Members::default()
            };
            node.on_members(Now { boot, wall: 0 }, boot, Some(members));
            assert_eq!(node.overdue.contains(&dead), is_overdue, "after {secs} s");
        }
    }
}
