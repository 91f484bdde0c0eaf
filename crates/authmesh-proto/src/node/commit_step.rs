//! Runs the commits, which retry each statement until the log has it.

use super::calls::CallPurpose;
use super::{Action, Call, NodeMachine, Report, SafetyRule, SafetyRules, SharedState, Work};
use crate::commit;
use crate::time::Now;

impl<S: SafetyRules> NodeMachine<S> {
    /// Gives the commits an input, or with `None` runs their timers, and executes their actions.
    pub(super) fn commit_step(&mut self, now: Now, input: Option<commit::Input>, shared: &impl SharedState) {
        let at = shared.elapsed(now);
        match input {
            Some(commit::Input::SeenInLog { id, is_stored })
                if self.gossip.as_ref().is_some_and(|gossip| gossip.is_down(&id.origin)) =>
            {
                self.commits.handle_takeover(at, id, is_stored);
            }
            Some(input) => self.commits.handle(at, input),
            None => self.commits.tick(at),
        }

        while let Some(action) = self.commits.poll() {
            match action {
                // Redis has no log yet, and the commit would create one without the cluster's revocations. Retry later.
                commit::Action::Commit { statement, .. } if self.log_reader.awaits_log(statement.id.channel) => {
                    let failed = commit::Input::AttemptEnded(statement.id, commit::Attempt::Failed);
                    self.work.push_back(Work::Commit(failed));
                    self.drop_if_flagged(statement.id);
                }
                commit::Action::Commit {
                    statement,
                    has_log_only_entry,
                } => {
                    let purpose = CallPurpose::Commit(statement.id);
                    self.queue_call(
                        Call::Commit {
                            statement,
                            has_log_only_entry,
                        },
                        purpose,
                    );
                }
                commit::Action::Search(channel) => self.queue_search(channel),
                commit::Action::Positioned(target) => self.unpositioned.remove(&target),
                commit::Action::Unpositioned(target) => self.on_repeat(now, target),
                commit::Action::InvalidateChannel(channel) => self.invalidate_channel(channel, shared),
                commit::Action::Forgotten(_) if !self.rules.on(SafetyRule::FlushForgotten) => {}
                commit::Action::Forgotten(target) => {
                    self.flag_target(target);
                    self.actions.push_back(Action::Report(Report::Forgotten));
                }
                commit::Action::Dropped(id, target) => self.on_dropped(id, target),
                commit::Action::Done(id, replicas) => self.on_logged(now, id, replicas),
            }
        }
    }
}
