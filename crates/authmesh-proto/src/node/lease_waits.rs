//! Completes the receipt of a revocation that some member has not confirmed.
//!
//! A coherent node has read the log within the last lease. So it has a revocation that has been in the log for that
//! long. The time alone does not show this, because a failover can have lost the entry. A read of the log must confirm
//! it: one that was sent after the lease, and finds the epoch of the commit.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::{NodeMachine, SafetyRules};
use crate::ident::{ChannelId, Epoch, StatementId};
use crate::time::{Moment, Now};

#[derive(Debug, Clone, Copy)]
struct LeaseWait {
    id: StatementId,
    ends_at: Moment,
    epoch: Option<Epoch>,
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
}

impl<S: SafetyRules> NodeMachine<S> {
    pub(super) fn start_lease_wait(&mut self, now: Now, id: StatementId) {
        self.lease_waits.running.push_back(LeaseWait {
            id,
            ends_at: now.boot.after_lease(self.config.log_reader.lease),
            epoch: self.epoch_of(id.channel),
        });
    }

    pub(super) fn update_lease_waits(&mut self, now: Now) {
        let waits = &mut self.lease_waits;
        let is_open = |id: &StatementId| self.statements.get(id).is_some_and(|own| !own.progress.everywhere);
        while let Some(&wait) = waits.running.front().filter(|wait| wait.ends_at <= now.boot) {
            waits.running.pop_front();
            if is_open(&wait.id) {
                waits.awaiting_read.entry(wait.id.channel).or_default().push_back(wait);
            }
        }

        let mut proven = Vec::new();
        waits.awaiting_read.retain(|channel, queue| {
            let proven_at = self.log_reader.proven_at(*channel);
            while let Some(&wait) = queue.front() {
                if is_open(&wait.id) {
                    if proven_at < Some(wait.ends_at) {
                        break;
                    }
                    proven.push(wait);
                }
                queue.pop_front();
            }
            if !queue.is_empty() {
                self.log_reader.request_proof(now.boot, *channel);
            }
            !queue.is_empty()
        });

        for wait in proven {
            if wait.epoch == self.epoch_of(wait.id.channel) {
                let is_everywhere = true;
                self.on_confirmed(now, wait.id, is_everywhere);
            } else {
                // The revocation may have been lost, and written back only now.
                self.start_lease_wait(now, wait.id);
            }
        }
    }

    fn epoch_of(&self, channel: ChannelId) -> Option<Epoch> {
        self.log_reader.watermark(channel).map(|head| head.epoch())
    }
}
