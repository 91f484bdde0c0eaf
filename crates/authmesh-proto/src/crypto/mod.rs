//! The key ring, authenticated encryption (*seal* encrypts, *open* decrypts), and keyed hashes of IDs.
//!
//! Someone who can read or write Redis or the network learns no token claim and no ID. They cannot forge or alter a
//! value, or move it to another cache entry. HKDF-SHA256 (RFC 5869) derives the following keys from the ring's secrets:
//!
//! - **sealing keys**: XChaCha20-Poly1305, with one subkey for each [`Kind`] of data. The first key of the ring seals,
//!   and every key opens. An encrypted value (an *envelope*) has the ID of its key, so only that key is tried.
//! - the **naming key**, which hashes cache keys and revoked values, such as user IDs. It is never rotated.
//! - the **digest key**, derived from the naming key, for the checksums by which nodes compare their revocations.
//! - **nonce keys**, one for each sealing key, with which every node recognizes the DPoP nonces that any node issued.

mod names;
mod nonces;
mod retired;
mod ring;
mod seal;

pub use names::{Namer, ScopeKind, claim_value};
pub use nonces::{SERVER_NONCE_BYTES, ServerNonces};
pub use retired::RetiredKeys;
pub use ring::{KeyRing, KeyRingError, NamingKeyId, SECRET_BYTES, SealKeyId};
pub use seal::{Context, ENVELOPE_OVERHEAD, Kind, NONCE_BYTES, OpenError, Sealer, key_of};

#[cfg(test)]
mod tests;
