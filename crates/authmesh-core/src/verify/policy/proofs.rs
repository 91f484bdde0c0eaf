//! Settings for DPoP proofs (RFC 9449). A proof shows that the client has the key to which its token is bound.

use std::time::Duration;

use crate::base::error::BuildError;
use crate::jose::AlgorithmSet;

/// Rules for DPoP proofs (RFC 9449).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DpopRules {
    /// Whether tokens that are bound to a key are accepted, with a proof. Default: yes.
    pub accepted: bool,
    /// The accepted `alg`s of proofs. Default: all supported algorithms.
    pub algorithms: AlgorithmSet,
    /// The longest age of a proof, by its `iat`. 1 s to 5 min. Default: 60 s.
    pub window: Duration,
    /// Whether a proof must contain a nonce of this cluster (RFC 9449 section 9). Then proofs cannot be made in
    /// advance, and their age does not depend on the client's clock. Clients need one more round trip per
    /// [`nonce_lifetime`](Self::nonce_lifetime). Default: no.
    pub require_nonce: bool,
    /// How long each nonce is handed out. It then stays valid for the same time again. 10 s to 1 h, and the same on
    /// every node. Default: 60 s.
    pub nonce_lifetime: Duration,
}

impl Default for DpopRules {
    fn default() -> Self {
        Self {
            accepted: true,
            algorithms: AlgorithmSet::ALL,
            window: Duration::from_secs(60),
            require_nonce: false,
            nonce_lifetime: Duration::from_secs(60),
        }
    }
}

impl DpopRules {
    pub(crate) fn check(&self) -> Result<(), BuildError> {
        if self.algorithms.is_empty() {
            return Err(BuildError::new("dpop.algorithms", "is empty: list at least one"));
        }
        if self.algorithms.intersects(AlgorithmSet::HMAC) {
            return Err(BuildError::new(
                "dpop.algorithms",
                "must be asymmetric (RFC 9449 section 4.2)",
            ));
        }
        if self.window < Duration::from_secs(1) || self.window > Duration::from_secs(300) {
            return Err(BuildError::new("dpop.window", "must be 1 second to 5 minutes"));
        }
        if self.nonce_lifetime < Duration::from_secs(10) || self.nonce_lifetime > Duration::from_secs(3600) {
            return Err(BuildError::new("dpop.nonce_lifetime", "must be 10 seconds to 1 hour"));
        }
        Ok(())
    }
}

/// How many proofs a node remembers to detect replays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProofMemory {
    /// The limit for all clients together. Each proof takes about 60 bytes. More proofs are rejected. Default:
    /// 1,048,576.
    pub proofs: usize,
    /// The limit for one client key, beyond which that key's proofs are rejected. Default: 65,536.
    pub of_one_key: usize,
}

impl Default for ProofMemory {
    fn default() -> Self {
        Self {
            proofs: 1 << 20,
            of_one_key: 1 << 16,
        }
    }
}

impl ProofMemory {
    pub(crate) fn check(&self) -> Result<(), BuildError> {
        if self.of_one_key == 0 || self.of_one_key > self.proofs {
            let problem = "of_one_key must be at least 1, and must not exceed proofs";
            return Err(BuildError::new("proof_memory", problem));
        }
        Ok(())
    }
}
