//! Confirms other nodes' revocations through Redis, for the origins that gossip does not reach.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::ident::{Origin, StatementId};
use crate::node::clock::Elapsed;
use crate::node::io::Action;
use crate::node::outbox::Outbox;
use crate::notice::{MAX_APPLIED, Notice};

/// The mean time between two [`Notice`]s in the whole cluster. Redis needs about 25 µs for each, a tenth of this time.
const INTERVAL_PER_NOTICE: Duration = Duration::from_micros(250);

/// Revocations of other nodes that this one has applied, and has not confirmed yet.
#[derive(Debug, Clone, Default)]
pub(super) struct PendingNotices {
    /// For each member, its revocations (channel, counter) that this node has to confirm.
    queued: BTreeMap<Origin, Vec<(u8, u64)>>,
    next_send_at: Elapsed,
}

impl PendingNotices {
    pub(super) fn poll_timeout(&self) -> Elapsed {
        if self.queued.is_empty() {
            Elapsed::NEVER
        } else {
            self.next_send_at
        }
    }

    pub(super) fn queue(&mut self, id: &StatementId) {
        let applied = self.queued.entry(id.origin).or_default();
        applied.push((id.channel.number(), id.counter));
    }

    /// Sends the pending confirmations, rate-limited to protect Redis.
    pub(super) fn send_if_due(&mut self, at: Elapsed, member_count: impl FnOnce() -> usize, outbox: &mut Outbox) {
        if at < self.poll_timeout() {
            return;
        }

        let batches = core::mem::take(&mut self.queued);
        // Assumes that every member sends as many notices as this node.
        let cluster_notices = u32::try_from(batches.len() * member_count()).unwrap_or(u32::MAX);
        self.next_send_at = at.plus(INTERVAL_PER_NOTICE.saturating_mul(cluster_notices));
        for (origin, applied) in batches {
            for chunk in applied.chunks(MAX_APPLIED) {
                outbox.tell_driver(Action::Notify(origin, Notice::Applied(chunk.to_vec())));
            }
        }
    }
}
