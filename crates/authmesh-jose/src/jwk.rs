//! Reads one JWK (RFC 7517, RFC 7518 section 6, RFC 8037 section 2).

use std::sync::Arc;

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, EcdsaVerificationAlgorithm, ParsedPublicKey,
};
use jsonwebtoken::DecodingKey;
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

use super::key::{KeyOps, KeyType, VerificationKey};
use super::{Algorithm, MAX_KID_BYTES, SkipReason, base64url};

/// Limit on the entries of `key_ops`. RFC 7517 registers eight operations.
const MAX_KEY_OPS: usize = 16;

/// The JWKS parser replaces a JWK that has a duplicate JSON member with this string, so that only that key is skipped.
pub(crate) const AMBIGUOUS_KEY_MARKER: &str = "duplicate member name";

/// Members that hold a secret: those of RSA (RFC 7518 section 6.3.2), `d` of EC and OKP keys, `k` of symmetric keys,
/// and `priv` of post-quantum (AKP) keys.
const PRIVATE_MEMBERS: [&str; 9] = ["d", "p", "q", "dp", "dq", "qi", "oth", "k", "priv"];

/// A member, unless it is blank. Some issuers write `null`, `""`, `[]` or `{}` for members that a key does not have.
fn member<'a>(jwk: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    jwk.get(name).filter(|value| !is_blank(value))
}

fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_blank),
        Value::Object(members) => members.values().all(is_blank),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Whether a private member contains a string that is not blank. Numbers and booleans cannot be key material.
fn holds_secret(value: &Value) -> bool {
    match value {
        Value::String(text) => !text.trim().is_empty(),
        Value::Array(items) => items.iter().any(holds_secret),
        Value::Object(members) => members.values().any(holds_secret),
        _ => false,
    }
}

/// Reads `kid`, unless it is not a string, is empty or is too long.
pub(crate) fn readable_kid(jwk: &Value) -> Option<Arc<str>> {
    jwk.get("kid")?
        .as_str()
        .filter(|kid| !kid.is_empty() && kid.len() <= MAX_KID_BYTES)
        .map(Arc::from)
}

pub(crate) fn parse(jwk: &Value) -> Result<VerificationKey, SkipReason> {
    let jwk = match jwk {
        Value::Object(jwk) => jwk,
        Value::String(text) if text == AMBIGUOUS_KEY_MARKER => return Err(SkipReason::RepeatedMember),
        _ => return Err(SkipReason::NotAnObject),
    };

    // Checked first, so that no lesser fault hides a leaked secret.
    let has_secret = |name: &str| jwk.get(name).is_some_and(holds_secret);
    if jwk.get("kty").is_some_and(|kty| kty == "oct") && has_secret("k") {
        return Err(SkipReason::SymmetricKey);
    }
    if PRIVATE_MEMBERS.into_iter().any(has_secret) {
        return Err(SkipReason::PrivateKeyMaterial);
    }

    let kid = optional_string(jwk, "kid")?;
    if kid.is_some_and(|kid| kid.len() > MAX_KID_BYTES) {
        return Err(SkipReason::TooLong("kid"));
    }
    let use_sig = match optional_string(jwk, "use")? {
        None => false,
        Some(purpose) if purpose.eq_ignore_ascii_case("sig") => true,
        Some(_) => return Err(SkipReason::UseNotSig),
    };
    let key_ops = parse_key_ops(jwk, use_sig)?;
    let alg: Option<Algorithm> = optional_string(jwk, "alg")?
        .map(|name| name.parse().map_err(|_| SkipReason::UnsupportedAlgorithm))
        .transpose()?;

    let (key_type, public_json, material) = match required_string(jwk, "kty")? {
        "RSA" => parse_rsa(jwk)?,
        "EC" => parse_ec(jwk)?,
        "OKP" => parse_okp(jwk)?,
        _ => return Err(SkipReason::UnknownKeyType),
    };
    if alg.is_some_and(|alg| !key_type.algorithms().contains(alg)) {
        return Err(SkipReason::AlgorithmContradictsKey);
    }

    Ok(VerificationKey {
        kid: kid.map(Arc::from),
        key_type,
        alg,
        use_sig,
        key_ops,
        thumbprint: Sha256::digest(public_json.as_bytes()).into(),
        public_json: public_json.into(),
        material,
    })
}

