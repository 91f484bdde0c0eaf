//! Replaces the invalidations that this node has stopped committing.
//!
//! A channel is *flagged* while its L2 may have a value that such an invalidation would have deleted. The node uses no
//! L2 value there. A *flush* is an empty log-only entry, which outdates the channel's L2 and ends the flag. Unlike a
//! new epoch, it leaves provider responses in L1, and all other entries too on a node that has missed no statement.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::calls::CallPurpose;
use super::io::{Action, Call, CallResult, Report};
use super::shared::{Invalidation, SharedState};
use super::tables::ReadPurpose;
use super::{NodeMachine, SafetyRule, SafetyRules, Work};
use crate::commit::{self, InvalidationTarget};
use crate::gossip::{self, InvalidationId, Loss};
use crate::ident::{ChannelId, Nonce, StatementId};
use crate::log::Head;
use crate::statement::Statement;
use crate::time::{Moment, Now};

/// The shortest time between two attempts to flush a channel.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// No entry stays in L1 for longer.
pub(super) const MAX_ENTRY_LIFETIME: Duration = Duration::from_secs(86_400);

/// Its times use the clock of [`SharedState::elapsed`].
#[derive(Debug, Clone, Default)]
pub(super) struct Flushes {
    flags: BTreeMap<ChannelId, Flag>,
    /// The number of this node's last attempt, in any channel.
    last_number: u64,
    /// When a flush last ended the flag of each channel.
    flushed_at: BTreeMap<ChannelId, Moment>,
}

#[derive(Debug, Clone, Copy)]
struct Flag {
    /// The attempts up to this number were sent before the newest drop, and so do not replace it.
    last_insufficient: u64,
    /// [`Moment::NEVER`] while an attempt is in flight.
    next_attempt: Moment,
    /// The channel's table may lack a tag, even if another node's invalidation has positioned that tag since.
    has_dropped_tag: bool,
}

impl Flushes {
    pub(super) fn is_flagged(&self, channel: ChannelId) -> bool {
        self.flags.contains_key(&channel)
    }

    pub(super) fn flagged(&self) -> impl ExactSizeIterator<Item = ChannelId> + '_ {
        self.flags.keys().copied()
    }

    pub(super) fn poll_timeout(&self) -> Moment {
        let attempts = self.flags.values().map(|flag| flag.next_attempt);
        attempts.min().unwrap_or(Moment::NEVER)
    }
}

impl<S: SafetyRules> NodeMachine<S> {
    /// Whether this node is about to outdate all of a channel's L2 values.
    #[must_use]
    pub fn awaits_flush(&self, channel: ChannelId) -> bool {
        self.flushes.is_flagged(channel)
    }

    /// Whether an L2 value that was read with `head` may have outlived a dropped invalidation.
    pub(super) fn lacks_flush(&self, channel: ChannelId, head: &Head) -> bool {
        let was_overtaken = self.flushes.flushed_at.contains_key(&channel)
            && self
                .log_reader
                .watermark(channel)
                .is_some_and(|watermark| watermark.generation > head.generation);
        (self.flushes.is_flagged(channel) || was_overtaken) && self.rules.on(SafetyRule::FlagsBlockL2)
    }

    pub(super) fn flag_channel(&mut self, channel: ChannelId) {
        let last_insufficient = self.flushes.last_number;
        match self.flushes.flags.get_mut(&channel) {
            Some(_) if !self.rules.on(SafetyRule::FlushAfterLastDrop) => {}
            Some(flag) => flag.last_insufficient = last_insufficient,
            None => {
                let flushed_at = self.flushes.flushed_at.get(&channel);
                let next_attempt = flushed_at.map_or(Moment::ORIGIN, |at| at.plus(FLUSH_INTERVAL));
                self.flushes.flags.insert(
                    channel,
                    Flag {
                        last_insufficient,
                        next_attempt,
                        has_dropped_tag: false,
                    },
                );
                if self.config.shares_log {
                    self.actions.push_back(Action::Report(Report::Flagged(channel)));
                }
            }
        }
    }

    pub(super) fn flag_target(&mut self, target: InvalidationTarget) {
        match target {
            InvalidationTarget::Tag(tag) if !self.rules.on(SafetyRule::TagsFlagAllChannels) => {
                self.flag_channel(tag.slot().channel);
            }
            _ => target.l2_channels().for_each(|channel| self.flag_channel(channel)),
        }

        if let InvalidationTarget::Tag(tag) = target
            && let Some(flag) = self.flushes.flags.get_mut(&tag.slot().channel)
        {
            flag.has_dropped_tag = true;
        }
    }

    /// Makes up for statements that gossip cannot supply. Without Redis, they have not reached this node's L2 either.
    pub(super) fn invalidate_local_values(&mut self, channel: ChannelId, shared: &impl SharedState) {
        shared.invalidate(Invalidation::Channel(channel));
        if !self.config.shares_log && self.rules.on(SafetyRule::FlushPrivateL2) {
            self.flag_channel(channel);
        }
    }

    pub(super) fn on_dropped(&mut self, id: StatementId, target: Option<InvalidationTarget>) {
        match target {
            Some(target) => self.flag_target(target),
            // Another node's revocation, which newer revocations have pushed out of gossip's buffer.
            None => self.tables.audit_soon(id.channel),
        }
        self.forward_to_gossip(gossip::Input::Dropped(id));
        self.actions.push_back(Action::Report(Report::Dropped(id)));
        self.end_dropped(id);
    }

