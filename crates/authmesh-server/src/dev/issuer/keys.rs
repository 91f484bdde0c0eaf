//! The signing keys of the development issuer, and their JWKS.

use authmesh_core::jose::Algorithm;
use authmesh_core::jose::pair::KeyPair;
use aws_lc_rs::digest::{SHA256, digest};
use serde::Serialize;
use serde_json::json;

use super::{DevAlg, DevIssuerError};

/// One key per algorithm.
pub(super) struct DevKeys {
    /// The key pairs and their IDs, in the order of [`DevAlg::ALL`].
    pairs: [(KeyPair, String); 3],
    pub(super) jwks: String,
    /// The `ETag` of `jwks`, with its quotes.
    pub(super) etag: String,
}

impl DevKeys {
    pub(super) fn generate() -> Result<Self, DevIssuerError> {
        let [rsa, p256, ed25519] = DevAlg::ALL;
        let pairs = [generate_key(rsa)?, generate_key(p256)?, generate_key(ed25519)?];
        let jwks = json!({ "keys": pairs.each_ref().map(|(pair, kid)| pair.jwk(kid)) }).to_string();
        let etag = format!("\"{}\"", short_hex(digest(&SHA256, jwks.as_bytes()).as_ref()));
        Ok(Self { pairs, jwks, etag })
    }

    pub(super) fn kids(&self) -> [String; 3] {
        self.pairs.each_ref().map(|(_, kid)| kid.clone())
    }

    pub(super) fn sign(&self, alg: DevAlg, payload: &impl Serialize) -> Result<String, DevIssuerError> {
        let signing_error = || DevIssuerError::Signing(alg.name());
        let claims = serde_json::to_vec(payload).map_err(|_| signing_error())?;
        let mut pairs = self.pairs.iter();
        let (pair, kid) = pairs
            .find(|(pair, _)| pair.algorithm() == alg.algorithm())
            .ok_or_else(signing_error)?;
        pair.access_token(kid, &claims).map_err(|_| signing_error())
    }
}

/// Returns a new key pair and its ID.
fn generate_key(alg: DevAlg) -> Result<(KeyPair, String), DevIssuerError> {
    let pair = KeyPair::generate(alg.algorithm()).map_err(|_| DevIssuerError::KeyGeneration(alg.name()))?;
    let kid = format!(
        "dev-{}-{}",
        alg.name().to_ascii_lowercase(),
        short_hex(&pair.thumbprint())
    );
    Ok((pair, kid))
}

impl DevAlg {
    const fn algorithm(self) -> Algorithm {
        match self {
            Self::Rs256 => Algorithm::RS256,
            Self::Es256 => Algorithm::ES256,
            Self::EdDsa => Algorithm::EdDSA,
        }
    }
}

fn short_hex(digest: &[u8]) -> String {
    hex::encode(&digest[..4])
}
