//! The snapshot: a node's revocations on disk, for its next start.
//!
//! ```text
//! "authmesh marks" (14) | version (1) | snapshot ID (16) | parts
//! part: length (4) | envelope
//! ```
//!
//! Sizes are in bytes. Each envelope contains up to [`MAX_PART_REVOCATIONS`] revocations and a flag for the last part.
//! It is bound to the cluster, the snapshot ID and the part number, so parts of different snapshots cannot be mixed,
//! and a missing part is detected. If a file is truncated, the complete parts are still used: only a node of this
//! cluster can have written them, and each revocation is valid by itself.

use alloc::vec::Vec;
use core::fmt;

use bincode::{Decode, Encode};

use crate::crypto::{Context, ENVELOPE_OVERHEAD, Kind, NONCE_BYTES, OpenError, Sealer};
use crate::statement::{Revocation, Version2};
use crate::wire::{self, DECODE_LIMIT, VERSION, WireError};

/// Maximum number of revocations in one part.
pub const MAX_PART_REVOCATIONS: usize = 512;
/// Length of the header, in bytes.
pub const HEADER: usize = 31;
/// Maximum length of a part's envelope, in bytes.
pub const MAX_PART: usize = DECODE_LIMIT + ENVELOPE_OVERHEAD;

const MAGIC: &[u8; 14] = b"authmesh marks";

/// The random ID of one snapshot.
pub type SnapshotId = [u8; 16];

/// A part of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Part {
    /// Whether this is the last part.
    pub last: bool,
    /// The revocations of this part.
    pub revocations: Vec<Revocation>,
}

/// Why a snapshot could not be read to its end. The revocations of the preceding parts are still valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The file does not begin like a snapshot.
    NotASnapshot,
    /// The file has another format version.
    Version(u8),
    /// The file ends early.
    Truncated,
    /// More bytes follow the last part.
    TrailingBytes,
    /// A part does not open: it was altered or reordered, or was sealed for another cluster or with an unknown key.
    Sealed(OpenError),
    /// A part opens, but is malformed.
    Wire(WireError),
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotASnapshot => f.write_str("the file is not a revocation snapshot"),
            Self::Version(v) => write!(f, "the snapshot has version {v}, but this node reads version {VERSION}"),
            Self::Truncated => f.write_str("the file is truncated"),
            Self::TrailingBytes => f.write_str("extra bytes follow the last part"),
            Self::Sealed(error) => write!(f, "a part cannot be decrypted, or belongs to another cluster: {error}"),
            Self::Wire(error) => write!(f, "a part is malformed: {error}"),
        }
    }
}

impl core::error::Error for SnapshotError {}

/// The first bytes of the file.
#[must_use]
pub fn header(id: &SnapshotId) -> [u8; HEADER] {
    let mut out = [0; HEADER];
    out[..MAGIC.len()].copy_from_slice(MAGIC);
    out[MAGIC.len()] = VERSION;
    out[HEADER - 16..].copy_from_slice(id);
    out
}

/// Reads what [`header`] wrote.
///
/// # Errors
/// [`SnapshotError::NotASnapshot`] and [`SnapshotError::Version`].
pub fn read_header(bytes: &[u8; HEADER]) -> Result<SnapshotId, SnapshotError> {
    let rest = bytes.strip_prefix(MAGIC).ok_or(SnapshotError::NotASnapshot)?;
    let (version, id) = rest.split_first().ok_or(SnapshotError::NotASnapshot)?;
    if *version != VERSION {
        return Err(SnapshotError::Version(*version));
    }
    id.try_into().map_err(|_| SnapshotError::NotASnapshot)
}

impl Part {
    /// Returns the part as the file stores it: its length, then its envelope. The part is encoded in wire version 1,
    /// unless one of its revocations needs version 2.
    #[must_use]
    pub fn seal(&self, sealer: &Sealer, id: &SnapshotId, part_index: u64, nonce: [u8; NONCE_BYTES]) -> Vec<u8> {
        let version = self
            .revocations
            .iter()
            .map(Revocation::version)
            .max()
            .unwrap_or(VERSION);
        let plaintext = match version {
            VERSION => wire::encode(self),
            _ => wire::encode(&(self.last, self.revocations.iter().map(Version2).collect::<Vec<_>>())),
        };
        let sealed = sealer.seal_in(version, Kind::Snapshot, &context(id, part_index), nonce, &plaintext);
        // The length is at most `MAX_PART`, so it fits.
        let length = u32::try_from(sealed.len()).unwrap_or(u32::MAX);
        let mut out = Vec::with_capacity(4 + sealed.len());
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(&sealed);
        out
    }