    /// Gossip cannot supply this statement any more, and the log lacks it.
    pub(super) fn on_evicted(&mut self, statement: &Statement) {
        // A new member needs the flag even if this node goes on committing the statement.
        if let Some(target) = InvalidationTarget::of(&statement.body) {
            self.flag_target(target);
        }
        self.actions.push_back(Action::Report(Report::Evicted(statement.id)));
        self.work
            .push_back(Work::Commit(commit::Input::Abandoned(statement.id)));
    }

    /// Stops retrying a failed invalidation, and those that are parked in its channel, if the pending flushes replace
    /// them anyway. A long outage then leaves no backlog.
    pub(super) fn drop_if_flagged(&mut self, failed: StatementId) {
        if !self.flushes.is_flagged(failed.channel) {
            return;
        }

        for id in self.commits.parked(failed.channel).chain([failed]) {
            let target = self.commits.target_of(&id);
            if target.is_some_and(|target| target.l2_channels().all(|channel| self.flushes.is_flagged(channel))) {
                self.work.push_back(Work::Commit(commit::Input::Abandoned(id)));
            }
        }
    }

    pub(super) fn start_due_flushes(&mut self, at: Moment) {
        let flushes = &mut self.flushes;
        for (channel, flag) in flushes.flags.iter_mut().filter(|(_, flag)| at >= flag.next_attempt) {
            // A repair may skip the entry, so that this node would not read it back.
            if self.log_reader.settled(*channel).is_none() {
                flag.next_attempt = at.plus(FLUSH_INTERVAL);
                continue;
            }

            flag.next_attempt = Moment::NEVER;
            flushes.last_number += 1;
            let nonce = Nonce(InvalidationId::of_flush(self.origin, flushes.last_number).0);
            self.calls
                .queue
                .push_back((Call::Flush(*channel, nonce), CallPurpose::Flush(*channel)));
        }
    }

    pub(super) fn on_flush_ended(
        &mut self,
        now: Now,
        channel: ChannelId,
        result: Option<&CallResult>,
        shared: &impl SharedState,
    ) {
        if matches!(result, Some(CallResult::Unsupported)) {
            self.start_epoch_instead(channel, shared);
        } else if let Some(flag) = self.flushes.flags.get_mut(&channel) {
            flag.next_attempt = shared.elapsed(now).plus(FLUSH_INTERVAL);
        }
    }

    /// Handles a flush that the log reader has read.
    pub(super) fn on_flush(&mut self, now: Now, channel: ChannelId, head: &Head, shared: &impl SharedState) {
        let id = InvalidationId(head.position.nonce.0);
        match id.loss().unwrap_or(Loss::Writes) {
            Loss::Flush { by, number } if by == self.origin.into() => {
                if self
                    .flushes
                    .flags
                    .get(&channel)
                    .is_some_and(|flag| number > flag.last_insufficient)
                {
                    self.clear_flag(now, channel, head, shared);
                }
            }
            loss => {
                if let Loss::Flush { by, .. } = loss
                    && let Some(member) = self.gossip.as_ref().and_then(|gossip| gossip.member_with(by))
                {
                    self.commits.stop_deferring(member, channel);
                }
                self.on_loss(now, channel, loss, shared);
                self.forward_to_gossip(gossip::Input::ChannelInvalidated(channel, id));
            }
        }
    }

    fn clear_flag(&mut self, now: Now, channel: ChannelId, head: &Head, shared: &impl SharedState) {
        let flag = self.flushes.flags.remove(&channel);
        self.flushes.flushed_at.insert(channel, shared.elapsed(now));

        let position = (head.epoch(), head.position);
        let has_positioned_tag = shared.change(|table| table.position_dropped_tags(channel, position));
        if has_positioned_tag || flag.is_some_and(|flag| flag.has_dropped_tag) {
            // Adds the tags to the table in Redis, so that all tables have the same digests again.
            self.read_table(channel, ReadPurpose::Audit, shared);
        }

        self.start_epochs_for_older_members(now, shared);
        // An older member may have registered since the last read.
        self.request_members(None);
    }

    /// Repeats a recent flush after an adoption, because a deposed primary may have accepted it.
    pub(super) fn flush_again(&mut self, at: Moment, channel: ChannelId) {
        let flushed_at = self.flushes.flushed_at.get(&channel);
        if flushed_at.is_some_and(|flushed_at| at.since(*flushed_at) <= self.config.commit.retention) {
            self.flag_channel(channel);
        }
    }

    /// An older version keeps its L1 at a flush, so it needs an epoch unless gossip brings it the statements. Past
    /// flushes count too, because the member may have been cut off since before this node started.
    pub(super) fn start_epochs_for_older_members(&mut self, now: Now, shared: &impl SharedState) {
        let at = shared.elapsed(now);
        self.flushes
            .flushed_at
            .retain(|_, flushed_at| at.since(*flushed_at) < MAX_ENTRY_LIFETIME);

        let has_older_member = self
            .registration
            .older_members()
            .any(|member| member != self.origin && !self.gossip.as_ref().is_some_and(|gossip| gossip.is_up(&member)));
        if !has_older_member || !self.rules.on(SafetyRule::EpochsForOlderMembers) {
            return;
        }

        for channel in ChannelId::all() {
            if self.flushes.is_flagged(channel) || self.flushes.flushed_at.contains_key(&channel) {
                self.start_epoch_instead(channel, shared);
            }
        }
    }

    fn start_epoch_instead(&mut self, channel: ChannelId, shared: &impl SharedState) {
        self.flushes.flags.remove(&channel);
        self.flushes.flushed_at.remove(&channel);
        self.invalidate_channel(channel, shared);
    }
}
