//! The signature algorithms of this crate, and sets of them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A signature algorithm (RFC 7518 section 3.1, RFC 8037 section 3.1).
///
/// Names are exact and case-sensitive (RFC 7515 section 4.1.1). `none` is not supported. Neither are `ES512` and
/// `ES256K`, which `jsonwebtoken` lacks.
///
/// With an HMAC, every verifier could also sign. So [`Algorithm::ALL`] omits those, and [`FromStr`] rejects their
/// names. Only [`CompactJws::parse_with_hmac`](crate::CompactJws::parse_with_hmac) reads them from a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Algorithm {
    /// RSASSA-PKCS1-v1_5 with SHA-256.
    RS256,
    /// RSASSA-PKCS1-v1_5 with SHA-384.
    RS384,
    /// RSASSA-PKCS1-v1_5 with SHA-512.
    RS512,
    /// RSASSA-PSS with SHA-256, MGF1 with SHA-256 and a salt of 32 bytes.
    PS256,
    /// RSASSA-PSS with SHA-384, MGF1 with SHA-384 and a salt of 48 bytes.
    PS384,
    /// RSASSA-PSS with SHA-512, MGF1 with SHA-512 and a salt of 64 bytes.
    PS512,
    /// ECDSA on P-256 with SHA-256.
    ES256,
    /// ECDSA on P-384 with SHA-384.
    ES384,
    /// EdDSA on Ed25519, which RFC 9864 calls `Ed25519`. Both names are accepted. Ed448 is not supported.
    EdDSA,
    /// HMAC with SHA-256.
    HS256,
    /// HMAC with SHA-384.
    HS384,
    /// HMAC with SHA-512.
    HS512,
}

impl Algorithm {
    /// The algorithms for a shared secret.
    pub const HMAC: [Self; 3] = [Self::HS256, Self::HS384, Self::HS512];

    /// Every asymmetric algorithm of this crate, in the order of [`Ord`].
    pub const ALL: [Self; 9] = [
        Self::RS256,
        Self::RS384,
        Self::RS512,
        Self::PS256,
        Self::PS384,
        Self::PS512,
        Self::ES256,
        Self::ES384,
        Self::EdDSA,
    ];

    /// The name, as in `alg`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::RS256 => "RS256",
            Self::RS384 => "RS384",
            Self::RS512 => "RS512",
            Self::PS256 => "PS256",
            Self::PS384 => "PS384",
            Self::PS512 => "PS512",
            Self::ES256 => "ES256",
            Self::ES384 => "ES384",
            Self::EdDSA => "EdDSA",
            Self::HS256 => "HS256",
            Self::HS384 => "HS384",
            Self::HS512 => "HS512",
        }
    }

    /// The HMAC with this name.
    #[must_use]
    pub fn hmac_named(name: &str) -> Option<Self> {
        Self::HMAC.into_iter().find(|algorithm| algorithm.name() == name)
    }

    /// The length of a signature in bytes. `None` for RSA, whose signatures are as long as the key's modulus.
    pub(crate) const fn signature_bytes(self) -> Option<usize> {
        match self {
            Self::HS256 => Some(32),
            Self::HS384 => Some(48),
            Self::ES256 | Self::EdDSA | Self::HS512 => Some(64),
            Self::ES384 => Some(96),
            Self::RS256 | Self::RS384 | Self::RS512 | Self::PS256 | Self::PS384 | Self::PS512 => None,
        }
    }

    /// The algorithm's bit in an [`AlgorithmSet`].
    const fn bit(self) -> u16 {
        1 << self as u16
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The name of [`Algorithm::EdDSA`] in RFC 9864, which deprecates the name `EdDSA`.
pub const ED25519: &str = "Ed25519";

/// The name is not an [`Algorithm`]. The message omits the name, which may come from an unverified token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "unsupported algorithm; names are case-sensitive, use one of RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA"
)]
pub struct UnsupportedAlgorithm;

impl FromStr for Algorithm {
    type Err = UnsupportedAlgorithm;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let name = if name == ED25519 { Self::EdDSA.name() } else { name };
        Self::ALL
            .into_iter()
            .find(|algorithm| algorithm.name() == name)
            .ok_or(UnsupportedAlgorithm)
    }
}

