//! What L2 stores for a cache entry: an *L2 record* with the sealed value, a lock, or a hold.
//!
//! Each value stores the epoch and L2 generation of its channel, and is outdated once either has changed. The header is
//! not encrypted, because the Redis script that takes a lock must recognize outdated values. It is authenticated as
//! associated data, so a record with a changed header cannot be decrypted.
//!
//! ```text
//! version (1) | 1 | epoch (16) | generation (8) | nonce (16)                     a fill lock
//! version (1) | 2 | epoch (16) | generation (8) | expires (8) | sealed record    a record
//! version (1) | 3 | epoch (16) | generation (8) | nonce (16) | until (8) | ...    a hold
//! ```
//!
//! Until a hold ends, no node can take the entry's lock or store a value. Invalidating the entry does not remove a
//! hold.

use alloc::vec::Vec;

use bincode::{Decode, Encode};

use crate::crypto::{Context, Kind, NONCE_BYTES, OpenError, Sealer};
use crate::ident::{EntryName, Epoch, Nonce, Position, ScopeId};
use crate::time::Unix;
use crate::wire::{self, Reader, VERSION, WireError};

/// An L2 value with its unencrypted header decoded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stored {
    /// The epoch of the channel's log when this value was written.
    pub epoch: Epoch,
    /// The L2 generation of the channel when this value was written.
    pub generation: u64,
    /// The lock, the record or the hold.
    pub content: Content,
}

/// What L2 has under the name of an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Content {
    /// A node is loading the entry. The nonce is the random ID of that fill.
    Lock(Nonce),
    /// A sealed [`Record`].
    Record {
        /// When it expires, in seconds since the Unix epoch.
        expires: Unix,
        /// The encrypted record.
        sealed: Vec<u8>,
    },
    /// These writers are changing the entry's source, such as a database row. There are 1 to [`MAX_HOLDERS`].
    Hold(Vec<Holder>),
}

/// How many writers can hold an entry at once.
pub const MAX_HOLDERS: usize = 16;

/// One writer that holds an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holder {
    /// The writer's random ID.
    pub nonce: Nonce,
    /// When this writer's hold ends, in milliseconds by the clock of Redis. Only Redis reads this field.
    pub until: u64,
}

const HOLDER_BYTES: usize = 24;

impl Stored {
    /// The bytes to store.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = alloc::vec![VERSION];
        out.push(match self.content {
            Content::Lock(_) => 1,
            Content::Record { .. } => 2,
            Content::Hold(_) => 3,
        });
        out.extend_from_slice(self.epoch.as_bytes());
        out.extend_from_slice(&self.generation.to_be_bytes());
        match &self.content {
            Content::Lock(nonce) => out.extend_from_slice(nonce.as_bytes()),
            Content::Record { expires, sealed } => {
                out.extend_from_slice(&expires.to_be_bytes());
                out.extend_from_slice(sealed);
            }
            Content::Hold(holders) => {
                for holder in holders {
                    out.extend_from_slice(holder.nonce.as_bytes());
                    out.extend_from_slice(&holder.until.to_be_bytes());
                }
            }
        }
        out
    }

    /// Whether these bytes are a lock or a hold, rather than a record.
    #[must_use]
    pub fn is_lock_or_hold(bytes: &[u8]) -> bool {
        matches!(bytes, [VERSION, 1 | 3, ..])
    }

    /// Decodes untrusted bytes from L2.
    ///
    /// # Errors
    /// If the bytes are not a value of this wire version. The caller treats that as a miss, and reports it.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader(bytes);
        let [version, kind] = reader.take()?;
        if version != VERSION {
            return Err(WireError::Version(version));
        }
        let epoch = Epoch(reader.take()?);
        let l2_generation = reader.take_u64()?;
        let content = match kind {
            1 => Content::Lock(Nonce(reader.0.try_into().map_err(|_| WireError::Malformed)?)),
            2 => Content::Record {
                expires: reader.take_u64()?,
                sealed: reader.0.to_vec(),
            },
            3 => Content::Hold(decode_holders(reader.0)?),
            _ => return Err(WireError::Malformed),
        };
        Ok(Self {
            epoch,
            generation: l2_generation,
            content,
        })
    }
}

