//! Verifies tokens: from a cached verdict in L1, by the signature, or through a provider.
//!
//! ```text
//! token -> L1 --hit--> validity period, signing key, invalidations, revocations, coherence --> proof of possession
//!          |
//!          miss -> issuer -> JWKS -> signature -> claims -> revocations -> recheck -> fill L1 --> proof of possession
//! ```
//!
//! To follow a cache hit, start at [`Verifier::try_hit_presented`], which finds a [`VerdictEntry`] in L1.

mod age_limit;
mod clocks;
mod decode;
mod entry;
mod explain;
mod followers;
mod hints;
mod provider;
mod recall;
mod recheck;
mod refresh_tokens;
mod refusals;
mod shared;
mod spelling;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::revocations::TokenScopes;
use authmesh_proto::statement::StatementBody;
use authmesh_proto::time::{Moment, Now};
use tracing::Instrument as _;
use tracing::level_filters::LevelFilter;

use crate::base::error::{BuildError, ProofError, RevokeError, VerifyError};
use crate::base::telemetry::{Empty, RolloutCounters, Timing, attr_value, span};
use crate::base::thread::{HIT_TIMING_INTERVAL, count_hit, should_time_next_hit};
use crate::cluster::l1::{Digester, Row as _, RowKey, RowState};
use crate::cluster::node::{Coherence, Node, Revocable, WhenBlind};
use crate::jose::{AlgorithmSet, CompactJws, JwsError, VerificationKey};
use crate::verify::claims::{self, Claims, TokenKind};
use crate::verify::issuer::{Issuer, Keys, time_for_new_issuer};
use crate::verify::policy::{CompiledPolicy, Policy, Rules};
use crate::verify::possession::{Presentation, Scheme, next_nonce};
use crate::verify::verdict::{Basis, Level, Outcome, Verdict, Verification};

pub use age_limit::AgeLimit;
pub(crate) use age_limit::TemporaryLimit;
pub(crate) use entry::{VerdictEntry, VerdictSource};
pub use explain::{
    Decision, ExplainedBinding, ExplainedIssuer, ExplainedKey, ExplainedProvider, ExplainedRevocation, ExplainedTime,
    Explanation,
};
pub(crate) use provider::ProviderQuery;
pub use recall::RetainedVerification;
pub use recheck::ExplainedRecheck;
pub use refusals::Refusal;
pub(crate) use shared::{KnownIssuer, VerifierState};
pub use watch::TokenWatch;

/// Verifies tokens under one policy. Cheap to clone.
///
/// | method | use it to |
/// | --- | --- |
/// | [`verify`](Self::verify) | verify a bearer token and read its claims |
/// | [`verify_detailed`](Self::verify_detailed) | also learn which cache had the result, and its age |
/// | [`verify_with_proof`](Self::verify_with_proof) | accept tokens that are bound by DPoP or mutual TLS |
/// | [`verify_refresh_token`](Self::verify_refresh_token) | verify a refresh token that your application has signed |
/// | [`try_hit`](Self::try_hit) | look in L1 from synchronous code |
#[derive(Debug, Clone)]
pub struct Verifier {
    pub(crate) shared: Arc<VerifierState>,
    pub(crate) policy: Arc<CompiledPolicy>,
    /// Computes the L1 keys of tokens under this policy.
    digester: Arc<Digester>,
    pub(crate) when_blind: WhenBlind,
    /// Whether stale results are rejected ([`Verifier::sensitive`]).
    pub(crate) sensitive: bool,
    /// A cached verdict is only used while it is younger than this.
    pub(crate) max_age: Duration,
}

const TARGET: &str = "authmesh::verify";
/// The namespace under which verdicts are invalidated.
pub(crate) const VERDICT_NAMESPACE: &str = "authmesh/verdict";

