//! Errors for tokens, keys and JWKS documents. No error holds a token, a claim, or key material.

use std::fmt;
use std::sync::Arc;

use super::Algorithm;
use super::json::JsonError;

/// Why a token is rejected at the JWS level.
///
/// None of these errors means an outage. Fetching a newer JWKS can help only with [`UnknownKey`](Self::UnknownKey).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum JwsError {
    /// Not a JWS in compact serialization (RFC 7515 section 7.1). The string says which rule it breaks.
    #[error("malformed token: {0}")]
    Malformed(&'static str),
    /// The JWS uses a feature that this verifier does not support with any key. The string says which.
    #[error("unsupported token: {0}")]
    Unsupported(&'static str),
    /// The algorithm is known but not in the caller's allow-list. This is checked before the keys.
    #[error(
        "the policy does not allow tokens that are signed with {0}; if the issuer uses it, add it to the allowed algorithms"
    )]
    AlgorithmNotAllowed(Algorithm),
    /// No key of the set has the token's `kid`; or, without a `kid`, no key can check the token's algorithm.
    /// A newer JWKS may have the key.
    #[error("no key in the issuer's JWKS matches the token's kid and algorithm")]
    UnknownKey,
    /// More keys than [`MAX_UNNAMED_CANDIDATES`](super::MAX_UNNAMED_CANDIDATES) could have signed the token:
    /// it has no `kid`, or one that many keys have.
    #[error(
        "too many keys could have signed the token; the issuer must give each key its own kid and put it in the token's header"
    )]
    AmbiguousKey,
    /// The key with the token's `kid` is not for the token's algorithm: `alg`, `kty` or `crv` differ.
    #[error(
        "the key with the token's kid does not match the token's algorithm (alg, kty or crv differ); check the issuer's JWKS"
    )]
    KeyMismatch,
    /// The signature is not valid for this key, header and payload.
    #[error("the signature does not match the token and the key")]
    BadSignature,
}

