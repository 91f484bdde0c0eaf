//! Private keys that sign JWTs: for token records, client assertions, the development issuer and the test kit.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair as RsaKeyPair, KeySize, PublicKeyComponents};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, EcdsaSigningAlgorithm,
    Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512, RSA_PSS_SHA256, RSA_PSS_SHA384,
    RSA_PSS_SHA512, RsaEncoding,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::algorithm::Algorithm;
use crate::base64url::encode;
use crate::jwk::canonical_json;

/// A private key, and the algorithm that it signs with.
#[derive(Clone)]
pub struct KeyPair {
    algorithm: Algorithm,
    key: Arc<Key>,
}

/// A key of the cryptographic library. For authmesh's own crates.
#[doc(hidden)]
#[derive(Debug)]
pub enum Key {
    Ed(Ed25519KeyPair),
    Ec(EcdsaKeyPair),
    Rsa(RsaKeyPair),
}

/// The cryptographic library rejected a private key, without giving a reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the cryptographic library rejected a private key for {0}")]
pub struct RefusedKey(Algorithm);

/// The parameters that aws-lc-rs needs to sign with an algorithm.
enum SigningScheme {
    Ed,
    Ec(&'static EcdsaSigningAlgorithm),
    Rsa(&'static dyn RsaEncoding),
    /// No key pair signs with an HMAC.
    Hmac,
}

const fn signing_scheme(algorithm: Algorithm) -> SigningScheme {
    match algorithm {
        Algorithm::EdDSA => SigningScheme::Ed,
        Algorithm::ES256 => SigningScheme::Ec(&ECDSA_P256_SHA256_FIXED_SIGNING),
        Algorithm::ES384 => SigningScheme::Ec(&ECDSA_P384_SHA384_FIXED_SIGNING),
        Algorithm::RS256 => SigningScheme::Rsa(&RSA_PKCS1_SHA256),
        Algorithm::RS384 => SigningScheme::Rsa(&RSA_PKCS1_SHA384),
        Algorithm::RS512 => SigningScheme::Rsa(&RSA_PKCS1_SHA512),
        Algorithm::PS256 => SigningScheme::Rsa(&RSA_PSS_SHA256),
        Algorithm::PS384 => SigningScheme::Rsa(&RSA_PSS_SHA384),
        Algorithm::PS512 => SigningScheme::Rsa(&RSA_PSS_SHA512),
        Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => SigningScheme::Hmac,
    }
}

impl KeyPair {
    /// Generates a key. RSA has 2,048 bits and takes a few tenths of a second.
    ///
    /// # Errors
    /// When the system's random number generator fails.
    pub fn generate(algorithm: Algorithm) -> Result<Self, RefusedKey> {
        let key = match signing_scheme(algorithm) {
            SigningScheme::Ed => Ed25519KeyPair::generate().map(Key::Ed),
            SigningScheme::Ec(curve) => EcdsaKeyPair::generate(curve).map(Key::Ec),
            SigningScheme::Rsa(_) => RsaKeyPair::generate(KeySize::Rsa2048).map(Key::Rsa),
            SigningScheme::Hmac => return Err(RefusedKey(algorithm)),
        };
        let key = Arc::new(key.map_err(|_| RefusedKey(algorithm))?);
        Ok(Self { algorithm, key })
    }

    /// Reads what [`KeyPair::to_pkcs8`] wrote.
    ///
    /// # Errors
    /// When `der` is not a key for this algorithm.
    pub fn from_pkcs8(algorithm: Algorithm, der: &[u8]) -> Result<Self, RefusedKey> {
        let key = match signing_scheme(algorithm) {
            SigningScheme::Ed => Ed25519KeyPair::from_pkcs8(der).map(Key::Ed),
            SigningScheme::Ec(curve) => EcdsaKeyPair::from_pkcs8(curve, der).map(Key::Ec),
            SigningScheme::Rsa(_) => RsaKeyPair::from_pkcs8(der).map(Key::Rsa),
            SigningScheme::Hmac => return Err(RefusedKey(algorithm)),
        };
        let key = Arc::new(key.map_err(|_| RefusedKey(algorithm))?);
        Ok(Self { algorithm, key })
    }

    /// Wraps a key, with the default algorithm for its type: RS256, ES256, ES384 or EdDSA.
    #[doc(hidden)]
    #[must_use]
    pub fn from_key(key: Key) -> Self {
        let algorithm = match &key {
            Key::Ed(_) => Algorithm::EdDSA,
            Key::Ec(key) if key.algorithm() == &ECDSA_P256_SHA256_FIXED_SIGNING => Algorithm::ES256,
            Key::Ec(_) => Algorithm::ES384,
            Key::Rsa(_) => Algorithm::RS256,
        };
        let key = Arc::new(key);
        Self { algorithm, key }
    }

    /// Returns the same key with another algorithm, if the key supports it. Only RSA keys support several.
    #[doc(hidden)]
    #[must_use]
    pub fn with_algorithm(&self, algorithm: Algorithm) -> Option<Self> {
        let is_rsa = matches!(
            (&*self.key, signing_scheme(algorithm)),
            (Key::Rsa(_), SigningScheme::Rsa(_))
        );
        let key = Arc::clone(&self.key);
        (is_rsa || algorithm == self.algorithm).then_some(Self { algorithm, key })
    }

    /// The private key in PKCS #8 (RFC 5208).
    ///
    /// # Errors
    /// When the cryptographic library fails.
    pub fn to_pkcs8(&self) -> Result<Vec<u8>, RefusedKey> {
        let der = match &*self.key {
            Key::Ed(key) => key.to_pkcs8v1().map(|der| der.as_ref().to_vec()),
            Key::Ec(key) => key.to_pkcs8v1().map(|der| der.as_ref().to_vec()),
            Key::Rsa(key) => AsDer::<Pkcs8V1Der<'_>>::as_der(key).map(|der| der.as_ref().to_vec()),
        };
        der.map_err(|_| RefusedKey(self.algorithm))
    }

    /// The algorithm that it signs with.
    #[must_use]
    pub const fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// The required members of the public key, in the order of RFC 7638 section 3.2.
    fn public_members(&self) -> Vec<(&'static str, String)> {
        match &*self.key {
            Key::Ed(key) => vec![
                ("crv", "Ed25519".to_owned()),
                ("kty", "OKP".to_owned()),
                ("x", encode(key.public_key().as_ref())),
            ],
            Key::Ec(key) => {
                // An uncompressed point (SEC 1 section 2.3.3) is the byte 4, followed by both coordinates.
                let point = key.public_key().as_ref().get(1..).unwrap_or_default();
                let (x, y) = point.split_at(point.len() / 2);
                let curve = if x.len() == 32 { "P-256" } else { "P-384" };
                vec![
                    ("crv", curve.to_owned()),
                    ("kty", "EC".to_owned()),
                    ("x", encode(x)),
                    ("y", encode(y)),
                ]
            }
            Key::Rsa(key) => {
                let public = PublicKeyComponents::<Vec<u8>>::from(key.public_key());
                vec![
                    ("e", encode(&public.e)),
                    ("kty", "RSA".to_owned()),
                    ("n", encode(&public.n)),
                ]
            }
        }
    }

    /// The thumbprint of the public key (RFC 7638).
    #[must_use]
    pub fn thumbprint(&self) -> [u8; 32] {
        let members = self.public_members();
        let members: Vec<_> = members.iter().map(|(name, value)| (*name, value.as_str())).collect();
        Sha256::digest(canonical_json(&members)).into()
    }

    /// The public key as a JWK (RFC 7517).
    #[must_use]
    pub fn jwk(&self, kid: &str) -> Value {
        let mut jwk = json!({"kid": kid, "use": "sig", "alg": self.algorithm.name()});
        for (name, value) in self.public_members() {
            jwk[name] = value.into();
        }
        jwk
    }

    /// Signs `input`, and returns the signature in the format of a JWS (RFC 7518 section 3).
    ///
    /// # Errors
    /// When the cryptographic library fails.
    pub fn sign(&self, input: &[u8]) -> Result<Vec<u8>, RefusedKey> {
        let random = SystemRandom::new();
        let to_error = |_| RefusedKey(self.algorithm);
        match (&*self.key, signing_scheme(self.algorithm)) {
            (Key::Ed(key), _) => Ok(key.sign(input).as_ref().to_vec()),
            (Key::Ec(key), _) => Ok(key.sign(&random, input).map_err(to_error)?.as_ref().to_vec()),
            (Key::Rsa(key), SigningScheme::Rsa(encoding)) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(encoding, &random, input, &mut signature).map_err(to_error)?;
                Ok(signature)
            }
            (Key::Rsa(_), _) => Err(RefusedKey(self.algorithm)),
        }
    }

    /// Signs an access token (RFC 9068) in the compact serialization. `claims` must be a JSON object.
    ///
    /// # Errors
    /// When the cryptographic library fails.
    pub fn access_token(&self, kid: &str, claims: &[u8]) -> Result<String, RefusedKey> {
        let header = json!({"alg": self.algorithm.name(), "typ": "at+jwt", "kid": kid});
        self.jws(&header, claims)
    }

    /// Signs a JWS in the compact serialization (RFC 7515 section 7.1), with exactly this header.
    ///
    /// # Errors
    /// When the cryptographic library fails.
    pub fn jws(&self, header: &Value, payload: &[u8]) -> Result<String, RefusedKey> {
        let mut token = format!("{}.{}", encode(header.to_string().as_bytes()), encode(payload));
        let signature = self.sign(token.as_bytes())?;
        token.push('.');
        token.push_str(&encode(&signature));
        Ok(token)
    }
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyPair")
            .field("algorithm", &self.algorithm)
            .finish_non_exhaustive()
    }
}
