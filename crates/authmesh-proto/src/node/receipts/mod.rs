//! Tracks this node's statements from their submission until every node has them, and reports their progress.
//!
//! A member confirms a revocation by gossip if SWIM reaches the revocation's origin, and otherwise by a *notice*
//! through Redis. A member is *overdue* if it was missing from a receipt, and has sent this node nothing since. It has
//! probably crashed, so later callers need not wait long for it. That is a guess, and so it never commits a revocation
//! or completes a receipt.

mod lease_waits;
mod notices;
mod statements;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::clock::Elapsed;
use super::config::NodeConfig;
use super::io::{Action, CommitProgress};
use super::outbox::Outbox;
use super::rules::{SafetyRule, SafetyRules};
use crate::commit::StatementClass;
use crate::gossip;
use crate::ident::{ChannelId, Epoch, Origin, StatementId};
use crate::revocations::Full;
use crate::statement::StatementBody;
use crate::time::Moment;

use lease_waits::{LeaseWait, LeaseWaits};
use notices::PendingNotices;
use statements::StatementCounts;

/// Why statements were rejected. None of them was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejected {
    /// The revocation table is full.
    Full(Full),
    /// Too many statements wait for their commit.
    Busy,
}

/// The questions that receipts ask about the cluster, at one instant.
pub(super) trait Cluster {
    fn now(&self) -> Moment;
    fn has_gossip(&self) -> bool;
    fn has_gossip_members(&self) -> bool;
    /// Whether this node is registered in Redis and known to every member.
    fn is_vouched(&self) -> bool;
    /// The members in gossip's view that have not confirmed a statement.
    fn missing_by_gossip(&self, id: &StatementId) -> impl Iterator<Item = Origin>;
    fn registered(&self) -> impl Iterator<Item = Origin>;
    /// The other nodes that may be coherent. `None`: some may be unknown.
    fn required_confirmers(&self) -> Option<Vec<Origin>>;
    /// Whether a member has left, and its lease has ended.
    fn has_left(&self, member: &Origin) -> bool;
    /// Whether gossip's view has a node, or it may be coherent by its registration.
    fn has_member(&self, member: &Origin) -> bool;
    fn epoch_of(&self, channel: ChannelId) -> Option<Epoch>;
    /// The send time of the last read that proved a channel's log current.
    fn proven_at(&self, channel: ChannelId) -> Option<Moment>;
}

/// The progress of a statement of this node, kept until it is in the log and no caller needs it.
#[derive(Debug, Clone, Default)]
struct TrackedStatement {
    progress: CommitProgress,
    has_waiting_caller: bool,
    revokes_tokens: bool,
    /// The class in whose limit it counts. `None`: it was dropped, or is in the log, even if only in an in-memory one.
    queued_as: Option<StatementClass>,
    /// `progress` as it was last reported, so that only changes are reported.
    last_reported: CommitProgress,
    /// The members that have confirmed it through Redis.
    applied_by: BTreeSet<Origin>,
    /// The members that have to confirm it. `None`: not known yet, or not needed.
    confirmers: Option<Arc<[Origin]>>,
}

/// What waits for one read of the registrations.
#[derive(Debug, Clone, Default)]
struct Batch {
    /// The read shows who must confirm these committed statements.
    statements: Vec<StatementId>,
    /// The statements that each member has confirmed through Redis, in a cluster with gossip.
    confirmations: BTreeMap<Origin, BTreeSet<StatementId>>,
}

/// Who must confirm a committed revocation, unless gossip decides that. Only the simulator disables the rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Confirmers {
    /// Includes the members that joined before the commit.
    ReadAfterCommit,
    /// Without [`SafetyRule::MembersAfterCommit`].
    LastRead,
    /// Without [`SafetyRule::AwaitMembers`].
    Nobody,
}

#[derive(Debug, Clone)]
pub(super) struct Receipts {
    origin: Origin,
    shares_log: bool,
    lease: Duration,
    confirmers: Confirmers,
    /// [`SafetyRule::MembersAfterNotice`].
    reads_after_notice: bool,
    counts: StatementCounts,
    tracked: BTreeMap<StatementId, TrackedStatement>,
    /// Statements that are in the log, but do not count as committed until this node is registered in Redis and known
    /// to every member.
    unvouched: BTreeSet<StatementId>,
    lease_waits: LeaseWaits,
    overdue: BTreeSet<Origin>,
    /// What waits for the read of the registrations that is in flight.
    current_batch: Batch,
    /// What waits for the next one.
    next_batch: Batch,
    notices: PendingNotices,
}

