//! Marks the channel invalidations that a node needs only if it has missed a statement.
//!
//! ```text
//! "lost" (4) | start of the flushing node's origin, or zeros (6) | flush number, or end of the epoch (6)
//! ```

use super::message::InvalidationId;
use crate::ident::{Epoch, Origin};

const MARKER: u128 = u32::from_be_bytes(*b"lost") as u128;
const FIELD_BITS: u32 = 48;
const FIELD_MASK: u64 = (1 << FIELD_BITS) - 1;

/// Why a log lacks invalidations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// Redis has lost writes.
    Writes,
    /// A node has dropped them, and has flushed L2 instead.
    Flush {
        /// The node, which may be the only one that has applied them.
        by: OriginPrefix,
        /// Counts the node's flushes.
        number: u64,
    },
}

/// The first six bytes of an origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OriginPrefix(u64);

impl From<Origin> for OriginPrefix {
    fn from(origin: Origin) -> Self {
        let prefix = (u128::from_be_bytes(origin.0) >> (128 - FIELD_BITS)) as u64;
        // Zero stands for lost writes.
        Self(prefix.max(1))
    }
}

impl InvalidationId {
    /// The ID for the adoption of an epoch after lost writes.
    #[must_use]
    pub const fn of_lost_writes(epoch: Epoch) -> Self {
        Self::marked(0, u128::from_be_bytes(epoch.0) as u64)
    }

    /// The ID of a flush, which is also the nonce of its log entry.
    #[must_use]
    pub fn of_flush(by: Origin, number: u64) -> Self {
        Self::marked(OriginPrefix::from(by).0, number)
    }

    const fn marked(prefix: u64, number: u64) -> Self {
        let bits = (MARKER << FIELD_BITS | prefix as u128) << FIELD_BITS | (number & FIELD_MASK) as u128;
        Self(bits.to_be_bytes())
    }

    /// `None`: every node must invalidate the channel.
    #[must_use]
    pub fn loss(self) -> Option<Loss> {
        let bits = u128::from_be_bytes(self.0);
        let loss = match (bits >> FIELD_BITS) as u64 & FIELD_MASK {
            0 => Loss::Writes,
            prefix => Loss::Flush {
                by: OriginPrefix(prefix),
                number: bits as u64 & FIELD_MASK,
            },
        };
        (bits >> (2 * FIELD_BITS) == MARKER).then_some(loss)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_names_its_node_and_number() {
        let origin = Origin(*b"abcdefghijklmnop");
        let id = InvalidationId::of_flush(origin, 258);
        assert_eq!(&id.0, b"lostabcdef\0\0\0\0\x01\x02");
        let by = origin.into();
        assert_eq!(id.loss(), Some(Loss::Flush { by, number: 258 }));
    }

    #[test]
    fn lost_writes_are_named_by_the_new_epoch() {
        let id = InvalidationId::of_lost_writes(Epoch(*b"abcdefghijklmnop"));
        assert_eq!(&id.0, b"lost\0\0\0\0\0\0klmnop");
        assert_eq!(id.loss(), Some(Loss::Writes));
    }

    #[test]
    fn any_other_id_is_unconditional() {
        assert_eq!(InvalidationId([7; 16]).loss(), None);
    }
}
