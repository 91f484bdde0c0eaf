//! The algorithms of signing keys.

use authmesh_core::jose::Algorithm;

/// The algorithm of new signing keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum SigningAlgorithm {
    /// ECDSA with P-256 and SHA-256: short and fast.
    #[default]
    Es256,
    /// RSA with 2,048 bits and SHA-256, which every library verifies.
    Rs256,
    /// Ed25519.
    EdDsa,
}

impl SigningAlgorithm {
    pub(super) const fn algorithm(self) -> Algorithm {
        match self {
            Self::Es256 => Algorithm::ES256,
            Self::Rs256 => Algorithm::RS256,
            Self::EdDsa => Algorithm::EdDSA,
        }
    }
}
