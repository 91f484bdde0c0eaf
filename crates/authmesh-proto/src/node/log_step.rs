//! Runs the log reader: applies the statements of the logs, and tells gossip what the logs prove.

use super::calls::CallPurpose;
use super::{
    Action, Call, Invalidation, NodeMachine, Report, SafetyRule, SafetyRules, SharedState, StatementSource, Work,
    revocation_of, shared, tables,
};
use crate::commit;
use crate::gossip::{self, InvalidationId};
use crate::ident::{ChannelId, Epoch, Position, StatementId};
use crate::log_reader::{self, Continuity};
use crate::revocations::bucket_of;
use crate::statement::{Statement, StatementBody};
use crate::time::Now;

impl<S: SafetyRules> NodeMachine<S> {
    /// Gives the log reader an input, or with `None` runs its timers, and executes its actions.
    pub(super) fn log_reader_step(&mut self, now: Now, input: Option<log_reader::Input>, shared: &impl SharedState) {
        match input {
            Some(input) => self.log_reader.handle(now.boot, input),
            None => self.log_reader.tick(now.boot),
        }
        // A statement whose commit reached the log, but not the table. The next action applies it.
        let mut log_only_id = None;
        while let Some(action) = self.log_reader.poll() {
            match action {
                log_reader::Action::Apply(statement, epoch, position) => {
                    let is_stored = log_only_id.take() != Some(statement.id);
                    self.apply_from_log(now, &statement, is_stored, (epoch, position), shared);
                    super::tag_history::witness(&statement, position, shared);
                }
                log_reader::Action::NoteLogOnly(id) => log_only_id = Some(id),
                log_reader::Action::NoteFlush(channel, head) => {
                    self.log_history.record_flush(channel, now.boot);
                    self.on_flush(now, channel, &head, shared);
                }
                log_reader::Action::InvalidateLocally(channel) => shared.invalidate(Invalidation::Channel(channel)),
                log_reader::Action::InvalidateAfterLoss(channel) => {
                    self.invalidate_if_missed(now, Invalidation::LostChannel(channel), shared);
                }
                log_reader::Action::ReadHeads => self.queue_call(Call::Heads, CallPurpose::Heads),
                log_reader::Action::ReadLog(channel, from) => self.read_log(channel, from),
                log_reader::Action::Load(channel) => self.read_table(channel, tables::ReadPurpose::Load, shared),
                log_reader::Action::Recommit(channel) => self.recommit(channel),
                log_reader::Action::StartEpoch(channel, expected) => {
                    self.queue_call(Call::StartEpoch(channel, expected), CallPurpose::StartEpoch(channel));
                }
                log_reader::Action::Report(event) => {
                    self.on_log_reader_event(now, event, shared);
                    self.actions.push_back(Action::Report(Report::Log(event)));
                }
            }
        }

        if self.logs_loaded_at.is_none() && self.log_reader.loaded() {
            self.logs_loaded_at = Some(now.boot);
            self.work.push_back(Work::Gossip(gossip::Input::LogsLoaded));
        }
        self.forward_proof(now);
    }

    /// If the log reader has adopted an epoch or reloaded a channel, it has invalidated the channel's cached entries.
    /// Members must do so too, and this node must repeat what the log may have lost.
    fn on_log_reader_event(&mut self, now: Now, event: log_reader::Event, shared: &impl SharedState) {
        let (log_reader::Event::Adopted(channel) | log_reader::Event::Reloaded(channel)) = event else {
            return;
        };
        let Some(head) = self.log_reader.watermark(channel) else {
            return;
        };
        let continuity = match self.log_reader.continuity(channel) {
            Continuity::Intact if !self.rules.on(SafetyRule::TrustIntactLogs) => Continuity::Unknown,
            continuity => continuity,
        };
        if continuity != Continuity::Intact {
            self.log_history.record_loss(channel, now.boot);
        }

        self.forward_to_gossip(match event {
            _ if continuity == Continuity::Lost => gossip::Input::AdoptedAfterLoss(channel, head.epoch()),
            log_reader::Event::Adopted(_) => gossip::Input::ChannelInvalidated(channel, InvalidationId(head.epoch().0)),
            _ => gossip::Input::ChannelInvalidated(channel, InvalidationId(head.position.nonce.0)),
        });

        self.on_entries_skipped(now, channel);
        self.work
            .push_back(Work::Commit(commit::Input::Adopted(channel, continuity)));
        if continuity == Continuity::Lost && self.rules.on(SafetyRule::RepeatLostFlushes) {
            self.flush_again(shared.elapsed(now), channel);
        }
    }

