//! Compares this node's logs with those of a member that requests a full sync, and reads them first if it must.

use core::time::Duration;

use super::coverage::{Coverage, StoredInvalidation};
use super::message::AppliedCounters;
use super::positions::{NamedHeads, ResponderPositions};
use super::{Action, Gossip, NodeData, target_of};
use crate::ident::{Origin, StatementId};
use crate::statement::Statement;
use crate::time::Moment;

impl Gossip {
    /// `None`: one of the two nodes has no Redis, or the requester is of an older release.
    pub(super) fn compare_logs(
        &mut self,
        now: Moment,
        requester: Origin,
        counters: &[AppliedCounters],
        data: NodeData<'_>,
    ) -> Option<(Coverage, ResponderPositions)> {
        let logs = data.logs?;
        let coverage = logs.coverage(&NamedHeads::from_wire(counters)?);

        let mut positions = ResponderPositions::default();
        if self.recent.lacks_recent_statements(now) {
            positions.anchors = logs.anchors();
        }
        if coverage.is_behind() && self.may_catch_up_with(now, requester) {
            positions.is_behind = true;
            self.actions.push_back(Action::ReadHeads);
        }
        Some((coverage, positions))
    }

    /// If a read has ended since this node first lacked a member's head, the two follow different logs.
    fn may_catch_up_with(&mut self, now: Moment, requester: Origin) -> bool {
        let last_read = self.view.own_proof.max(self.redis_failed_at);
        let has_redis = now < self.proof_deadline();
        let Some(member) = self.view.get_mut(&requester) else {
            return false;
        };
        let ahead_since = *member.ahead_since.get_or_insert(now);
        has_redis && last_read <= Some(ahead_since)
    }

    /// A revocation is never covered.
    pub(super) fn is_covered(&self, now: Moment, id: &StatementId, statement: &[u8], coverage: &Coverage) -> bool {
        let Some(target) = target_of(statement) else {
            return false;
        };
        let is_own = id.origin == self.me.origin;
        coverage.covers(StoredInvalidation {
            channel: id.channel,
            target,
            placement: self.recent.store.placement(id),
            origin_alive_at: if is_own { now } else { self.recent.alive_at(&id.origin) },
        })
    }

    /// An older release cannot check anchors, so it needs the invalidations that this node was spared.
    pub(super) fn needs_backfill(&self, now: Moment, counters: &[AppliedCounters], data: NodeData<'_>) -> bool {
        let can_backfill = now < self.proof_deadline() && data.logs.is_some_and(|logs| !logs.is_backfilled());
        can_backfill && self.recent.lacks_recent_statements(now) && NamedHeads::from_wire(counters).is_none()
    }

    pub(super) fn on_backfilled(&mut self, now: Moment, invalidations: &[(Statement, Duration)]) {
        for (statement, age) in invalidations {
            self.recent.keep_skipped(now, statement, *age);
        }
    }
}