/// Why one JWK of a set is skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum SkipReason {
    /// The entry of `keys` is not a JSON object.
    #[error("not a JSON object")]
    NotAnObject,
    /// The key has a duplicate member (RFC 7517 section 4).
    #[error("duplicate member name")]
    RepeatedMember,
    /// A member that this kind of key needs is absent.
    #[error("member {0} is missing")]
    Missing(&'static str),
    /// A member has the wrong JSON type.
    #[error("member {0} has the wrong JSON type")]
    WrongType(&'static str),
    /// A member exceeds the limit for its length or number of elements.
    #[error("member {0} is too long")]
    TooLong(&'static str),
    /// A member is neither base64url nor plain base64.
    #[error("member {0} is not base64url")]
    NotBase64Url(&'static str),
    /// An integer starts with a zero byte (RFC 7518 section 2, `Base64urlUInt`). Never returned: such keys are
    /// accepted.
    #[error("member {0} starts with a zero byte, which RFC 7518 section 2 forbids")]
    NotMinimal(&'static str),
    /// The set publishes a private key (`d`, `p`, `q`, ...). The key is compromised: replace it.
    #[error("the JWKS publishes private key material; the key is compromised, so the issuer must replace it")]
    PrivateKeyMaterial,
    /// The set publishes a symmetric key (`kty` is `oct`, with its `k`). Anyone who reads it can sign tokens.
    #[error("the JWKS publishes a symmetric key; anyone who reads it can sign tokens, so the issuer must replace it")]
    SymmetricKey,
    /// `kty` is not `RSA`, `EC` or `OKP`.
    #[error("kty is not RSA, EC or OKP")]
    UnknownKeyType,
    /// `crv` is not `P-256` or `P-384` (for `EC`), or `Ed25519` (for `OKP`).
    #[error("crv is not P-256 or P-384 (for EC), or Ed25519 (for OKP)")]
    UnsupportedCurve,
    /// `use` is present and not `sig` (RFC 7517 section 4.2).
    #[error("use is not sig")]
    UseNotSig,
    /// `key_ops` is present and does not list `verify` (RFC 7517 section 4.3).
    #[error("key_ops does not list verify")]
    KeyOpsWithoutVerify,
    /// `key_ops` lists an operation twice (RFC 7517 section 4.3).
    #[error("key_ops lists an operation twice")]
    KeyOpsRepeated,
    /// `use` is `sig`, but `key_ops` lists an operation that is not about signatures (RFC 7517 section 4.3).
    #[error("key_ops contradicts use")]
    KeyOpsContradictUse,
    /// `alg` is not one of [`Algorithm`]: symmetric, for encryption, or unknown.
    #[error("alg is not a supported signature algorithm")]
    UnsupportedAlgorithm,
    /// `alg` does not go with `kty` and `crv`.
    #[error("alg does not match kty and crv")]
    AlgorithmContradictsKey,
    /// The RSA modulus is shorter than 2048 bits (RFC 7518 section 3.3).
    #[error("the RSA modulus has {bits} bits, fewer than 2048")]
    RsaTooShort {
        /// Bits of the modulus.
        bits: u64,
    },
    /// The RSA modulus is longer than 8192 bits.
    #[error("the RSA modulus has {bits} bits, more than 8192")]
    RsaTooLong {
        /// Bits of the modulus.
        bits: u64,
    },
    /// The RSA modulus is even, so it is no product of two large primes.
    #[error("the RSA modulus is even")]
    RsaModulusEven,
    /// The RSA exponent is even, below 3, or above 2^33.
    #[error("the RSA exponent is even, below 3, or above 2^33")]
    RsaExponent,
    /// An EC coordinate is too long for the curve (RFC 7518 section 6.2.1.2), or an Ed25519 key is not 32 bytes long.
    #[error("member {0} does not have the length of the curve")]
    CoordinateLength(&'static str),
    /// The point is not on the curve.
    #[error("the point is not on the curve")]
    NotOnCurve,
    /// The Ed25519 point has small order, so anyone could forge a valid signature.
    #[error("the point has small order, so anyone could forge signatures for it")]
    WeakPoint,
    /// Another key has the same `kid` and supports the same algorithm. Never returned: both keys are tried.
    #[error("another key has the same kid and supports the same algorithm; give each key its own kid")]
    DuplicateKid,
    /// The key's `issuer` names another tenant. See [`KeySet::parse_for_issuer`](crate::KeySet::parse_for_issuer).
    #[error("its issuer is another tenant")]
    OtherTenant,
}

impl SkipReason {
    /// Whether the set exposes a secret. Raise an alarm for such a key; a line in a debug log is not enough.
    #[must_use]
    pub const fn exposes_secret(self) -> bool {
        matches!(self, Self::PrivateKeyMaterial | Self::SymmetricKey)
    }
}

/// A JWK that was omitted from a [`KeySet`](super::KeySet), and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippedKey {
    /// The index in the array `keys`.
    pub index: usize,
    /// The key's `kid`, if it is a string of at most [`MAX_KID_BYTES`](super::MAX_KID_BYTES). Public, not a secret.
    pub kid: Option<Arc<str>>,
    /// Why the key was skipped.
    pub reason: SkipReason,
}

impl fmt::Display for SkippedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "keys[{}]", self.index)?;
        if let Some(kid) = &self.kid {
            // Quoted and escaped, so that a kid cannot break a log line.
            write!(f, " (kid {kid:?})")?;
        }
        write!(f, ": {}", self.reason)
    }
}

/// Why a whole JWKS is rejected. The caller keeps its current keys.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeySetError {
    /// The document exceeds [`max_document_bytes`](super::KeySetLimits::max_document_bytes), and was not parsed.
    #[error("the JWKS has {bytes} bytes, and at most {limit} are accepted: check that the URL points to a JWKS")]
    DocumentTooLong {
        /// Length in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The document is not valid JSON, or breaks a rule of the [`json`](super::json) module.
    #[error("the JWKS is not strict JSON: {0}")]
    Json(#[from] JsonError),
    /// There is no member `keys` with keys in it (RFC 7517 section 5.1), and the document itself is not a key.
    #[error("the JWKS has no array \"keys\"; check that the URL points to a JWKS")]
    NoKeysArray,
    /// The document has more than [`max_keys`](super::KeySetLimits::max_keys) keys, including unusable ones.
    #[error("the JWKS has {keys} keys, and at most {limit} are accepted: remove unused keys at the issuer")]
    TooManyKeys {
        /// The number of keys in the document.
        keys: usize,
        /// The limit.
        limit: usize,
    },
    /// No key is usable.
    #[error("none of the {} keys in the JWKS is usable{}", .skipped.len(), list_reasons(.skipped))]
    NoUsableKey {
        /// Every key of the document, each with its reason. Empty if the document has no key at all.
        skipped: Vec<SkippedKey>,
    },
}

fn list_reasons(skipped: &[SkippedKey]) -> String {
    const MAX_LISTED: usize = 4;
    let mut text = String::new();
    for (at, key) in skipped.iter().take(MAX_LISTED).enumerate() {
        text += &format!("{} {key}", if at == 0 { ":" } else { ";" });
    }
    if skipped.len() > MAX_LISTED {
        text += &format!("; and {} more", skipped.len() - MAX_LISTED);
    }
    text
}
