//! The L1 hit: finds the verdict of a token, and checks that it still holds.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use authmesh_proto::time::{Moment, Now};

use super::{RetainedVerification, TARGET, VerdictEntry, VerdictSource, Verifier};
use crate::base::error::VerifyError;
use crate::cluster::l1::{Row as _, RowKey};
use crate::verify::issuer::Issuer;
use crate::verify::possession::Presentation;
use crate::verify::verdict::{Level, Outcome, Verification};

impl Verifier {
    /// Like [`Verifier::try_hit_presented`], and [keeps](Verifier::keep) the result for reuse in the same request.
    ///
    /// # Errors
    /// As [`Verifier::try_hit_presented`].
    ///
    /// For middleware.
    #[doc(hidden)]
    pub fn try_keep_presented(
        &self,
        presentation: &Presentation<'_>,
    ) -> Option<Result<RetainedVerification, VerifyError>> {
        let mut lookup = None;
        let check_sender = |verification, digest: &RowKey, now| {
            lookup = Some((*digest, now));
            self.check_possession(verification, presentation)
        };
        let result = self.instrument_hit(|| self.hit(presentation.token(), check_sender))?;
        Some(result.map(|verification| match lookup {
            Some((digest, now)) => self.keep_with_digest(digest, now, verification),
            None => self.keep(presentation.token(), verification),
        }))
    }

    pub(super) fn hit_presented(&self, presentation: &Presentation<'_>) -> Option<Result<Verification, VerifyError>> {
        self.hit(presentation.token(), |verification, _, _| {
            self.check_possession(verification, presentation)
        })
    }

    /// Looks a token up in L1, and counts the result. `check_sender` checks the proof of possession of a valid hit. It
    /// also gets the L1 key and the time of the lookup.
    pub(super) fn hit(
        &self,
        token: &[u8],
        check_sender: impl FnOnce(Verification, &RowKey, Moment) -> Result<Verification, VerifyError>,
    ) -> Option<Result<Verification, VerifyError>> {
        if let Err(error) = self.check_size(token) {
            let result = Err(error);
            self.count_result(&result);
            return Some(result);
        }
        // Read the clock first: it is slow, and the CPU can overlap it with the following work. This wall clock can lag
        // by milliseconds, so a hit never rejects a token as too new.
        let now = self.shared.node.ports.clock.system().now();
        let digest = self.digest(token);
        self.shared.verdicts.hit(&digest, |entry| {
            let result = match self.check_hit(token, entry, now) {
                Ok(Some(verification)) => check_sender(verification, &digest, now.boot),
                Ok(None) => return None,
                Err(error) => Err(error),
            };
            self.count_result(&result);
            Some(result)
        })
    }

    /// Runs all checks of a hit. Returns `None` if the entry cannot be used. Inlined into its only caller, to save two
    /// moves of the result.
    #[inline]
    fn check_hit(
        &self,
        token: &[u8],
        entry: &Arc<VerdictEntry>,
        now: Now,
    ) -> Result<Option<Verification>, VerifyError> {
        let node = &self.shared.node;
        let age = now.boot.since(entry.verified_at);
        if age >= self.max_age {
            // Evict only if the verdict is too old for every route. A provider's response is kept for stale-serve.
            if age >= self.policy.policy.max_verdict_age && !matches!(entry.source, VerdictSource::Provider(_)) {
                self.evict_invalid(entry, "it is older than max_verdict_age");
            }
            return Ok(None);
        }

        let now = node.ports.clock.correct_for(now, || entry.verdict.issuer());
        if now.wall < entry.valid_from {
            return Ok(None);
        }
        if now.wall >= entry.valid_until {
            return match &entry.source {
                // A response is never fresh beyond the token's expiry, so the wall clock has jumped. Verify again.
                VerdictSource::Provider(state) if state.is_fresh(now.boot) => Ok(None),
                _ => {
                    let error = VerifyError::expired(now.wall, entry.verdict.expires_at);
                    Err(node.ports.clock.unless_disputed(entry.verdict.issuer(), error))
                }
            };
        }

        let is_current = entry.is_current(&self.shared)
            && match &entry.source {
                VerdictSource::Keys(issuer) => issuer.is_trusted(now.boot) && self.has_key(issuer, entry),
                VerdictSource::Rechecked(state) => {
                    let has_key = state.issuer.is_trusted(now.boot) && self.has_key(&state.issuer, entry);
                    let has_stricter_age_limit = self.max_age < self.policy.policy.max_verdict_age;
                    // The slower path, if the recheck's schedule has work due, or the route wants a younger result.
                    if has_key && (!state.needs_no_action(now.boot) || has_stricter_age_limit) {
                        return self.finish_rechecked_hit(token, entry, state, now);
                    }
                    has_key
                }
                // Redis has lost writes since this response was cached. One of them may have invalidated the response.
                VerdictSource::Provider(_)
                    if self.sensitive && age >= node.validity.invalidations.since_loss(now.boot) =>
                {
                    return Ok(None);
                }
                VerdictSource::Provider(state) if state.is_fresh(now.boot) => {
                    // True for only one caller, once a background refresh is due.
                    if state.claim_refresh(now.boot) {
                        self.refresh_ahead(token, entry);
                    }
                    true
                }
                VerdictSource::Provider(_) => return Ok(None),
            };
        if !is_current {
            self.evict_invalid(entry, "it was invalidated, or its signing key is not trusted any more");
            return Ok(None);
        }

        // Read the counter first: if a revocation arrives during the check, the next hit checks again.
        let revocation_counter = node.validity.revocation_counter.load();
        if entry.revocation_counter.load(Ordering::Acquire) != revocation_counter {
            self.check_revocations(&entry.verdict.revocable())?;
            entry.revocation_counter.store(revocation_counter, Ordering::Release);
        }

        let blind_for = self.check_coherence(now)?;
        Ok(Some(Verification {
            verdict: Arc::clone(&entry.verdict),
            outcome: blind_for.map_or(Outcome::Hit, |_| Outcome::Blind),
            level: Level::L1,
            age,
            blind_for,
            when_blind: self.when_blind,
            bypassed_cache: false,
        }))
    }

    /// Whether the issuer's JWKS still has the signing key. Searches the JWKS only if it has changed since the key was
    /// last found.
    pub(super) fn has_key(&self, issuer: &Issuer, entry: &VerdictEntry) -> bool {
        let jwks_version = issuer.jwks_version();
        if entry.jwks_version.load(Ordering::Acquire) == jwks_version {
            return true;
        }
        let (Some(keys), Some(key)) = (
            issuer.trusted_keys(self.shared.node.monotonic_now()),
            entry.verdict.key(),
        ) else {
            return false;
        };
        let has_key = keys.jwks.contains(key);
        if has_key {
            entry.jwks_version.store(keys.jwks_version, Ordering::Release);
        }
        has_key
    }

    #[cold]
    fn evict_invalid(&self, entry: &Arc<VerdictEntry>, why: &'static str) {
        self.shared.node.counters.l1_invalidated.add();
        self.shared.verdicts.invalidate(entry.state().key());
        tracing::debug!(target: TARGET, issuer = entry.verdict.issuer(), why, "a cached verdict is no longer valid");
    }
}
