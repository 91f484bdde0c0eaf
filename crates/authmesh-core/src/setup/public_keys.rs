//! Reads public keys from a PEM file or a JWKS. Errors continue a sentence that begins with the file.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::base::text;
use crate::jose::{KeySet, KeySetLimits, SkipReason, VerificationKey, jwk_from_der};

/// Every signing key must be usable, so that a rotation cannot lose one unnoticed.
pub(super) fn parse_public_keys(bytes: &[u8]) -> Result<Vec<VerificationKey>, String> {
    if let Ok(json) = text::decode(bytes)
        && json.trim_start().starts_with(['{', '['])
    {
        return parse_jwks(&json);
    }
    let pem = text::public_keys(bytes)?;
    let keys: Result<Vec<_>, _> = pem.split("-----BEGIN ").skip(1).map(parse_block).collect();
    Ok(keys?.concat())
}

fn parse_jwks(json: &str) -> Result<Vec<VerificationKey>, String> {
    let unusable = |error: &dyn std::fmt::Display| format!("has a key that cannot be used: {error}");
    let jwks = KeySet::parse(json.as_bytes(), &KeySetLimits::default()).map_err(|error| unusable(&error))?;
    let skipped_signing_key = jwks
        .skipped()
        .iter()
        .find(|key| !matches!(key.reason, SkipReason::UseNotSig | SkipReason::KeyOpsWithoutVerify));
    match skipped_signing_key {
        Some(key) => Err(unusable(key)),
        None => Ok(jwks.iter().map(|key| (**key).clone()).collect()),
    }
}

/// `block` begins with its label.
fn parse_block(block: &str) -> Result<Vec<VerificationKey>, String> {
    let mut parts = block.split("-----");
    let (Some("PUBLIC KEY" | "RSA PUBLIC KEY"), Some(body)) = (parts.next(), parts.next()) else {
        return Err("also has a block that is not a public key, such as a private key: remove it".to_owned());
    };
    let der = STANDARD.decode(body.replace('\n', "")).ok();
    let jwk = der
        .as_deref()
        .and_then(jwk_from_der)
        .ok_or("has a key that is damaged, or is not for RSA, P-256, P-384 or Ed25519")?;
    parse_jwks(&jwk.to_string())
}
