//! Watches the token of a stream. Unlike a verdict, a watch has the token, so it can also call the provider again.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{RetainedVerification, Verifier};
use crate::base::error::{Fault, VerifyError};
use crate::cluster::node::Node;
use crate::verify::verdict::{Basis, EndReason, Verdict, Verification};

/// The bounds of the backoff while no result may be cached, as during an outage.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// A verified token, for a stream that outlives its request. For authmesh's own crates.
#[derive(Clone)]
pub struct TokenWatch {
    verifier: Verifier,
    token: Arc<[u8]>,
    verification: Verification,
}

impl TokenWatch {
    /// Returns `None` if `retained` is the result for another token or policy.
    #[must_use]
    pub fn new(verifier: &Verifier, token: &[u8], retained: &RetainedVerification) -> Option<Self> {
        (retained.digest == verifier.digest(token)).then(|| Self {
            verifier: verifier.clone(),
            token: token.into(),
            verification: retained.verification().clone(),
        })
    }

    /// Resolves when the token becomes invalid or the node stops. The token's expiry and the beginning of a shutdown
    /// take effect only after `grace`. An outage does not end the wait.
    pub async fn ended(self, grace: Duration) -> EndReason {
        let tasks = &self.verifier.shared.node.tasks;
        let stopping = async {
            tasks.stopping.cancelled().await;
            sleep(grace).await;
        };
        tokio::select! {
            biased;
            reason = self.invalid(grace) => reason,
            () = stopping => EndReason::ShutDown,
            // The node receives no more revocations.
            () = tasks.shutdown.cancelled() => EndReason::ShutDown,
        }
    }

    async fn invalid(&self, grace: Duration) -> EndReason {
        let mut latest = self.verification.clone();
        let mut retry_delay = MIN_RETRY_DELAY;
        let mut fresh_for = self.verifier.time_until_refresh(&self.token, &latest);
        loop {
            let delay = if fresh_for.is_zero() {
                let doubled = (2 * retry_delay).min(MAX_RETRY_DELAY);
                std::mem::replace(&mut retry_delay, doubled)
            } else {
                retry_delay = MIN_RETRY_DELAY;
                fresh_for.max(MIN_RETRY_DELAY)
            };
            let verdict = Arc::clone(&latest.verdict);
            let result = tokio::select! {
                biased;
                reason = verdict.wait_for_end(|node| check(&verdict, node, grace)) => return reason,
                Some(result) = self.verify_after(delay, &verdict) => result,
            };
            match result {
                Ok(verification) => {
                    latest = verification;
                    fresh_for = self.verifier.time_until_refresh(&self.token, &latest);
                }
                Err(error) if error.fault() == Fault::Service || self.is_past_exp(&verdict) => {
                    fresh_for = Duration::ZERO;
                }
                Err(VerifyError::Revoked(kind)) => return EndReason::Revoked(kind),
                Err(VerifyError::UnknownKey) => return EndReason::KeyGone,
                Err(_) => return EndReason::Inactive,
            }
        }
    }

    /// Returns `None` if the token cannot be verified any more.
    async fn verify_after(&self, delay: Duration, verdict: &Verdict) -> Option<Result<Verification, VerifyError>> {
        sleep(delay).await;
        if self.is_past_exp(verdict) {
            return None;
        }
        // A stream is not polled while its client does not read, and other requests may be waiting for the same call.
        let mut call = JoinSet::new();
        let Self { verifier, token, .. } = self.clone();
        call.spawn(async move { verifier.answer_without_proof(&token).await });
        call.join_next().await?.ok()
    }

    /// From then on, a provider reports every token as inactive.
    fn is_past_exp(&self, verdict: &Verdict) -> bool {
        self.verifier.shared.node.issuer_now(verdict.issuer()).wall >= verdict.expires_at
    }
}

/// Returns the time that the stream has left, or why it ends.
fn check(verdict: &Verdict, node: &Node, grace: Duration) -> Result<Duration, EndReason> {
    if let Some(revocation) = node.find_revocation(&verdict.revocable()) {
        return Err(EndReason::Revoked(revocation.kind));
    }
    if let Basis::Key { issuer, signer } = &verdict.basis
        && issuer
            .current_keys()
            .is_some_and(|keys| !keys.jwks.contains(&signer.key))
    {
        return Err(EndReason::KeyGone);
    }
    let now = Duration::from_secs(node.issuer_now(verdict.issuer()).wall);
    let end = Duration::from_secs(verdict.valid_until).saturating_add(grace);
    end.checked_sub(now)
        .filter(|left| !left.is_zero())
        .ok_or(EndReason::Expired)
}

impl fmt::Debug for TokenWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenWatch")
            .field("verification", &self.verification)
            .finish_non_exhaustive()
    }
}
