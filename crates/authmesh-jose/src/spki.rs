//! Converts the public keys of PEM files to JWKs.

use aws_lc_rs::rsa::{PublicKey, PublicKeyComponents};
use serde_json::{Value, json};

use crate::base64url::encode;

// DER has one encoding for each value, so all keys of a curve begin with the same bytes (RFC 5480, RFC 8410). For the
// NIST curves, the last byte marks an uncompressed point.
const ED25519_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
const P256_PREFIX: &[u8] =
    b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00\x04";
const P384_PREFIX: &[u8] =
    b"\x30\x76\x30\x10\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x22\x03\x62\x00\x04";

/// The JWK of a `SubjectPublicKeyInfo` (RFC 5280) or an `RSAPublicKey` (RFC 8017). `None` unless the key is for RSA,
/// P-256, P-384 or Ed25519. [`KeySet::parse`](crate::KeySet::parse) checks whether the key is usable.
#[must_use]
pub fn jwk_from_der(der: &[u8]) -> Option<Value> {
    if let Some(x) = der.strip_prefix(ED25519_PREFIX).filter(|x| x.len() == 32) {
        return Some(json!({"kty": "OKP", "crv": "Ed25519", "x": encode(x)}));
    }
    for (curve, prefix, size) in [("P-256", P256_PREFIX, 32), ("P-384", P384_PREFIX, 48)] {
        if let Some(point) = der.strip_prefix(prefix).filter(|point| point.len() == 2 * size) {
            let (x, y) = point.split_at(size);
            return Some(json!({"kty": "EC", "crv": curve, "x": encode(x), "y": encode(y)}));
        }
    }
    let key = PublicKeyComponents::<Vec<u8>>::from(&PublicKey::from_der(der).ok()?);
    Some(json!({"kty": "RSA", "n": encode(key.n.as_slice()), "e": encode(key.e.as_slice())}))
}