impl Verifier {
    pub(crate) fn new(shared: Arc<VerifierState>, mut policy: Policy) -> Result<Self, BuildError> {
        let unknown = policy
            .issuers
            .keys()
            .find(|issuer| !shared.is_configured(issuer) && shared.template_named(issuer).is_none());
        if let Some(unknown) = unknown {
            let problem = format!("{unknown} is not one of the mesh's issuers; add it to the builder first");
            return Err(BuildError::new("issuers", problem));
        }

        let opaque_with_jwks = policy
            .issuers
            .iter()
            .find(|(issuer, rules)| rules.has_opaque() && !shared.upstreams.contains_key(issuer.as_str()));
        if let Some((issuer, _)) = opaque_with_jwks {
            let problem =
                format!("{issuer} has keys, but opaque tokens have no signature; add it with `upstream` instead");
            return Err(BuildError::new("opaque", problem));
        }
        for (issuer, rules) in &mut policy.issuers {
            let configured_names = shared.claim_names(issuer).cloned().unwrap_or_default();
            if rules.claims != configured_names && !rules.claims.is_empty() {
                let problem =
                    format!("{issuer} has different named claims: set them in the rules that you pass to the builder");
                return Err(BuildError::new("named_claim", problem));
            }
            rules.claims = configured_names;
        }
        let when_blind = policy.when_blind;
        let max_age = policy.max_verdict_age;
        // Remember DPoP proofs for as long as they can be valid, plus 2 s for the rounding of both clocks.
        let proof_lifetime = policy.dpop.window + shared.node.max_skew + Duration::from_secs(2);
        shared.replays.keep_for(proof_lifetime);
        let policy = CompiledPolicy::new(policy)?;
        let digester = shared.caches.digester.for_policy(&policy.fingerprint);
        Ok(Self {
            shared,
            policy: Arc::new(policy),
            digester: Arc::new(digester),
            when_blind,
            sensitive: false,
            max_age,
        })
    }

    /// Adapts the verifier to sensitive routes: it fails while the node is blind, and never serves a stale response of
    /// a provider.
    #[must_use]
    pub fn sensitive(mut self) -> Self {
        self.when_blind = WhenBlind::Deny;
        self.sensitive = true;
        self
    }

    /// Sets what the verifier does while the node is blind.
    #[must_use]
    pub fn when_blind(mut self, rule: WhenBlind) -> Self {
        self.when_blind = rule;
        self
    }

    /// Sets the maximum age of a verdict, after which the signature is verified or the provider is called again. Zero
    /// checks on every call. The value is capped at the policy's `max_verdict_age`.
    #[must_use]
    pub fn max_age(mut self, age: Duration) -> Self {
        self.max_age = age.min(self.policy.policy.max_verdict_age);
        self
    }

    /// Like [`Verifier::max_age`], but keeps an earlier limit that is stricter. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub fn lower_max_age(mut self, age: Duration) -> Self {
        self.max_age = age.min(self.max_age);
        self
    }

    /// The policy under which tokens are verified.
    #[must_use]
    pub fn policy(&self) -> &Policy {
        &self.policy.policy
    }

    /// The policy's rules for an issuer, or for the template that the issuer matches.
    pub(crate) fn rules_for(&self, issuer: &str, known_issuer: &KnownIssuer<'_>) -> Option<&Rules> {
        self.policy.policy.issuers.get(known_issuer.name(issuer))
    }

    /// The node's own time, in seconds since the Unix epoch. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub fn unix_time(&self) -> u64 {
        self.shared.node.now().wall
    }

    /// Whether the policy has rules for an issuer. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub fn accepts_issuer(&self, issuer: &str) -> bool {
        self.rules_by_issuer(issuer).is_some()
    }

    /// The counters that the node exports for the rollout on a route. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub fn rollout_counters(&self, route: Option<&str>) -> Arc<RolloutCounters> {
        self.shared.node.counters.rollouts.counters_for(route)
    }

    /// Like [`Verifier::rules_for`], for an issuer that has not been looked up yet.
    pub(crate) fn rules_by_issuer(&self, issuer: &str) -> Option<&Rules> {
        let exact = self.policy().issuers.get(issuer);
        exact.or_else(|| self.rules_for(issuer, &self.shared.find_issuer(issuer)?))
    }

    pub(crate) fn accepts_without_issued_at(&self, issuer: &str) -> bool {
        let rules = match self.shared.find_issuer(issuer) {
            Some(matched) => self.rules_for(issuer, &matched),
            None => self.policy.policy.issuers.get(issuer),
        };
        rules.is_some_and(|rules| rules.without_issued_at)
    }

    /// The maximum age of a verdict, including any temporary limit that an operator has set.
    fn max_age_now(&self) -> Duration {
        let limit = self.shared.temporary_limit.max_age_at(self.shared.now());
        limit.map_or(self.max_age, |limit| self.max_age.min(limit))
    }
}

