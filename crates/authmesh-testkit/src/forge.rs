//! Forges tokens from valid ones, as an attacker would.
//!
//! ```
//! use authmesh_testkit::{TestIssuer, forge};
//!
//! let good = TestIssuer::new().token("alice");
//! let bad = forge::with_claim(&good, "sub", "root");
//! assert_eq!(forge::claims(&bad)["sub"], "root");
//! ```
//!
//! # Panics
//!
//! All functions panic if the argument is not a signed compact token.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

fn parts(token: &str) -> [&str; 3] {
    let parts: Vec<&str> = token.split('.').collect();
    parts.try_into().expect("a compact token has three parts")
}

fn decode_part(part: &str) -> Value {
    let bytes = URL_SAFE_NO_PAD.decode(part).expect("a part of a token is base64url");
    serde_json::from_slice(&bytes).expect("a part of a token is JSON")
}

fn encode_part(value: &Value) -> String {
    URL_SAFE_NO_PAD.encode(value.to_string())
}

/// The header of a token.
pub fn header(token: &str) -> Value {
    decode_part(parts(token)[0])
}

/// The claims of a token.
pub fn claims(token: &str) -> Value {
    decode_part(parts(token)[1])
}

/// The signature of a token, for instance to check that it does not appear in logs.
pub fn signature(token: &str) -> &str {
    parts(token)[2]
}

/// The same token with one claim changed, but with the old signature.
pub fn with_claim(token: &str, claim: &str, value: impl Into<Value>) -> String {
    let [header, _, signature] = parts(token);
    let mut claims = claims(token);
    claims[claim] = value.into();
    format!("{header}.{}.{signature}", encode_part(&claims))
}

/// The same token with one bit of the signature flipped.
pub fn with_broken_signature(token: &str) -> String {
    let [header, payload, signature] = parts(token);
    let mut signature = URL_SAFE_NO_PAD.decode(signature).expect("a signature is base64url");
    signature[0] ^= 1;
    format!("{header}.{payload}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// The same claims with `"alg": ALG` in the header and no signature.
pub fn unsigned(token: &str, alg: &str) -> String {
    let mut header = header(token);
    header["alg"] = alg.into();
    format!("{}.{}.", encode_part(&header), parts(token)[1])
}

/// The same claims, signed with HS256. An attacker uses the public key as `secret`, for verifiers that confuse the
/// algorithms.
pub fn hs256(token: &str, secret: &[u8]) -> String {
    let mut header = header(token);
    header["alg"] = "HS256".into();
    let signing_input = format!("{}.{}", encode_part(&header), parts(token)[1]);
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), signing_input.as_bytes());
    format!("{signing_input}.{}", URL_SAFE_NO_PAD.encode(tag))
}

/// The same token with another `kid`, as an attacker sends it to cause key fetches.
pub fn with_kid(token: &str, kid: &str) -> String {
    let [_, payload, signature] = parts(token);
    let mut header = header(token);
    header["kid"] = kid.into();
    format!("{}.{payload}.{signature}", encode_part(&header))
}

/// The same ES256 token with the other valid signature: (r, n - s) instead of (r, s). All verifiers accept both.
#[must_use]
pub fn es256_twin(token: &str) -> String {
    // The order of P-256 (FIPS 186-4, D.1.2.3).
    const N: [u8; 32] = [
        0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xbc, 0xe6, 0xfa, 0xad,
        0xa7, 0x17, 0x9e, 0x84, 0xf3, 0xb9, 0xca, 0xc2, 0xfc, 0x63, 0x25, 0x51,
    ];
    let [header, payload, signature] = parts(token);
    let mut signature = URL_SAFE_NO_PAD.decode(signature).expect("a signature is base64url");
    let mut borrow = false;
    for (byte, n) in signature[32..].iter_mut().zip(N).rev() {
        let (difference, first_borrow) = n.overflowing_sub(*byte);
        let (difference, second_borrow) = difference.overflowing_sub(u8::from(borrow));
        borrow = first_borrow || second_borrow;
        *byte = difference;
    }
    format!("{header}.{payload}.{}", URL_SAFE_NO_PAD.encode(signature))
}
