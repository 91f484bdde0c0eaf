//! The key ring of the token records. It authenticates refresh tokens and one-time codes, and encrypts signing keys.

use std::sync::Arc;

use authmesh_proto::crypto::{Context, KeyRing, Kind, SealKeyId, Sealer};
use parking_lot::RwLock;

use crate::error::Error;
use crate::value::{TokenId, constant_time_eq, random};

/// [`Sealer`] binds each ciphertext to a cluster name. Token records belong to no cluster, so they use this name.
const DOMAIN: &str = "authmesh tokens";

/// Creates and verifies MACs, and encrypts private keys.
#[derive(Debug)]
pub(crate) struct Ring(RwLock<Arc<RingKeys>>);

#[derive(Debug)]
struct RingKeys {
    ring: KeyRing,
    sealer: Sealer,
}

impl From<KeyRing> for RingKeys {
    fn from(ring: KeyRing) -> Self {
        Self {
            sealer: Sealer::new(&ring, DOMAIN),
            ring,
        }
    }
}

impl Ring {
    pub(crate) fn new(ring: KeyRing) -> Self {
        Self(RwLock::new(Arc::new(ring.into())))
    }

    fn keys(&self) -> Arc<RingKeys> {
        Arc::clone(&self.0.read())
    }

    /// Switches to a newer version of the ring. Returns `false`, and changes nothing, if `ring` is a different ring.
    pub(crate) fn update(&self, ring: &KeyRing) -> bool {
        let mut keys = self.0.write();
        // The naming key is the one key of a ring that is never rotated, so its ID identifies the ring.
        let is_same_ring = keys.ring.naming_id() == ring.naming_id();
        if is_same_ring {
            *keys = Arc::new(ring.clone().into());
        }
        is_same_ring
    }

    /// Computes a MAC with the first (current) key, and also returns that key's ID. `purpose` separates the uses of a
    /// key, so that a MAC for a code is never valid for a refresh token.
    pub(crate) fn mac(&self, purpose: &str, parts: &[&[u8]]) -> Result<([u8; 32], SealKeyId), Error> {
        let keys = self.keys();
        let mac = keys.ring.macs(purpose, parts).next().map(|mac| *mac);
        let first = mac.zip(keys.ring.key_ids().next());
        first.ok_or_else(|| Error::unavailable("the key ring has no sealing key"))
    }

    /// Verifies a MAC, which may be truncated to 16 bytes. Returns the ID of the key that created it.
    pub(crate) fn verify_mac(&self, purpose: &str, parts: &[&[u8]], mac: &[u8]) -> Option<SealKeyId> {
        let keys = self.keys();
        let index = keys.ring.macs(purpose, parts).position(|full| {
            mac.len() >= 16
                && full
                    .get(..mac.len())
                    .is_some_and(|prefix| constant_time_eq(prefix, mac))
        })?;
        keys.ring.key_ids().nth(index)
    }

    /// Encrypts a private key, bound to the database row with this ID. `Kind` is a domain separator, and
    /// `KeySet` is reused for private keys here.
    pub(crate) fn seal(&self, id: TokenId, secret: &[u8]) -> Result<Vec<u8>, Error> {
        let context = Context::new().name(id.as_bytes());
        Ok(self.keys().sealer.seal(Kind::KeySet, &context, random()?, secret))
    }

    /// Decrypts the result of [`Ring::seal`].
    pub(crate) fn open(&self, id: TokenId, sealed: &[u8]) -> Result<Vec<u8>, Error> {
        let context = Context::new().name(id.as_bytes());
        let plaintext = self.keys().sealer.open(Kind::KeySet, &context, sealed);
        plaintext.map_err(|error| Error::unavailable(format!("a signing key cannot be decrypted: {error}")))
    }
}
