//! What a follower needs to know beside a result: for how long it may cache it, and what its call waits for.

use std::sync::Arc;
use std::time::Duration;

use super::{VerdictSource, Verifier};
use crate::verify::verdict::{Basis, Verification};

impl Verifier {
    /// The time until this verifier would start to refresh the verdict of `verification`. A service that caches the
    /// result for this long sends its next request in time to start that refresh in the background.
    pub(crate) fn time_until_refresh(&self, token: &[u8], verification: &Verification) -> Duration {
        if verification.outcome.is_stale_or_blind() {
            return Duration::ZERO;
        }
        let now = self.shared.node.monotonic_now();
        let mut ttl = self.max_age_now().saturating_sub(verification.age);
        if let Basis::Key { issuer, .. } = &verification.verdict.basis {
            ttl = ttl.min(issuer.trusted_until().since(now));
            if !self.shared.rechecks.contains_key(&issuer.url) {
                return ttl;
            }
        }
        // Only the L1 entry has the times of the provider's response.
        let entry = self.shared.verdicts.get(&self.digest(token));
        let Some(entry) = entry.filter(|entry| Arc::ptr_eq(&entry.verdict, &verification.verdict)) else {
            return Duration::ZERO;
        };
        ttl.min(match &entry.source {
            VerdictSource::Keys(_) => ttl,
            VerdictSource::Provider(state) => state.times.refresh_at.min(state.times.fresh_until).since(now),
            VerdictSource::Rechecked(state) => self.time_until_recheck(state, now),
        })
    }

    /// For how long `verification` stays true unless its key leaves the JWKS. `None` if it rests on more than a
    /// signature, if its age is limited, or if only requests make the node notice a new JWKS.
    pub(crate) fn signature_lifetime(&self, verification: &Verification) -> Option<Duration> {
        let Basis::Key { issuer, .. } = &verification.verdict.basis else {
            return None;
        };
        let is_limited = self.max_age_now() < self.policy().max_verdict_age;
        (!is_limited && issuer.refreshes_ahead() && !self.shared.rechecks.contains_key(&issuer.url))
            .then(|| issuer.trusted_until().since(self.shared.now()))
    }

    pub(crate) fn is_rechecked(&self, token: &[u8]) -> bool {
        self.check_size(token).is_ok() && self.rechecker_for(token).is_some()
    }

    pub(crate) fn calls_provider_uncached(&self, token: &[u8]) -> bool {
        self.max_age_now().is_zero()
            && self.check_size(token).is_ok()
            && (self.is_rechecked(token) || matches!(self.provider_query(token), Ok(Some(_))))
    }

    /// The name that the token's issuer has in the policy, whether the token is valid or not.
    pub(crate) fn issuer_name(&self, token: &[u8]) -> Option<String> {
        if let Some(query) = self.provider_query(token).ok()? {
            return Some(query.upstream.issuer().to_owned());
        }
        let issuer = self.unverified_issuer(token)?;
        Some(self.shared.find_issuer(&issuer)?.name(&issuer).to_owned())
    }
}
