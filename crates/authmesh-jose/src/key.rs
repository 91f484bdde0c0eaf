//! A key that verifies signatures, and the identity by which a cached result refers to that key.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use jsonwebtoken::DecodingKey;
use jsonwebtoken::signature::Verifier as _;
use serde_json::{Map, Value};

use super::signature::AwsLcVerifier;
use super::{Algorithm, AlgorithmSet, CompactJws, JwsError, base64url};

/// Type of a key: `kty`, and `crv` where there is one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum KeyType {
    /// RSA, modulus of 2048 to 8192 bits.
    Rsa,
    /// Elliptic curve P-256.
    P256,
    /// Elliptic curve P-384.
    P384,
    /// Edwards curve Ed25519.
    Ed25519,
    /// A shared secret. It never comes from a JWK.
    Secret,
}

impl KeyType {
    /// The algorithms that a key of this type can check (RFC 7518 sections 3.3 to 3.5, RFC 8037 section 3.1).
    #[must_use]
    pub const fn algorithms(self) -> AlgorithmSet {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        match self {
            Self::Rsa => AlgorithmSet::of(&[RS256, RS384, RS512, PS256, PS384, PS512]),
            Self::P256 => AlgorithmSet::of(&[ES256]),
            Self::P384 => AlgorithmSet::of(&[ES384]),
            Self::Ed25519 => AlgorithmSet::of(&[EdDSA]),
            Self::Secret => AlgorithmSet::HMAC,
        }
    }
}

/// The operations of `key_ops` (RFC 7517 section 4.3) as bits.
///
/// All unregistered operations share one bit, because they do not affect verification.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyOps(u16);

impl KeyOps {
    /// The registered operations, in bit order.
    const NAMES: [&'static str; 8] = [
        "sign",
        "verify",
        "encrypt",
        "decrypt",
        "wrapKey",
        "unwrapKey",
        "deriveKey",
        "deriveBits",
    ];
    const OTHER: u16 = 1 << Self::NAMES.len();
    const ALL: u16 = Self::OTHER | (Self::OTHER - 1);
    const SIGN: u16 = 1 << 0;
    const VERIFY: u16 = 1 << 1;

    pub(crate) fn from_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let mut bits = 0;
        for name in names {
            let index = Self::NAMES.iter().position(|known| *known == name);
            bits |= index.map_or(Self::OTHER, |index| 1 << index);
        }
        Self(bits)
    }

    /// Whether `verify` is listed.
    #[must_use]
    pub const fn verifies(self) -> bool {
        self.0 & Self::VERIFY != 0
    }

    pub(crate) const fn has_non_signature_ops(self) -> bool {
        self.0 & !(Self::SIGN | Self::VERIFY | Self::OTHER) != 0
    }

    /// The bits, from the lowest: sign, verify, encrypt, decrypt, wrapKey, unwrapKey, deriveKey, deriveBits, any other.
    /// Stable: they may be stored.
    #[must_use]
    pub const fn bits(self) -> u16 {
        self.0
    }

    /// The inverse of [`bits`](Self::bits). `None` if an unknown bit is set.
    #[must_use]
    pub const fn from_bits(bits: u16) -> Option<Self> {
        if bits & !Self::ALL == 0 { Some(Self(bits)) } else { None }
    }
}

impl fmt::Debug for KeyOps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Self::NAMES
            .iter()
            .enumerate()
            .filter(|(index, _)| self.0 & (1 << index) != 0)
            .map(|(_, name)| *name);
        let other = (self.0 & Self::OTHER != 0).then_some("other");
        f.debug_set().entries(names.chain(other)).finish()
    }
}

/// Identifies the key that signed a token, among the keys of one issuer.
///
/// Equal identities mean the same key, used in the same way. If the issuer changes any part of an identity, such as the
/// `alg` of a key that keeps its `kid`, tokens that were verified with the old identity are no longer valid: see
/// [`KeySet::contains`](super::KeySet::contains).
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct KeyIdentity {
    /// `kid` of the JWK.
    pub kid: Option<Arc<str>>,
    /// SHA-256 thumbprint of the JWK (RFC 7638). It depends on the public key alone, not on its `kid`.
    pub thumbprint: [u8; 32],
    /// The algorithm that the key was used with. Equal to the JWK's `alg` if it has one.
    pub alg: Algorithm,
    /// Whether the JWK has `"use":"sig"`. `false` means that it has no `use`.
    pub use_sig: bool,
    /// `key_ops` of the JWK.
    pub key_ops: Option<KeyOps>,
}

impl fmt::Debug for KeyIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyIdentity")
            .field("kid", &self.kid)
            .field("thumbprint", &base64url::encode(&self.thumbprint))
            .field("alg", &self.alg)
            .field("use_sig", &self.use_sig)
            .field("key_ops", &self.key_ops)
            .finish()
    }
}

/// A public key from a JWK (RFC 7517), checked and decoded once, or a shared secret.
///
/// Two keys are equal if they are the same key with the same `kid`, `alg`, `use` and `key_ops`. `Debug` shows no key
/// material.
#[derive(Clone)]
pub struct VerificationKey {
    pub(crate) kid: Option<Arc<str>>,
    pub(crate) key_type: KeyType,
    pub(crate) alg: Option<Algorithm>,
    /// Whether the JWK has `"use":"sig"`. `false` means that it has no `use`.
    pub(crate) use_sig: bool,
    pub(crate) key_ops: Option<KeyOps>,
    pub(crate) thumbprint: [u8; 32],
    /// The key's required members, as canonical JSON.
    pub(crate) public_json: Arc<str>,
    pub(crate) material: DecodingKey,
}