impl Verifier {
    /// Verifies a bearer token. A token that is bound to a key or a certificate is rejected: it needs a
    /// [`Presentation`].
    ///
    /// Cancel safety: a key fetch that this call started continues for other callers.
    ///
    /// # Errors
    /// [`VerifyError`]. Its [`fault`](VerifyError::fault) distinguishes an invalid token from a service failure.
    pub async fn verify(&self, token: impl AsRef<[u8]>) -> Result<Arc<Verdict>, VerifyError> {
        self.verify_detailed(token)
            .await
            .map(|verification| verification.verdict)
    }

    /// Verifies a bearer token, and returns how the result was reached.
    ///
    /// # Errors
    /// As [`Verifier::verify`].
    #[doc(alias = "answer")]
    pub async fn verify_detailed(&self, token: impl AsRef<[u8]>) -> Result<Verification, VerifyError> {
        self.verify_with_proof(&Presentation::bearer(&token)).await
    }

    /// Verifies the token of a request, with the sender's proof of possession, and returns how the result was reached.
    /// See [`possession`](crate::possession).
    ///
    /// Cancel safety: as [`Verifier::verify`], but the proof may count as used.
    ///
    /// # Errors
    /// As [`Verifier::verify`].
    #[doc(alias = "answer_presented")]
    pub async fn verify_with_proof(&self, presentation: &Presentation<'_>) -> Result<Verification, VerifyError> {
        if let Some(result) = self.try_hit_presented(presentation) {
            return result;
        }
        self.verify_after_miss(presentation).await
    }

    /// Verifies a token, ignoring its cached verdict, but not the cached result of a recheck.
    /// For authmesh's own crates.
    #[doc(hidden)]
    pub async fn answer_directly(&self, presentation: &Presentation<'_>) -> Result<Verification, VerifyError> {
        let token = presentation.token();
        // A maximum age of zero would also discard the recheck's result, and so call the provider on every request.
        if self.is_rechecked(token) {
            return self.verify_after_miss(presentation).await;
        }
        self.clone()
            .max_age(Duration::ZERO)
            .verify_with_proof(presentation)
            .await
    }

    async fn verify_after_miss(&self, presentation: &Presentation<'_>) -> Result<Verification, VerifyError> {
        let verifying = async {
            let verification = self.verify_uncached(presentation.token()).await?;
            self.check_possession(verification, presentation)
        };
        let result = self.instrument_miss(presentation.token(), verifying).await;
        self.record_miss(presentation.token(), &result);
        self.count_result(&result);
        result
    }

    /// Checks a bearer token against L1 only, without waiting. `None` means that the token has to be verified.
    ///
    /// # Errors
    /// The errors of [`Verifier::verify`] that need no I/O: too large, expired, revoked, blind or bound.
    pub fn try_hit(&self, token: impl AsRef<[u8]>) -> Option<Result<Verification, VerifyError>> {
        self.hit_presented(&Presentation::bearer(&token))
    }

    /// Like [`Verifier::verify_with_proof`], but uses L1 only. On `None`, the token has to be verified, and the proof
    /// is still unused. Unlike [`Verifier::try_hit`], this times one in 64 hits and logs hits at level `debug`.
    ///
    /// # Errors
    /// As [`Verifier::try_hit`], and those about the proof.
    ///
    /// For middleware. Hidden, but stable.
    #[doc(hidden)]
    pub fn try_hit_presented(&self, presentation: &Presentation<'_>) -> Option<Result<Verification, VerifyError>> {
        self.instrument_hit(|| self.hit_presented(presentation))
    }

    /// Verifies a token without a proof of possession. The result is for information only, and must not grant access.
    pub(crate) async fn answer_without_proof(&self, token: &[u8]) -> Result<Verification, VerifyError> {
        if let Some(result) = self.hit(token, |verification, _, _| Ok(verification)) {
            return result;
        }
        let result = self.instrument_miss(token, self.verify_uncached(token)).await;
        self.count_result(&result);
        result
    }

