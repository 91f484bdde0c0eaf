//! The revocation log of a channel: its entries and its head.
//!
//! The *log* is a capped Redis Stream, and its *head* is its last entry. Each entry has the log's epoch and its
//! *L2 generation*, a counter whose increment invalidates the channel's L2 values. The two together are a *place*. A
//! commit during a hash slot migration can change only the log, and appends a *log-only entry*.
//!
//! The layout is fixed and big-endian, because a Lua script has to write it:
//!
//! ```text
//! version (1) | channel (1) | payload kind (1) | epoch (16) | generation (8)
//! | position: millis (8) sequence (8) nonce (16)
//! | has previous (1) | previous: millis (8) sequence (8) nonce (16)
//! | root digest (16) | payload length (4) | payload
//! ```
//!
//! Sizes are in bytes. A position has a random nonce beside the stream ID, because two primaries may give the same ID
//! to different entries. The pub/sub message for an entry has exactly these bytes.

use alloc::vec::Vec;

use crate::ident::{ChannelId, Digest, Epoch, Nonce, Position, StreamId};
use crate::wire::{Reader, VERSION, WireError};

/// The longest payload of a log entry, in bytes. Real payloads are far shorter.
pub const MAX_PAYLOAD: usize = 4096;
const HEADER_BYTES: usize = 3 + 16 + 8 + 32 + 1 + 32 + 16 + 4;

/// The state of a channel's log after its last entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Head {
    /// The log's epoch: a random ID that changes whenever the log has lost writes.
    pub incarnation: Epoch,
    /// The L2 generation, a counter. Incrementing it invalidates all L2 values of the channel.
    pub generation: u64,
    /// The position of the last entry.
    pub position: Position,
    /// The position of the entry before it; `None` in the first entry of a log.
    pub previous: Option<Position>,
    /// The root digest: a hash of the channel's whole revocation table, once this entry has been applied.
    pub root: Digest,
}

impl Head {
    /// The log's epoch, which the field `incarnation` holds.
    #[must_use]
    pub const fn epoch(&self) -> Epoch {
        self.incarnation
    }

    /// The pair (epoch, L2 generation). Each L2 value records the pair with which it was written, and is valid only
    /// while the head of its channel's log has the same pair.
    #[must_use]
    pub const fn place(&self) -> (Epoch, u64) {
        (self.incarnation, self.generation)
    }
}

/// One entry of a channel's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogEntry {
    /// The channel.
    pub channel: ChannelId,
    /// The log's head once this entry is appended.
    pub head: Head,
    /// The content of the entry.
    pub payload: Payload,
}

/// The content of a log entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Payload {
    /// An encrypted [`Statement`](crate::statement::Statement): a revocation, or the invalidation of a cache key.
    Statement(Vec<u8>),
    /// An entry that was written while the channel's Redis Cluster slot was migrating, when the script could change
    /// only the log, and not the revocation table or an L2 value. The entry increments the L2 generation instead, which
    /// invalidates all L2 values of the channel. The bytes are an encrypted statement, or empty.
    Bare(Vec<u8>),
    /// The start of a new epoch. A node writes this entry, for example, when it finds that the log has lost writes.
    Mint,
}

impl LogEntry {
    /// Encodes the entry as its pub/sub message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (kind, payload): (u8, &[u8]) = match &self.payload {
            Payload::Statement(sealed) => (1, sealed),
            Payload::Bare(sealed) => (2, sealed),
            Payload::Mint => (3, &[]),
        };
        let mut out = Vec::with_capacity(HEADER_BYTES + payload.len());
        out.extend_from_slice(&[VERSION, self.channel.number(), kind]);
        out.extend_from_slice(self.head.epoch().as_bytes());
        out.extend_from_slice(&self.head.generation.to_be_bytes());
        put_position(&mut out, &self.head.position);
        out.push(u8::from(self.head.previous.is_some()));
        put_position(&mut out, &self.head.previous.unwrap_or(NO_POSITION));
        out.extend_from_slice(self.head.root.as_bytes());
        out.extend_from_slice(&(payload.len() as u32).to_be_bytes());
        out.extend_from_slice(payload);
        out
    }

    /// Decodes an entry from its pub/sub message.
    ///
    /// # Errors
    /// If the bytes are not exactly one entry in the wire version [`VERSION`].
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader(bytes);
        let [version] = reader.take()?;
        if version != VERSION {
            return Err(WireError::Version(version));
        }

        let [channel, kind] = reader.take()?;
        let channel = ChannelId::new(channel).ok_or(WireError::Malformed)?;
        let epoch = Epoch(reader.take()?);
        let l2_generation = reader.take_u64()?;
        let position = take_position(&mut reader)?;
        let [has_previous] = reader.take()?;
        let previous = take_position(&mut reader)?;
        let previous = match has_previous {
            0 if previous == NO_POSITION => None,
            1 => Some(previous),
            _ => return Err(WireError::Malformed),
        };
        let root = Digest(reader.take()?);

        let length = u32::from_be_bytes(reader.take()?) as usize;
        if length > MAX_PAYLOAD {
            return Err(WireError::TooLong);
        }
        if reader.0.len() < length {
            return Err(WireError::Malformed);
        }
        if reader.0.len() > length {
            return Err(WireError::TrailingBytes);
        }

        let payload = match (kind, length) {
            (1, 1..) => Payload::Statement(reader.0.to_vec()),
            (2, _) => Payload::Bare(reader.0.to_vec()),
            (3, 0) => Payload::Mint,
            _ => return Err(WireError::Malformed),
        };
        Ok(Self {
            channel,
            head: Head {
                incarnation: epoch,
                generation: l2_generation,
                position,
                previous,
                root,
            },
            payload,
        })
    }
}

/// Encodes an absent previous position.
const NO_POSITION: Position = Position {
    id: StreamId { millis: 0, sequence: 0 },
    nonce: Nonce([0; 16]),
};

fn put_position(out: &mut Vec<u8>, position: &Position) {
    out.extend_from_slice(&position.id.millis.to_be_bytes());
    out.extend_from_slice(&position.id.sequence.to_be_bytes());
    out.extend_from_slice(position.nonce.as_bytes());
}

fn take_position(reader: &mut Reader<'_>) -> Result<Position, WireError> {
    let millis = reader.take_u64()?;
    let sequence = reader.take_u64()?;
    Ok(Position {
        id: StreamId { millis, sequence },
        nonce: Nonce(reader.take()?),
    })
}