    /// Applies a statement that was read from the log. `is_stored`: its commit has also changed the table or L2 in
    /// Redis.
    pub(super) fn apply_from_log(
        &mut self,
        now: Now,
        statement: &Statement,
        is_stored: bool,
        log_position: (Epoch, Position),
        shared: &impl SharedState,
    ) {
        let id = statement.id;
        // A restatement is already in force, and was committed again because Redis lacked it.
        let is_restated = id.counter == StatementId::RESTATED;
        let is_expired = self.is_expired(now, statement);
        // Outside of tests, this is always true: a statement that gossip has delivered is applied again.
        let should_apply = self.rules.on(SafetyRule::ApplyAgainFromLog)
            || id.origin == self.origin
            || !self.gossip.as_ref().is_some_and(|gossip| gossip.has_applied(&id));

        // Gossip relays new statements. Of a restatement, it only learns which bucket changes.
        match &statement.body {
            _ if !is_restated => self.forward_to_gossip(gossip::Input::Logged(statement.clone())),
            StatementBody::Revocation(revocation)
                if self.gossip.is_some() && !is_expired && !shared.read(|table| table.covers(revocation)) =>
            {
                self.forward_to_gossip(gossip::Input::Merged(id.channel, bucket_of(revocation.expires)));
            }
            _ => {}
        }

        if should_apply && !is_expired {
            self.note_received(revocation_of(statement), shared);
            // `applies` only notifies observers. `shared::apply` makes the change.
            shared.applies(statement, StatementSource::Log);
            if let Some(invalidation) = shared::apply(now, &statement.body, Some(log_position), is_restated, shared) {
                self.invalidate_if_missed(now, invalidation, shared);
            }
        }

        if matches!(&statement.body, StatementBody::Revocation(revocation) if revocation.kind.is_about_tokens()) {
            self.queue_confirmation(&id);
        }
        if self.gossip.is_some() || id.origin == self.origin {
            self.work
                .push_back(Work::Commit(commit::Input::SeenInLog { id, is_stored }));
        }
    }

    /// Forwards an input from the log to gossip, unless the log is private to this node.
    pub(super) fn forward_to_gossip(&mut self, input: gossip::Input) {
        if self.config.shares_log && self.gossip.is_some() && self.rules.on(SafetyRule::ChangesBeforeProof) {
            self.work.push_back(Work::Gossip(input));
        }
    }

    pub(super) fn dirty_channels(&self) -> impl Iterator<Item = ChannelId> + '_ {
        self.log_reader
            .ids()
            .filter(|channel| self.log_reader.is_dirty(*channel))
    }

    pub(super) fn forward_unlogged_channels(&mut self) {
        if !self.config.shares_log || self.gossip.is_none() {
            return;
        }
        let forwarded = &self.forwarded_channels;
        if self.dirty_channels().eq(forwarded.dirty.iter().copied())
            && self.flushes.flagged().eq(forwarded.flagged.iter().copied())
        {
            return;
        }

        self.forwarded_channels = gossip::UnloggedChannels {
            dirty: self.dirty_channels().collect(),
            flagged: self.flushes.flagged().collect(),
        };
        self.work
            .push_back(Work::Gossip(gossip::Input::Unlogged(self.forwarded_channels.clone())));
    }

    /// Forwards the log reader's proof to gossip, after all inputs that the proof relies on.
    pub(super) fn forward_proof(&mut self, now: Now) {
        if !self.config.shares_log || self.gossip.is_none() {
            return;
        }
        let proven = self
            .log_reader
            .proven()
            .filter(|_| self.log_reader.loaded() && self.writer_check.has_passed());
        if proven > self.forwarded_proof_time {
            self.forwarded_proof_time = proven;
            self.work
                .extend(proven.map(|at| Work::Gossip(gossip::Input::Proven(at))));
            // A drop needs a fresh proof, and the periodic reads alone would delay it by up to two periods.
            if self.gossip.as_ref().is_some_and(|gossip| gossip.is_drop_due(now.boot)) {
                self.request_members(None);
            }
        }
    }
}
