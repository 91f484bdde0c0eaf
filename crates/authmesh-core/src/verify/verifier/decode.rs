//! Reads a JWT without verifying it, and finds its issuer.

use serde_json::{Map, Value};

use super::Verifier;
use crate::base::error::VerifyError;
use crate::jose::{CompactJws, JwsError};
use crate::verify::claims;

impl Verifier {
    /// Reads an HMAC's header only if the policy has an issuer with a secret.
    pub(crate) fn parse_jws<'a>(&self, token: &'a [u8]) -> Result<CompactJws<'a>, JwsError> {
        if self.policy.has_secret {
            CompactJws::parse_with_hmac(token)
        } else {
            CompactJws::parse(token)
        }
    }

    /// `iss`, or else the one issuer whose tokens omit it. An unknown `iss` never falls back to that issuer.
    /// For authmesh's own crates.
    #[doc(hidden)]
    pub fn issuer_of<'a>(&'a self, payload: &'a Map<String, Value>) -> Result<&'a str, VerifyError> {
        match &self.policy.implied_issuer {
            Some(issuer) if claims::claim(payload, "iss").is_none() => Ok(issuer),
            _ => claims::issuer(payload),
        }
    }

    /// The issuer that a JWT names or implies, whether the token is valid or not.
    pub(crate) fn unverified_issuer(&self, token: &[u8]) -> Option<String> {
        let payload = claims::parse(&self.parse_jws(token).ok()?).ok()?;
        self.issuer_of(&payload).ok().map(str::to_owned)
    }
}
