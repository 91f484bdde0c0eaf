//! Authenticated encryption with XChaCha20-Poly1305 (draft-irtf-cfrg-xchacha-03), whose 192-bit nonce is safe to draw
//! at random.
//!
//! The layout of an envelope (sizes in bytes):
//!
//! ```text
//! version (1) | kind (1) | key ID (8) | nonce (24) | ciphertext | tag (16)
//! ```
//!
//! The associated data binds the header, the cluster, and the [`Context`], which says where the value belongs. A value
//! that was moved, altered, or sealed for another purpose does not open.

use alloc::vec::Vec;
use core::fmt;

use chacha20poly1305::aead::{Aead, KeyInit, Payload};
use chacha20poly1305::{Key, XChaCha20Poly1305, XNonce};
use hkdf::Hkdf;
use sha2::Sha256;
use zeroize::Zeroizing;

use super::ring::{KeyRing, SealKeyId};
use crate::ident::{ChannelId, EntryName, Epoch};
use crate::wire::{EXTENDED, VERSION};

/// Length of the nonce that [`Sealer::seal`] takes. It must be random, and is used once.
pub const NONCE_BYTES: usize = 24;
const HEADER_BYTES: usize = 1 + 1 + 8 + NONCE_BYTES;
const TAG_BYTES: usize = 16;
/// How much longer an envelope is than what it seals.
pub const ENVELOPE_OVERHEAD: usize = HEADER_BYTES + TAG_BYTES;

/// What an envelope is for. Each kind has its own subkey.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum Kind {
    /// The message that carries a revocation or a cache invalidation in a channel's log.
    Statement = 1,
    /// A revocation in a channel's revocation table.
    Revocation = 2,
    /// A record in L2: the value of a cache entry.
    Record = 3,
    /// A member's registration.
    Member = 4,
    /// An issuer's JWKS.
    KeySet = 5,
    /// A gossip datagram.
    Datagram = 6,
    /// A part of a snapshot of a node's revocations.
    Snapshot = 7,
    /// A notice.
    Notice = 8,
    /// A node's statistics for operators.
    Statistics = 9,
}

const KINDS: [Kind; 9] = [
    Kind::Statement,
    Kind::Revocation,
    Kind::Record,
    Kind::Member,
    Kind::KeySet,
    Kind::Datagram,
    Kind::Snapshot,
    Kind::Notice,
    Kind::Statistics,
];

impl Kind {
    /// Only the kinds that can carry a revocation have a version 2.
    const fn supports_version(self, version: u8) -> bool {
        version == VERSION || (version == EXTENDED && matches!(self, Self::Revocation | Self::Snapshot))
    }
}

/// Where a sealed value belongs. Bound to it as associated data.
#[derive(Clone, Debug, Default)]
pub struct Context(Vec<u8>);

impl Context {
    /// An empty context.
    #[must_use]
    pub fn new() -> Self {
        // Large enough for every context, since one is built for each value that is sealed or opened.
        Self(Vec::with_capacity(192))
    }

    /// Appends a field with its label and length, so that no two lists of fields give the same bytes.
    fn field(mut self, label: u8, bytes: &[u8]) -> Self {
        self.0.push(label);
        self.0.extend_from_slice(&(bytes.len() as u64).to_be_bytes());
        self.0.extend_from_slice(bytes);
        self
    }

    /// Binds the channel.
    #[must_use]
    pub fn channel(self, channel: ChannelId) -> Self {
        self.field(1, &[channel.number()])
    }

    /// Binds an entry name.
    #[must_use]
    pub fn entry(self, name: &EntryName) -> Self {
        self.field(2, name.as_bytes())
    }

    /// Binds the epoch and the L2 generation of a channel's log.
    #[must_use]
    pub fn epoch(self, epoch: Epoch, l2_generation: u64) -> Self {
        self.field(3, epoch.as_bytes()).field(4, &l2_generation.to_be_bytes())
    }

    /// Binds an absolute expiry in seconds since the Unix epoch.
    #[must_use]
    pub fn expires(self, expires: u64) -> Self {
        self.field(5, &expires.to_be_bytes())
    }

    /// Binds the hash of a verification policy.
    #[must_use]
    pub fn policy(self, fingerprint: &[u8; 32]) -> Self {
        self.field(6, fingerprint)
    }

    /// Binds any other name: a node's ID, or an issuer.
    #[must_use]
    pub fn name(self, name: &[u8]) -> Self {
        self.field(7, name)
    }
}

/// Why an envelope did not open. A cached value that does not open is a miss. If a log entry does not open, the node
/// may have missed a revocation, so reading that log no longer proves that the node is coherent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpenError {
    /// It is shorter than an empty envelope.
    Truncated,
    /// It has another wire version.
    Version(u8),
    /// It is of another kind.
    Kind(u8),
    /// It is sealed with a key that is not in the ring.
    UnknownKey(SealKeyId),
    /// Authentication failed: it was altered, sealed for another cluster or [`Context`], or forged.
    Forged,
}

impl OpenError {
    /// Its name in metrics.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Truncated => "truncated",
            Self::Version(_) => "version",
            Self::Kind(_) => "kind",
            Self::UnknownKey(_) => "unknown_key",
            Self::Forged => "forged",
        }
    }
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated => f.write_str("the encrypted value is truncated"),
            Self::Version(v) => write!(
                f,
                "the encrypted value has wire version {v}, which this node cannot read"
            ),
            Self::Kind(k) => write!(f, "the encrypted value has the unexpected kind {k}"),
            Self::UnknownKey(id) => write!(
                f,
                "the value is encrypted with key {id}, which is not in this node's key ring"
            ),
            Self::Forged => f.write_str("the encrypted value was altered, or moved from another place"),
        }
    }
}