// The way of a statement into the log.
impl Receipts {
    pub(super) fn new(config: &NodeConfig, origin: Origin, rules: &impl SafetyRules) -> Self {
        let confirmers = if !rules.on(SafetyRule::AwaitMembers) {
            Confirmers::Nobody
        } else if !rules.on(SafetyRule::MembersAfterCommit) {
            Confirmers::LastRead
        } else {
            Confirmers::ReadAfterCommit
        };
        Self {
            origin,
            shares_log: config.shares_log,
            lease: config.log_reader.lease,
            confirmers,
            reads_after_notice: rules.on(SafetyRule::MembersAfterNotice),
            counts: StatementCounts::new(origin, config.outbox),
            tracked: BTreeMap::new(),
            unvouched: BTreeSet::new(),
            lease_waits: LeaseWaits::default(),
            overdue: BTreeSet::new(),
            current_batch: Batch::default(),
            next_batch: Batch::default(),
            notices: PendingNotices::default(),
        }
    }

    pub(super) const fn counts(&self) -> &StatementCounts {
        &self.counts
    }

    /// How many uncommitted statements of this node have a waiting caller.
    pub(super) fn unconfirmed(&self) -> usize {
        let statements = self.tracked.values();
        statements
            .filter(|own| own.has_waiting_caller && !own.progress.committed)
            .count()
    }

    /// Numbers a new statement, for which a caller waits.
    pub(super) fn track(&mut self, body: &StatementBody, class: StatementClass) -> StatementId {
        let id = self.counts.enqueue(body.slot().channel, class);
        let tracked = TrackedStatement {
            has_waiting_caller: true,
            queued_as: Some(class),
            revokes_tokens: matches!(body, StatementBody::Revocation(revocation) if revocation.kind.is_about_tokens()),
            ..TrackedStatement::default()
        };
        self.tracked.insert(id, tracked);
        id
    }

    /// Stops counting a statement as waiting for its commit. `None`: it is not tracked.
    fn dequeue(&mut self, id: &StatementId) -> Option<&mut TrackedStatement> {
        let tracked = self.tracked.get_mut(id)?;
        if let Some(class) = tracked.queued_as.take() {
            self.counts.dequeue(class);
        }
        Some(tracked)
    }

    /// Records that this node has read a statement in the log after writing it. `replicas` Redis replicas have it.
    pub(super) fn on_logged(&mut self, id: StatementId, replicas: u32, cluster: &impl Cluster, outbox: &mut Outbox) {
        let log_reaches_all_nodes = self.shares_log || !cluster.has_gossip();
        let Some(tracked) = self.dequeue(&id) else {
            // A foreign statement, which needs no more commits.
            return outbox.tell_driver(Action::Ended(id));
        };
        if log_reaches_all_nodes {
            tracked.progress.logged = Some(replicas);
        }
        tracked.progress.is_in_log = true;
        self.update_progress(id, cluster, outbox);
    }

    /// The log has the statement, but an open hash slot keeps it out of the table.
    pub(super) fn on_log_only(&mut self, id: StatementId, cluster: &impl Cluster, outbox: &mut Outbox) {
        if let Some(tracked) = self.tracked.get_mut(&id) {
            tracked.progress.distributed = true;
            self.update_progress(id, cluster, outbox);
        }
    }

    /// Records that this node will not commit a statement. The members can still confirm it to a waiting caller.
    pub(super) fn on_dropped(&mut self, id: StatementId, has_gossip: bool, outbox: &mut Outbox) {
        let Some(tracked) = self.dequeue(&id) else {
            return outbox.tell_driver(Action::Ended(id));
        };
        if !tracked.has_waiting_caller || !has_gossip {
            let is_committed = tracked.progress.committed;
            self.untrack(id, is_committed, outbox);
        }
    }

    /// Handles a caller that has stopped waiting for its statement.
    pub(super) fn on_unawaited(&mut self, id: StatementId, has_gossip: bool, outbox: &mut Outbox) {
        let Some(tracked) = self.tracked.get_mut(&id) else {
            return;
        };
        tracked.has_waiting_caller = false;
        let is_queued = tracked.queued_as.is_some();
        let is_committed = tracked.progress.committed;

        if has_gossip {
            outbox.tell_gossip(gossip::Input::Unawait(id));
        }
        if !is_queued {
            self.untrack(id, is_committed, outbox);
        }
    }

