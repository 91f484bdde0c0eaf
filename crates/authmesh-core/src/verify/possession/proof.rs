//! Checks a DPoP proof (RFC 9449 section 4.3), except for replays.

use std::time::Duration;

use authmesh_proto::time::Unix;
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

use super::presentation::RequestUri;
use super::uri;
use crate::base::error::ProofError;
use crate::base::limits::DPOP_PROOF as MAX_PROOF_BYTES;
use crate::jose::{CompactJws, JwsError, SkipReason, base64url, embedded_key, json};
use crate::verify::claims;
use crate::verify::policy::DpopRules;

const MAX_JTI_BYTES: usize = 256;
const MAX_NONCE_BYTES: usize = 256;

/// What a proof must match.
pub(super) struct ExpectedProof<'a> {
    pub(super) token: &'a [u8],
    /// The request's method and URI, if known.
    pub(super) request: Option<(&'a str, RequestUri<'a>)>,
    /// The thumbprint of the key that the token is bound to.
    pub(super) jkt: &'a [u8; 32],
    pub(super) rules: &'a DpopRules,
    /// How far the proof's `iat` may be in the future.
    pub(super) max_skew: Duration,
    pub(super) now: Unix,
}

#[derive(Debug)]
pub(super) struct Proof {
    /// Identifies the proof by its key and its `jti`.
    pub(super) id: [u8; 16],
    pub(super) issued_at: Unix,
    pub(super) nonce: Option<Box<str>>,
}

/// Checks a proof. The cheap checks come first, so that only a proof with the token's key costs a signature check.
pub(super) fn check(proof: &[u8], expected: &ExpectedProof<'_>) -> Result<Proof, ProofError> {
    if proof.len() > MAX_PROOF_BYTES {
        return Err(ProofError::TooLarge { limit: MAX_PROOF_BYTES });
    }
    let (method, request_uri) = expected.request.ok_or(ProofError::UnknownRequest)?;
    let request_uri = request_uri.normalize().ok_or(ProofError::UnknownRequest)?;

    let jws = CompactJws::parse(proof).map_err(proof_error)?;
    if !jws.header().typ_is("dpop+jwt") {
        return Err(ProofError::WrongType);
    }
    if !expected.rules.algorithms.contains(jws.header().algorithm()) {
        return Err(ProofError::Unsupported("its alg is not allowed by the policy"));
    }
    let key = embedded_key(proof).map_err(|reason| match reason {
        SkipReason::PrivateKeyMaterial => ProofError::PrivateKey,
        SkipReason::SymmetricKey => ProofError::BadKey("it is symmetric"),
        SkipReason::Missing("jwk") => ProofError::BadKey("it is missing"),
        _ => ProofError::BadKey("it is not a JWK that is supported here"),
    })?;
    if key.thumbprint() != *expected.jkt {
        return Err(ProofError::WrongKey);
    }
    key.verify(&jws, expected.rules.algorithms).map_err(proof_error)?;

    let claims =
        json::parse_object(jws.payload()).map_err(|_| ProofError::Malformed("its payload is not strict JSON"))?;
    if text(&claims, "htm")? != method {
        return Err(ProofError::WrongMethod);
    }
    if uri::normalize(text(&claims, "htu")?).ok_or(ProofError::InvalidClaim("htu"))? != request_uri {
        return Err(ProofError::WrongUri);
    }
    if text(&claims, "ath")? != base64url::encode(&Sha256::digest(expected.token)) {
        return Err(ProofError::WrongToken);
    }
    let issued_at = issued_at(&claims, expected)?;
    let jti = text(&claims, "jti")?;
    if jti.is_empty() || jti.len() > MAX_JTI_BYTES {
        return Err(ProofError::InvalidClaim("jti"));
    }
    let nonce = match claims::claim(&claims, "nonce") {
        None => None,
        Some(Value::String(nonce)) if nonce.len() <= MAX_NONCE_BYTES => Some(nonce.as_str().into()),
        Some(_) => return Err(ProofError::InvalidClaim("nonce")),
    };
    Ok(Proof {
        id: id(expected.jkt, jti),
        issued_at,
        nonce,
    })
}

/// The proof's ID for replay detection. It includes the key, so that a `jti` cannot collide with another client's.
fn id(jkt: &[u8; 32], jti: &str) -> [u8; 16] {
    let hash = Sha256::new().chain_update(jkt).chain_update(jti).finalize();
    let mut id = [0; 16];
    id.copy_from_slice(&hash[..16]);
    id
}

fn issued_at(claims: &Map<String, Value>, expected: &ExpectedProof<'_>) -> Result<Unix, ProofError> {
    let iat = claims::time(claims, "iat")
        .map_err(|_| ProofError::InvalidClaim("iat"))?
        .ok_or(ProofError::MissingClaim("iat"))?;
    let now = expected.now;
    if iat > now.saturating_add(expected.max_skew.as_secs()) {
        return Err(ProofError::Early {
            ahead: Duration::from_secs(iat - now),
        });
    }
    let ago = Duration::from_secs(now.saturating_sub(iat));
    if ago > expected.rules.window {
        return Err(ProofError::TooOld { ago });
    }
    Ok(iat)
}

fn text<'a>(claims: &'a Map<String, Value>, name: &'static str) -> Result<&'a str, ProofError> {
    match claims::claim(claims, name) {
        Some(Value::String(text)) => Ok(text),
        Some(_) => Err(ProofError::InvalidClaim(name)),
        None => Err(ProofError::MissingClaim(name)),
    }
}

fn proof_error(error: JwsError) -> ProofError {
    match error {
        JwsError::Malformed(what) => ProofError::Malformed(what),
        JwsError::Unsupported(what) => ProofError::Unsupported(what),
        JwsError::AlgorithmNotAllowed(_) => ProofError::Unsupported("its alg is not allowed by the policy"),
        JwsError::KeyMismatch | JwsError::AmbiguousKey | JwsError::UnknownKey => {
            ProofError::BadKey("it does not match the header's alg")
        }
        JwsError::BadSignature => ProofError::BadSignature,
        _ => ProofError::Unsupported("it violates a JOSE rule"),
    }
}
