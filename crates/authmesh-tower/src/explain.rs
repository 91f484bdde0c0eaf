//! Diagnostic headers that show how a token was verified.
//!
//! They reveal the state of the cluster, so send them only if the operator enables them.

use authmesh_core::Verification;
use http::{HeaderMap, HeaderName, HeaderValue};

const OUTCOME: HeaderName = HeaderName::from_static("x-authmesh-outcome");
const LEVEL: HeaderName = HeaderName::from_static("x-authmesh-level");
const AGE: HeaderName = HeaderName::from_static("x-authmesh-age");
const ISSUER: HeaderName = HeaderName::from_static("x-authmesh-issuer");
const KEY_GENERATION: HeaderName = HeaderName::from_static("x-authmesh-key-generation");
const BLIND_FOR: HeaderName = HeaderName::from_static("x-authmesh-blind-for");

/// Writes the diagnostic headers for `verification`, replacing existing ones.
///
/// | header | value |
/// | --- | --- |
/// | `X-Authmesh-Outcome` | how the result was reached, such as a cache hit ([`Outcome`](authmesh_core::Outcome)) |
/// | `X-Authmesh-Level` | where the result came from: `l1`, `l2` or `source` ([`Level`](authmesh_core::Level)) |
/// | `X-Authmesh-Age` | seconds since the token was verified, by its signature or by the provider, rounded down |
/// | `X-Authmesh-Issuer` | `iss` |
/// | `X-Authmesh-Key-Generation` | the version of the issuer's JWKS that had the signing key; absent if the provider verified the token |
/// | `X-Authmesh-Blind-For` | seconds since the node became blind, rounded down; absent if it is not |
///
/// Values that are invalid in a header (RFC 9110 section 5.5) are omitted.
pub fn explain_headers(verification: &Verification, headers: &mut HeaderMap) {
    let rows = [
        (OUTCOME, Some(HeaderValue::from_static(verification.outcome.as_str()))),
        (LEVEL, Some(HeaderValue::from_static(verification.level.as_str()))),
        (AGE, Some(HeaderValue::from(verification.age.as_secs()))),
        (
            ISSUER,
            HeaderValue::from_bytes(verification.verdict.issuer().as_bytes()).ok(),
        ),
        (
            KEY_GENERATION,
            verification.verdict.key_generation().map(HeaderValue::from),
        ),
        (
            BLIND_FOR,
            verification
                .blind_for
                .map(|blind_for| HeaderValue::from(blind_for.as_secs())),
        ),
    ];
    for (name, value) in rows {
        match value {
            Some(value) => headers.insert(name, value),
            // Otherwise a header that was already there would seem to describe this verification.
            None => headers.remove(name),
        };
    }
}
