//! Checks whether a token of an unknown issuer shows that a configured issuer is misspelled.

use serde_json::{Map, Value};

use super::{Verifier, check_signature};
use crate::base::error::VerifyError;
use crate::cluster::node::other_spelling;
use crate::jose::CompactJws;
use crate::verify::claims;

impl Verifier {
    /// Returns the error for the token. Only a token that is valid apart from a trailing slash in `iss` is evidence:
    /// the tenants of some providers share their signing keys.
    #[cold]
    pub(super) fn reject_issuer(&self, iss: &str, jws: &CompactJws<'_>, payload: &Map<String, Value>) -> VerifyError {
        let configured = other_spelling(iss);
        let rules = self.policy().issuers.get(&configured);
        if let Some((issuer, rules)) = self.shared.issuers.get(&*configured).zip(rules) {
            let now = self.shared.node.issuer_now(&issuer.url);
            issuer.spelling.contradict_if(|| {
                let keys = issuer.trusted_keys(now.boot);
                claims::check(rules, jws.header().typ(), now.wall, payload).is_ok()
                    && keys.is_some_and(|keys| check_signature(&keys, jws, rules.algorithms).is_ok())
            });
        }
        VerifyError::WrongIssuer
    }
}
