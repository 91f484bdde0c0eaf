//! Statements: the wire messages by which a node announces a change to the cluster.
//!
//! A *statement* carries one [`Revocation`] or one invalidation of a cache key. It is encrypted and idempotent, and may
//! arrive on any transport, in any order, and more than once. A *restatement* repeats an existing revocation, for
//! example for a Redis that has lost it.

use alloc::vec::Vec;

use bincode::{Decode, Encode};

use crate::crypto::ScopeKind;
use crate::ident::{ChannelId, EntryName, Origin, Slot, StatementId};
use crate::wire::{self, EXTENDED, VERSION, WireError};

mod revocation;

pub(crate) use revocation::Version2;
pub use revocation::{
    ClaimLocation, Condition, Extension, MAX_NOTE_BYTES, MAX_POINTER_BYTES, Note, Revocation, RevocationKey,
    to_full_hour,
};

/// The wire message for one revocation or one key invalidation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Statement {
    /// Its ID.
    pub id: StatementId,
    /// The revocation or key invalidation.
    pub body: StatementBody,
}

/// The content of a statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StatementBody {
    /// Removes one cache entry.
    KeyInvalidation(EntryName),
    /// A revocation of all tokens in a scope, or an invalidation of all cache entries with a tag.
    Revocation(Revocation),
}

impl StatementBody {
    /// The wire number of its kind. Nodes announce which kinds they know; see [`KINDS`].
    #[must_use]
    pub const fn kind(&self) -> u16 {
        match self {
            Self::KeyInvalidation(_) => KIND_KEY_INVALIDATION,
            Self::Revocation(revocation) => revocation_kind(revocation),
        }
    }

    /// The slot of its entry name or scope.
    #[must_use]
    pub fn slot(&self) -> Slot {
        match self {
            Self::KeyInvalidation(name) => name.slot(),
            Self::Revocation(revocation) => revocation.key.scope.slot(),
        }
    }
}

#[derive(Encode, Decode)]
struct WireStatement {
    origin: Origin,
    channel: u8,
    counter: u64,
    /// Separate from the body, so that a node can tell an unknown kind from garbage.
    kind: u16,
    body: Vec<u8>,
}

const KIND_KEY_INVALIDATION: u16 = 1;
const KIND_REVOCATION: u16 = 2;
/// A [`Revocation`] that revokes nothing, but announces a new JWKS ([`ScopeKind::KeySet`]).
pub const KIND_KEY_SET: u16 = 3;
/// A revocation that needs wire version 2 (`EXTENDED`): one by a claim, or one with a condition such as "only this
/// client".
pub const KIND_EXTENDED: u16 = 4;

/// The statement kinds that this release knows. Each node announces this list to the other nodes.
pub const KINDS: [u16; 4] = [KIND_KEY_INVALIDATION, KIND_REVOCATION, KIND_KEY_SET, KIND_EXTENDED];

const fn revocation_kind(revocation: &Revocation) -> u16 {
    match (revocation.version(), revocation.kind) {
        (EXTENDED, _) => KIND_EXTENDED,
        (_, ScopeKind::KeySet) => KIND_KEY_SET,
        _ => KIND_REVOCATION,
    }
}

/// Why this node cannot apply a statement. The statement may be a revocation, so reading that channel's log no longer
/// proves that the node is coherent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StatementError {
    /// The statement has a kind that only newer versions know.
    UnknownKind(u16),
    /// The bytes are malformed, or the statement is in the wrong channel.
    Wire(WireError),
}

impl core::fmt::Display for StatementError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::UnknownKind(kind) => write!(
                f,
                "this version does not support statement kind {kind}; upgrade the node"
            ),
            Self::Wire(e) => write!(f, "the statement is malformed: {e}"),
        }
    }
}

impl core::error::Error for StatementError {}

impl Statement {
    /// Encodes the statement. The caller encrypts the result.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (kind, body) = match &self.body {
            StatementBody::KeyInvalidation(name) => (KIND_KEY_INVALIDATION, wire::encode(name)),
            StatementBody::Revocation(revocation) => (revocation_kind(revocation), revocation.pack()),
        };
        wire::encode(&WireStatement {
            origin: self.id.origin,
            channel: self.id.channel.number(),
            counter: self.id.counter,
            kind,
            body,
        })
    }

    /// Reads what [`Statement::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are malformed, have an unknown kind, or name the wrong channel for the body.
    pub fn decode(bytes: &[u8]) -> Result<Self, StatementError> {
        let encoded: WireStatement = wire::decode(bytes).map_err(StatementError::Wire)?;
        let malformed = StatementError::Wire(WireError::Malformed);
        let channel = ChannelId::new(encoded.channel).ok_or(malformed)?;

        let body = match encoded.kind {
            KIND_KEY_INVALIDATION => {
                StatementBody::KeyInvalidation(wire::decode(&encoded.body).map_err(StatementError::Wire)?)
            }
            kind @ (KIND_REVOCATION | KIND_KEY_SET | KIND_EXTENDED) => {
                let version = if kind == KIND_EXTENDED { EXTENDED } else { VERSION };
                let revocation = Revocation::unpack(version, &encoded.body).map_err(StatementError::Wire)?;
                // The note has the author and the reason. Expiry times are always rounded up to a full hour.
                if revocation.note.by.len() > MAX_NOTE_BYTES
                    || revocation.note.why.len() > MAX_NOTE_BYTES
                    || !revocation.expires.is_multiple_of(3600)
                    || revocation_kind(&revocation) != kind
                {
                    return Err(malformed);
                }
                StatementBody::Revocation(revocation)
            }
            other => return Err(StatementError::UnknownKind(other)),
        };

        // Only revocations can be restated, because nodes do not store key invalidations after applying them.
        let is_invalid_restatement =
            encoded.counter == StatementId::RESTATED && !matches!(body, StatementBody::Revocation(_));
        if body.slot().channel != channel || is_invalid_restatement {
            return Err(malformed);
        }

        Ok(Self {
            id: StatementId {
                origin: encoded.origin,
                channel,
                counter: encoded.counter,
            },
            body,
        })
    }
}