    /// Decides whether a statement is committed, and reports its progress.
    ///
    /// A log entry is enough only while this node is registered in Redis and known to every member. If not, the members
    /// may have removed this node, and it may have written to a log that no other node follows. Without a log entry,
    /// every known member must confirm the statement, because one that lacks it could stay coherent by reading Redis.
    fn update_progress(&mut self, id: StatementId, cluster: &impl Cluster, outbox: &mut Outbox) {
        let awaits_only_overdue = self.awaits_only_overdue(&id, cluster);
        let Some(tracked) = self.tracked.get_mut(&id) else {
            return;
        };

        let progress = &mut tracked.progress;
        let was_committed = progress.committed;
        progress.committed |= progress.everywhere || (progress.logged.is_some() && cluster.is_vouched());
        progress.distributed |= progress.committed;
        progress.awaits_only_overdue = progress.committed && awaits_only_overdue;
        let has_changed = core::mem::replace(&mut tracked.last_reported, tracked.progress) != tracked.progress;
        let TrackedStatement {
            progress,
            has_waiting_caller,
            revokes_tokens,
            queued_as,
            ..
        } = *tracked;

        if has_waiting_caller && has_changed {
            outbox.tell_driver(Action::Progress(id, progress));
        }
        if progress.committed && !was_committed {
            outbox.tell_driver(Action::Ended(id));
        }

        if progress.committed || progress.logged.is_none() {
            self.unvouched.remove(&id);
        } else {
            self.unvouched.insert(id);
        }

        // Its caller may still ask for the confirmations.
        let is_needed = has_waiting_caller && (revokes_tokens || cluster.has_gossip());
        if queued_as.is_none() && !is_needed {
            self.untrack(id, progress.committed, outbox);
        } else if progress.committed && !was_committed && revokes_tokens && has_waiting_caller && !progress.everywhere {
            self.await_members(id, cluster, outbox);
        }
    }

    /// Also reports that the statement needs no more commits ([`Action::Ended`]), unless that was reported before.
    fn untrack(&mut self, id: StatementId, is_end_reported: bool, outbox: &mut Outbox) {
        self.tracked.remove(&id);
        self.unvouched.remove(&id);
        if !is_end_reported {
            outbox.tell_driver(Action::Ended(id));
        }
    }

    /// When to call [`Receipts::update`] at the latest.
    pub(super) fn poll_timeout(&self) -> Moment {
        self.lease_waits.poll_timeout()
    }

    /// Call this after each input. Commits the statements that have waited for the members to know this node, and
    /// completes the receipts whose lease has passed.
    pub(super) fn update(&mut self, cluster: &impl Cluster, outbox: &mut Outbox) {
        if !self.unvouched.is_empty() && cluster.is_vouched() {
            for id in core::mem::take(&mut self.unvouched) {
                self.update_progress(id, cluster, outbox);
            }
        }

        let is_open = |id: &StatementId| self.tracked.get(id).is_some_and(|own| !own.progress.everywhere);
        let proven_at = |channel| cluster.proven_at(channel);
        for wait in self.lease_waits.take_proven(cluster.now(), is_open, proven_at) {
            if wait.epoch == cluster.epoch_of(wait.id.channel) {
                let is_everywhere = true;
                self.on_confirmed(wait.id, is_everywhere, cluster, outbox);
            } else {
                // The revocation may have been lost, and written back only now.
                self.start_lease_wait(wait.id, cluster);
            }
        }
    }

    /// The channels whose logs must be read to complete a receipt.
    pub(super) fn unproven_channels(&self) -> impl Iterator<Item = ChannelId> + '_ {
        self.lease_waits.unproven_channels()
    }
}

// Which members have applied a revocation.
impl Receipts {
    /// Starts waiting for the confirmations of a committed revocation, whose caller waits until it is on every node.
    fn await_members(&mut self, id: StatementId, cluster: &impl Cluster, outbox: &mut Outbox) {
        self.start_lease_wait(id, cluster);
        match self.confirmers {
            Confirmers::Nobody => self.set_confirmers(id, Arc::default(), cluster, outbox),
            _ if cluster.has_gossip_members() => {}
            Confirmers::ReadAfterCommit => self.next_batch.statements.push(id),
            Confirmers::LastRead => self.require_confirmations(&[id], cluster, outbox),
        }
    }

    fn start_lease_wait(&mut self, id: StatementId, cluster: &impl Cluster) {
        self.lease_waits.start(LeaseWait {
            id,
            ends_at: cluster.now().after_lease(self.lease),
            epoch: cluster.epoch_of(id.channel),
        });
    }

