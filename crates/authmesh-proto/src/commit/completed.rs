//! This node's recent verdict invalidations, which it commits again if Redis may have lost them.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::CommitConfig;
use crate::ident::ChannelId;
use crate::statement::Statement;
use crate::time::Moment;

#[derive(Debug, Clone)]
pub(super) struct CompletedInvalidations {
    /// With their completion times, oldest first.
    pub(super) statements: VecDeque<(Moment, Statement)>,
    /// Per channel, the completion time of the newest one that was evicted from `statements`.
    pub(super) evicted_at: BTreeMap<ChannelId, Moment>,
}

impl CompletedInvalidations {
    pub(super) const fn new() -> Self {
        Self {
            statements: VecDeque::new(),
            evicted_at: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, now: Moment, statement: Statement, config: &CommitConfig) {
        self.forget_old_statements(now, config);
        self.statements.push_back((now, statement));

        if self.statements.len() > config.max_completed
            && let Some((at, oldest)) = self.statements.pop_front()
        {
            self.evicted_at.insert(oldest.id.channel, at);
        }
    }

    /// Forgets invalidations that are too old to have been accepted by a primary that was about to be deposed.
    pub(super) fn forget_old(&mut self, now: Moment, config: &CommitConfig) {
        self.forget_old_statements(now, config);
        self.evicted_at.retain(|_, at| now.since(*at) <= config.retention);
    }

    fn forget_old_statements(&mut self, now: Moment, config: &CommitConfig) {
        while self
            .statements
            .front()
            .is_some_and(|(at, _)| now.since(*at) > config.retention)
        {
            self.statements.pop_front();
        }
    }

    pub(super) fn take(&mut self, channel: ChannelId) -> Vec<Statement> {
        let (taken, remaining) = core::mem::take(&mut self.statements)
            .into_iter()
            .partition(|(_, statement)| statement.id.channel == channel);
        self.statements = remaining;
        taken.into_iter().map(|(_, statement)| statement).collect()
    }
}
