//! A node skips log entries whenever it loads a table: at its start, in a new epoch, and after a trim. A search finds
//! the statements from gossip among those entries. The node would otherwise commit them again, and so delete newer
//! values from L2.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use super::calls::CallPurpose;
use super::{Call, NodeMachine, SafetyRules, SharedState, tag_history};
use crate::commit::Commits;
use crate::ident::{ChannelId, Origin, Position, StreamId};
use crate::log::Head;
use crate::log_reader::OpenedEntry;
use crate::time::Now;

/// The statements that a busy cluster gossips are all near the end of its long logs. So a search goes back in steps, for
/// as long as it lacks a statement. The last step reaches [`lookback`](crate::commit::CommitConfig::lookback).
const LOOKBACK_SECONDS: [u64; 4] = [20, 160, 320, 640];
/// Each page keeps Redis and this node busy for milliseconds, and requests wait behind it.
const MAX_RUNNING_SEARCHES: usize = 2;

#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Searches {
    running: usize,
    queued: BTreeSet<ChannelId>,
    /// The channels that wait for Redis, because they are not loaded yet or a read has failed.
    postponed: BTreeSet<ChannelId>,
}

/// The part of a log that one step of a search reads.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Window {
    channel: ChannelId,
    step: usize,
    start: StreamId,
    /// The start of the previous step. `None`: the window ends at the watermark.
    end: Option<StreamId>,
    is_last: bool,
}

impl<S: SafetyRules> NodeMachine<S> {
    /// Whether a statement that arrives now may precede the part of the log that this node has read. It cannot if the
    /// node has caught up with the statement's origin since it loaded the logs.
    pub(super) fn may_have_skipped(&self, now: Now, origin: &Origin) -> bool {
        let caught_up_at = self.gossip.as_ref().and_then(|gossip| gossip.caught_up_at(origin));
        let has_older_statements = self.logs_loaded_at.is_some() && caught_up_at > self.logs_loaded_at;
        self.may_search(now) && !has_older_statements
    }

    /// Call this when the log reader has loaded a channel's table again.
    pub(super) fn on_entries_skipped(&mut self, now: Now, channel: ChannelId) {
        self.logs_loaded_at = self.logs_loaded_at.and(Some(now.boot));
        if self.may_search(now) {
            self.commits.require_search(channel);
        }
    }

    fn may_search(&self, now: Now) -> bool {
        let since_load = now.boot.since(self.logs_loaded_at.unwrap_or(self.started));
        self.config.shares_log && since_load < self.config.commit.lookback
    }

    pub(super) fn queue_search(&mut self, channel: ChannelId) {
        self.searches.queued.insert(channel);
        self.start_searches();
    }

    /// Call this when Redis has responded.
    pub(super) fn resume_searches(&mut self) {
        self.searches.queued.append(&mut self.searches.postponed);
        self.start_searches();
    }

    fn start_searches(&mut self) {
        while self.searches.running < MAX_RUNNING_SEARCHES
            && let Some(channel) = self.searches.queued.pop_first()
        {
            match self.log_reader.watermark(channel) {
                None => {
                    self.searches.postponed.insert(channel);
                }
                Some(watermark) if self.commits.has_unfound(channel) => self.read_window(channel, &watermark, None),
                Some(_) => {}
            }
        }
    }

    fn read_window(&mut self, channel: ChannelId, watermark: &Head, previous: Option<Window>) {
        let step = previous.map_or(0, |previous| previous.step + 1);
        let lookback = LOOKBACK_SECONDS
            .get(step)
            .map(|seconds| Duration::from_secs(*seconds))
            .filter(|lookback| *lookback < self.config.commit.lookback);
        let start = match lookback {
            Some(lookback) => Commits::position_before(watermark, lookback),
            None => self.commits.search_start(watermark),
        };

        let window = Window {
            channel,
            step,
            start: start.id,
            end: previous.map(|previous| previous.start),
            is_last: lookback.is_none(),
        };
        self.read_page(window, start);
    }

    fn read_page(&mut self, window: Window, from: Position) {
        self.searches.running += 1;
        self.queue_call(Call::Log(window.channel, from), CallPurpose::Search(window));
    }

    pub(super) fn on_search_failed(&mut self, window: Window) {
        self.searches.running -= 1;
        self.searches.postponed.insert(window.channel);
        self.start_searches();
    }

    pub(super) fn on_searched(
        &mut self,
        now: Now,
        window: Window,
        entries: Vec<OpenedEntry>,
        shared: &impl SharedState,
    ) {
        self.apply_page(now, window, entries, shared);
        self.searches.running -= 1;
        self.start_searches();
        if self.searches.running > 0 {
            self.commits.extend_searches(shared.elapsed(now));
        }
    }

    /// Applies the pending statements among a page of entries, and goes on while one is missing.
    fn apply_page(&mut self, now: Now, mut window: Window, entries: Vec<OpenedEntry>, shared: &impl SharedState) {
        let Some(watermark) = self.log_reader.watermark(window.channel) else {
            return;
        };
        // Nothing precedes the log's first entry, and earlier epochs do not count.
        window.is_last |= entries
            .first()
            .is_some_and(|entry| entry.head.previous.is_none() || entry.head.epoch() != watermark.epoch());

        let (statements, next_page) = self.commits.find_pending(entries, &watermark);
        for (statement, is_stored) in statements {
            let log_position = tag_history::known_position(&statement, &watermark, shared)
                .filter(|_| is_stored)
                .unwrap_or((watermark.epoch(), watermark.position));
            self.apply_from_log(now, &statement, is_stored, log_position, shared);
        }
        // The commits learn of these statements through the queue of work.
        self.drain_work(now, shared);

        match next_page.filter(|from| window.end.is_none_or(|end| from.id < end)) {
            _ if !self.commits.has_unfound(window.channel) => {}
            Some(from) => self.read_page(window, from),
            None if window.is_last => {}
            None => self.read_window(window.channel, &watermark, Some(window)),
        }
    }
}