/// Returns `None` if the JWK has no `key_ops`. `use_sig` says whether it has `"use":"sig"`.
fn parse_key_ops(jwk: &Map<String, Value>, use_sig: bool) -> Result<Option<KeyOps>, SkipReason> {
    let Some(operations) = member(jwk, "key_ops") else {
        return Ok(None);
    };
    let operations = operations.as_array().ok_or(SkipReason::WrongType("key_ops"))?;
    if operations.len() > MAX_KEY_OPS {
        return Err(SkipReason::TooLong("key_ops"));
    }
    let mut names = Vec::with_capacity(operations.len());
    for name in operations.iter().filter(|name| !is_blank(name)) {
        let name = name.as_str().ok_or(SkipReason::WrongType("key_ops"))?;
        if names.contains(&name) {
            return Err(SkipReason::KeyOpsRepeated);
        }
        names.push(name);
    }
    let key_ops = KeyOps::from_names(names);
    if !key_ops.verifies() {
        return Err(SkipReason::KeyOpsWithoutVerify);
    }
    if use_sig && key_ops.has_non_signature_ops() {
        return Err(SkipReason::KeyOpsContradictUse);
    }
    Ok(Some(key_ops))
}

/// The key's type, its canonical JSON, and the decoded key.
type DecodedKey = (KeyType, String, DecodingKey);

fn parse_rsa(jwk: &Map<String, Value>) -> Result<DecodedKey, SkipReason> {
    let n = decode_uint(jwk, "n")?;
    let e = decode_uint(jwk, "e")?;

    // Check the length first, because it bounds the remaining work.
    let bits = bit_length(&n);
    if bits < 2048 {
        return Err(SkipReason::RsaTooShort { bits });
    }
    if bits > 8192 {
        return Err(SkipReason::RsaTooLong { bits });
    }
    if n.last().is_none_or(|byte| byte % 2 == 0) {
        return Err(SkipReason::RsaModulusEven);
    }
    // aws-lc accepts an exponent of at most 33 bits, so one that does not fit a `u64` need not be read.
    let exponent = if e.len() <= 8 {
        e.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    } else {
        u64::MAX
    };
    if exponent % 2 == 0 || !(3..=1 << 33).contains(&exponent) {
        return Err(SkipReason::RsaExponent);
    }
    let encoded_e = base64url::encode(&e);
    let encoded_n = base64url::encode(&n);
    let json = canonical_json(&[("e", &encoded_e), ("kty", "RSA"), ("n", &encoded_n)]);
    Ok((KeyType::Rsa, json, DecodingKey::from_rsa_raw_components(&n, &e)))
}

fn parse_ec(jwk: &Map<String, Value>) -> Result<DecodedKey, SkipReason> {
    let crv = required_string(jwk, "crv")?;
    let (key_type, length, algorithm): (_, _, &'static EcdsaVerificationAlgorithm) = match crv {
        "P-256" => (KeyType::P256, 32, &ECDSA_P256_SHA256_FIXED),
        "P-384" => (KeyType::P384, 48, &ECDSA_P384_SHA384_FIXED),
        _ => return Err(SkipReason::UnsupportedCurve),
    };
    let x = decode_coordinate(jwk, "x", length)?;
    let y = decode_coordinate(jwk, "y", length)?;

    // An uncompressed point (SEC 1 section 2.3.3). aws-lc rejects a point that is not on the curve.
    let point = [&[4], x.as_slice(), y.as_slice()].concat();
    ParsedPublicKey::new(algorithm, &point).map_err(|_| SkipReason::NotOnCurve)?;

    let x = base64url::encode(&x);
    let y = base64url::encode(&y);
    let json = canonical_json(&[("crv", crv), ("kty", "EC"), ("x", &x), ("y", &y)]);
    // `jsonwebtoken` passes these bytes to the verifier unparsed, and the verifier expects the point, not DER.
    Ok((key_type, json, DecodingKey::from_ec_der(&point)))
}

fn parse_okp(jwk: &Map<String, Value>) -> Result<DecodedKey, SkipReason> {
    let crv = required_string(jwk, "crv")?;
    if crv != "Ed25519" {
        return Err(SkipReason::UnsupportedCurve);
    }
    // These are the bytes of a point and not a number (RFC 8037 section 2), so no zeros can be missing or added.
    let x = decode_bytes(jwk, "x")?;
    if x.len() != 32 {
        return Err(SkipReason::CoordinateLength("x"));
    }
    if has_small_order(&x) {
        return Err(SkipReason::WeakPoint);
    }
    let json = canonical_json(&[("crv", crv), ("kty", "OKP"), ("x", &base64url::encode(&x))]);
    Ok((KeyType::Ed25519, json, DecodingKey::from_ed_der(&x)))
}

