//! The key that is embedded in a JWS header (`jwk`, RFC 7515 section 4.1.3).
//!
//! A signature by such a key proves only that the sender has the private key. So authmesh reads `jwk` only from a DPoP
//! proof (RFC 9449), where the access token is bound to that key.

use super::{SkipReason, VerificationKey, base64url, json, jwk};

/// Reads `jwk` from the header of a token that [`CompactJws::parse`](super::CompactJws::parse) has accepted.
///
/// # Errors
/// [`SkipReason`] if `jwk` is missing, contains a private key, or is not a valid signature key.
pub fn embedded_key(token: &[u8]) -> Result<VerificationKey, SkipReason> {
    let header = token.split(|byte| *byte == b'.').next().unwrap_or_default();
    let members = base64url::decode(header).and_then(|header| json::parse_object(&header).ok());
    let members = members.ok_or(SkipReason::NotAnObject)?;
    let mut key = jwk::parse(members.get("jwk").ok_or(SkipReason::Missing("jwk"))?)?;
    // Verification rejects a key whose `kid` differs from the header's, but an embedded key need not have one.
    key.kid = jwk::readable_kid(&members.into());
    Ok(key)
}
