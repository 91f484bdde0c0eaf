//! Tracks which members have applied a revocation. A member confirms it by gossip if SWIM reaches the revocation's
//! origin, and otherwise through Redis.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Action, NodeMachine, SafetyRule, SafetyRules, Work};
use crate::gossip::{self, Confirmations};
use crate::ident::{Origin, StatementId};
use crate::notice::{MAX_APPLIED, Notice};
use crate::time::{Moment, Now};

/// The mean time between two [`Notice`]s in the whole cluster. Redis needs about 25 µs for each, a tenth of this time.
const INTERVAL_PER_NOTICE: Duration = Duration::from_micros(250);

/// Revocations of other nodes that this one has applied, and has not confirmed yet.
#[derive(Debug, Clone, Default)]
pub(super) struct PendingNotices {
    /// For each member, its revocations (channel, counter) that this node has to confirm.
    queued: BTreeMap<Origin, Vec<(u8, u64)>>,
    next_send_at: Moment,
}

impl PendingNotices {
    pub(super) fn poll_timeout(&self) -> Moment {
        if self.queued.is_empty() {
            Moment::NEVER
        } else {
            self.next_send_at
        }
    }
}

impl<S: SafetyRules> NodeMachine<S> {
    /// This node has applied a revocation from the log. Its origin may wait for the confirmation.
    pub(super) fn queue_confirmation(&mut self, id: &StatementId) {
        let by_gossip = self.gossip.as_ref().is_some_and(|gossip| gossip.reaches(&id.origin));
        // A revocation that is only written again has the counter `RESTATED` (0). No caller waits for it.
        if self.config.shares_log && id.origin != self.origin && id.counter > 0 && !by_gossip {
            let applied = self.notices.queued.entry(id.origin).or_default();
            applied.push((id.channel.number(), id.counter));
        }
    }

    /// Sends the pending confirmations, rate-limited to protect Redis.
    pub(super) fn send_notices(&mut self, at: Moment) {
        if at < self.notices.poll_timeout() {
            return;
        }
        let batches = core::mem::take(&mut self.notices.queued);
        // Assumes that every member sends as many notices as this node.
        let cluster_notices = u32::try_from(batches.len() * self.registration.members().count()).unwrap_or(u32::MAX);
        self.notices.next_send_at = at.plus(INTERVAL_PER_NOTICE.saturating_mul(cluster_notices));
        for (origin, applied) in batches {
            let notices = applied.chunks(MAX_APPLIED).map(|part| Notice::Applied(part.to_vec()));
            self.actions
                .extend(notices.map(|notice| Action::Notify(origin, notice)));
        }
    }

    pub(super) fn on_notice(&mut self, now: Now, from: Origin, notice: &Notice) {
        self.on_heard(now, &from);
        if *notice == Notice::Left {
            return self.on_left(from, now.boot.plus(self.config.log_reader.lease));
        }
        if *notice == Notice::LEASE_ENDED {
            return self.on_lease_ended(now, from);
        }
        if *notice == Notice::roll_call() {
            if self.rules.on(SafetyRule::AnswerRollCalls) {
                self.register_soon();
            }
            return;
        }

        let ids: Vec<StatementId> = notice.applied(self.origin).collect();
        if self.has_gossip_members() {
            return self.confirm_after_read(from, ids);
        }
        for id in ids {
            if let Some(tracked) = self.statements.get_mut(&id) {
                tracked.applied_by.insert(from);
                tracked.progress.confirmed = true;
                self.update_confirmations(now, id);
            }
        }
    }

    /// Counts a member's notice after the next read of the registrations. Unlike a response by gossip, a notice does
    /// not show the sender's view, which may have a member that has joined without this node.
    fn confirm_after_read(&mut self, from: Origin, mut ids: Vec<StatementId>) {
        if !self.rules.on(SafetyRule::MembersAfterNotice) {
            return self.work.push_back(Work::Gossip(gossip::Input::Confirmed(from, ids)));
        }

        ids.retain(|id| self.statements.get(id).is_some_and(|own| !own.progress.everywhere));
        if !ids.is_empty() {
            self.registration.hold_confirmations(from, ids);
        }
    }