impl VerificationKey {
    /// A key for HMACs, whose [thumbprint](Self::thumbprint) is `id`. The thumbprint is public, so `id` must be a keyed
    /// digest: the plain hash of a long secret signs the same tokens as the secret itself (RFC 2104 section 2).
    /// `None`: the secret is empty.
    #[must_use]
    pub fn from_secret(secret: &[u8], id: [u8; 32]) -> Option<Self> {
        Some(Self {
            kid: None,
            key_type: KeyType::Secret,
            alg: None,
            use_sig: false,
            key_ops: None,
            thumbprint: id,
            public_json: r#"{"kty":"oct"}"#.into(),
            material: DecodingKey::from_secret(secret).ok()?,
        })
    }

    /// The key ID (`kid`), if the JWK has one.
    #[must_use]
    pub fn kid(&self) -> Option<&Arc<str>> {
        self.kid.as_ref()
    }

    /// The key's type, from `kty` and `crv`.
    #[must_use]
    pub fn key_type(&self) -> KeyType {
        self.key_type
    }

    /// `alg`, if the JWK has one.
    #[must_use]
    pub fn alg(&self) -> Option<Algorithm> {
        self.alg
    }

    /// The algorithms that the key can check: its `alg`, or all of its type if it has none.
    #[must_use]
    pub fn algorithms(&self) -> AlgorithmSet {
        self.alg.map_or(self.key_type.algorithms(), AlgorithmSet::from)
    }

    /// SHA-256 thumbprint (RFC 7638).
    #[must_use]
    pub fn thumbprint(&self) -> [u8; 32] {
        self.thumbprint
    }

    /// The key as a JWK (RFC 7517) with `kid`, `use` and `alg`, and no private members.
    #[must_use]
    pub fn to_jwk(&self) -> String {
        let mut jwk: Map<String, Value> = serde_json::from_str(&self.public_json).unwrap_or_default();
        jwk.insert("use".to_owned(), "sig".into());
        if let Some(kid) = &self.kid {
            jwk.insert("kid".to_owned(), (**kid).into());
        }
        if let Some(alg) = self.alg {
            jwk.insert("alg".to_owned(), alg.name().into());
        }
        Value::Object(jwk).to_string()
    }

    /// The key's identity when it is used with `alg`. `None` if the key does not support `alg`.
    #[must_use]
    pub fn identity(&self, alg: Algorithm) -> Option<KeyIdentity> {
        self.algorithms().contains(alg).then(|| KeyIdentity {
            kid: self.kid.clone(),
            thumbprint: self.thumbprint,
            alg,
            use_sig: self.use_sig,
            key_ops: self.key_ops,
        })
    }

    /// Checks the signature of `jws` with this key, and returns the signature's algorithm.
    ///
    /// [`KeySet::candidates`](super::KeySet::candidates) picks the key. This method rejects a key with another `kid`
    /// than the header's. A key without a `kid` fits any header.
    ///
    /// # Errors
    /// In this order: [`JwsError::AlgorithmNotAllowed`] if the header's `alg` is not in `allowed`;
    /// [`JwsError::KeyMismatch`] if the key does not support that `alg`, or has another `kid` than the header;
    /// [`JwsError::BadSignature`].
    pub fn verify(&self, jws: &CompactJws<'_>, allowed: AlgorithmSet) -> Result<Algorithm, JwsError> {
        let algorithm = jws.header().algorithm();
        if !allowed.contains(algorithm) {
            return Err(JwsError::AlgorithmNotAllowed(algorithm));
        }
        let has_other_kid = jws
            .header()
            .kid()
            .zip(self.kid())
            .is_some_and(|(wanted, own)| wanted != own);
        if has_other_kid || !self.algorithms().contains(algorithm) {
            return Err(JwsError::KeyMismatch);
        }
        let length = algorithm.signature_bytes();
        if length.is_some_and(|length| length != jws.signature.len()) {
            return Err(JwsError::BadSignature);
        }
        let verifier = AwsLcVerifier {
            algorithm,
            key: &self.material,
        };
        verifier
            .verify(jws.signing_input(), &jws.signature)
            .map(|()| algorithm)
            .map_err(|_| JwsError::BadSignature)
    }

    /// Whether `identity` refers to this key, used in a way that is still allowed.
    pub(crate) fn has_identity(&self, identity: &KeyIdentity) -> bool {
        self.identity(identity.alg).as_ref() == Some(identity)
    }

    /// Whether this is the same key with the same `kid` as `other`, and supports every algorithm that `other` does.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.kid == other.kid && self.thumbprint == other.thumbprint && (self.alg.is_none() || self.alg == other.alg)
    }

    /// Compares by `kid` first, and then by the other attributes, so that the order in the JWKS does not matter.
    pub(crate) fn total_cmp(&self, other: &Self) -> Ordering {
        let rank = |key: &Self| (key.key_type, key.thumbprint, key.alg, key.use_sig, key.key_ops);
        self.kid.cmp(&other.kid).then_with(|| rank(self).cmp(&rank(other)))
    }
}

impl PartialEq for VerificationKey {
    fn eq(&self, other: &Self) -> bool {
        self.total_cmp(other).is_eq()
    }
}

impl Eq for VerificationKey {}

impl fmt::Debug for VerificationKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VerificationKey")
            .field("kid", &self.kid)
            .field("key_type", &self.key_type)
            .field("alg", &self.alg)
            .field("use_sig", &self.use_sig)
            .field("key_ops", &self.key_ops)
            .field("thumbprint", &base64url::encode(&self.thumbprint))
            .finish_non_exhaustive()
    }
}
