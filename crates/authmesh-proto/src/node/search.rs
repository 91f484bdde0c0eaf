//! Lets a new node find the statements from gossip that were logged before it began to follow the log. It would
//! otherwise commit them again, and so delete newer values from L2.

use alloc::vec::Vec;
use core::time::Duration;

use super::calls::CallPurpose;
use super::{Call, NodeMachine, SafetyRules, SharedState, tag_history};
use crate::commit::Commits;
use crate::ident::{ChannelId, Origin};
use crate::log_reader::OpenedEntry;
use crate::time::Now;

/// The statements that a busy cluster gossips are all near the end of its long logs. So a search begins this far back,
/// and then goes [`LOOKBACK_GROWTH`] times as far while it lacks a statement.
const FIRST_LOOKBACK: Duration = Duration::from_secs(20);
const LOOKBACK_GROWTH: u32 = 8;

impl<S: SafetyRules> NodeMachine<S> {
    /// Whether a statement that arrives now may precede the part of the log that this node has read. It cannot if the
    /// node has caught up with the statement's origin since it loaded the logs.
    pub(super) fn may_predate_start(&self, now: Now, origin: &Origin) -> bool {
        let is_new_node = now.boot.since(self.started) < self.config.commit.lookback;
        let caught_up_at = self.gossip.as_ref().and_then(|gossip| gossip.caught_up_at(origin));
        let has_older_statements = self.logs_loaded_at.is_some() && caught_up_at > self.logs_loaded_at;
        self.config.shares_log && is_new_node && !has_older_statements
    }

    pub(super) fn start_search(&mut self, channel: ChannelId) {
        self.search_back(channel, FIRST_LOOKBACK);
    }

    fn search_back(&mut self, channel: ChannelId, lookback: Duration) {
        let Some(watermark) = self.log_reader.watermark(channel) else {
            return;
        };
        let from = if lookback < self.config.commit.lookback {
            Commits::position_before(&watermark, lookback)
        } else {
            self.commits.search_start(&watermark)
        };
        self.queue_call(Call::Log(channel, from), CallPurpose::Search(channel, lookback));
    }

    /// Applies the pending statements among a page of entries, and goes on while one is missing.
    pub(super) fn on_searched(
        &mut self,
        now: Now,
        (channel, lookback): (ChannelId, Duration),
        entries: Vec<OpenedEntry>,
        shared: &impl SharedState,
    ) {
        let Some(watermark) = self.log_reader.watermark(channel) else {
            return;
        };
        let (statements, next_page) = self.commits.find_pending(entries, &watermark);
        for (statement, is_stored) in statements {
            let log_position = tag_history::known_position(&statement, &watermark, shared)
                .filter(|_| is_stored)
                .unwrap_or((watermark.epoch(), watermark.position));
            self.apply_from_log(now, &statement, is_stored, log_position, shared);
        }
        // The commits learn of these statements through the queue of work.
        self.drain_work(now, shared);

        match next_page {
            _ if !self.commits.has_unfound(channel) => {}
            Some(from) => self.queue_call(Call::Log(channel, from), CallPurpose::Search(channel, lookback)),
            None if lookback < self.config.commit.lookback => self.search_back(channel, lookback * LOOKBACK_GROWTH),
            None => {}
        }
    }
}