    fn on_lease_ended(&mut self, now: Now, member: Origin) {
        self.on_left(member, now.boot);
        let waiting: Vec<(StatementId, Arc<[Origin]>)> = self
            .statements
            .iter()
            .filter_map(|(id, tracked)| {
                let others = tracked.confirmers.as_ref()?.iter().filter(|origin| **origin != member);
                Some((*id, others.copied().collect()))
            })
            .collect();
        for (id, confirmers) in waiting {
            self.set_confirmers(now, &[id], confirmers);
        }
    }

    /// Starts waiting for the confirmations of a committed revocation, whose caller waits until it is on every node.
    pub(super) fn await_members(&mut self, now: Now, id: StatementId) {
        self.start_lease_wait(now, id);
        // Both rules are always on in production. Only the simulation turns one off, to test its own checks.
        if !self.rules.on(SafetyRule::AwaitMembers) {
            self.set_confirmers(now, &[id], Arc::default());
        } else if self.has_gossip_members() {
            // They confirm by gossip.
        } else if self.rules.on(SafetyRule::MembersAfterCommit) {
            // Reads the registrations again, to include members that joined before the commit.
            self.request_members(Some(id));
        } else {
            self.require_confirmations(now, &[id]);
        }
    }

    /// Sets the members that must confirm these statements: all nodes that could be coherent without having them.
    pub(super) fn set_confirmers(&mut self, now: Now, ids: &[StatementId], members: Arc<[Origin]>) {
        for id in ids {
            if let Some(tracked) = self.statements.get_mut(id) {
                tracked.confirmers = Some(Arc::clone(&members));
                self.update_confirmations(now, *id);
            }
        }
    }

    fn update_confirmations(&mut self, now: Now, id: StatementId) {
        let Some(tracked) = self.statements.get(&id) else {
            return;
        };
        let is_everywhere = tracked.confirmers.as_ref().is_some_and(|members| {
            members
                .iter()
                .all(|origin| tracked.applied_by.contains(origin) || self.registration.has_left(now, origin))
        });
        self.on_confirmed(now, id, is_everywhere);
    }

    /// Which members have applied a revocation of this node that a caller waits for.
    #[must_use]
    pub fn confirmations(&self, id: &StatementId) -> Option<Confirmations> {
        let tracked = self.statements.get(id)?;
        let mut confirmations = match self.gossip.as_ref().filter(|_| self.has_gossip_members()) {
            Some(gossip) => gossip.confirmations(id)?,
            None => {
                let member = |origin: Origin| self.registration.member_info(origin);
                Confirmations {
                    confirmed: tracked.applied_by.iter().copied().map(member).collect(),
                    missing: self.missing_members(id).map(member).collect(),
                    are_members_unknown: false,
                }
            }
        };

        confirmations.are_members_unknown = confirmations.missing.is_empty() && !tracked.progress.everywhere;
        Some(confirmations)
    }

    /// The known members that have not confirmed a statement of this node.
    pub(super) fn missing_members<'a>(&'a self, id: &'a StatementId) -> Box<dyn Iterator<Item = Origin> + 'a> {
        if let Some(gossip) = self.gossip.as_ref().filter(|_| self.has_gossip_members()) {
            return Box::new(gossip.missing_members(id));
        }

        let Some(tracked) = self.statements.get(id) else {
            return Box::new(core::iter::empty());
        };
        let is_missing = move |origin: &Origin| *origin != self.origin && !tracked.applied_by.contains(origin);
        match &tracked.confirmers {
            Some(members) => Box::new(members.iter().copied().filter(is_missing)),
            None => Box::new(self.registration.members().filter(is_missing)),
        }
    }

    pub(super) fn has_gossip_members(&self) -> bool {
        let gossip = self.gossip.as_ref();
        gossip.is_some_and(|gossip| gossip.members().next().is_some())
    }
}