impl Serialize for Algorithm {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for Algorithm {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Owned, because a configuration format may have to unescape the name.
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// A set of algorithms, such as those that a policy allows or that a key can verify.
///
/// There is deliberately no `Default`: the allow-list must be an explicit choice (RFC 8725 section 3.1).
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct AlgorithmSet(u16);

impl AlgorithmSet {
    /// The set without any algorithm.
    pub const EMPTY: Self = Self(0);

    /// Every asymmetric algorithm of this crate.
    pub const ALL: Self = Self::of(&Algorithm::ALL);

    /// The algorithms for a shared secret.
    pub const HMAC: Self = Self::of(&Algorithm::HMAC);

    /// The set of the given algorithms.
    #[must_use]
    pub const fn of(algorithms: &[Algorithm]) -> Self {
        let mut bits = 0;
        let mut at = 0;
        while at < algorithms.len() {
            bits |= algorithms[at].bit();
            at += 1;
        }
        Self(bits)
    }

    /// Whether `algorithm` is in the set.
    #[must_use]
    pub const fn contains(self, algorithm: Algorithm) -> bool {
        self.0 & algorithm.bit() != 0
    }

    /// Whether the two sets share an algorithm.
    #[must_use]
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Whether nothing is in the set.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// How many algorithms are in the set.
    #[must_use]
    pub const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// The algorithms in the set, in the order of [`Ord`].
    pub fn iter(self) -> impl Iterator<Item = Algorithm> {
        Algorithm::ALL
            .into_iter()
            .chain(Algorithm::HMAC)
            .filter(move |algorithm| self.contains(*algorithm))
    }
}

impl From<&[Algorithm]> for AlgorithmSet {
    fn from(algorithms: &[Algorithm]) -> Self {
        Self::of(algorithms)
    }
}

impl From<Algorithm> for AlgorithmSet {
    fn from(algorithm: Algorithm) -> Self {
        Self(algorithm.bit())
    }
}

impl FromIterator<Algorithm> for AlgorithmSet {
    fn from_iter<I: IntoIterator<Item = Algorithm>>(algorithms: I) -> Self {
        Self(algorithms.into_iter().fold(0, |bits, algorithm| bits | algorithm.bit()))
    }
}

impl fmt::Debug for AlgorithmSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn every_name_round_trips_through_text_and_serde() {
        for algorithm in Algorithm::ALL {
            assert_eq!(algorithm.to_string().parse(), Ok(algorithm));
            let json = serde_json::to_string(&algorithm).unwrap();
            assert_eq!(json, format!("\"{algorithm}\""));
            assert_eq!(serde_json::from_str::<Algorithm>(&json).unwrap(), algorithm);
        }
    }

    #[test]
    fn both_names_of_eddsa_are_read() {
        assert_eq!("Ed25519".parse(), Ok(Algorithm::EdDSA));
    }

    #[test]
    fn every_other_name_is_unsupported() {
        let others = [
            "", "none", "None", "NONE", "HS256", "HS384", "HS512", "ES512", "ES521", "ES256K", "ed25519", "Ed448",
            "EDDSA", "eddsa", "rs256", "Rs256", "RS256 ", " RS256", "RS257", "RS256\0", "RSA-OAEP", "dir",
        ];
        for name in others {
            assert_eq!(name.parse::<Algorithm>(), Err(UnsupportedAlgorithm), "{name:?}");
            assert!(serde_json::from_value::<Algorithm>(name.into()).is_err(), "{name:?}");
        }
    }

    #[test]
    fn algorithm_set_contains_its_elements() {
        let set = AlgorithmSet::of(&[Algorithm::EdDSA, Algorithm::RS256, Algorithm::EdDSA]);
        assert_eq!(set.len(), 2);
        assert_eq!(set.iter().collect::<Vec<_>>(), [Algorithm::RS256, Algorithm::EdDSA]);
        assert!(set.contains(Algorithm::RS256));
        assert!(!set.contains(Algorithm::RS384));
        assert!(set.intersects(AlgorithmSet::from(Algorithm::EdDSA)));
        assert!(!set.intersects(AlgorithmSet::from(Algorithm::ES256)));
        assert!(AlgorithmSet::EMPTY.is_empty());
        assert!(!set.is_empty());
        assert_eq!(AlgorithmSet::ALL.len(), Algorithm::ALL.len());
        assert_eq!(AlgorithmSet::from_iter(set.iter()), set);
        assert_eq!(format!("{set:?}"), "{RS256, EdDSA}");
    }
}
