//! A fill in two requests: a miss returns a [`Ticket`], and the client sends it back with the value that it has loaded.
//!
//! The tags of that value are not known at the miss, so the ticket has a position in every log. Any node can read the
//! logs from there. If they have no invalidation of the value, it is as new as that of a [fill](crate::fill) that began
//! at their heads.

use alloc::vec::Vec;

use bincode::{Decode, Encode};

use crate::commit::InvalidationTarget;
use crate::freshness::Version;
use crate::ident::{ChannelId, EntryName, Epoch, Nonce, Origin, Position, StreamId};
use crate::log::Head;
use crate::log_reader::{OpenedEntry, OpenedPayload};
use crate::wire;

#[cfg(test)]
mod tests;

/// The first bytes of a hash or a random ID, which keep a ticket short enough for an HTTP header.
type Prefix<const N: usize> = [u8; N];

fn prefix<const N: usize>(bytes: &[u8]) -> Prefix<N> {
    core::array::from_fn(|index| bytes[index])
}

/// What a node knew before it found that a key has no value.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Ticket {
    name: Prefix<8>,
    /// The node, and its invalidation version.
    issuer: Option<(Prefix<8>, Version)>,
    /// The greatest `millis` of the positions.
    newest: u64,
    /// One for each channel, or none.
    positions: Vec<ShortPosition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct ShortPosition {
    millis_before_newest: u64,
    sequence: u64,
    nonce: Prefix<4>,
}

impl Ticket {
    /// A ticket that no node accepts, for a key whose source is being written.
    #[must_use]
    pub fn void(name: &EntryName) -> Self {
        Self {
            name: prefix(&name.0),
            issuer: None,
            newest: 0,
            positions: Vec::new(),
        }
    }

    /// A ticket for the L1 of one node, which could not see whether the key is on hold.
    #[must_use]
    pub fn local(name: &EntryName, origin: Origin, version: Version) -> Self {
        Self {
            issuer: Some((prefix(&origin.0), version)),
            ..Self::void(name)
        }
    }

    /// Makes the ticket valid for L2. `applied` has the node's position in each log, from before its read of the key.
    #[must_use]
    pub fn with_positions(mut self, applied: &[Option<(Epoch, Position)>]) -> Self {
        let ids = applied.iter().flatten().map(|(_, position)| position.id);
        let newest = ids.map(|id| id.millis).max().unwrap_or(0);
        let shorten = |applied: &Option<(Epoch, Position)>| {
            applied.map(|(_, Position { id, nonce })| ShortPosition {
                millis_before_newest: newest - id.millis,
                sequence: id.sequence,
                nonce: prefix(&nonce.0),
            })
        };
        self.newest = newest;
        self.positions = applied.iter().map(shorten).collect::<Option<_>>().unwrap_or_default();
        self
    }

    /// The bytes for the client.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        wire::encode(self)
    }

    /// `None` unless the bytes are a ticket for this key.
    #[must_use]
    pub fn from_bytes(bytes: &[u8], name: &EntryName) -> Option<Self> {
        let ticket: Self = wire::decode(bytes).ok()?;
        (ticket.name == prefix(&name.0)).then_some(ticket)
    }

    /// The invalidation version at the miss, if this node has issued the ticket.
    #[must_use]
    pub fn version_at(&self, origin: Origin) -> Option<Version> {
        let (issuer, version) = self.issuer?;
        (issuer == prefix(&origin.0)).then_some(version)
    }

    /// From where to read a channel's log. The position's nonce is incomplete.
    #[must_use]
    pub fn start(&self, channel: ChannelId) -> Option<Position> {
        let short = self.positions.get(channel.index())?;
        let millis = self.newest.checked_sub(short.millis_before_newest)?;
        let sequence = short.sequence;
        Some(Position {
            id: StreamId { millis, sequence },
            nonce: Nonce(core::array::from_fn(|index| *short.nonce.get(index).unwrap_or(&0))),
        })
    }
}

/// Whether `entries` lead without a gap from [`Ticket::start`] to `head`, and none of them can stand for an
/// invalidation of the `targets`.
#[must_use]
pub fn is_undisturbed(start: Position, entries: &[OpenedEntry], head: &Head, targets: &[InvalidationTarget]) -> bool {
    let is_start = |position: Position| position.id == start.id && position.nonce.0[..4] == start.nonce.0[..4];
    let is_harmless_step = |(before, entry): (&OpenedEntry, &OpenedEntry)| {
        let is_unrelated = match &entry.payload {
            OpenedPayload::Statement(statement) | OpenedPayload::LogOnly(statement) => {
                InvalidationTarget::of(&statement.body).is_none_or(|target| !targets.contains(&target))
            }
            OpenedPayload::NewEpoch | OpenedPayload::Nothing | OpenedPayload::Refused(_) => false,
        };
        is_unrelated && entry.head.previous == Some(before.head.position) && entry.head.place() == before.head.place()
    };

    entries.first().is_some_and(|first| is_start(first.head.position))
        && entries.last().is_some_and(|last| last.head == *head)
        && entries.iter().zip(&entries[1..]).all(is_harmless_step)
}