    /// Opens the envelope of a part.
    ///
    /// # Errors
    /// [`SnapshotError::Sealed`] and [`SnapshotError::Wire`].
    pub fn open(sealer: &Sealer, id: &SnapshotId, number: u64, envelope: &[u8]) -> Result<Self, SnapshotError> {
        let plaintext = sealer
            .open(Kind::Snapshot, &context(id, number), envelope)
            .map_err(SnapshotError::Sealed)?;

        // The envelope's first byte is the wire version of its content, which may be newer than the file's version.
        let part = match envelope.first() {
            Some(&VERSION) => wire::decode(&plaintext),
            _ => wire::decode::<(bool, Vec<Version2<Revocation>>)>(&plaintext).map(|(last, revocations)| Self {
                last,
                revocations: revocations.into_iter().map(|Version2(revocation)| revocation).collect(),
            }),
        }
        .map_err(SnapshotError::Wire)?;

        // Expiry times (Unix seconds) are always rounded up to a full hour, so any other value is malformed.
        if part
            .revocations
            .iter()
            .all(|revocation| revocation.expires.is_multiple_of(3600))
        {
            Ok(part)
        } else {
            Err(SnapshotError::Wire(WireError::Malformed))
        }
    }
}

/// The AEAD associated data of a part. Parts do not expire, so its expiry field is reused for the part number.
fn context(id: &SnapshotId, number: u64) -> Context {
    Context::new().name(id).expires(number)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::crypto::{KeyRing, ScopeKind};
    use crate::ident::ScopeId;
    use crate::statement::{Condition, MAX_NOTE_BYTES, Note, RevocationKey};

    const ID: SnapshotId = [7; 16];

    fn sealer(cluster: &str) -> Sealer {
        Sealer::new(&KeyRing::new([1; 32], [[2; 32]]).unwrap(), cluster)
    }

    fn largest() -> Part {
        let text = || "x".repeat(MAX_NOTE_BYTES);
        let revocation = |n: usize| Revocation {
            key: RevocationKey {
                scope: ScopeId([n as u8; 16]),
                condition: Condition::Except(ScopeId([0xff; 16])),
            },
            kind: ScopeKind::Subject,
            not_before: u64::MAX,
            expires: u64::MAX / 3600 * 3600,
            note: Note {
                at: u64::MAX,
                by: text(),
                why: text(),
            },
            extension: None,
        };
        Part {
            last: true,
            revocations: (0..MAX_PART_REVOCATIONS).map(revocation).collect(),
        }
    }

    #[test]
    fn the_largest_part_reads_back() {
        let sealed = largest().seal(&sealer("c"), &ID, 3, [9; NONCE_BYTES]);
        assert_eq!(sealed[..4], u32::to_be_bytes(sealed.len() as u32 - 4));
        assert!(sealed.len() - 4 <= MAX_PART);
        assert_eq!(Part::open(&sealer("c"), &ID, 3, &sealed[4..]), Ok(largest()));
    }

    #[test]
    fn a_part_opens_only_in_its_own_place() {
        let sealed = Part::default().seal(&sealer("c"), &ID, 3, [9; NONCE_BYTES]);
        let refused = Err(SnapshotError::Sealed(OpenError::Forged));
        assert_eq!(Part::open(&sealer("d"), &ID, 3, &sealed[4..]), refused);
        assert_eq!(Part::open(&sealer("c"), &[8; 16], 3, &sealed[4..]), refused);
        assert_eq!(Part::open(&sealer("c"), &ID, 4, &sealed[4..]), refused);
        assert!(Part::open(&sealer("c"), &ID, 3, &sealed[4..]).is_ok());
    }

    #[test]
    fn only_a_header_of_this_version_is_read() {
        let good = header(&ID);
        assert_eq!(read_header(&good), Ok(ID));
        let mut newer = good;
        newer[14] = 2;
        assert_eq!(read_header(&newer), Err(SnapshotError::Version(2)));
        let mut other = good;
        other[0] = b'A';
        assert_eq!(read_header(&other), Err(SnapshotError::NotASnapshot));
    }
}
