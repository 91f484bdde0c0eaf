//! Tells gossip how far this node has read the logs, and what the heads of a new member cover.

use alloc::collections::BTreeMap;
use core::ops::RangeInclusive;
use core::time::Duration;

use super::{SafetyRule, SafetyRules};
use crate::gossip::coverage::{ChannelCoverage, ChannelHeads, Coverage, Logs, NamedHeads};
use crate::ident::{ChannelId, Position};
use crate::log_reader::LogReader;
use crate::time::Moment;

/// When this node has read flushes, and when it has continued in logs that may have lost writes.
#[derive(Debug, Clone)]
pub(super) struct LogHistory {
    /// For how long a deposed primary may accept commits.
    takeover_time: Duration,
    flushed_at: BTreeMap<ChannelId, Moment>,
    doubted: BTreeMap<ChannelId, RangeInclusive<Moment>>,
}

impl LogHistory {
    pub(super) const fn new(takeover_time: Duration) -> Self {
        Self {
            takeover_time,
            flushed_at: BTreeMap::new(),
            doubted: BTreeMap::new(),
        }
    }

    pub(super) fn record_flush(&mut self, channel: ChannelId, now: Moment) {
        self.flushed_at.insert(channel, now);
    }

    /// Call this when the node adopts or reloads a log that may lack its watermark.
    pub(super) fn record_loss(&mut self, channel: ChannelId, now: Moment) {
        let takeover_began = now.since(Moment::ORIGIN).saturating_sub(self.takeover_time);
        let start = self
            .doubted(channel, now)
            .map_or(Moment::ORIGIN.plus(takeover_began), |earlier| *earlier.start());
        self.doubted.insert(channel, start..=now);
    }

    /// The period in which this node may have read from a deposed primary. The doubt ends when every origin has had the
    /// time to adopt the log and repeat its invalidations. This node need not have read those repeats, because its own
    /// load may have skipped them.
    fn doubted(&self, channel: ChannelId, now: Moment) -> Option<RangeInclusive<Moment>> {
        let period = self.doubted.get(&channel)?;
        (now.since(*period.end()) <= self.takeover_time).then(|| period.clone())
    }
}

pub(super) struct FollowedLogs<'a, S> {
    pub(super) reader: &'a LogReader,
    pub(super) history: &'a LogHistory,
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
        heads.collect()
    }

    fn coverage(&self, now: Moment, heads: &NamedHeads) -> Coverage {
        let mut coverage = Coverage::default();
        for (channel, heads) in heads.iter() {
            let passed_at = self
                .passed_at(channel, &heads.watermark)
                .or_else(|| self.passed_at(channel, &heads.loaded));
            let own_watermark = self.reader.watermark(channel);

            if let Some(passed_at) = passed_at {
                let doubted = self.history.doubted(channel, now);
                let channel_coverage = ChannelCoverage {
                    passed_at,
                    doubted: doubted.filter(|_| self.rules.on(SafetyRule::DoubtBeforeLoss)),
                    flushed_at: self.history.flushed_at.get(&channel).copied(),
                };
                coverage.add(channel, channel_coverage);
            } else if own_watermark.is_some_and(|own| own.position.id < heads.loaded.id) {
                coverage.set_behind();
            }
        }
        coverage
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANNEL: ChannelId = ChannelId::FIRST;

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

    #[test]
    fn the_minute_before_a_loss_is_doubted_for_a_minute() {
        let history = with_losses(&[100]);
        assert_eq!(history.doubted(CHANNEL, at(160)), Some(at(40)..=at(100)));
        assert_eq!(history.doubted(CHANNEL, at(161)), None);
    }

    #[test]
    fn a_second_loss_extends_a_doubt_that_has_not_ended() {
        assert_eq!(with_losses(&[10, 70]).doubted(CHANNEL, at(70)), Some(at(0)..=at(70)));
        assert_eq!(with_losses(&[10, 71]).doubted(CHANNEL, at(71)), Some(at(11)..=at(71)));
    }

    #[test]
    fn a_loss_concerns_one_channel() {
        assert_eq!(with_losses(&[100]).doubted(ChannelId::new(1).unwrap(), at(100)), None);
    }
}
