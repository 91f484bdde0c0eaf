//! The log positions that a full sync carries.
//!
//! They travel as counters of the zero origin, which no statement has. Older releases ignore those in a request, and
//! never get them in a response.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::message::AppliedCounters;
use crate::ident::{ChannelId, Nonce, Origin, Position, StreamId};

const ZERO_ORIGIN: Origin = Origin([0; 16]);
/// An upper estimate of the encoded size of the anchors of all channels.
pub(super) const MAX_ANCHORS_BYTES: usize = 3000;

/// How far a requester has got in one log. It names two positions, because the responder may have forgotten the first,
/// and may not have reached the second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChannelHeads {
    pub(crate) loaded: Position,
    pub(crate) watermark: Position,
}

/// The requester's part. Even without a head, it says that the requester can read [`ResponderPositions`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NamedHeads(pub(crate) BTreeMap<ChannelId, ChannelHeads>);

impl NamedHeads {
    pub(super) fn to_wire(&self) -> AppliedCounters {
        encode(
            self.0
                .iter()
                .map(|(channel, heads)| (*channel, [heads.loaded, heads.watermark])),
        )
    }

    /// `None`: the requester is of an older release, or has no Redis.
    pub(super) fn from_wire(counters: &[AppliedCounters]) -> Option<Self> {
        let named = counters.iter().find(|counted| counted.origin == ZERO_ORIGIN)?;
        let heads = decode(named).map(|(channel, [loaded, watermark])| (channel, ChannelHeads { loaded, watermark }));
        Some(Self(heads.collect()))
    }
}

/// The positions that a log must have, to make up for the invalidations that a node never got.
pub(crate) type Anchors = BTreeMap<ChannelId, Position>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ResponderPositions {
    pub(super) anchors: Anchors,
    /// The responder has yet to reach a loaded head.
    pub(super) is_behind: bool,
}

impl ResponderPositions {
    pub(super) fn append_to(&self, counters: &mut Vec<AppliedCounters>) {
        if !self.anchors.is_empty() {
            counters.push(encode(
                self.anchors.iter().map(|(channel, anchor)| (*channel, [*anchor])),
            ));
        }
        if self.is_behind {
            counters.push(encode::<0>([]));
        }
    }

    pub(super) fn take_from(counters: &mut Vec<AppliedCounters>) -> Self {
        let mut positions = Self::default();
        while let Some(counted) = counters.pop_if(|last| last.origin == ZERO_ORIGIN) {
            positions.is_behind |= counted.channels.is_empty();
            let anchors = decode(&counted).map(|(channel, [anchor])| (channel, anchor));
            positions.anchors.extend(anchors);
        }
        positions
    }
}

fn encode<const N: usize>(channels: impl IntoIterator<Item = (ChannelId, [Position; N])>) -> AppliedCounters {
    let channels = channels
        .into_iter()
        .map(|(channel, positions)| (channel.number(), 0, positions.map(to_numbers).concat()));
    AppliedCounters {
        origin: ZERO_ORIGIN,
        channels: channels.collect(),
    }
}

/// Skips what is malformed.
fn decode<const N: usize>(counted: &AppliedCounters) -> impl Iterator<Item = (ChannelId, [Position; N])> {
    counted.channels.iter().filter_map(|(channel, _, numbers)| {
        let positions = numbers.as_chunks().0.first_chunk()?;
        Some((ChannelId::new(*channel)?, positions.map(from_numbers)))
    })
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    const CHANNEL: ChannelId = ChannelId::FIRST;

    fn counters(origin: u8, channel: u8, numbers: u64) -> AppliedCounters {
        AppliedCounters {
            origin: Origin([origin; 16]),
            channels: Vec::from([(channel, 0, Vec::from_iter(1..=numbers))]),
        }
    }

    #[test]
    fn heads_travel_as_counters_of_the_zero_origin() {
        let heads = ChannelHeads {
            loaded: from_numbers([1, 2, 3, 4]),
            watermark: from_numbers([5, 6, 7, 8]),
        };
        let heads = NamedHeads([(CHANNEL, heads)].into());
        assert_eq!(heads.to_wire(), counters(0, 0, 8));
        assert_eq!(NamedHeads::from_wire(&[counters(0, 0, 8)]), Some(heads));
    }

    #[test]
    fn malformed_heads_name_nothing() {
        for malformed in [counters(0, 0, 7), counters(0, 64, 8)] {
            assert_eq!(NamedHeads::from_wire(&[malformed]), Some(NamedHeads::default()));
        }
    }

    #[test]
    fn a_request_without_the_zero_origin_is_an_older_one() {
        assert_eq!(NamedHeads::from_wire(&[counters(1, 0, 8)]), None);
    }

    #[test]
    fn the_positions_of_a_responder_follow_its_counters() {
        for is_behind in [false, true] {
            let anchors = Anchors::from([(CHANNEL, from_numbers([1, 2, 3, 4]))]);
            let positions = ResponderPositions { anchors, is_behind };
            let mut list = Vec::from([counters(1, 0, 2)]);
            positions.append_to(&mut list);
            assert_eq!(list[1], counters(0, 0, 4));

            assert_eq!(ResponderPositions::take_from(&mut list), positions);
            assert_eq!(list, [counters(1, 0, 2)]);
        }
    }

    #[test]
    fn the_largest_anchors_fit_their_estimate() {
        let largest = ChannelId::all().map(|channel| (channel, [from_numbers([u64::MAX; 4])]));
        assert!(wire::encode(&encode(largest)).len() <= MAX_ANCHORS_BYTES);
    }
}