    pub(super) fn needs_members(&self) -> bool {
        !self.next_batch.statements.is_empty() || !self.next_batch.confirmations.is_empty()
    }

    /// A read of the registrations has begun. It serves everything that has waited for one so far.
    pub(super) fn on_members_requested(&mut self) {
        self.current_batch = core::mem::take(&mut self.next_batch);
    }

    /// No retry is needed: every coherent node has these statements after one lease anyway.
    pub(super) fn on_members_failed(&mut self) {
        self.current_batch = Batch::default();
    }

    /// `is_listed`: the registrations include this node's.
    pub(super) fn on_members_read(&mut self, is_listed: bool, cluster: &impl Cluster, outbox: &mut Outbox) {
        let batch = core::mem::take(&mut self.current_batch);
        self.require_confirmations(&batch.statements, cluster, outbox);
        self.on_members_changed(cluster, outbox);

        // A list that lacks this node may lack other members too.
        if is_listed {
            for (from, ids) in batch.confirmations {
                outbox.tell_gossip(gossip::Input::Confirmed(from, ids.into_iter().collect()));
            }
        }
    }

    /// Requires the currently registered members to confirm these statements, unless some members may be unknown.
    fn require_confirmations(&mut self, ids: &[StatementId], cluster: &impl Cluster, outbox: &mut Outbox) {
        if !ids.is_empty()
            && let Some(members) = cluster.required_confirmers()
        {
            let members: Arc<[Origin]> = members.into();
            for id in ids {
                self.set_confirmers(*id, Arc::clone(&members), cluster, outbox);
            }
        }
    }

    fn set_confirmers(&mut self, id: StatementId, members: Arc<[Origin]>, cluster: &impl Cluster, outbox: &mut Outbox) {
        if let Some(tracked) = self.tracked.get_mut(&id) {
            tracked.confirmers = Some(members);
            self.update_confirmations(id, cluster, outbox);
        }
    }

    /// A member has confirmed statements through Redis.
    pub(super) fn on_notice(
        &mut self,
        from: Origin,
        ids: Vec<StatementId>,
        cluster: &impl Cluster,
        outbox: &mut Outbox,
    ) {
        if cluster.has_gossip_members() {
            return self.confirm_after_read(from, ids, outbox);
        }
        for id in ids {
            if let Some(tracked) = self.tracked.get_mut(&id) {
                tracked.applied_by.insert(from);
                tracked.progress.confirmed = true;
                self.update_confirmations(id, cluster, outbox);
            }
        }
    }

    /// Counts a member's notice after the next read of the registrations. Unlike a response by gossip, a notice does
    /// not show the sender's view, which may have a member that has joined without this node.
    fn confirm_after_read(&mut self, from: Origin, mut ids: Vec<StatementId>, outbox: &mut Outbox) {
        if !self.reads_after_notice {
            return outbox.tell_gossip(gossip::Input::Confirmed(from, ids));
        }

        ids.retain(|id| self.tracked.get(id).is_some_and(|own| !own.progress.everywhere));
        if !ids.is_empty() {
            self.next_batch.confirmations.entry(from).or_default().extend(ids);
        }
    }

    /// A member has left and given up its lease, so no receipt waits for it.
    pub(super) fn on_lease_ended(&mut self, member: Origin, cluster: &impl Cluster, outbox: &mut Outbox) {
        let waiting: Vec<(StatementId, Arc<[Origin]>)> = self
            .tracked
            .iter()
            .filter_map(|(id, tracked)| {
                let others = tracked.confirmers.as_ref()?.iter().filter(|origin| **origin != member);
                Some((*id, others.copied().collect()))
            })
            .collect();
        for (id, confirmers) in waiting {
            self.set_confirmers(id, confirmers, cluster, outbox);
        }
    }

    fn update_confirmations(&mut self, id: StatementId, cluster: &impl Cluster, outbox: &mut Outbox) {
        let Some(tracked) = self.tracked.get(&id) else {
            return;
        };
        let is_everywhere = tracked.confirmers.as_ref().is_some_and(|members| {
            members
                .iter()
                .all(|origin| tracked.applied_by.contains(origin) || cluster.has_left(origin))
        });
        self.on_confirmed(id, is_everywhere, cluster, outbox);
    }

