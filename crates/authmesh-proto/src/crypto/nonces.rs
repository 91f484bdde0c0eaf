//! Stateless DPoP server nonces that every node of the cluster recognizes (RFC 9449 section 9).
//!
//! ```text
//! key ID (8 bytes) | period (8 bytes, big-endian) | HMAC-SHA256 of cluster name, key ID and period (first 16 bytes)
//! ```
//!
//! Nonces are made with the first sealing key, and accepted under any of them, so a key rotation invalidates no nonce.

use alloc::vec::Vec;
use core::fmt;

use hkdf::Hkdf;
use hmac::{Hmac, Mac};
use sha2::Sha256;
use zeroize::Zeroizing;

use super::ring::{KeyRing, SealKeyId, new_mac};

/// Length of a nonce, in bytes.
pub const SERVER_NONCE_BYTES: usize = 32;

const MAC_OFFSET: usize = 16;

/// Makes and recognises the nonces of one cluster.
#[derive(Clone)]
pub struct ServerNonces {
    /// One MAC for each key of the ring, in its order. The cluster's name is already fed into each MAC.
    keys: Vec<(SealKeyId, Hmac<Sha256>)>,
}

impl ServerNonces {
    /// Derives the MAC keys from `ring`.
    #[must_use]
    pub fn new(ring: &KeyRing, cluster_name: &str) -> Self {
        let keys = ring.sealing().iter().map(|(id, secret)| {
            let mut subkey = Zeroizing::new([0u8; 32]);
            // 32 bytes are far below HKDF's limit of 8,160; the call cannot fail.
            let _ = Hkdf::<Sha256>::new(Some(b"authmesh/v1 server nonce"), &**secret).expand(&[], &mut *subkey);
            let mut mac = new_mac(&subkey);
            mac.update(&(cluster_name.len() as u64).to_be_bytes());
            mac.update(cluster_name.as_bytes());
            (*id, mac)
        });
        Self { keys: keys.collect() }
    }

    /// The nonce for the time window with the number `period`. All nodes with the same first key make the same nonce.
    #[must_use]
    pub fn make(&self, period: u64) -> [u8; SERVER_NONCE_BYTES] {
        // The ring is never empty: `KeyRing::new` rejects that.
        let (id, mac) = &self.keys[0];
        let mut nonce = [0; SERVER_NONCE_BYTES];
        nonce[..8].copy_from_slice(&id.0);
        nonce[8..MAC_OFFSET].copy_from_slice(&period.to_be_bytes());
        let mut mac = mac.clone();
        mac.update(&nonce[..MAC_OFFSET]);
        nonce[MAC_OFFSET..].copy_from_slice(&mac.finalize().into_bytes()[..SERVER_NONCE_BYTES - MAC_OFFSET]);
        nonce
    }

    /// The period of a nonce that a node of this cluster made; `None` for anything else. The comparison takes constant
    /// time.
    #[must_use]
    pub fn period_of(&self, nonce: &[u8]) -> Option<u64> {
        let nonce: &[u8; SERVER_NONCE_BYTES] = nonce.try_into().ok()?;
        let (_, mac) = self.keys.iter().find(|(id, _)| id.0 == nonce[..8])?;
        let mut mac = mac.clone();
        mac.update(&nonce[..MAC_OFFSET]);
        mac.verify_truncated_left(&nonce[MAC_OFFSET..]).ok()?;
        let mut period = [0; 8];
        period.copy_from_slice(&nonce[8..MAC_OFFSET]);
        Some(u64::from_be_bytes(period))
    }
}

impl fmt::Debug for ServerNonces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerNonces")
            .field("keys", &self.keys.iter().map(|(id, _)| id).collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}
