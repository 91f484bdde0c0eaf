//! OpenID Connect Back-Channel Logout 1.0: an issuer ends one session, or all sessions of a subject.
//!
//! The revocation depends only on the logout token: `iss` and `sid` (else `sub`) give its target, and `iat` its times.
//! So a replay to any node makes the same revocation again and changes nothing, and nodes need not remember tokens.

mod error;
mod rules;
#[cfg(test)]
mod tests;
mod token;

use std::collections::BTreeMap;
use std::sync::Arc;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::statement::{Note, Revocation, RevocationKey};

use crate::base::error::VerifyError;
use crate::base::problems::kinds;
use crate::base::reports::Topic;
use crate::jose::{CompactJws, JwsError};
use crate::revoke::revoker::{CommitState, DraftReceipt, Receipt, Revoker, Wait};
use crate::verify::claims;
use crate::verify::issuer::{Issuer, time_for_new_issuer};
use crate::verify::verifier::check_signature;

pub use error::LogoutError;
pub use rules::LogoutRules;

/// Limits the log lines about rejected logout tokens, for each reason.
const MAX_LOGGED_PER_MINUTE: u32 = 10;
/// Shown in lists of revocations.
const AUTHOR: &str = "back-channel logout";

impl Revoker {
    /// Verifies a logout token from one of the issuers in `rules`, and revokes its session or subject.
    pub(crate) async fn back_channel_logout(
        &self,
        rules: &BTreeMap<String, LogoutRules>,
        token: &[u8],
    ) -> Result<Receipt, LogoutError> {
        let result = self.log_out(rules, token).await;
        let node = self.node();
        let counters = &node.counters;
        match &result {
            Ok(receipt) if receipt.state == CommitState::Committed => counters.logouts.add(),
            Ok(_) => counters.logouts_unconfirmed.add(),
            Err(error) => {
                let code = error.code();
                match error.fault() {
                    crate::Fault::Token => counters.logouts_refused.add(),
                    crate::Fault::Service => counters.logouts_failed.add(),
                }
                // Rate-limited, because anyone who can reach the endpoint can cause these log lines.
                let reports = &node.reports;
                if reports.admits(node.monotonic_now(), Topic::Logout, code, MAX_LOGGED_PER_MINUTE) {
                    tracing::info!(target: "authmesh::audit", code, why = error.to_string(), "a logout token was rejected");
                }
            }
        }
        result
    }

    async fn log_out(&self, rules: &BTreeMap<String, LogoutRules>, token: &[u8]) -> Result<Receipt, LogoutError> {
        let (issuer, logout) = self.check_logout(rules, token).await?;
        if logout.kind == ScopeKind::Session {
            self.warn_if_ineffective(&issuer, &logout);
        }
        let audit_id = logout.value.to_string();
        let revocation = self.logout_revocation(&issuer, logout);
        // Only revocations of single tokens are ever collapsed into a revocation of their subject.
        let is_collapsed = false;
        let receipt = DraftReceipt::new(issuer.url.to_string(), Some(audit_id), &revocation, is_collapsed);
        // A replayed logout token submits nothing, and waits for the earlier revocation.
        let submitted = self.node().submit_once(revocation)?;
        if submitted.is_new() {
            receipt.log();
        }
        Ok(receipt.wait_once(self.node(), submitted, &Wait::default()).await)
    }

