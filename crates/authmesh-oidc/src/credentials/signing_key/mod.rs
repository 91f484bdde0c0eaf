//! Reads the private key with which this service signs client assertions (`private_key_jwt`).

use std::fmt;

use aws_lc_rs::rsa::{KeyPairComponents, PublicKeyComponents};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, EcdsaSigningAlgorithm,
    Ed25519KeyPair, RsaKeyPair,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject as _;
use serde::Deserialize;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use authmesh_core::internal::text;
use authmesh_core::jose::Algorithm;
use authmesh_core::jose::pair::{Key, KeyPair};

use super::CredentialError;

/// The smallest RSA key: 2,048 bits (RFC 7518 section 3.3).
const MIN_MODULUS_BYTES: usize = 256;

/// A private key for [`PrivateKeyJwt`](super::PrivateKeyJwt): RSA of at least 2,048 bits, P-256, P-384 or Ed25519.
///
/// `Debug` shows the algorithm and the `kid`.
#[derive(Clone)]
pub struct SigningKey {
    pair: KeyPair,
    kid: Option<String>,
}

impl SigningKey {
    /// Reads the first private key of a PEM file: PKCS #8, PKCS #1 (RSA) or SEC 1 (EC), not encrypted.
    ///
    /// The algorithm is RS256, ES256, ES384 or EdDSA, depending on the key. [`algorithm`](Self::algorithm) changes it.
    ///
    /// # Errors
    /// [`CredentialError`], which contains no part of the file.
    pub fn from_pem(pem: &[u8]) -> Result<Self, CredentialError> {
        let parse_error = || {
            key_error(
                "the PEM file contains no supported private key. It must contain an unencrypted BEGIN PRIVATE KEY, \
                 BEGIN RSA PRIVATE KEY or BEGIN EC PRIVATE KEY block, with RSA, P-256, P-384 or Ed25519",
            )
        };
        let pem = Zeroizing::new(text::private_key(pem).map_err(|_| parse_error())?);
        let der = Zeroizing::new(PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| parse_error())?);
        let bytes = der.secret_der();
        let pair = RsaKeyPair::from_pkcs8(bytes)
            .or_else(|_| RsaKeyPair::from_der(bytes))
            .map(Key::Rsa)
            .or_else(|_| parse_ecdsa(&ECDSA_P256_SHA256_FIXED_SIGNING, bytes))
            .or_else(|_| parse_ecdsa(&ECDSA_P384_SHA384_FIXED_SIGNING, bytes))
            .or_else(|_| Ed25519KeyPair::from_pkcs8_maybe_unchecked(bytes).map(Key::Ed))
            .map_err(|_| parse_error())?;
        Self::new(pair, None)
    }

    /// Reads a private JWK (RFC 7517), with its `kid` and `alg`. An RSA key needs all of `n`, `e`, `d`, `p`, `q`, `dp`,
    /// `dq` and `qi`.
    ///
    /// # Errors
    /// [`CredentialError`], which contains no part of the key.
    pub fn from_jwk(jwk: &[u8]) -> Result<Self, CredentialError> {
        let parse_error =
            || key_error("the JWK is not a JSON object with kty and the other members of a private key as strings");
        let jwk = text::decode(jwk).map_err(|error| key_error(&format!("the JWK {error}")))?;
        let jwk: Jwk = serde_json::from_str(&jwk).map_err(|_| parse_error())?;
        if jwk.usage.as_deref().is_some_and(|usage| usage != "sig") {
            return Err(key_error("the JWK is not for signatures: its use is not sig"));
        }

        let invalid = || key_error("the JWK is not a valid key: its numbers are out of range, or do not match");
        let pair = match (jwk.kty.as_str(), jwk.crv.as_deref()) {
            ("RSA", _) => {
                let components = KeyPairComponents {
                    public_key: PublicKeyComponents {
                        n: decode_member("n", jwk.n.as_ref())?,
                        e: decode_member("e", jwk.e.as_ref())?,
                    },
                    d: decode_member("d", jwk.d.as_ref())?,
                    p: decode_member("p", jwk.p.as_ref())?,
                    q: decode_member("q", jwk.q.as_ref())?,
                    dP: decode_member("dp", jwk.dp.as_ref())?,
                    dQ: decode_member("dq", jwk.dq.as_ref())?,
                    qInv: decode_member("qi", jwk.qi.as_ref())?,
                };
                Key::Rsa(RsaKeyPair::from_components(&components).map_err(|_| invalid())?)
            }
            ("EC", Some(curve @ ("P-256" | "P-384"))) => {
                let algorithm = match curve {
                    "P-256" => &ECDSA_P256_SHA256_FIXED_SIGNING,
                    _ => &ECDSA_P384_SHA384_FIXED_SIGNING,
                };
                // SEC 1 section 2.3.3: the uncompressed point.
                let x = decode_member("x", jwk.x.as_ref())?;
                let y = decode_member("y", jwk.y.as_ref())?;
                let point = [&[4], x.as_slice(), y.as_slice()].concat();
                let d = decode_member("d", jwk.d.as_ref())?;
                Key::Ec(EcdsaKeyPair::from_private_key_and_public_key(algorithm, &d, &point).map_err(|_| invalid())?)
            }
            ("OKP", Some("Ed25519")) => {
                let d = decode_member("d", jwk.d.as_ref())?;
                let x = decode_member("x", jwk.x.as_ref())?;
                Key::Ed(Ed25519KeyPair::from_seed_and_public_key(&d, &x).map_err(|_| invalid())?)
            }
            _ => {
                return Err(key_error(
                    "the JWK has an unsupported type. Use RSA, EC with P-256 or P-384, or OKP with Ed25519",
                ));
            }
        };

        let key = Self::new(pair, jwk.kid)?;
        match jwk.alg {
            Some(name) => {
                let algorithm = name.parse().map_err(|_| key_error("the JWK has an unsupported alg"))?;
                key.algorithm(algorithm)
            }
            None => Ok(key),
        }
    }

    fn new(key: Key, kid: Option<String>) -> Result<Self, CredentialError> {
        if matches!(&key, Key::Rsa(key) if key.public_modulus_len() < MIN_MODULUS_BYTES) {
            return Err(key_error("the RSA key has fewer than 2048 bits"));
        }
        let pair = KeyPair::from_key(key);
        Ok(Self { pair, kid })
    }

    /// Selects the algorithm. RSA keys support all RS and PS algorithms, other keys only one.
    ///
    /// # Errors
    /// [`CredentialError`] when the key does not support it.
    pub fn algorithm(mut self, algorithm: Algorithm) -> Result<Self, CredentialError> {
        self.pair = self.pair.with_algorithm(algorithm).ok_or_else(|| {
            CredentialError(format!(
                "the key does not support {}; its algorithm is {}",
                algorithm.name(),
                self.pair.algorithm().name()
            ))
        })?;
        Ok(self)
    }

    /// Sets the `kid` in the JWT header, by which the issuer finds the public key.
    ///
    /// Default: the `kid` of the JWK, and none for PEM.
    #[must_use]
    pub fn kid(mut self, kid: impl Into<String>) -> Self {
        self.kid = Some(kid.into());
        self
    }

    /// Signs these claims as a compact JWS.
    pub(crate) fn sign(&self, claims: &Value) -> Result<Zeroizing<String>, CredentialError> {
        let mut header = json!({"alg": self.pair.algorithm().name(), "typ": "JWT"});
        if let Some(kid) = &self.kid {
            header["kid"] = kid.as_str().into();
        }

        self.pair
            .jws(&header, claims.to_string().as_bytes())
            .map(Zeroizing::new)
            .map_err(|_| key_error("the client assertion could not be signed"))
    }
}