    /// Members have confirmed a statement of this node.
    pub(super) fn on_confirmed(
        &mut self,
        id: StatementId,
        is_everywhere: bool,
        cluster: &impl Cluster,
        outbox: &mut Outbox,
    ) {
        if let Some(tracked) = self.tracked.get_mut(&id) {
            // A node without gossip members also gets here, and then no other node has confirmed anything.
            tracked.progress.confirmed |= cluster.has_gossip_members();
            tracked.progress.everywhere |= is_everywhere;
        }
        self.update_progress(id, cluster, outbox);
    }

    /// `None`: the statement is not tracked.
    pub(super) fn progress(&self, id: &StatementId) -> Option<CommitProgress> {
        Some(self.tracked.get(id)?.progress)
    }

    /// The members that have confirmed a statement through Redis.
    pub(super) fn applied_by(&self, id: &StatementId) -> impl Iterator<Item = Origin> {
        self.tracked
            .get(id)
            .into_iter()
            .flat_map(|own| own.applied_by.iter().copied())
    }

    /// The known members that have not confirmed a statement of this node.
    pub(super) fn missing_members<'a>(
        &'a self,
        id: &'a StatementId,
        cluster: &'a impl Cluster,
    ) -> Box<dyn Iterator<Item = Origin> + 'a> {
        if cluster.has_gossip_members() {
            return Box::new(cluster.missing_by_gossip(id));
        }

        let Some(tracked) = self.tracked.get(id) else {
            return Box::new(core::iter::empty());
        };
        let is_missing = move |origin: &Origin| *origin != self.origin && !tracked.applied_by.contains(origin);
        match &tracked.confirmers {
            Some(members) => Box::new(members.iter().copied().filter(is_missing)),
            None => Box::new(cluster.registered().filter(is_missing)),
        }
    }
}

// The overdue members.
impl Receipts {
    /// Call this when a caller gives up on a committed revocation. No timer makes a member overdue.
    pub(super) fn mark_missing_as_overdue(&mut self, id: &StatementId, cluster: &impl Cluster, outbox: &mut Outbox) {
        if !self.tracked.get(id).is_some_and(|own| own.progress.committed) {
            return;
        }

        let old_count = self.overdue.len();
        let missing: Vec<Origin> = self.missing_members(id, cluster).collect();
        self.overdue.extend(missing);
        if self.overdue.len() > old_count {
            self.review_waits(cluster, outbox);
        }
    }

    /// Handles any message from a member. A changed registration does not count, because this node may first read it
    /// long after the member has crashed.
    pub(super) fn on_heard(&mut self, member: &Origin, cluster: &impl Cluster, outbox: &mut Outbox) {
        if self.overdue.remove(member) {
            self.review_waits(cluster, outbox);
        }
    }

    /// Forgets the overdue members that no receipt waits for any more.
    pub(super) fn on_members_changed(&mut self, cluster: &impl Cluster, outbox: &mut Outbox) {
        if !self.overdue.is_empty() {
            self.overdue.retain(|origin| cluster.has_member(origin));
            self.review_waits(cluster, outbox);
        }
    }

    fn awaits_only_overdue(&self, id: &StatementId, cluster: &impl Cluster) -> bool {
        if self.overdue.is_empty() || !self.tracked.get(id).is_some_and(|own| own.revokes_tokens) {
            return false;
        }

        let mut missing = self.missing_members(id, cluster).peekable();
        missing.peek().is_some() && missing.all(|origin| self.overdue.contains(&origin))
    }

    fn review_waits(&mut self, cluster: &impl Cluster, outbox: &mut Outbox) {
        let waiting: Vec<StatementId> = self
            .tracked
            .iter()
            .filter(|(_, own)| own.revokes_tokens && own.progress.committed && !own.progress.everywhere)
            .map(|(id, _)| *id)
            .collect();
        for id in waiting {
            self.update_progress(id, cluster, outbox);
        }
    }
}

// This node's side in the receipts of others.
impl Receipts {
    /// This node has applied a revocation from the log, whose origin gossip does not reach.
    pub(super) fn queue_notice(&mut self, id: &StatementId) {
        // No caller waits for a restatement.
        if self.shares_log && id.origin != self.origin && id.counter != StatementId::RESTATED {
            self.notices.queue(id);
        }
    }

    /// When to call [`Receipts::send_notices`].
    pub(super) fn next_notices(&self) -> Elapsed {
        self.notices.poll_timeout()
    }

    pub(super) fn send_notices(&mut self, at: Elapsed, member_count: impl FnOnce() -> usize, outbox: &mut Outbox) {
        self.notices.send_if_due(at, member_count, outbox);
    }
}

#[cfg(test)]
mod tests;
