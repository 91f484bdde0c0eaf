//! This node's recent invalidations, which it commits again if Redis may have lost them.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::{CommitConfig, InvalidationTarget};
use crate::ident::ChannelId;
use crate::statement::Statement;
use crate::time::Moment;

#[derive(Debug, Clone, Default)]
pub(super) struct CompletedInvalidations {
    /// With their completion times, oldest first.
    pub(super) statements: VecDeque<(Moment, Statement)>,
    /// Per channel, the newest key invalidation that was evicted from `statements`.
    pub(super) evicted_keys: BTreeMap<ChannelId, (Moment, InvalidationTarget)>,
    /// The same for tags.
    pub(super) evicted_tags: BTreeMap<ChannelId, (Moment, InvalidationTarget)>,
}

impl CompletedInvalidations {
    pub(super) fn add(&mut self, now: Moment, statement: Statement, config: &CommitConfig) {
        self.forget_old_statements(now, config);
        self.statements.push_back((now, statement));

        if self.statements.len() > config.max_completed
            && let Some((at, oldest)) = self.statements.pop_front()
            && let Some(target) = InvalidationTarget::of(&oldest.body)
        {
            let evicted = match target {
                InvalidationTarget::Entry(_) => &mut self.evicted_keys,
                InvalidationTarget::Tag(_) => &mut self.evicted_tags,
            };
            evicted.insert(oldest.id.channel, (at, target));
        }
    }

    /// Forgets invalidations that are too old to have been accepted by a primary that was about to be deposed.
    pub(super) fn forget_old(&mut self, now: Moment, config: &CommitConfig) {
        self.forget_old_statements(now, config);
        for evicted in [&mut self.evicted_keys, &mut self.evicted_tags] {
            evicted.retain(|_, (at, _)| now.since(*at) <= config.retention);
        }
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

    /// Forgets the channel's evicted invalidations, and returns the one that affects the most L2 channels.
    pub(super) fn take_evicted(&mut self, channel: ChannelId) -> Option<InvalidationTarget> {
        let key = self.evicted_keys.remove(&channel);
        let tag = self.evicted_tags.remove(&channel);
        tag.or(key).map(|(_, target)| target)
    }
}
