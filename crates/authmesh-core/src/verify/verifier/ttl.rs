//! Computes for how long a service may cache a result in its own process.

use std::sync::Arc;
use std::time::Duration;

use super::{VerdictSource, Verifier};
use crate::verify::verdict::{Answer, Basis};

impl Verifier {
    /// The time until this verifier would start to refresh the verdict of `answer`. A service that caches the result
    /// for this long sends its next request in time to start that refresh in the background.
    pub(crate) fn time_until_refresh(&self, token: &[u8], answer: &Answer) -> Duration {
        if answer.outcome.is_stale_or_blind() {
            return Duration::ZERO;
        }
        let now = self.shared.node.monotonic_now();
        let mut ttl = self.max_age_now().saturating_sub(answer.age);
        if let Basis::Key { issuer, .. } = &answer.verdict.basis {
            ttl = ttl.min(issuer.trusted_until().since(now));
            if !self.shared.rechecks.contains_key(&issuer.url) {
                return ttl;
            }
        }
        // Only the L1 entry has the times of the provider's response.
        let entry = self.shared.verdicts.get(&self.digest(token));
        let Some(entry) = entry.filter(|entry| Arc::ptr_eq(&entry.verdict, &answer.verdict)) else {
            return Duration::ZERO;
        };
        ttl.min(match &entry.source {
            VerdictSource::Keys(_) => ttl,
            VerdictSource::Provider(state) => state.times.refresh_at.min(state.times.fresh_until).since(now),
            VerdictSource::Rechecked(state) => self.time_until_recheck(state, now),
        })
    }
}
