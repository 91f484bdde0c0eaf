//! The key that is embedded in a JWS header (`jwk`, RFC 7515 section 4.1.3).
//!
//! A signature by such a key proves only that the sender has the private key. So authmesh reads `jwk` only from a DPoP
//! proof (RFC 9449), where the access token is bound to that key.

use super::{SkipReason, VerificationKey, base64url, json, jwk};

/// Reads `jwk` from the header of a token that [`CompactJws::parse`](super::CompactJws::parse) has accepted.
///
/// # Errors
/// [`SkipReason`] if `jwk` is missing, contains a private key, or is not a valid signature key.
#[doc(hidden)]
pub fn embedded_key(token: &[u8]) -> Result<VerificationKey, SkipReason> {
    let header = token.split(|byte| *byte == b'.').next().unwrap_or_default();
    let header_fields = base64url::decode(header)
        .and_then(|header| json::parse_object(&header).ok())
        .ok_or(SkipReason::NotAnObject)?;
    let mut key = jwk::parse(header_fields.get("jwk").ok_or(SkipReason::Missing("jwk"))?)?;
    // Give the key the header's `kid`. Verification requires the two to match, but an embedded key need not have one.
    key.kid = jwk::readable_kid(&header_fields.into());
    Ok(key)
}
