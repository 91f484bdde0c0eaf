//! Introduces the cache gradually. Either only a share of the requests use the cache, or, in shadow mode, cached
//! results are only compared with those of a verification that bypasses the cache.
//!
//! [`Guard::cache_fraction`](crate::Guard::cache_fraction) and [`Guard::shadow`](crate::Guard::shadow) use it.
//!
//! A request that bypasses the cache is still checked against the revocations, and does not count as a miss. With
//! opaque tokens, it calls the provider. A revocation between the two checks of shadow mode counts as
//! `would_have_passed`.

#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once, OnceLock};

use authmesh_core::internal::{RolloutCounters, RolloutResult};
use authmesh_core::possession::Presentation;
use authmesh_core::{Verification, Verifier, VerifyError};

use crate::policy::PolicyError;

/// A share of the requests, in units of 2^-32.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share(u64);

impl Share {
    pub(crate) const ALL: Self = Self(1 << 32);

    pub(crate) fn new(share: f64) -> Result<Self, PolicyError> {
        if !(0.0..=1.0).contains(&share) {
            return Err(PolicyError::NotAShare(share.to_string()));
        }
        // The product is between 0 and 2^32, so the cast only drops the decimals.
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        Ok(Self((share * 4_294_967_296.0) as u64))
    }

    /// Whether the n-th request belongs to the share. The multiples of the golden ratio (Fibonacci hashing) spread
    /// evenly, so the share is accurate even for few requests, and does not correlate with periodic traffic.
    const fn includes(self, n: u64) -> bool {
        (n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) < self.0
    }
}

/// The counters of a gradual rollout. They count verifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct RolloutStats {
    pub(crate) through_cache: u64,
    /// Verifications outside the share, which bypassed the cache.
    pub direct: u64,
    /// Shadow mode: cache hits that were compared with direct verification.
    pub compared: u64,
    /// Comparisons whose results differed. A revocation between the two checks also causes this.
    pub differed: u64,
    /// Comparisons in which the cache accepted a token that direct verification rejected.
    pub would_have_passed: u64,
}

impl RolloutStats {
    /// Verifications within the share, which may use the cache.
    #[must_use]
    pub const fn through_cache(&self) -> u64 {
        self.through_cache
    }
}

/// Verifies tokens during a gradual rollout, and counts the results.
#[derive(Debug)]
pub struct Rollout {
    share: Share,
    /// Whether results of the cache are only compared, not used.
    shadow: bool,
    /// Numbers the requests for [`Share::includes`].
    next_request: AtomicU64,
    counters: RolloutCounters,
    /// The node's counters for its metrics, which several rollouts can share.
    exported: OnceLock<Arc<RolloutCounters>>,
    skip_warning: Once,
}

impl Rollout {
    /// Uses the cache for this share of the verifications, from 0 to 1. With `shadow`, the cached result is only
    /// compared with direct verification, whose result is used.
    ///
    /// # Errors
    /// If the share is not between 0 and 1.
    pub fn new(share: f64, shadow: bool) -> Result<Self, PolicyError> {
        Ok(Self::with(Share::new(share)?, shadow))
    }

    pub(crate) fn with(share: Share, shadow: bool) -> Self {
        Self {
            share,
            shadow,
            next_request: AtomicU64::new(1),
            counters: RolloutCounters::default(),
            exported: OnceLock::new(),
            skip_warning: Once::new(),
        }
    }

    pub(crate) const fn settings(&self) -> (Share, bool) {
        (self.share, self.shadow)
    }

    /// The first call decides under which route the counts are exported.
    pub(crate) fn export(&self, verifier: &Verifier, route: Option<&str>) {
        self.exported.get_or_init(|| verifier.rollout_counters(route));
    }

    /// Warns once that a request has skipped this rollout, because another guard had verified its token.
    pub(crate) fn warn_of_skip(&self) {
        self.skip_warning.call_once(|| {
            tracing::warn!(
                "shadow mode or a cache fraction has no effect on an inner authmesh layer, because an outer layer has \
                 already verified the token. Set it on the outermost layer, or move the route out of that layer"
            );
        });
    }

    fn count(&self, result: RolloutResult) {
        self.counters.add(result);
        if let Some(exported) = self.exported.get() {
            exported.add(result);
        }
    }

    /// The counts so far.
    #[must_use]
    pub fn stats(&self) -> RolloutStats {
        RolloutStats {
            through_cache: self.counters.get(RolloutResult::InShare),
            direct: self.counters.get(RolloutResult::Direct),
            compared: self.counters.get(RolloutResult::Compared),
            differed: self.counters.get(RolloutResult::Differed),
            would_have_passed: self.counters.get(RolloutResult::WouldHavePassed),
        }
    }

    /// Verifies a token with its proof of possession, if any. Shadow mode checks a DPoP proof twice, so build the
    /// presentation with [`Presentation::request_proof`]; otherwise the second check counts as a replay.
    ///
    /// # Errors
    /// If the token is rejected or cannot be verified.
    pub async fn verify(
        &self,
        verifier: &Verifier,
        presentation: &Presentation<'_>,
    ) -> Result<Verification, VerifyError> {
        let is_in_share = self.share.includes(self.next_request.fetch_add(1, Ordering::Relaxed));
        self.export(verifier, None);
        self.count(if is_in_share {
            RolloutResult::InShare
        } else {
            RolloutResult::Direct
        });

        if is_in_share && !self.shadow {
            return verifier.verify_with_proof(presentation).await;
        }
        let cached_result = is_in_share.then(|| verifier.try_hit_presented(presentation)).flatten();
        let direct_result = verifier.answer_directly(presentation).await;
        if let Some(cached_result) = cached_result {
            self.compare(&cached_result, &direct_result);
        }
        direct_result
    }

    fn compare(
        &self,
        cached_result: &Result<Verification, VerifyError>,
        direct_result: &Result<Verification, VerifyError>,
    ) {
        self.count(RolloutResult::Compared);
        let cached_name = result_name(cached_result);
        let direct_name = result_name(direct_result);
        if cached_name == direct_name {
            return;
        }
        self.count(RolloutResult::Differed);
        if cached_result.is_ok() {
            self.count(RolloutResult::WouldHavePassed);
        }
        tracing::warn!(
            remembered = cached_name,
            direct = direct_name,
            "the cache and direct verification disagree about a token; using the result of direct verification"
        );
    }
}

/// The result as a code for the log, without details about the caller.
const fn result_name(result: &Result<Verification, VerifyError>) -> &'static str {
    match result {
        Ok(_) => "accepted",
        Err(error) => error.code(),
    }
}
