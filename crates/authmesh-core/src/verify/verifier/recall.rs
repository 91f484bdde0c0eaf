//! Keeps a token's result for reuse within one request. Each use checks the result again, so that a revocation between
//! two uses takes effect.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::time::Moment;

use super::Verifier;
use crate::base::error::VerifyError;
use crate::cluster::l1::RowKey;
use crate::cluster::node::{Coherence, WhenBlind};
use crate::verify::policy::CompiledPolicy;
use crate::verify::verdict::{EndReason, Level, Outcome, Verification};

/// For this long, a result that did not come from a cache may be reused in its request, even if `max_age` is zero.
const SAME_REQUEST_WINDOW: Duration = Duration::from_secs(1);

/// A result that is kept during a request, made by [`Verifier::keep`]. Does not contain the token.
///
/// [`Verifier::recall`] and [`RetainedVerification::check_again`] check it again at each use.
#[derive(Clone)]
pub struct RetainedVerification {
    verification: Verification,
    /// The token's key in L1.
    pub(super) digest: RowKey,
    policy: Arc<CompiledPolicy>,
    kept_at: Moment,
    /// The age limit of the verifier that gave the result.
    max_age: Duration,
}

impl fmt::Debug for RetainedVerification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RetainedVerification")
            .field("answer", &self.verification)
            .finish_non_exhaustive()
    }
}

impl RetainedVerification {
    /// The original result, without a new check.
    #[must_use]
    pub const fn verification(&self) -> &Verification {
        &self.verification
    }

    /// Checks the result again under the rules of the verifier that produced it. The token must be neither revoked nor
    /// expired, the issuer must still publish its key, and the node must be allowed to serve.
    ///
    /// The result stays valid if its verdict was evicted meanwhile ([`Verifier::invalidate`],
    /// [`AuthMesh::clear`](crate::AuthMesh::clear)).
    ///
    /// # Errors
    /// The error that [`Verifier::verify`] would return now, as far as this node knows without any I/O.
    pub fn check_again(&self) -> Result<Verification, VerifyError> {
        self.revalidate(self.verification.clone())
    }

    fn revalidate(&self, mut verification: Verification) -> Result<Verification, VerifyError> {
        match verification.end_reason() {
            // `ShutDown` implies that all other checks passed. A stopping node serves until it becomes blind.
            None | Some(EndReason::ShutDown) => {}
            Some(EndReason::Revoked(kind)) => return Err(VerifyError::Revoked(kind)),
            Some(EndReason::Expired) => {
                let wall = verification
                    .verdict
                    .node()
                    .map_or(0, |node| node.issuer_now(verification.verdict.issuer()).wall);
                return Err(VerifyError::expired(wall, verification.verdict.expires_at()));
            }
            Some(EndReason::KeyGone) => return Err(VerifyError::UnknownKey),
            Some(EndReason::Inactive) => return Err(VerifyError::Inactive),
            Some(EndReason::KeysUntrusted) => {
                return Err(VerifyError::CouldNotAsk {
                    what: "the issuer's signing keys could not be refreshed for too long".into(),
                    retry_after: Duration::from_secs(1),
                });
            }
            Some(EndReason::Blind { blind_for }) => return Err(VerifyError::Blind { blind_for }),
        }

        let Some(node) = verification.verdict.node() else {
            // Without the node, revocations are unknown.
            return Err(VerifyError::Blind { blind_for: None });
        };

        let now = node.monotonic_now();
        verification.age = verification.age.saturating_add(now.since(self.kept_at));
        verification.blind_for = match node.coherence_at(now) {
            Coherence::Blind(blind_for) => Some(blind_for),
            Coherence::Coherent | Coherence::NeverYet => None,
        };
        verification.outcome = match (verification.blind_for, verification.outcome, verification.level) {
            (Some(_), _, _) => Outcome::Blind,
            // Coherent again.
            (None, Outcome::Blind, Level::L1) => Outcome::Hit,
            (None, Outcome::Blind, Level::L2) => Outcome::L2,
            (None, Outcome::Blind, Level::Source) => Outcome::Verified,
            (None, outcome, _) => outcome,
        };
        Ok(verification)
    }
}

