//! Completes the receipt of a revocation that some member has not confirmed.
//!
//! A coherent node has read the log within the last lease. So it has a revocation that has been in the log for that
//! long. The time alone does not show this, because a failover can have lost the entry. A read of the log must confirm
//! it: one that was sent after the lease, and finds the epoch of the commit.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::ident::{ChannelId, Epoch, StatementId};
use crate::time::Moment;

#[derive(Debug, Clone, Copy)]
pub(super) struct LeaseWait {
    pub(super) id: StatementId,
    pub(super) ends_at: Moment,
    /// The epoch of the statement's channel when the wait began.
    pub(super) epoch: Option<Epoch>,
}

/// Each queue is in the order of `ends_at`.
#[derive(Debug, Clone, Default)]
pub(super) struct LeaseWaits {
    running: VecDeque<LeaseWait>,
    awaiting_read: BTreeMap<ChannelId, VecDeque<LeaseWait>>,
}

impl LeaseWaits {
    pub(super) fn poll_timeout(&self) -> Moment {
        self.running.front().map_or(Moment::NEVER, |wait| wait.ends_at)
    }

    pub(super) fn start(&mut self, wait: LeaseWait) {
        self.running.push_back(wait);
    }

    /// Removes and returns the waits that a read of the log has outlasted. Drops those that are no longer open.
    pub(super) fn take_proven(
        &mut self,
        now: Moment,
        is_open: impl Fn(&StatementId) -> bool,
        proven_at: impl Fn(ChannelId) -> Option<Moment>,
    ) -> Vec<LeaseWait> {
        while let Some(&wait) = self.running.front().filter(|wait| wait.ends_at <= now) {
            self.running.pop_front();
            if is_open(&wait.id) {
                self.awaiting_read.entry(wait.id.channel).or_default().push_back(wait);
            }
        }

        let mut proven = Vec::new();
        self.awaiting_read.retain(|channel, queue| {
            while let Some(&wait) = queue.front() {
                if is_open(&wait.id) {
                    if proven_at(*channel) < Some(wait.ends_at) {
                        break;
                    }
                    proven.push(wait);
                }
                queue.pop_front();
            }
            !queue.is_empty()
        });
        proven
    }

    pub(super) fn unproven_channels(&self) -> impl Iterator<Item = ChannelId> + '_ {
        self.awaiting_read.keys().copied()
    }
}
