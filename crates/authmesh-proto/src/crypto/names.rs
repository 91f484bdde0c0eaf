//! The keyed hashes that Redis and the network see instead of tokens, users and cache keys.

use alloc::vec::Vec;
use core::fmt;

use bincode::{Decode, Encode};
use hkdf::Hkdf;
use hmac::Hmac;
use sha2::Sha256;
use zeroize::Zeroizing;

use super::ring::{KeyRing, mac_parts, new_mac};
use crate::ident::{Digest, EntryName, ScopeId};

/// The kind of thing that a revocation applies to. A scope's name includes the issuer, so one issuer can never sign out
/// the users of another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
#[repr(u8)]
pub enum ScopeKind {
    /// One token, identified by the SHA-256 of its JWS signing input. The signature is left out, because an ES256
    /// signature has a second valid form.
    Token = 1,
    /// The tokens with this `jti` (RFC 7519 section 4.1.7).
    JwtId = 2,
    /// The tokens of a session: `sid` (OpenID Connect Front-Channel Logout 1.0 section 3).
    Session = 3,
    /// The tokens of a subject: `sub` (RFC 7519 section 4.1.2).
    Subject = 4,
    /// The tokens of a client: `client_id` (RFC 8693 section 4.3), else `azp`.
    Client = 5,
    /// The tokens signed by a key: its RFC 7638 thumbprint.
    SigningKey = 6,
    /// Every token of an issuer.
    Issuer = 7,
    /// A cache tag, or a whole namespace of the cache. Not about tokens.
    Tag = 8,
    /// Not about tokens: an entry of the revocation table that announces the newest version of an issuer's JWKS. The
    /// entries that announce [how long revocations live](crate::lifetimes) have this kind too.
    KeySet = 9,
    /// The tokens with a given value at a JSON pointer into their claims. In an array, one matching element is enough.
    /// See [`claim_value`].
    Claim = 10,
}

/// Encodes a claim's JSON pointer and value (`text`) for [`Namer::scope`], each with an eight-byte length prefix.
#[must_use]
pub fn claim_value(pointer: &str, text: &str) -> Vec<u8> {
    let mut value = Vec::with_capacity(16 + pointer.len() + text.len());
    for part in [pointer, text] {
        value.extend_from_slice(&(part.len() as u64).to_be_bytes());
        value.extend_from_slice(part.as_bytes());
    }
    value
}

impl ScopeKind {
    /// Every kind.
    pub const ALL: [Self; 10] = [
        Self::Token,
        Self::JwtId,
        Self::Session,
        Self::Subject,
        Self::Client,
        Self::SigningKey,
        Self::Issuer,
        Self::Tag,
        Self::KeySet,
        Self::Claim,
    ];

    /// The kind with this name, as [`ScopeKind::as_str`] returns it.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == word)
    }

    /// Whether a revocation of this kind applies only to tokens whose `iat` is not after the revocation's cutoff,
    /// `not_before`. The revocation of a single token applies regardless of `iat`.
    #[must_use]
    pub const fn compares_time(self) -> bool {
        matches!(
            self,
            Self::Session | Self::Subject | Self::Client | Self::SigningKey | Self::Issuer | Self::Claim
        )
    }

    /// Whether such a revocation invalidates tokens.
    #[must_use]
    pub const fn is_about_tokens(self) -> bool {
        !matches!(self, Self::Tag | Self::KeySet)
    }

    /// The kind's name in logs, metrics and responses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::JwtId => "jti",
            Self::Session => "session",
            Self::Subject => "subject",
            Self::Client => "client",
            Self::SigningKey => "key",
            Self::Issuer => "issuer",
            Self::Tag => "tag",
            Self::KeySet => "keyset",
            Self::Claim => "claim",
        }
    }
}

impl fmt::Display for ScopeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Derives the keyed names of one cluster, with a separate HMAC key for each purpose. Cheap to clone.
#[derive(Clone)]
pub struct Namer {
    entries: Hmac<Sha256>,
    scopes: Hmac<Sha256>,
    digests: Hmac<Sha256>,
    clients: Hmac<Sha256>,
    /// The raw HMAC key of `scopes`.
    scope_key: Zeroizing<[u8; 32]>,
}

fn derive_key(ring: &KeyRing, cluster: &str, label: &[u8]) -> Zeroizing<[u8; 32]> {
    let mut key = Zeroizing::new([0u8; 32]);
    let hkdf = Hkdf::<Sha256>::new(Some(b"authmesh/v1 names"), ring.naming());
    // 32 bytes are far below HKDF's limit of 8,160; the call cannot fail.
    let _ = hkdf.expand_multi_info(&[label, b"\0", cluster.as_bytes()], &mut *key);
    key
}

impl Namer {
    /// Derives the HMAC keys from the cluster's name and the naming key.
    #[must_use]
    pub fn new(ring: &KeyRing, cluster: &str) -> Self {
        let derive_mac = |label: &[u8]| new_mac(&derive_key(ring, cluster, label));
        Self {
            entries: derive_mac(b"entry"),
            scopes: derive_mac(b"scope"),
            digests: derive_mac(b"digest"),
            clients: derive_mac(b"client"),
            scope_key: derive_key(ring, cluster, b"scope"),
        }
    }

    /// The name of the cache entry with the cache key `key`.
    #[must_use]
    pub fn entry(&self, namespace: &str, key: &[u8]) -> EntryName {
        EntryName(mac_parts(self.entries.clone(), &[namespace.as_bytes(), key]))
    }

    /// The name of a scope: the HMAC of its kind, issuer and value, each length-prefixed.
    #[must_use]
    pub fn scope(&self, kind: ScopeKind, issuer: &str, value: &[u8]) -> ScopeId {
        let mac = mac_parts(self.scopes.clone(), &[&[kind as u8], issuer.as_bytes(), value]);
        let mut id = [0; 16];
        id.copy_from_slice(&mac[..16]);
        ScopeId(id)
    }

    /// The HMAC key of [`Namer::scope`], with which followers match tokens themselves. Because this key leaves the
    /// cluster, it must not protect anything else.
    #[must_use]
    pub fn scope_key(&self) -> &[u8; 32] {
        &self.scope_key
    }

    /// The keyed digest of `parts`, such as the fields of one revocation.
    #[must_use]
    pub fn digest(&self, parts: &[&[u8]]) -> Digest {
        let mac = mac_parts(self.digests.clone(), parts);
        let mut digest = [0; 16];
        digest.copy_from_slice(&mac[..16]);
        Digest(digest)
    }

    /// The secret of an OAuth client that calls the nodes' introspection endpoint. It never changes, because a rotation
    /// of the key ring keeps the naming key.
    #[must_use]
    pub fn client_secret(&self, client: &str) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(mac_parts(self.clients.clone(), &[client.as_bytes()]))
    }

    /// The secret with which a follower authenticates. It differs from the secret of a client with the same name.
    #[must_use]
    pub fn follower_secret(&self, follower: &str) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(mac_parts(self.clients.clone(), &[b"follower", follower.as_bytes()]))
    }
}

impl fmt::Debug for Namer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Namer(..)")
    }
}