impl Verification {
    /// Why the verdict is no longer valid, or `None` if it still is. Like [`Verification::revoked`], but does not wait.
    #[must_use]
    pub fn end_reason(&self) -> Option<EndReason> {
        self.verdict.end_reason(self.when_blind)
    }
}

impl Verifier {
    /// Keeps a result that this verifier has just given about this token, for further checks during **the same
    /// request**. The proof of possession ([`possession`](crate::possession)) is not checked again.
    ///
    /// For middleware.
    #[doc(hidden)]
    #[must_use]
    pub fn keep(&self, token: impl AsRef<[u8]>, verification: Verification) -> RetainedVerification {
        self.keep_with_digest(self.digest(token.as_ref()), self.shared.now(), verification)
    }

    pub(super) fn keep_with_digest(
        &self,
        digest: RowKey,
        kept_at: Moment,
        verification: Verification,
    ) -> RetainedVerification {
        RetainedVerification {
            digest,
            policy: Arc::clone(&self.policy),
            kept_at,
            max_age: self.max_age,
            verification,
        }
    }

    /// Returns a kept result if it is still valid under this verifier's rules. Returns `None` if it belongs to another
    /// token or policy, or is too old: verify the token again in that case. The proof for a bound token can be reused
    /// in the same request ([`Presentation::request_proof`](crate::possession::Presentation::request_proof)).
    ///
    /// A token that was verified within the last second is not too old, even if [`Verifier::max_age`] is zero.
    ///
    /// # Errors
    /// As [`RetainedVerification::check_again`], under this verifier's rule for blindness.
    ///
    /// For middleware.
    #[doc(hidden)]
    pub fn recall(
        &self,
        token: impl AsRef<[u8]>,
        retained: &RetainedVerification,
    ) -> Option<Result<Verification, VerifyError>> {
        if retained.digest != self.digest(token.as_ref()) {
            return None;
        }
        self.recall_of_policy(retained)
    }

    /// Like [`Verifier::recall`], but compares only the policy. The caller must know that the token is the same.
    ///
    /// # Errors
    /// The token is revoked or expired, its key is not trusted, or the node is blind.
    ///
    /// For middleware.
    #[doc(hidden)]
    pub fn recall_of_policy(&self, retained: &RetainedVerification) -> Option<Result<Verification, VerifyError>> {
        // The fingerprint is a hash of the verification rules.
        if retained.policy.fingerprint != self.policy.fingerprint {
            return None;
        }
        // The policy's fingerprint does not cover the DPoP rules.
        if retained.verification.verdict.binding().is_some() && retained.policy.policy.dpop != self.policy.policy.dpop {
            return None;
        }

        // If the provider also confirms the token, `age` is only that of the signature check. The
        // confirmation may be older than this verifier allows, if the verifier that kept the result was less strict.
        if self.max_age < retained.max_age
            && let Some(rechecker) = self.shared.rechecks.get(retained.verification.verdict.issuer())
            && self.max_age < rechecker.lifetime()
        {
            return None;
        }

        let age = retained
            .verification
            .age
            .saturating_add(self.shared.now().since(retained.kept_at));
        let limit = match retained.verification.level {
            Level::Source => self.max_age.max(SAME_REQUEST_WINDOW),
            _ => self.max_age,
        };
        let has_stricter_age_limit = self.max_age < self.policy.policy.max_verdict_age;
        if retained.verification.outcome == Outcome::Stale {
            // The time limit for stale-serve was already checked, but not every route accepts stale results.
            if self.sensitive || self.when_blind == WhenBlind::Deny || has_stricter_age_limit {
                return None;
            }
        } else if age >= limit {
            return None;
        }

        let verification = Verification {
            when_blind: self.when_blind,
            ..retained.verification.clone()
        };
        let result = retained.revalidate(verification);
        if result.is_err() {
            self.count_result(&result);
        }
        Some(result)
    }
}
