//! Decides which invalidations a full sync omits, because the requester's load of the logs covers them.
//!
//! The requester names its heads as counters of the zero origin. No statement has that origin, so older releases ignore
//! them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use super::message::AppliedCounters;
use super::store::Placement;
use crate::commit::InvalidationTarget;
use crate::ident::{ChannelId, Nonce, Origin, Position, StreamId};
use crate::time::Moment;

const ZERO_ORIGIN: Origin = Origin([0; 16]);

/// What gossip needs to know about the logs that its node follows.
pub(crate) trait Logs {
    /// The heads for this node's request.
    fn heads(&self) -> NamedHeads;
    /// What a member's heads cover.
    fn coverage(&self, now: Moment, heads: &NamedHeads) -> Coverage;
}

/// How far a requester has got in one log. It names two positions, because the responder may have forgotten the first,
/// and may not have reached the second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChannelHeads {
    pub(crate) loaded: Position,
    pub(crate) watermark: Position,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NamedHeads(BTreeMap<ChannelId, ChannelHeads>);

impl FromIterator<(ChannelId, ChannelHeads)> for NamedHeads {
    fn from_iter<I: IntoIterator<Item = (ChannelId, ChannelHeads)>>(heads: I) -> Self {
        Self(heads.into_iter().collect())
    }
}

impl NamedHeads {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ChannelId, ChannelHeads)> + '_ {
        self.0.iter().map(|(channel, heads)| (*channel, *heads))
    }

    pub(super) fn to_wire(&self) -> Option<AppliedCounters> {
        let channels = self.iter().map(|(channel, heads)| {
            let numbers = [heads.loaded, heads.watermark].map(to_numbers).concat();
            (channel.number(), 0, numbers)
        });
        (!self.0.is_empty()).then(|| AppliedCounters {
            origin: ZERO_ORIGIN,
            channels: channels.collect(),
        })
    }

    /// Skips what is malformed.
    pub(super) fn from_wire(counters: &[AppliedCounters]) -> Self {
        let named = counters.iter().filter(|counted| counted.origin == ZERO_ORIGIN);
        let channels = named.flat_map(|counted| &counted.channels);
        let heads = channels.filter_map(|(channel, _, numbers)| {
            let (loaded, rest) = numbers.split_first_chunk()?;
            let heads = ChannelHeads {
                loaded: from_numbers(*loaded),
                watermark: from_numbers(*rest.first_chunk()?),
            };
            Some((ChannelId::new(*channel)?, heads))
        });
        heads.collect()
    }
}

const fn to_numbers(position: Position) -> [u64; 4] {
    let nonce = u128::from_be_bytes(position.nonce.0);
    [
        position.id.millis,
        position.id.sequence,
        (nonce >> 64) as u64,
        nonce as u64,
    ]
}

fn from_numbers([millis, sequence, high, low]: [u64; 4]) -> Position {
    Position {
        id: StreamId { millis, sequence },
        nonce: Nonce((u128::from(high) << 64 | u128::from(low)).to_be_bytes()),
    }
}

/// Among the counters of a response, this says that the responder has yet to reach a loaded head.
pub(super) const BEHIND: AppliedCounters = AppliedCounters {
    origin: ZERO_ORIGIN,
    channels: Vec::new(),
};

/// What a named head covers, by the times at which the responder has read the entries.
#[derive(Debug, Clone)]
pub(crate) struct ChannelCoverage {
    /// When the responder applied the entry after the head. [`Moment::NEVER`] if the head is its watermark.
    pub(crate) passed_at: Moment,
    /// What it read in this period may have gone only to a deposed primary.
    pub(crate) doubted: Option<RangeInclusive<Moment>>,
    /// When it last read a flush.
    pub(crate) flushed_at: Option<Moment>,
}

impl ChannelCoverage {
    fn has_entry(&self, read_at: Moment) -> bool {
        read_at < self.passed_at && !self.doubted.as_ref().is_some_and(|period| period.contains(&read_at))
    }

    fn has_flush_since(&self, since: Moment) -> bool {
        self.flushed_at.is_some_and(|at| at >= since && self.has_entry(at))
    }
}

