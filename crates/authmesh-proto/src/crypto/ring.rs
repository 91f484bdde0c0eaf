//! The key ring: the secrets that the nodes of a cluster share. Its sealing keys can be rotated, but its naming key
//! never changes.

use alloc::vec::Vec;
use core::fmt;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use zeroize::Zeroizing;

/// Length of each secret of the ring, in bytes.
pub const SECRET_BYTES: usize = 32;

const MAX_SEALING_KEYS: usize = 16;

/// The ID of a sealing key, which every encrypted value has in its header: eight bytes derived from the key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SealKeyId(pub [u8; 8]);

impl fmt::Display for SealKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for SealKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealKeyId({self})")
    }
}

/// The ID of a naming key: eight bytes derived from the key, so that rings can be compared without revealing it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NamingKeyId(pub [u8; 8]);

impl fmt::Display for NamingKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for NamingKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NamingKeyId({self})")
    }
}

/// Why a key ring is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyRingError {
    /// There is no sealing key.
    Empty,
    /// There are more than sixteen sealing keys.
    TooMany,
    /// A sealing key is in the ring twice, or is also the naming key.
    Repeated,
}

impl fmt::Display for KeyRingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Empty => "the key ring has no sealing key; add at least one",
            Self::TooMany => {
                "the key ring has more than 16 sealing keys; remove the keys that no stored value is encrypted with"
            }
            Self::Repeated => "the key ring has the same secret twice; give every key its own 32 random bytes",
        })
    }
}

impl core::error::Error for KeyRingError {}

/// The secrets of a cluster. `Debug` shows only the IDs of the keys. The bytes are erased on drop.
#[derive(Clone)]
pub struct KeyRing {
    naming: Zeroizing<[u8; SECRET_BYTES]>,
    sealing: Vec<(SealKeyId, Zeroizing<[u8; SECRET_BYTES]>)>,
}

impl KeyRing {
    /// A ring with one naming key and one or more sealing keys. The first sealing key encrypts, and all can decrypt.
    ///
    /// # Errors
    /// When there is no sealing key, more than 16, or the same secret twice.
    pub fn new(
        naming: [u8; SECRET_BYTES],
        sealing: impl IntoIterator<Item = [u8; SECRET_BYTES]>,
    ) -> Result<Self, KeyRingError> {
        let mut keys: Vec<(SealKeyId, Zeroizing<[u8; SECRET_BYTES]>)> = Vec::new();
        for secret in sealing {
            let secret = Zeroizing::new(secret);
            if *secret == naming || keys.iter().any(|(_, other_key)| **other_key == *secret) {
                return Err(KeyRingError::Repeated);
            }
            keys.push((SealKeyId(derive_key_id(&secret, b"authmesh key id")), secret));
        }
        match keys.len() {
            0 => Err(KeyRingError::Empty),
            n if n > MAX_SEALING_KEYS => Err(KeyRingError::TooMany),
            _ => Ok(Self {
                naming: Zeroizing::new(naming),
                sealing: keys,
            }),
        }
    }

    /// The IDs of the sealing keys. The first one is used to encrypt.
    pub fn key_ids(&self) -> impl ExactSizeIterator<Item = SealKeyId> + '_ {
        self.sealing.iter().map(|(id, _)| *id)
    }

    /// The ID of the naming key, which a cluster keeps for its whole life: nodes with different naming keys cannot find
    /// each other's cache entries or revocations.
    #[must_use]
    pub fn naming_id(&self) -> NamingKeyId {
        NamingKeyId(derive_key_id(&self.naming, b"authmesh naming key id"))
    }

    /// The HMAC-SHA256 of `parts` under each sealing key, in ring order. Sign with the first MAC, and accept any of
    /// them when verifying, so that keys can be rotated. Each `purpose` has its own subkey.
    pub fn macs<'a>(
        &'a self,
        purpose: &'a str,
        parts: &'a [&'a [u8]],
    ) -> impl ExactSizeIterator<Item = Zeroizing<[u8; 32]>> + 'a {
        self.sealing.iter().map(move |(_, secret)| {
            let subkey = Zeroizing::new(mac_parts(new_mac(secret), &[b"authmesh mac", purpose.as_bytes()]));
            Zeroizing::new(mac_parts(new_mac(&subkey), parts))
        })
    }

    pub(super) fn naming(&self) -> &[u8; SECRET_BYTES] {
        &self.naming
    }

    pub(super) fn sealing(&self) -> &[(SealKeyId, Zeroizing<[u8; SECRET_BYTES]>)] {
        &self.sealing
    }
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyRing")
            .field("sealing", &self.key_ids().collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}

fn derive_key_id(secret: &[u8; SECRET_BYTES], label: &[u8]) -> [u8; 8] {
    let tag = mac_parts(new_mac(secret), &[label]);
    let mut id = [0; 8];
    id.copy_from_slice(&tag[..8]);
    id
}

/// HMAC-SHA256 (RFC 2104), keyed and ready to be cloned per use.
pub(super) fn new_mac(key: &[u8; SECRET_BYTES]) -> Hmac<Sha256> {
    // HMAC pads short keys with zeros (RFC 2104 section 2). Padding here avoids the fallible constructor.
    let mut block = Zeroizing::new([0u8; 64]);
    block[..SECRET_BYTES].copy_from_slice(key);
    <Hmac<Sha256> as KeyInit>::new(&(*block).into())
}

/// The MAC of length-prefixed parts, so that no two lists of parts give the same bytes.
pub(super) fn mac_parts(mut mac: Hmac<Sha256>, parts: &[&[u8]]) -> [u8; 32] {
    for part in parts {
        mac.update(&(part.len() as u64).to_be_bytes());
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}
