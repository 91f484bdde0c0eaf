//! Decides what stays in L1 when a log lacks statements, any of which may have invalidated an entry.
//!
//! With gossip, the members' responses supply every statement that this node lacks, so it can keep its cache. Until all
//! of them have responded, the node keeps the lease that it had before it noticed the loss.

use alloc::collections::VecDeque;
use core::time::Duration;

use super::shared::{Invalidation, SharedState};
use super::{NodeMachine, SafetyRule, SafetyRules};
use crate::gossip::Loss;
use crate::ident::ChannelId;
use crate::queue::take_first;
use crate::time::{Moment, Now};

/// How long this node waits for the members. A Redis lease has about 2 s left just before its renewal.
const LOSS_CHECK_TIMEOUT: Duration = Duration::from_millis(1800);

/// Invalidations that are cancelled if all members respond in time.
#[derive(Debug, Clone, Default)]
pub(super) struct DeferredInvalidations {
    /// Oldest first.
    queue: VecDeque<DeferredInvalidation>,
    /// The end of the lease that this node would have if the queue were empty.
    proven_lease_end: Moment,
}

#[derive(Debug, Clone, Copy)]
struct DeferredInvalidation {
    invalidation: Invalidation,
    deferred_at: Moment,
    proof_before_loss: Option<Moment>,
    lease_end_before_loss: Moment,
}

impl DeferredInvalidations {
    pub(super) fn poll_timeout(&self) -> Moment {
        let oldest = self.queue.front();
        oldest.map_or(Moment::NEVER, |oldest| oldest.deferred_at.plus(LOSS_CHECK_TIMEOUT))
    }

    /// Records the lease that the node has proved, and returns the part of it that depends on no undecided loss.
    pub(super) fn limit_lease(&mut self, proven_end: Moment) -> Moment {
        self.proven_lease_end = proven_end;
        let oldest = self.queue.front();
        oldest.map_or(proven_end, |oldest| oldest.lease_end_before_loss.min(proven_end))
    }
}

impl<S: SafetyRules> NodeMachine<S> {
    /// Invalidates entries. An invalidation that is needed only if a statement was lost waits for the members.
    pub(super) fn invalidate_if_missed(&mut self, now: Now, invalidation: Invalidation, shared: &impl SharedState) {
        let is_loss = matches!(invalidation, Invalidation::LostChannel(_) | Invalidation::LostTag(_));
        let Some(gossip) = self.gossip.as_mut().filter(|gossip| is_loss && gossip.polls_members()) else {
            return shared.invalidate(invalidation);
        };

        gossip.speed_up(now.boot);
        self.deferred.queue.push_back(DeferredInvalidation {
            invalidation,
            deferred_at: now.boot,
            proof_before_loss: self.log_reader.proven(),
            lease_end_before_loss: self.deferred.proven_lease_end,
        });
    }

    /// Handles a loss that the log shows, or that a member has relayed.
    pub(super) fn on_loss(&mut self, now: Now, channel: ChannelId, loss: Loss, shared: &impl SharedState) {
        let invalidation = Invalidation::LostChannel(channel);
        match loss {
            // This node has applied what it has dropped.
            Loss::Flush { by, .. } if by == self.origin.into() => {}
            Loss::Flush { .. } if !self.rules.on(SafetyRule::InvalidateAtFlush) => {}
            // The members' responses say nothing about a node outside of the view.
            Loss::Flush { by, .. } if !self.gossip.as_ref().is_some_and(|gossip| gossip.has_member_with(by)) => {
                shared.invalidate(invalidation);
            }
            Loss::Flush { .. } | Loss::Writes => self.invalidate_if_missed(now, invalidation, shared),
        }
    }

    pub(super) fn resolve_deferred_invalidations(&mut self, now: Now, shared: &impl SharedState) {
        let Some(gossip) = &self.gossip else { return };
        while let Some(oldest) = self.deferred.queue.front() {
            let has_evidence_of_all = !self.rules.on(SafetyRule::AnswersAfterLoss)
                || gossip.has_evidence_of_all(oldest.deferred_at, oldest.proof_before_loss);
            if !has_evidence_of_all {
                if now.boot < self.deferred.poll_timeout() {
                    return;
                }
                shared.invalidate(oldest.invalidation);
            }
            take_first(&mut self.deferred.queue);
        }
    }
}
