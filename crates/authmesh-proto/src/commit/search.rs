//! Matches the pending statements of other nodes with the part of a log that precedes the watermark.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Action, Commits};
use crate::ident::{ChannelId, Nonce, Position, StatementId, StreamId};
use crate::log::Head;
use crate::log_reader::{OpenedEntry, OpenedPayload};
use crate::statement::Statement;
use crate::time::Moment;

/// The search of the log for a statement that the log reader may have skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Search {
    Needless,
    /// Needed only if the log reader skips entries while the statement is left to its origin.
    Undecided,
    Needed,
    Started,
}

impl Commits {
    /// Asks for a search before a channel's foreign statements are committed.
    pub(crate) fn require_search(&mut self, channel: ChannelId) {
        for (id, commit) in &mut self.pending {
            if id.channel == channel && commit.search == Search::Undecided {
                commit.search = Search::Needed;
            }
        }
    }

    /// Call this when a statement is attempted or parked. The backlog of an outage would only be delayed by a search.
    pub(super) fn rule_out_search(&mut self, id: &StatementId) {
        if let Some(commit) = self.pending.get_mut(id)
            && commit.search == Search::Undecided
        {
            commit.search = Search::Needless;
        }
    }

    /// Starts one search per channel for all statements that need one. Those not found in time are committed.
    ///
    /// The statements of a channel share a deadline, so that Redis gets them in batches. Each deadline includes a
    /// random wait, because all channels share a lane, which would be full if they were due together.
    pub(super) fn search(&mut self, now: Moment) {
        let mut deadlines = BTreeMap::new();
        let mut ids = Vec::new();
        for (id, commit) in &mut self.pending {
            if commit.search == Search::Needed {
                commit.search = Search::Started;
                // The search gives the origin its time. A busy origin always seems to be committing its backlog.
                commit.deferrals_left = 0;
                let deadline = commit.due.unwrap_or(now).max(now).plus(self.config.search_timeout);
                deadlines.entry(id.channel).or_insert(deadline);
                ids.push(*id);
            }
        }

        self.actions.extend(deadlines.keys().copied().map(Action::Search));
        for id in ids {
            self.defer(id, deadlines[&id.channel]);
        }
    }

    /// Restarts the timeout, because the searches make progress.
    pub(crate) fn extend_searches(&mut self, now: Moment) {
        self.searching_until = now.plus(self.config.search_timeout);
    }

    /// Where the widest search of a channel's log begins: [`lookback`](super::CommitConfig::lookback) before the `watermark`.
    #[must_use]
    pub fn search_start(&self, watermark: &Head) -> Position {
        Self::position_before(watermark, self.config.lookback)
    }

    /// Whether the search of a channel's log still lacks a statement.
    pub(crate) fn has_unfound(&self, channel: ChannelId) -> bool {
        let mut in_channel = self.pending.iter().filter(|(id, _)| id.channel == channel);
        in_channel.any(|(_, commit)| commit.search == Search::Started && !commit.is_stored)
    }

    pub(crate) fn position_before(watermark: &Head, lookback: Duration) -> Position {
        let lookback_ms = u64::try_from(lookback.as_millis()).unwrap_or(u64::MAX);
        Position {
            id: StreamId {
                millis: watermark.position.id.millis.saturating_sub(lookback_ms),
                sequence: 0,
            },
            nonce: Nonce([0; 16]),
        }
    }

    /// Returns the pending statements among `entries`, each with whether the table or L2 has its effect. Also returns
    /// the position at which the search continues, unless it has ended.
    ///
    /// Entries after the watermark are ignored. So are entries from before the newest epoch, because the new epoch has
    /// invalidated the channel's cache. The positions of the entries are of no use, because the same tag may have been
    /// invalidated again before the watermark.
    #[must_use]
    pub fn find_pending(
        &self,
        entries: Vec<OpenedEntry>,
        watermark: &Head,
    ) -> (Vec<(Statement, bool)>, Option<Position>) {
        let end = watermark.position.id;
        let last = entries.last().map(|entry| entry.head.position);
        let next = last.filter(|last| last.id < end).map(|last| Position {
            id: StreamId {
                sequence: last.id.sequence.saturating_add(1),
                ..last.id
            },
            ..last
        });
        let in_range = entries
            .into_iter()
            .filter(|entry| entry.head.epoch() == watermark.epoch() && entry.head.position.id <= end);
        let statements = in_range.filter_map(|entry| match entry.payload {
            OpenedPayload::Statement(statement) => Some((statement, true)),
            OpenedPayload::LogOnly(statement) => Some((statement, false)),
            OpenedPayload::NewEpoch | OpenedPayload::Nothing | OpenedPayload::Refused(_) => None,
        });
        let matches = statements.filter(|(statement, _)| self.pending.contains_key(&statement.id));
        (matches.collect(), next)
    }
}