    /// Evicts a token's verdict on every node. The token stays valid, and is verified again. Returns `false` if the
    /// invalidation was not confirmed in time. It is still in effect on this node, and will reach the others.
    ///
    /// # Errors
    /// When too many invalidations are waiting to be committed, or the node is shutting down.
    pub async fn invalidate(&self, token: impl AsRef<[u8]>) -> Result<bool, RevokeError> {
        let token = token.as_ref();
        let node = &self.shared.node;
        self.shared.verdicts.invalidate(&self.digest(token));
        let name = match (self.provider_query(token), self.rechecker_for(token)) {
            (Ok(Some(query)), _) => query.upstream.entry_name(token),
            (_, Some(rechecker)) => rechecker.upstream.entry_name(token),
            _ => node.codec.namer.entry(VERDICT_NAMESPACE, token),
        };
        node.submit_and_wait(StatementBody::KeyInvalidation(name)).await
    }
}

// The L1 hit path.
impl Verifier {
    /// Runs an L1 lookup, with timing and logging.
    #[inline]
    fn instrument_hit(
        &self,
        hit: impl FnOnce() -> Option<Result<Verification, VerifyError>>,
    ) -> Option<Result<Verification, VerifyError>> {
        let start = should_time_next_hit().then(Instant::now);
        let result = hit();
        if let Some(Ok(verification)) = &result {
            count_hit();
            if let Some(start) = start {
                self.shared.latencies.hits.add(start.elapsed());
                self.shared
                    .misses
                    .record_hits(&verification.verdict, HIT_TIMING_INTERVAL.into());
            }
        }
        if may_log() {
            log_hit(result.as_ref());
        }
        result
    }

    /// Like [`Verifier::try_hit_presented`], and [keeps](Verifier::keep) the result for reuse in the same request.
    ///
    /// # Errors
    /// As [`Verifier::try_hit_presented`].
    ///
    /// For middleware. Hidden, but stable.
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

    fn hit_presented(&self, presentation: &Presentation<'_>) -> Option<Result<Verification, VerifyError>> {
        self.hit(presentation.token(), |verification, _, _| {
            self.check_possession(verification, presentation)
        })
    }

