//! Decides which invalidations a full sync omits, because the requester's load of the logs covers them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use super::positions::{Anchors, NamedHeads};
use super::store::Placement;
use crate::commit::InvalidationTarget;
use crate::ident::ChannelId;
use crate::time::Moment;

/// What gossip needs to know about the logs that its node follows.
pub(crate) trait Logs {
    /// The heads for this node's request.
    fn heads(&self) -> NamedHeads;
    /// What a member's heads cover.
    fn coverage(&self, heads: &NamedHeads) -> Coverage;
    /// The positions on which this node relies for the invalidations that it never got.
    fn anchors(&self) -> Anchors;
    /// Whether this node has read those invalidations from the logs.
    fn is_backfilled(&self) -> bool;
}

/// The time before a log lost writes. What a node read then may have gone only to a deposed primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Doubt {
    pub(crate) reads: RangeInclusive<Moment>,
    /// An origin that still ran at this time has repeated its invalidations. This node need not have read the repeats,
    /// because its own load may have skipped them.
    pub(crate) repeated_by: Moment,
}

/// An invalidation that the responder has.
#[derive(Debug, Clone, Copy)]
pub(super) struct StoredInvalidation {
    /// The channel of its log.
    pub(super) channel: ChannelId,
    pub(super) target: InvalidationTarget,
    pub(super) placement: Placement,
    /// The last time at which its origin is known to have been running.
    pub(super) origin_alive_at: Moment,
}

/// What a named head covers, by the times at which the responder has read the entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChannelCoverage {
    /// When the responder applied the entry after the head. [`Moment::NEVER`] if the head is its watermark.
    pub(crate) passed_at: Moment,
    pub(crate) doubts: Vec<Doubt>,
    /// When it last read a flush.
    pub(crate) flushed_at: Option<Moment>,
}

impl ChannelCoverage {
    fn has_entry(&self, read_at: Moment, origin_alive_at: Moment) -> bool {
        let mut open_doubts = self.doubts.iter().filter(|doubt| origin_alive_at < doubt.repeated_by);
        read_at < self.passed_at && !open_doubts.any(|doubt| doubt.reads.contains(&read_at))
    }

    fn has_flush_since(&self, since: Moment, origin_alive_at: Moment) -> bool {
        self.flushed_at
            .is_some_and(|at| at >= since && self.has_entry(at, origin_alive_at))
    }
}

/// What a requester's heads cover. A head that the responder does not know covers nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Coverage {
    channels: BTreeMap<ChannelId, ChannelCoverage>,
    is_behind: bool,
}

impl Coverage {
    pub(crate) fn add(&mut self, channel: ChannelId, coverage: ChannelCoverage) {
        self.channels.insert(channel, coverage);
    }

    /// Records that a loaded head is later than the responder's watermark.
    pub(crate) const fn set_behind(&mut self) {
        self.is_behind = true;
    }

    pub(super) const fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Whether the requester's logs have an invalidation, or a flush that replaces it.
    pub(super) fn covers(&self, invalidation: StoredInvalidation) -> bool {
        let alive_at = invalidation.origin_alive_at;
        let is_flushed_since = |since| {
            invalidation.target.l2_channels().all(|channel| {
                let coverage = self.channels.get(&channel);
                coverage.is_some_and(|coverage| coverage.has_flush_since(since, alive_at))
            })
        };

        match invalidation.placement {
            Placement::Pending => false,
            Placement::Read(at) => {
                let coverage = self.channels.get(&invalidation.channel);
                coverage.is_some_and(|coverage| coverage.has_entry(at, alive_at)) || is_flushed_since(at)
            }
            // A flush from before the drop may be read after it. The channel is then still flagged, and the requester
            // takes over the flag.
            Placement::Dropped(at) => is_flushed_since(at),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ident::{EntryName, ScopeId};

    const KEY: InvalidationTarget = InvalidationTarget::Entry(EntryName([0; 32]));
    const TAG: InvalidationTarget = InvalidationTarget::Tag(ScopeId([0; 16]));

    const fn at(nanos: u64) -> Moment {
        Moment::from_nanos(nanos)
    }

    /// The responder has passed the head at 100. It doubts what it read from 20 to 40, unless the origin ran until 60.
    fn coverage(channels: usize, flushed_at: Option<u64>) -> Coverage {
        let mut coverage = Coverage::default();
        for channel in ChannelId::all().take(channels) {
            let doubt = Doubt {
                reads: at(20)..=at(40),
                repeated_by: at(60),
            };
            let channel_coverage = ChannelCoverage {
                passed_at: at(100),
                doubts: Vec::from([doubt]),
                flushed_at: flushed_at.map(at),
            };
            coverage.add(channel, channel_coverage);
        }
        coverage
    }

    /// Its origin has ended too early to repeat it.
    const fn orphan(target: InvalidationTarget, placement: Placement) -> StoredInvalidation {
        StoredInvalidation {
            channel: ChannelId::FIRST,
            target,
            placement,
            origin_alive_at: at(59),
        }
    }

    #[test]
    fn a_head_covers_what_was_read_before_it_was_passed_and_is_not_doubted() {
        for (read_at, is_covered) in [(19, true), (20, false), (40, false), (99, true), (100, false)] {
            let invalidation = orphan(KEY, Placement::Read(at(read_at)));
            assert_eq!(coverage(1, None).covers(invalidation), is_covered, "{read_at}");
        }
    }

    #[test]
    fn a_doubt_ends_for_an_origin_that_has_had_the_time_to_repeat() {
        let invalidation = StoredInvalidation {
            origin_alive_at: at(60),
            ..orphan(KEY, Placement::Read(at(30)))
        };
        assert!(coverage(1, None).covers(invalidation));
    }

    #[test]
    fn an_unknown_head_covers_nothing() {
        assert!(!coverage(0, None).covers(orphan(KEY, Placement::Read(at(1)))));
    }

    #[test]
    fn no_flush_covers_a_pending_invalidation() {
        assert!(!coverage(1, Some(50)).covers(orphan(KEY, Placement::Pending)));
    }

    #[test]
    fn a_later_flush_before_the_head_replaces_a_dropped_or_doubted_invalidation() {
        for placement in [Placement::Dropped(at(30)), Placement::Read(at(30))] {
            for (flushed_at, is_covered) in [(10, false), (35, false), (50, true), (100, false)] {
                let covers = coverage(1, Some(flushed_at)).covers(orphan(KEY, placement));
                assert_eq!(covers, is_covered, "{placement:?}, {flushed_at}");
            }
        }
    }

    #[test]
    fn a_tag_needs_a_flush_in_every_channel() {
        for (channels, is_covered) in [(63, false), (64, true)] {
            let covers = coverage(channels, Some(50)).covers(orphan(TAG, Placement::Dropped(at(30))));
            assert_eq!(covers, is_covered);
        }
    }
}