fn decode_holders(bytes: &[u8]) -> Result<Vec<Holder>, WireError> {
    let (holders, rest) = bytes.as_chunks::<HOLDER_BYTES>();
    if !rest.is_empty() || !(1..=MAX_HOLDERS).contains(&holders.len()) {
        return Err(WireError::Malformed);
    }
    holders.iter().map(decode_holder).collect()
}

fn decode_holder(holder: &[u8; HOLDER_BYTES]) -> Result<Holder, WireError> {
    let mut reader = Reader(holder);
    let nonce = Nonce(reader.take()?);
    let until = reader.take_u64()?;
    Ok(Holder { nonce, until })
}

/// A cache entry as L2 stores it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Record {
    /// When the source was read, by the wall clock of the node that loaded the value.
    pub filled_at: Unix,
    /// For each cache tag, how far that node had read the log of the tag's channel **before** it read the source.
    pub tags: Vec<TagPosition>,
    /// The value.
    pub value: Vec<u8>,
}

/// A cache tag of a record. Invalidations of the tag that are later in the log than `applied` invalidate the record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct TagPosition {
    /// The tag.
    pub tag: ScopeId,
    /// How far the node that loaded the value had read the log of the tag's channel; `None` if it knew no position.
    pub applied: Option<(Epoch, Position)>,
}

/// Why a stored record is not used. It counts as a miss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordError {
    /// The record could not be decrypted.
    Sealed(OpenError),
    /// The record was decrypted, but its content is malformed.
    Wire(WireError),
}

impl Record {
    /// Encrypts the record, and binds it to the entry's name, the place, and the expiry.
    #[must_use]
    pub fn seal(
        &self,
        sealer: &Sealer,
        name: &EntryName,
        place: (Epoch, u64),
        expires: Unix,
        nonce: [u8; NONCE_BYTES],
    ) -> Stored {
        seal_as(Kind::Record, self, sealer, name, place, expires, nonce)
    }

    /// Decrypts what [`Record::seal`] encrypted, for the same entry and place.
    ///
    /// # Errors
    /// If it was altered, belongs to another entry or place, or is encrypted with a key that the key ring lacks.
    pub fn open(
        sealer: &Sealer,
        name: &EntryName,
        place: (Epoch, u64),
        expires: Unix,
        sealed: &[u8],
    ) -> Result<Self, RecordError> {
        open_as(Kind::Record, sealer, name, place, expires, sealed)
    }
}

fn context(name: &EntryName, (epoch, l2_generation): (Epoch, u64), expires: Unix) -> Context {
    Context::new().entry(name).epoch(epoch, l2_generation).expires(expires)
}

/// Encrypts an L2 value with the encryption key for this `kind` of data, bound to its name, place and expiry.
pub(crate) fn seal_as<T: Encode>(
    kind: Kind,
    value: &T,
    sealer: &Sealer,
    name: &EntryName,
    place: (Epoch, u64),
    expires: Unix,
    nonce: [u8; NONCE_BYTES],
) -> Stored {
    let sealed = sealer.seal(kind, &context(name, place, expires), nonce, &wire::encode(value));
    let (epoch, l2_generation) = place;
    Stored {
        epoch,
        generation: l2_generation,
        content: Content::Record { expires, sealed },
    }
}

pub(crate) fn open_as<T: Decode<()>>(
    kind: Kind,
    sealer: &Sealer,
    name: &EntryName,
    place: (Epoch, u64),
    expires: Unix,
    sealed: &[u8],
) -> Result<T, RecordError> {
    let opened = sealer.open(kind, &context(name, place, expires), sealed);
    wire::decode(&opened.map_err(RecordError::Sealed)?).map_err(RecordError::Wire)
}