    /// Looks a token up in L1, and counts the result. `check_sender` checks the proof of possession of a valid hit. It
    /// also gets the L1 key and the time of the lookup.
    fn hit(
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
        }))
    }

    /// Whether the issuer's JWKS still has the signing key. Searches the JWKS only if it has changed since the key was
    /// last found.
    fn has_key(&self, issuer: &Issuer, entry: &VerdictEntry) -> bool {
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

    pub(crate) fn check_revocations(&self, token: &Revocable<'_>) -> Result<(), VerifyError> {
        match self.shared.node.find_revocation(token) {
            Some(revocation) => Err(VerifyError::Revoked(revocation.kind)),
            None => Ok(()),
        }
    }

    /// Fails if the node is blind for longer than allowed. Otherwise returns how long it has been blind, or `None` if
    /// it is coherent. `NeverYet` means that the node lacks the revocations, or was removed from the cluster.
    pub(crate) fn check_coherence(&self, now: Now) -> Result<Option<Duration>, VerifyError> {
        match (self.shared.node.coherence_at(now.boot), self.when_blind) {
            (Coherence::Coherent, _) => Ok(None),
            (Coherence::Blind(time), WhenBlind::Serve { at_most }) if time <= at_most => Ok(Some(time)),
            (Coherence::Blind(time), _) => Err(VerifyError::Blind { blind_for: Some(time) }),
            (Coherence::NeverYet, _) => Err(VerifyError::Blind { blind_for: None }),
        }
    }

    #[cold]
    fn evict_invalid(&self, entry: &Arc<VerdictEntry>, why: &'static str) {
        self.shared.node.counters.voided.add();
        self.shared.verdicts.invalidate(entry.state().key());
        tracing::debug!(target: TARGET, issuer = entry.verdict.issuer(), why, "a cached verdict is no longer valid");
    }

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

    /// The token's key in L1.
    pub(crate) fn digest(&self, token: &[u8]) -> RowKey {
        self.digester.digest(token)
    }

    pub(crate) fn check_size(&self, token: &[u8]) -> Result<(), VerifyError> {
        let limit = self.policy.policy.max_token_bytes;
        if token.len() > limit {
            return Err(VerifyError::TooLarge {
                bytes: token.len(),
                limit,
            });
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn count_result(&self, result: &Result<Verification, VerifyError>) {
        let counters = &self.shared.node.counters;
        match result {
            Ok(verification) if verification.outcome == Outcome::Hit && verification.level == Level::L1 => {
                counters.hits.add();
            }
            Ok(verification) if verification.outcome == Outcome::Stale => counters.stale.add(),
            Ok(verification) => match (verification.blind_for.is_some(), verification.level) {
                (false, Level::L2) => counters.l2.add(),
                (false, Level::L1) => counters.hits.add(),
                (false, _) => counters.verified.add(),
                (true, Level::L1) => counters.blind_hits.add(),
                (true, _) => counters.blind_verified.add(),
            },
            Err(VerifyError::Revoked(_)) => counters.revoked.add(),
            Err(VerifyError::CouldNotAsk { .. } | VerifyError::ClocksDisagree) => counters.could_not_ask.add(),
            Err(VerifyError::Blind { .. }) => counters.blind_denied.add(),
            Err(_) => counters.refused.add(),
        }
    }
}

// The miss path: verify the signature, or call the provider.
impl Verifier {
    async fn verify_uncached(&self, token: &[u8]) -> Result<Verification, VerifyError> {
        if let Some(query) = self.provider_query(token)? {
            return self.verify_by_provider(query).await;
        }
        self.verify_jwt(token, TokenKind::Access).await
    }

    async fn verify_jwt(&self, token: &[u8], kind: TokenKind) -> Result<Verification, VerifyError> {
        let jws = self.parse_jws(token)?;
        let payload = claims::parse(&jws)?;
        // Keys are only ever fetched from the token's own issuer.
        let issuer_url = self.issuer_of(&payload)?;
        let matched = self
            .shared
            .find_issuer(issuer_url)
            .ok_or_else(|| self.reject_issuer(issuer_url, &jws, &payload))?;
        let rules = self.rules_for(issuer_url, &matched).ok_or(VerifyError::WrongIssuer)?;
        if !rules.algorithms.contains(jws.header().algorithm()) {
            return Err(JwsError::AlgorithmNotAllowed(jws.header().algorithm()).into());
        }

        let node = &self.shared.node;
        let issuer = &self.shared.get_or_learn_issuer(&matched, issuer_url, || {
            // Do not add a new issuer (from a template) for a token whose claims are invalid anyway.
            claims::check(rules, jws.header().typ(), time_for_new_issuer(node, &payload), &payload).map(drop)
        })?;
        let keys = self.shared.keys_for(issuer, &jws).await.inspect_err(|_| {
            // Issuers that a template added are removed when idle. During an outage, valid tokens still count as use.
            let now = node.issuer_now(issuer_url);
            issuer.record_use_if_genuine(now.boot, |old_keys| {
                claims::check(rules, jws.header().typ(), now.wall, &payload).is_ok()
                    && check_signature(old_keys, &jws, rules.algorithms).is_ok()
            });
        })?;
        let rechecker = self.shared.rechecks.get(&issuer.url);
        // The verdict gets the same `EntryName` as its recheck's response, so that one invalidation covers both.
        let name = match rechecker {
            Some(rechecker) => rechecker.upstream.entry_name(token),
            None => node.codec.namer.entry(VERDICT_NAMESPACE, token),
        };
        // Captured before the checks, so that a hit notices any invalidation or revocation that arrives during them.
        let version = node.validity.invalidations.tokens.version();
        let revocation_counter = node.validity.revocation_counter.load();

        let key = check_signature(&keys, &jws, rules.algorithms)
            .inspect_err(|_| issuer.signature_failed(node.monotonic_now()))?;
        let now = issuer.time_for_signed(node);
        let claims = claims::check_as(kind, rules, jws.header().typ(), now.wall, &payload)?;
        let json = claims.json(jws.payload());
        node.check_lifetime(claims.issued_at, claims.expires_at, now.wall)?;
        // Verdicts with the same key, algorithm and JWKS generation share one `signer`.
        let signer = keys
            .signers
            .signer(&key, jws.header().algorithm(), keys.generation())
            .ok_or(JwsError::KeyMismatch)?;

        let scopes = token_scopes(node, &issuer.url, &jws.signing_input_sha256(), Some(&key), &claims);
        self.check_revocations(&Revocable {
            scopes: &scopes,
            issuer: &issuer.url,
            claims: &json,
        })?;

        if let Some(iat) = claims.issued_at {
            issuer.record_issued_at(iat);
            // Sign-outs already allow for a provider's clock, which the node reads with its JWKS.
            if rules.own.is_some() || !issuer.has_source() {
                issuer.compare_issued_at(iat, now);
            }
        }
        issuer.record_valid_token(node);
        // Learns what this issuer's IDs look like, to warn of revocations that probably match no token.
        self.shared
            .id_formats
            .record(&issuer.url, &claims, &issuer.claims, &payload);
        let basis = Basis::Key {
            issuer: Arc::clone(issuer),
            signer,
        };
        let verdict = Arc::new(Verdict::new(basis, &claims, scopes, &json)?);
        let (source, outcome) = match rechecker {
            // Boxed, so that the future stays small for all other issuers.
            Some(rechecker) => Box::pin(self.recheck(token, &verdict, issuer, rechecker)).await?,
            None => (VerdictSource::Keys(Arc::clone(issuer)), Outcome::Verified),
        };
        let entry = VerdictEntry {
            state: RowState::new(self.digest(token)),
            verdict: Arc::clone(&verdict),
            source,
            name: (&name).into(),
            stamp: version.into(),
            revocation_counter: AtomicU64::new(revocation_counter),
            jwks_version: AtomicU64::new(keys.jwks_version),
            verified_at: now.boot,
            valid_from: claims.valid_from,
            valid_until: claims.valid_until,
        };
        if self.shared.keeps_verdicts() && kind == TokenKind::Access {
            // If the verdict was invalidated meanwhile, its stamp is outdated, and no hit will use it.
            self.shared.verdicts.insert(Arc::new(entry));
        }
        self.make_verification(verdict, outcome, Level::Source, Duration::ZERO)
    }

    /// Builds the result, or fails if the node is blind for longer than allowed.
    fn make_verification(
        &self,
        verdict: Arc<Verdict>,
        outcome: Outcome,
        level: Level,
        age: Duration,
    ) -> Result<Verification, VerifyError> {
        let blind_for = self.check_coherence(self.shared.node.now())?;
        Ok(Verification {
            verdict,
            outcome: match (outcome, blind_for) {
                (Outcome::Stale, _) | (_, None) => outcome,
                (_, Some(_)) => Outcome::Blind,
            },
            level,
            age,
            blind_for,
            when_blind: self.when_blind,
        })
    }

    /// Awaits the verification after an L1 miss, with tracing, timing and logging.
    async fn instrument_miss(
        &self,
        token: &[u8],
        verifying: impl Future<Output = Result<Verification, VerifyError>>,
    ) -> Result<Verification, VerifyError> {
        let span = span!(
            "authmesh.verify",
            authmesh.outcome = Empty,
            authmesh.level = Empty,
            authmesh.issuer = Empty,
            error.type = Empty
        );
        let why = may_log().then(|| self.miss_reason(token));
        let node = &self.shared.node;

        let start = Instant::now();
        let timer = self.shared.node.start_timer();
        let result = verifying
            .instrument(span.clone())
            .await
            .map_err(|error| self.unless_disputed(token, error));
        self.shared.latencies.misses.add(start.elapsed());

        let outcome = outcome_label(&result);
        let level = result.as_ref().ok().map(|verification| verification.level.as_str());
        if !span.is_disabled() {
            span.record("authmesh.outcome", outcome);
            level.map(|level| span.record("authmesh.level", level));
            match &result {
                Ok(verification) => span.record("authmesh.issuer", verification.verdict.issuer()),
                Err(error) => span.record("error.type", error.code()),
            };
        }
        let attributes = [("outcome", attr_value(outcome)), ("level", level.and_then(attr_value))];
        node.record_timing(Timing::Verify, timer, &attributes);

        if let Some(why) = why {
            tracing::debug!(
                target: TARGET,
                why, outcome, level, error = result.as_ref().err().map(VerifyError::code),
                milliseconds = start.elapsed().as_secs_f64() * 1000.0,
                "miss"
            );
        }
        result
    }

    /// Adds a miss to the miss report. Not called when an operator explains or revokes a token.
    fn record_miss(&self, token: &[u8], result: &Result<Verification, VerifyError>) {
        if let Ok(miss) = result
            && miss.level != Level::L1
        {
            let now = self.shared.node.issuer_now(miss.verdict.issuer());
            let token_hash = self.digest(token).word();
            self.shared.misses.record_miss(now, &miss.verdict, token_hash);
        }
    }

    /// Adds the request's user agent to the miss report, if its token missed L1. For authmesh's own crates.
    #[doc(hidden)]
    pub fn came_from(&self, verification: &Verification, user_agent: Option<&[u8]>) {
        if verification.level != Level::L1 {
            let agent = String::from_utf8_lossy(user_agent.unwrap_or_default());
            self.shared
                .misses
                .record_user_agent(self.shared.node.monotonic_now(), &agent);
        }
    }

    fn miss_reason(&self, token: &[u8]) -> &'static str {
        match self.shared.verdicts.get(&self.digest(token)) {
            None => "no cached verdict",
            Some(entry) if self.shared.node.issuer_now(entry.verdict.issuer()).wall < entry.valid_from => {
                "the token is not valid yet"
            }
            Some(entry) if matches!(entry.source, VerdictSource::Provider(_)) => {
                "the cached provider response has expired"
            }
            Some(entry) if matches!(entry.source, VerdictSource::Rechecked(_)) => "the token needs a recheck",
            Some(_) => "this route requires a more recent check",
        }
    }
}

pub(crate) fn check_signature(
    keys: &Keys,
    jws: &CompactJws<'_>,
    algorithms: AlgorithmSet,
) -> Result<Arc<VerificationKey>, VerifyError> {
    let mut last_error = JwsError::UnknownKey;
    for key in keys.jwks.candidates(jws.header())? {
        match key.verify(jws, algorithms) {
            Ok(_) => return Ok(Arc::clone(key)),
            Err(error) => last_error = error,
        }
    }
    Err(last_error.into())
}

/// The scopes by which a revocation can match a verified token. The hash is the SHA-256 of a JWT's signing input, or of
/// a whole opaque token.
fn token_scopes(
    node: &Node,
    issuer: &str,
    token_hash: &[u8],
    key: Option<&VerificationKey>,
    claims: &Claims,
) -> TokenScopes {
    let thumbprint = key.map(VerificationKey::thumbprint);
    let standard_values = [
        (ScopeKind::Token, Some(token_hash)),
        (ScopeKind::SigningKey, thumbprint.as_ref().map(|print| print.as_slice())),
        (ScopeKind::Subject, claims.subject.as_deref().map(str::as_bytes)),
        (ScopeKind::Client, claims.client.as_deref().map(str::as_bytes)),
        (ScopeKind::Session, claims.session.as_deref().map(str::as_bytes)),
        (ScopeKind::JwtId, claims.jwt_id.as_deref().map(str::as_bytes)),
    ];
    let other_ids = claims.other_ids.iter().map(|(kind, value)| (*kind, value.as_bytes()));
    let values = standard_values
        .into_iter()
        .filter_map(|(kind, value)| Some((kind, value?)))
        .chain(other_ids);
    TokenScopes::new(&node.codec.namer, issuer, claims.issued_at, values)
}

/// Whether any subscriber may want `debug` events. `tracing::enabled!` would be exact, but it leaves state behind that
/// hides the next span from layers with filters.
fn may_log() -> bool {
    LevelFilter::current() >= LevelFilter::DEBUG
}

#[cold]
fn log_hit(result: Option<&Result<Verification, VerifyError>>) {
    match result {
        Some(Ok(verification)) => tracing::debug!(
            target: TARGET,
            outcome = verification.outcome.as_str(), issuer = verification.verdict.issuer(),
            age_seconds = verification.age.as_secs(),
            "hit: accepted from the L1 cache"
        ),
        Some(Err(error)) => tracing::debug!(target: TARGET, why = error.code(), "hit: rejected from the L1 cache"),
        // The miss is logged later.
        None => {}
    }
}

fn outcome_label(result: &Result<Verification, VerifyError>) -> &'static str {
    match result {
        Ok(verification) => verification.outcome.as_str(),
        Err(VerifyError::Revoked(_)) => "revoked",
        Err(VerifyError::CouldNotAsk { .. } | VerifyError::ClocksDisagree) => "could_not_ask",
        Err(VerifyError::Blind { .. }) => "blind_denied",
        Err(_) => "refused",
    }
}
