//! The wire encoding: bincode 2 (`standard` configuration: little endian, integers of variable length), with a size
//! limit for decoding.
//!
//! bincode is no longer developed; version 2.0.1 is complete and pinned. Only this file runs its encoder and decoder,
//! and golden vectors in the tests fix the bytes, so it can be replaced.

use alloc::vec::Vec;
use core::fmt;

use bincode::{Decode, Encode, config, decode_from_slice, encode_to_vec};

/// The version of all bytes that leave a process: encrypted values, log entries, Redis key prefixes and channel names.
///
/// A node writes this version for every value that the version can express.
pub const VERSION: u8 = 1;
/// The wire version for [revocations](crate::statement::Revocation) that version 1 cannot express, in tables, snapshots
/// and gossip.
pub const EXTENDED: u8 = 2;
/// The versions that this node reads. Each node announces this list to the other nodes.
pub const VERSIONS: [u8; 2] = [VERSION, EXTENDED];

/// The maximum size of the input of [`decode`], and of the memory that decoding may allocate: 1 MiB.
pub const DECODE_LIMIT: usize = 1 << 20;

/// Why bytes are rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WireError {
    /// The bytes end early, or have a value that the type does not allow.
    Malformed,
    /// The value is longer than [`DECODE_LIMIT`].
    TooLong,
    /// More bytes follow the value.
    TrailingBytes,
    /// The version byte names a version that this node does not read.
    Version(u8),
}

impl fmt::Display for WireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed => f.write_str("the bytes are truncated or have an invalid value"),
            Self::TooLong => write!(f, "the value is longer than {DECODE_LIMIT} bytes"),
            Self::TrailingBytes => f.write_str("extra bytes follow the value"),
            Self::Version(v) => write!(f, "the bytes have wire version {v}, which this node cannot read"),
        }
    }
}

impl core::error::Error for WireError {}

/// Encodes a value.
#[must_use]
pub fn encode<T: Encode>(value: &T) -> Vec<u8> {
    // Encoding into a vector fails only for types such as `RefCell` and `SystemTime`, which no wire type contains.
    encode_to_vec(value, config::standard()).unwrap_or_default()
}

/// Encodes a value after the version byte and a prefix that identifies the message type.
pub(crate) fn frame<T: Encode>(prefix: &[u8], value: &T) -> Vec<u8> {
    frame_in(VERSION, prefix, value)
}

/// [`frame`] with another version byte.
pub(crate) fn frame_in<T: Encode>(version: u8, prefix: &[u8], value: &T) -> Vec<u8> {
    let mut out = alloc::vec![version];
    out.extend_from_slice(prefix);
    out.append(&mut encode(value));
    out
}

pub(crate) fn unframe<T: Decode<()>>(prefix: &[u8], bytes: &[u8]) -> Result<T, WireError> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => decode(rest.strip_prefix(prefix).ok_or(WireError::Malformed)?),
        Some((&version, _)) => Err(WireError::Version(version)),
        None => Err(WireError::Malformed),
    }
}

/// Decodes a value that takes up all of `bytes`, which are untrusted.
///
/// # Errors
/// [`WireError`] if the bytes are malformed or too long.
pub fn decode<T: Decode<()>>(bytes: &[u8]) -> Result<T, WireError> {
    if bytes.len() > DECODE_LIMIT {
        return Err(WireError::TooLong);
    }
    let (value, read) =
        decode_from_slice(bytes, config::standard().with_limit::<DECODE_LIMIT>()).map_err(|_| WireError::Malformed)?;
    if read == bytes.len() {
        Ok(value)
    } else {
        Err(WireError::TrailingBytes)
    }
}

/// A cursor over the unread bytes of a fixed, big-endian layout. Lua scripts in Redis write these, not bincode.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl Reader<'_> {
    pub(crate) fn take<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let (head, tail) = self.0.split_first_chunk::<N>().ok_or(WireError::Malformed)?;
        self.0 = tail;
        Ok(*head)
    }

    pub(crate) fn take_u64(&mut self) -> Result<u64, WireError> {
        Ok(u64::from_be_bytes(self.take()?))
    }
}