/// Whether an encoded Ed25519 point has an order of 1, 2, 4 or 8, so that anyone can sign for it without a private key.
///
/// aws-lc accepts such keys. This checks all encodings of the y coordinates of the eight points, also
/// non-canonical ones; the sign of x does not matter.
fn has_small_order(point: &[u8]) -> bool {
    /// y of the points of order 8, little-endian.
    const ORDER_8: [[u8; 32]; 2] = [
        [
            0x26, 0xe8, 0x95, 0x8f, 0xc2, 0xb2, 0x27, 0xb0, 0x45, 0xc3, 0xf4, 0x89, 0xf2, 0xef, 0x98, 0xf0, 0xd5, 0xdf,
            0xac, 0x05, 0xd3, 0xc6, 0x33, 0x39, 0xb1, 0x38, 0x02, 0x88, 0x6d, 0x53, 0xfc, 0x05,
        ],
        [
            0xc7, 0x17, 0x6a, 0x70, 0x3d, 0x4d, 0xd8, 0x4f, 0xba, 0x3c, 0x0b, 0x76, 0x0d, 0x10, 0x67, 0x0f, 0x2a, 0x20,
            0x53, 0xfa, 0x2c, 0x39, 0xcc, 0xc6, 0x4e, 0xc7, 0xfd, 0x77, 0x92, 0xac, 0x03, 0x7a,
        ],
    ];

    let Some((last_byte, rest)) = point.split_last() else {
        return false;
    };
    let last_byte = last_byte & 0x7f;
    // y of 0, 1, p - 1, p and p + 1 with p = 2^255 - 19.
    let is_near_zero = last_byte == 0 && rest[1..].iter().all(|byte| *byte == 0) && rest[0] <= 1;
    let is_near_p = last_byte == 0x7f && rest[1..].iter().all(|byte| *byte == 0xff) && (0xec..=0xee).contains(&rest[0]);
    is_near_zero || is_near_p || ORDER_8.iter().any(|y| y[..31] == *rest && y[31] == last_byte)
}

/// The key's required members in the form that RFC 7638 hashes: in lexicographic order, without white space.
///
/// No value needs escaping: each is base64url, or the name of a key type or curve.
pub(crate) fn canonical_json(members: &[(&str, &str)]) -> String {
    let members: Vec<String> = members
        .iter()
        .map(|(name, value)| format!("\"{name}\":\"{value}\""))
        .collect();
    format!("{{{}}}", members.join(","))
}

fn optional_string<'a>(jwk: &'a Map<String, Value>, name: &'static str) -> Result<Option<&'a str>, SkipReason> {
    match member(jwk, name) {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(text)),
        Some(_) => Err(SkipReason::WrongType(name)),
    }
}

fn required_string<'a>(jwk: &'a Map<String, Value>, name: &'static str) -> Result<&'a str, SkipReason> {
    optional_string(jwk, name)?.ok_or(SkipReason::Missing(name))
}

fn decode_bytes(jwk: &Map<String, Value>, name: &'static str) -> Result<Vec<u8>, SkipReason> {
    base64url::decode_leniently(required_string(jwk, name)?).ok_or(SkipReason::NotBase64Url(name))
}

/// Decodes a big-endian integer (`Base64urlUInt`, RFC 7518 section 2), and removes leading zero bytes. Java's
/// `BigInteger` adds such a byte if the first bit is set.
fn decode_uint(jwk: &Map<String, Value>, name: &'static str) -> Result<Vec<u8>, SkipReason> {
    let bytes = decode_bytes(jwk, name)?;
    let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
    Ok(bytes[zeros..].to_vec())
}

/// Decodes a coordinate, and pads it to `length` (RFC 7518 section 6.2.1.2). Issuers that treat it as a number omit its
/// leading zeros or add one.
fn decode_coordinate(jwk: &Map<String, Value>, name: &'static str, length: usize) -> Result<Vec<u8>, SkipReason> {
    let number = decode_uint(jwk, name)?;
    let zeros = length
        .checked_sub(number.len())
        .ok_or(SkipReason::CoordinateLength(name))?;
    Ok([vec![0; zeros], number].concat())
}

/// Length in bits of a big-endian integer without leading zero bytes.
fn bit_length(integer: &[u8]) -> u64 {
    let zeros = integer.first().map_or(0, |byte| byte.leading_zeros());
    integer.len() as u64 * 8 - u64::from(zeros)
}
