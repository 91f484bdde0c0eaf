//! Decides what stays in L1 when a log lacks statements, any of which may have invalidated an entry.
//!
//! With gossip, the members' responses supply every statement that this node lacks, so it can keep its cache. Until all
//! of them have responded, the node keeps the lease that it had before it noticed the loss.

use alloc::collections::VecDeque;
use core::time::Duration;

use crate::gossip::Loss;
use crate::gossip::loss::OriginPrefix;
use crate::ident::Origin;
use crate::node::rules::{SafetyRule, SafetyRules};
use crate::node::shared::{Invalidation, SharedState};
use crate::queue::take_first;
use crate::time::Moment;

/// How long this node waits for the members. A Redis lease has about 2 s left just before its renewal.
const LOSS_CHECK_TIMEOUT: Duration = Duration::from_millis(1800);

/// What a node does with a channel's entries in L1 after a loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum LossResponse {
    Keep,
    Invalidate,
    InvalidateIfMissed,
}

impl LossResponse {
    pub(in crate::node) fn to(
        loss: Loss,
        me: Origin,
        is_in_view: impl FnOnce(OriginPrefix) -> bool,
        rules: &impl SafetyRules,
    ) -> Self {
        match loss {
            // This node has applied what it has dropped.
            Loss::Flush { by, .. } if by == me.into() => Self::Keep,
            Loss::Flush { .. } if !rules.on(SafetyRule::InvalidateAtFlush) => Self::Keep,
            // The members' responses say nothing about a node outside of the view.
            Loss::Flush { by, .. } if !is_in_view(by) => Self::Invalidate,
            Loss::Flush { .. } | Loss::Writes => Self::InvalidateIfMissed,
        }
    }
}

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

    pub(super) fn push(&mut self, now: Moment, invalidation: Invalidation, proof_before_loss: Option<Moment>) {
        self.queue.push_back(DeferredInvalidation {
            invalidation,
            deferred_at: now,
            proof_before_loss,
            lease_end_before_loss: self.proven_lease_end,
        });
    }

    pub(super) fn resolve(
        &mut self,
        now: Moment,
        have_all_responded: impl Fn(Moment, Option<Moment>) -> bool,
        shared: &impl SharedState,
    ) {
        while let Some(oldest) = self.queue.front() {
            if !have_all_responded(oldest.deferred_at, oldest.proof_before_loss) {
                if now < self.poll_timeout() {
                    return;
                }
                shared.invalidate(oldest.invalidation);
            }
            take_first(&mut self.queue);
        }
    }
}
