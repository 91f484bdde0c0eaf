//! Tells gossip how far this node has read the logs, and what the heads of a new member cover.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::{SafetyRule, SafetyRules};
use crate::gossip::coverage::{ChannelCoverage, Coverage, Doubt, Logs};
use crate::gossip::positions::{Anchors, ChannelHeads, NamedHeads};
use crate::ident::{ChannelId, Position};
use crate::log_reader::LogReader;
use crate::time::Moment;

/// Doubts do not overlap, so this many outlast the statements that gossip keeps.
const MAX_DOUBTS: usize = 16;

/// When this node has read flushes, and when it has continued in logs that may have lost writes.
#[derive(Debug, Clone)]
pub(super) struct LogHistory {
    /// For how long a deposed primary may accept commits.
    takeover_time: Duration,
    flushed_at: BTreeMap<ChannelId, Moment>,
    /// Oldest first.
    doubts: BTreeMap<ChannelId, Vec<Doubt>>,
}

impl LogHistory {
    pub(super) const fn new(takeover_time: Duration) -> Self {
        Self {
            takeover_time,
            flushed_at: BTreeMap::new(),
            doubts: BTreeMap::new(),
        }
    }

    pub(super) fn record_flush(&mut self, channel: ChannelId, now: Moment) {
        self.flushed_at.insert(channel, now);
    }

    /// Call this when the node adopts or reloads a log that may lack its watermark.
    pub(super) fn record_loss(&mut self, channel: ChannelId, now: Moment) {
        let takeover_began = now.minus(self.takeover_time);
        let doubts = self.doubts.entry(channel).or_default();
        let overlapped = doubts.pop_if(|last| *last.reads.end() >= takeover_began);
        doubts.push(Doubt {
            reads: overlapped.map_or(takeover_began, |earlier| *earlier.reads.start())..=now,
            repeated_by: now.plus(self.takeover_time),
        });
        doubts.drain(..doubts.len().saturating_sub(MAX_DOUBTS));
    }

    fn doubts(&self, channel: ChannelId) -> &[Doubt] {
        self.doubts.get(&channel).map_or(&[], Vec::as_slice)
    }
}

pub(super) struct FollowedLogs<'a, S> {
    pub(super) reader: &'a LogReader,
    pub(super) history: &'a LogHistory,
    pub(super) is_backfilled: bool,
    pub(super) rules: &'a S,
}

impl<S: SafetyRules> FollowedLogs<'_, S> {
    fn passed_at(&self, channel: ChannelId, head: &Position) -> Option<Moment> {
        match self.reader.passed_at(channel, head) {
            None if !self.rules.on(SafetyRule::KnownHeads) => Some(Moment::NEVER),
            Some(_) if !self.rules.on(SafetyRule::ReadBeforeHead) => Some(Moment::NEVER),
            passed_at => passed_at,
        }
    }
}

impl<S: SafetyRules> Logs for FollowedLogs<'_, S> {
    fn heads(&self) -> NamedHeads {
        let heads = self.reader.ids().filter_map(|channel| {
            let loaded = self.reader.loaded_head(channel)?;
            let watermark = self.reader.watermark(channel)?.position;
            Some((channel, ChannelHeads { loaded, watermark }))
        });
        NamedHeads(heads.collect())
    }

    fn coverage(&self, heads: &NamedHeads) -> Coverage {
        let mut coverage = Coverage::default();
        for (&channel, heads) in &heads.0 {
            let passed_at = self
                .passed_at(channel, &heads.watermark)
                .or_else(|| self.passed_at(channel, &heads.loaded));
            let own_watermark = self.reader.watermark(channel);

            if let Some(passed_at) = passed_at {
                let doubts = match self.rules.on(SafetyRule::DoubtBeforeLoss) {
                    true => self.history.doubts(channel).to_vec(),
                    false => Vec::new(),
                };
                let channel_coverage = ChannelCoverage {
                    passed_at,
                    doubts,
                    flushed_at: self.history.flushed_at.get(&channel).copied(),
                };
                coverage.add(channel, channel_coverage);
            } else if own_watermark.is_some_and(|own| own.position.id < heads.loaded.id) {
                coverage.set_behind();
            }
        }
        coverage
    }

    fn anchors(&self) -> Anchors {
        let channels = self.reader.ids();
        let anchors = channels.filter_map(|channel| Some((channel, self.reader.anchor(channel)?)));
        anchors.collect()
    }

    fn is_backfilled(&self) -> bool {
        self.is_backfilled || !self.rules.on(SafetyRule::BackfillForOlderMembers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::fixtures::{self, CHANNEL, NOON, Rules, head, loaded_logs};

    const fn at(secs: u64) -> Moment {
        Moment::ORIGIN.plus(Duration::from_secs(secs))
    }

    fn with_losses(times: &[u64]) -> LogHistory {
        let mut history = LogHistory::new(Duration::from_secs(60));
        for secs in times {
            history.record_loss(CHANNEL, at(*secs));
        }
        history
    }

    fn doubt(from: u64, to: u64) -> Doubt {
        Doubt {
            reads: at(from)..=at(to),
            repeated_by: at(to + 60),
        }
    }

    /// What a head of this time covers, at a node whose logs end at noon.
    fn coverage_of(written_at: u64) -> Coverage {
        let position = head(written_at).position;
        let heads = ChannelHeads {
            loaded: position,
            watermark: position,
        };
        let logs = FollowedLogs {
            reader: &loaded_logs(head(NOON), fixtures::at(0)),
            history: &with_losses(&[100]),
            is_backfilled: false,
            rules: &Rules,
        };
        logs.coverage(&NamedHeads([(CHANNEL, heads)].into()))
    }

    #[test]
    fn the_watermark_covers_everything_but_the_doubts() {
        let mut expected = Coverage::default();
        let channel_coverage = ChannelCoverage {
            passed_at: Moment::NEVER,
            doubts: Vec::from([doubt(40, 100)]),
            flushed_at: None,
        };
        expected.add(CHANNEL, channel_coverage);
        assert_eq!(coverage_of(NOON), expected);
    }

    #[test]
    fn an_earlier_unknown_head_covers_nothing() {
        assert_eq!(coverage_of(NOON - 1), Coverage::default());
    }

    #[test]
    fn a_later_head_shows_that_this_node_is_behind() {
        let mut expected = Coverage::default();
        expected.set_behind();
        assert_eq!(coverage_of(NOON + 1), expected);
    }

    #[test]
    fn the_minute_before_a_loss_is_doubted() {
        assert_eq!(with_losses(&[100]).doubts(CHANNEL), [doubt(40, 100)]);
    }

    #[test]
    fn a_second_loss_within_a_minute_extends_the_doubt() {
        assert_eq!(with_losses(&[10, 70]).doubts(CHANNEL), [doubt(0, 70)]);
        assert_eq!(with_losses(&[10, 71]).doubts(CHANNEL), [doubt(0, 10), doubt(11, 71)]);
    }

    #[test]
    fn the_oldest_doubts_are_forgotten() {
        let history = with_losses(&Vec::from_iter((1..=20).map(|number| 100 * number)));
        assert_eq!(history.doubts(CHANNEL).len(), MAX_DOUBTS);
        assert_eq!(history.doubts(CHANNEL)[0], doubt(440, 500));
    }

    #[test]
    fn a_loss_concerns_one_channel() {
        assert_eq!(with_losses(&[100]).doubts(ChannelId::new(1).unwrap()), []);
    }
}
