//! Checks that the sender of a bound token has the key or certificate.

use super::nonce;
use super::presentation::{Header, Presentation, Scheme};
use super::proof::{self, ExpectedProof};
use super::replay::{ReplayCache, ReplayError};
use crate::base::error::{ProofError, VerifyError};
use crate::cluster::node::Node;
use crate::verify::claims::Binding;
use crate::verify::policy::DpopRules;

/// The nonce for the client's next proofs. `None`: none is required.
pub(crate) fn next_nonce(node: &Node, dpop: &DpopRules) -> Option<Box<str>> {
    dpop.require_nonce
        .then(|| nonce::make(&node.codec.nonces(), dpop, node.now().wall))
}

impl Presentation<'_> {
    /// Checks the request's certificate and DPoP proof against `binding`, and records the proof as used.
    pub(crate) fn prove(
        &self,
        binding: &Binding,
        node: &Node,
        dpop: &DpopRules,
        replays: &ReplayCache,
    ) -> Result<(), VerifyError> {
        // A token that is bound to a DPoP key is rejected if the rules turn DPoP off, or if it is sent as a bearer
        // token.
        match binding.jkt() {
            Some(_) if !dpop.accepted || self.scheme == Scheme::Bearer => return Err(VerifyError::Bound),
            None if self.scheme == Scheme::Dpop => return Err(VerifyError::NotBound),
            _ => {}
        }

        if let Some(certificate) = binding.x5t_s256() {
            self.check_certificate(certificate)
                .map_err(VerifyError::CertificateMismatch)?;
        }

        let Some(jkt) = binding.jkt() else { return Ok(()) };
        let proof_jwt = match self.proofs {
            Header::None => return Err(ProofError::Missing.into()),
            Header::Several => return Err(ProofError::Several.into()),
            Header::One(proof_jwt) => proof_jwt,
        };

        let now = node.now();
        let expected = ExpectedProof {
            token: self.token,
            request: self.request,
            jkt,
            rules: dpop,
            max_skew: node.max_skew,
            now: now.wall,
        };
        let proof = proof::check(proof_jwt, &expected)?;

        if dpop.require_nonce {
            let nonces = node.codec.nonces();
            let has_valid_nonce = proof
                .nonce
                .as_deref()
                .is_some_and(|sent_nonce| nonce::is_valid(&nonces, dpop, sent_nonce, now.wall, node.max_skew));
            if !has_valid_nonce {
                return Err(VerifyError::UseDpopNonce {
                    nonce: nonce::make(&nonces, dpop, now.wall),
                });
            }
        }

        // The replay check comes last, so that a rejected proof does not count as used.
        match replays.add(jkt, proof.id, proof.issued_at, now) {
            Ok(()) => {
                if let Some(used) = self.used_proof {
                    used.record(proof.id);
                }
                Ok(())
            }
            // Another layer has already checked this proof for the same request, which is not a replay.
            Err(ReplayError::Replayed) if self.used_proof.is_some_and(|used| used.has_recorded(&proof.id)) => Ok(()),
            Err(ReplayError::Replayed) => Err(ProofError::Replayed.into()),
            Err(ReplayError::Full { retry_after }) => Err(VerifyError::TooManyProofs { retry_after }),
        }
    }
}