/// Keys are equal if they produce the same assertions.
impl PartialEq for SigningKey {
    fn eq(&self, other: &Self) -> bool {
        self.pair.thumbprint() == other.pair.thumbprint()
            && self.pair.algorithm() == other.pair.algorithm()
            && self.kid == other.kid
    }
}

impl Eq for SigningKey {}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningKey")
            .field("algorithm", &self.pair.algorithm())
            .field("kid", &self.kid)
            .finish_non_exhaustive()
    }
}

/// The members of a private JWK. The parser rejects repeated members.
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    #[serde(rename = "use")]
    usage: Option<String>,
    alg: Option<String>,
    kid: Option<String>,
    crv: Option<String>,
    n: Option<SecretString>,
    e: Option<SecretString>,
    x: Option<SecretString>,
    y: Option<SecretString>,
    d: Option<SecretString>,
    p: Option<SecretString>,
    q: Option<SecretString>,
    dp: Option<SecretString>,
    dq: Option<SecretString>,
    qi: Option<SecretString>,
}

#[derive(Deserialize)]
#[serde(from = "String")]
struct SecretString(Zeroizing<String>);

impl From<String> for SecretString {
    fn from(text: String) -> Self {
        Self(Zeroizing::new(text))
    }
}

fn decode_member(name: &str, text: Option<&SecretString>) -> Result<Zeroizing<Vec<u8>>, CredentialError> {
    let text =
        text.ok_or_else(|| CredentialError(format!("the JWK has no {name}, which a private key of its type needs")))?;
    URL_SAFE_NO_PAD
        .decode(text.0.as_bytes())
        .map(Zeroizing::new)
        .map_err(|_| CredentialError(format!("{name} of the JWK is not base64url")))
}

fn parse_ecdsa(algorithm: &'static EcdsaSigningAlgorithm, der: &[u8]) -> Result<Key, aws_lc_rs::error::KeyRejected> {
    EcdsaKeyPair::from_private_key_der(algorithm, der).map(Key::Ec)
}

fn key_error(message: &str) -> CredentialError {
    CredentialError(message.to_owned())
}

#[cfg(test)]
mod tests;