impl core::error::Error for OpenError {}

/// The key ID in an envelope's header. The ID is not authenticated, so use it only for statistics.
///
/// # Errors
/// If it is not an envelope of this kind, or this node does not read its version.
pub fn key_of(kind: Kind, envelope: &[u8]) -> Result<SealKeyId, OpenError> {
    if envelope.len() < ENVELOPE_OVERHEAD {
        return Err(OpenError::Truncated);
    }
    if !kind.supports_version(envelope[0]) {
        return Err(OpenError::Version(envelope[0]));
    }
    if envelope[1] != kind as u8 {
        return Err(OpenError::Kind(envelope[1]));
    }
    let mut id = [0; 8];
    id.copy_from_slice(&envelope[2..10]);
    Ok(SealKeyId(id))
}

/// Seals and opens values of one cluster.
pub struct Sealer {
    cluster: Vec<u8>,
    /// For each key of the ring, in its order: the ID and one cipher per kind.
    keys: Vec<(SealKeyId, [XChaCha20Poly1305; KINDS.len()])>,
}

impl Sealer {
    /// A sealer for the cluster `cluster`.
    #[must_use]
    pub fn new(ring: &KeyRing, cluster: &str) -> Self {
        Self {
            cluster: cluster.as_bytes().to_vec(),
            keys: Self::derive_ciphers(ring),
        }
    }

    /// A sealer for the same cluster with the sealing keys of another ring.
    #[must_use]
    pub fn with_ring(&self, ring: &KeyRing) -> Self {
        Self {
            cluster: self.cluster.clone(),
            keys: Self::derive_ciphers(ring),
        }
    }

    fn derive_ciphers(ring: &KeyRing) -> Vec<(SealKeyId, [XChaCha20Poly1305; KINDS.len()])> {
        let keys = ring.sealing().iter().map(|(id, secret)| {
            let hkdf = Hkdf::<Sha256>::new(Some(b"authmesh/v1 seal"), &**secret);
            let ciphers = KINDS.map(|kind| {
                let mut subkey = Zeroizing::new([0u8; 32]);
                // 32 bytes are far below HKDF's limit of 8,160; the call cannot fail.
                let _ = hkdf.expand(&[kind as u8], &mut *subkey);
                XChaCha20Poly1305::new(&Key::from(*subkey))
            });
            (*id, ciphers)
        });
        keys.collect()
    }

    /// The IDs of the keys. The first one is used to seal.
    pub fn key_ids(&self) -> impl ExactSizeIterator<Item = SealKeyId> + '_ {
        self.keys.iter().map(|(id, _)| *id)
    }

    /// Seals `plaintext` with the first key of the ring. `nonce` must come from a cryptographic random source.
    #[must_use]
    pub fn seal(&self, kind: Kind, context: &Context, nonce: [u8; NONCE_BYTES], plaintext: &[u8]) -> Vec<u8> {
        self.seal_in(VERSION, kind, context, nonce, plaintext)
    }

    /// [`Sealer::seal`] for content in the wire version `version`, which becomes the first byte of the envelope.
    #[must_use]
    pub fn seal_in(
        &self,
        version: u8,
        kind: Kind,
        context: &Context,
        nonce: [u8; NONCE_BYTES],
        plaintext: &[u8],
    ) -> Vec<u8> {
        // The ring is never empty: `KeyRing::new` rejects that.
        let (id, ciphers) = &self.keys[0];
        let mut envelope = Vec::with_capacity(plaintext.len() + ENVELOPE_OVERHEAD);
        envelope.push(version);
        envelope.push(kind as u8);
        envelope.extend_from_slice(&id.0);
        envelope.extend_from_slice(&nonce);
        let aad = self.associated_data(&envelope[..HEADER_BYTES - NONCE_BYTES], context);
        let payload = Payload {
            msg: plaintext,
            aad: &aad,
        };
        // XChaCha20-Poly1305 rejects only messages over 256 GiB; values here are far smaller.
        if let Ok(sealed) = ciphers[kind as usize - 1].encrypt(&XNonce::from(nonce), payload) {
            envelope.extend_from_slice(&sealed);
        }
        envelope
    }

    /// Opens an envelope.
    ///
    /// # Errors
    /// [`OpenError`]. It reveals nothing about the content.
    pub fn open(&self, kind: Kind, context: &Context, envelope: &[u8]) -> Result<Vec<u8>, OpenError> {
        let id = key_of(kind, envelope)?;
        let Some((_, ciphers)) = self.keys.iter().find(|(key_id, _)| *key_id == id) else {
            return Err(OpenError::UnknownKey(id));
        };
        let mut nonce = [0; NONCE_BYTES];
        nonce.copy_from_slice(&envelope[10..HEADER_BYTES]);
        let aad = self.associated_data(&envelope[..HEADER_BYTES - NONCE_BYTES], context);
        let payload = Payload {
            msg: &envelope[HEADER_BYTES..],
            aad: &aad,
        };
        ciphers[kind as usize - 1]
            .decrypt(&XNonce::from(nonce), payload)
            .map_err(|_| OpenError::Forged)
    }

    fn associated_data(&self, header: &[u8], context: &Context) -> Vec<u8> {
        let mut aad = Vec::with_capacity(header.len() + 9 + self.cluster.len() + context.0.len());
        aad.extend_from_slice(header);
        aad.extend_from_slice(&(self.cluster.len() as u64).to_be_bytes());
        aad.extend_from_slice(&self.cluster);
        aad.extend_from_slice(&context.0);
        aad
    }
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealer")
            .field("keys", &self.key_ids().collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}
