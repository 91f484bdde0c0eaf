//! Checks that the sender of a bound token has its key or certificate.

use super::Verifier;
use crate::base::error::{ProofError, VerifyError};
use crate::verify::possession::{Presentation, Scheme, next_nonce};
use crate::verify::verdict::{Verdict, Verification};

impl Verifier {
    /// Passes the result through if the sender may use the token. For an unbound bearer token, this is one comparison.
    #[inline]
    pub(crate) fn check_possession(
        &self,
        verification: Verification,
        presentation: &Presentation<'_>,
    ) -> Result<Verification, VerifyError> {
        if verification.verdict.binding.is_some() || presentation.scheme() == Scheme::Dpop {
            let proof_result = self.check_proof(&verification.verdict, presentation);
            self.count_proof(&proof_result);
            proof_result?;
        }
        Ok(verification)
    }

    /// The nonce for the client's next proofs. Send it in the `DPoP-Nonce` header of every response (RFC 9449 section
    /// 8.2). `None` if no nonce is required
    /// ([`DpopRules::require_nonce`](crate::possession::DpopRules::require_nonce)).
    #[must_use]
    pub fn dpop_nonce(&self) -> Option<Box<str>> {
        next_nonce(&self.shared.node, &self.policy().dpop)
    }

    /// Checks the proof of possession for a bound token, or for a token that came with the scheme `DPoP`.
    fn check_proof(&self, verdict: &Verdict, presentation: &Presentation<'_>) -> Result<(), VerifyError> {
        let Some(binding) = verdict.binding() else {
            // RFC 9449 section 7.1: the scheme DPoP is only for bound tokens.
            return Err(VerifyError::NotBound);
        };
        if presentation.scheme() != Scheme::Dpop
            && self
                .rules_by_issuer(verdict.issuer())
                .is_some_and(|rules| rules.bound_as_bearer)
        {
            return Ok(());
        }
        let shared = &self.shared;
        presentation.prove(binding, &shared.node, &self.policy().dpop, &shared.replays)
    }

    fn count_proof(&self, proof_result: &Result<(), VerifyError>) {
        let counters = &self.shared.node.counters;
        match proof_result {
            Ok(()) => counters.possession_proven.add(),
            Err(VerifyError::InvalidDpopProof(ProofError::Replayed)) => counters.possession_replayed.add(),
            Err(VerifyError::UseDpopNonce { .. }) => counters.possession_nonces.add(),
            Err(VerifyError::TooManyProofs { .. }) => counters.possession_full.add(),
            Err(_) => counters.possession_refused.add(),
        }
    }
}