    /// Raises a problem if the logout of a single session revokes less than the operator expects.
    fn warn_if_ineffective(&self, issuer: &Issuer, logout: &token::Logout) {
        let node = self.node();
        let tokens_lack_session_ids = self.shared.id_formats.lacks_sessions(&issuer.url);
        if tokens_lack_session_ids {
            node.counters.logouts_without_session.add();
        }
        let cause = match (tokens_lack_session_ids, logout.has_subject) {
            (true, true) => Some(
                "a logout token revokes only a session, but this issuer's access tokens have no session ID, so the \
                 logout probably revoked nothing: set issuers[].logout.covers = \"subject\", or configure the session \
                 claim in issuers[].claims",
            ),
            (true, false) => Some(
                "a logout token has a session ID but no subject (sub), and this issuer's access tokens have no \
                 session ID, so the logout probably revoked nothing. Without sub, covers = \"subject\" has no effect. \
                 Make the provider put the session ID into access tokens (Hydra: session.access_token.sid), and \
                 configure that claim in issuers[].claims",
            ),
            (false, false) if logout.wants_subject => Some(
                "a logout token has no subject (sub), so covers = \"subject\" has no effect: the logout revoked only \
                 the token's session",
            ),
            (false, _) => None,
        };
        node.problems
            .set(node.now(), kinds::LOGOUTS_INEFFECTIVE, Some(&issuer.url), cause);
    }

    /// Builds the revocation for a logout. Apart from its expiry, it depends only on the token.
    fn logout_revocation(&self, issuer: &Issuer, logout: token::Logout) -> Revocation {
        let node = self.node();
        let namer = &node.codec.namer;
        let scope = namer.scope(logout.kind, &issuer.url, logout.value.as_bytes());
        let why = match logout.kind {
            ScopeKind::Session => "the issuer ended the session",
            _ => "the issuer ended every session of the subject",
        };
        Revocation {
            key: RevocationKey::from(scope),
            kind: logout.kind,
            not_before: logout.issued_at,
            expires: node.logout_expires(logout.issued_at),
            note: Note {
                at: logout.issued_at,
                by: AUTHOR.to_owned(),
                why: why.to_owned(),
            },
            extension: None,
        }
    }

    /// Verifies a logout token with the JWKS of its issuer.
    async fn check_logout(
        &self,
        rules_by_issuer: &BTreeMap<String, LogoutRules>,
        token: &[u8],
    ) -> Result<(Arc<Issuer>, token::Logout), LogoutError> {
        let shared = &self.shared;
        let verifier = self.verifier.load_full();
        let policy = verifier.policy();

        verifier.check_size(token)?;
        let jws = CompactJws::parse(token).map_err(VerifyError::from)?;
        let payload = claims::parse(&jws)?;

        // Keys are only ever fetched from the issuer in `iss`.
        let url = claims::issuer(&payload)?;
        let known_issuer = shared.find_logout_issuer(url).ok_or(VerifyError::WrongIssuer)?;
        let name = known_issuer.name(url);
        let logout_rules = rules_by_issuer.get(name).ok_or(VerifyError::WrongIssuer)?;
        let rules = policy.issuers.get(name).ok_or(VerifyError::WrongIssuer)?;

        let algorithm = jws.header().algorithm();
        let algorithms = logout_rules.accepted_algorithms(rules.algorithms);
        if !algorithms.contains(algorithm) {
            return Err(VerifyError::from(JwsError::AlgorithmNotAllowed(algorithm)).into());
        }

        let typ = jws.header().typ();
        let node = self.node();
        let check = |now| {
            token::check(logout_rules, rules, typ, now, &payload).map_err(|error| match error {
                LogoutError::Token(error) => node.ports.clock.unless_disputed(url, error).into(),
                error => error,
            })
        };
        // An issuer that matches a template is learned on first use, but only if the claims are valid.
        let issuer = shared.get_or_learn_issuer(&known_issuer, url, || {
            check(time_for_new_issuer(node, &payload)).map(drop)
        })?;

        let keys = shared.keys_for(&issuer, &jws).await?;
        let mut key = check_signature(&keys, &jws, algorithms).inspect_err(|_| issuer.signature_failed(shared.now()));
        if key.is_err() && issuer.await_replaced_key(shared.now()).await {
            key = check_signature(&*shared.keys_for(&issuer, &jws).await?, &jws, algorithms);
        }
        let key = key?;
        // As for access tokens, the key must be usable with this algorithm.
        key.identity(algorithm)
            .ok_or(VerifyError::from(JwsError::KeyMismatch))?;

        let logout = check(issuer.time_for_signed(node).wall)?;
        issuer.record_valid_token(node);
        Ok((issuer, logout))
    }
}