/// What a requester's heads cover. A head that the responder does not know covers nothing.
#[derive(Debug, Clone, Default)]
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

    /// Whether the requester's logs have an invalidation, or a flush that replaces it. `channel` is that of its log.
    pub(super) fn covers(&self, channel: ChannelId, target: InvalidationTarget, placement: Placement) -> bool {
        let is_flushed_since = |since| {
            target.l2_channels().all(|channel| {
                let coverage = self.channels.get(&channel);
                coverage.is_some_and(|coverage| coverage.has_flush_since(since))
            })
        };

        match placement {
            Placement::Pending => false,
            Placement::Read(at) => {
                let coverage = self.channels.get(&channel);
                coverage.is_some_and(|coverage| coverage.has_entry(at)) || is_flushed_since(at)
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

    const CHANNEL: ChannelId = ChannelId::FIRST;
    const KEY: InvalidationTarget = InvalidationTarget::Entry(EntryName([0; 32]));
    const TAG: InvalidationTarget = InvalidationTarget::Tag(ScopeId([0; 16]));

    const fn at(nanos: u64) -> Moment {
        Moment::from_nanos(nanos)
    }

    /// The responder has passed the head at 100, and doubts what it read from 20 to 40.
    fn coverage(channels: usize, flushed_at: Option<u64>) -> Coverage {
        let mut coverage = Coverage::default();
        for channel in ChannelId::all().take(channels) {
            let channel_coverage = ChannelCoverage {
                passed_at: at(100),
                doubted: Some(at(20)..=at(40)),
                flushed_at: flushed_at.map(at),
            };
            coverage.add(channel, channel_coverage);
        }
        coverage
    }

    #[test]
    fn a_head_covers_what_was_read_before_it_was_passed_and_is_not_doubted() {
        for (read_at, is_covered) in [(19, true), (20, false), (40, false), (99, true), (100, false)] {
            let placement = Placement::Read(at(read_at));
            assert_eq!(
                coverage(1, None).covers(CHANNEL, KEY, placement),
                is_covered,
                "{read_at}"
            );
        }
    }

    #[test]
    fn an_unknown_head_covers_nothing() {
        assert!(!coverage(0, None).covers(CHANNEL, KEY, Placement::Read(at(1))));
    }

    #[test]
    fn no_flush_covers_a_pending_invalidation() {
        assert!(!coverage(1, Some(50)).covers(CHANNEL, KEY, Placement::Pending));
    }

    #[test]
    fn a_later_flush_before_the_head_replaces_a_dropped_or_doubted_invalidation() {
        for placement in [Placement::Dropped(at(30)), Placement::Read(at(30))] {
            for (flushed_at, is_covered) in [(10, false), (35, false), (50, true), (100, false)] {
                let covers = coverage(1, Some(flushed_at)).covers(CHANNEL, KEY, placement);
                assert_eq!(covers, is_covered, "{placement:?}, {flushed_at}");
            }
        }
    }

    #[test]
    fn a_tag_needs_a_flush_in_every_channel() {
        for (channels, is_covered) in [(63, false), (64, true)] {
            let covers = coverage(channels, Some(50)).covers(CHANNEL, TAG, Placement::Dropped(at(30)));
            assert_eq!(covers, is_covered);
        }
    }

    #[test]
    fn heads_travel_as_counters_of_the_zero_origin() {
        let heads = ChannelHeads {
            loaded: from_numbers([1, 2, 3, 4]),
            watermark: from_numbers([5, 6, 7, 8]),
        };
        let heads = NamedHeads::from_iter([(CHANNEL, heads)]);
        let counters = AppliedCounters {
            origin: Origin([0; 16]),
            channels: Vec::from([(0, 0, Vec::from_iter(1..=8))]),
        };
        assert_eq!(heads.to_wire().as_ref(), Some(&counters));
        assert_eq!(NamedHeads::from_wire(&[counters]), heads);
    }

    #[test]
    fn malformed_heads_and_real_counters_name_nothing() {
        for (origin, channel, numbers) in [(0, 0, 7), (0, 64, 8), (1, 0, 8)] {
            let counters = AppliedCounters {
                origin: Origin([origin; 16]),
                channels: Vec::from([(channel, 0, Vec::from_iter(0..numbers))]),
            };
            assert_eq!(NamedHeads::from_wire(&[counters]), NamedHeads::default());
        }
    }
}
