//! Verifies tokens: from a cached verdict in L1, by the signature, or through a provider.
//!
//! ```text
//! token -> L1 --hit--> validity period, signing key, invalidations, revocations, coherence --> proof of possession
//!          |
//!          miss -> issuer -> JWKS -> signature -> claims -> revocations -> recheck -> fill L1 --> proof of possession
//! ```
//!
//! [`hit`] checks a [`VerdictEntry`] from L1. After a miss, [`jwt`] or [`provider`] creates one.

mod age_limit;
mod clocks;
mod decode;
mod entry;
mod explain;
mod followers;
mod hints;
mod hit;
mod jwt;
mod proof;
mod provider;
mod recall;
mod recheck;
mod refresh_tokens;
mod refusals;
mod shared;
mod spelling;
mod telemetry;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::revocations::TokenScopes;
use authmesh_proto::time::Now;

use crate::base::error::{BuildError, RevokeError, VerifyError};
use crate::base::telemetry::RolloutCounters;
use crate::cluster::l1::{Digester, RowKey};
use crate::cluster::node::{Coherence, Node, Revocable, WhenBlind};
use crate::jose::VerificationKey;
use crate::verify::claims::{Claims, TokenKind};
use crate::verify::policy::{CompiledPolicy, Policy, Rules};
use crate::verify::possession::Presentation;
use crate::verify::verdict::{Level, Outcome, Verdict, Verification};

pub use age_limit::AgeLimit;
pub(crate) use age_limit::TemporaryLimit;
pub(crate) use entry::{VerdictEntry, VerdictSource};
pub use explain::{
    Decision, ExplainedBinding, ExplainedIssuer, ExplainedKey, ExplainedProvider, ExplainedRevocation, ExplainedTime,
    Explanation,
};
pub(crate) use jwt::check_signature;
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
    /// Whether a rollout bypasses the cache with this verifier ([`Verifier::answer_directly`]).
    is_direct: bool,
}

const TARGET: &str = "authmesh::verify";
/// The namespace under which verdicts are invalidated.
pub(crate) const VERDICT_NAMESPACE: &str = "authmesh/verdict";

impl Verifier {
    pub(crate) fn new(shared: Arc<VerifierState>, mut policy: Policy) -> Result<Self, BuildError> {
        // A node that only caches data has no issuers at all.
        if policy.issuers.is_empty() && !(shared.issuer_urls().is_empty() && shared.templates.is_empty()) {
            let problem = "a policy without issuers accepts no token; add one";
            return Err(BuildError::new("issuers", problem));
        }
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
            is_direct: false,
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
        let direct = Self {
            is_direct: true,
            ..self.clone()
        };
        // A maximum age of zero would also discard the recheck's result, and so call the provider on every request.
        if self.is_rechecked(presentation.token()) {
            return direct.verify_after_miss(presentation).await;
        }
        direct.max_age(Duration::ZERO).verify_with_proof(presentation).await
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

    async fn verify_uncached(&self, token: &[u8]) -> Result<Verification, VerifyError> {
        if let Some(query) = self.provider_query(token)? {
            return self.verify_by_provider(query).await;
        }
        self.verify_jwt(token, TokenKind::Access).await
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
    /// For middleware.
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
        Ok(node.invalidate_token(name)?.await_commit().await)
    }
}

// The checks that hits and misses share.
impl Verifier {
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
            bypassed_cache: self.is_direct || self.max_age_now().is_zero(),
        })
    }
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
    let values = std::iter::once((ScopeKind::Token, token_hash))
        .chain(
            thumbprint
                .as_ref()
                .map(|print| (ScopeKind::SigningKey, print.as_slice())),
        )
        .chain(claims.ids().map(|(kind, id)| (kind, id.as_bytes())));
    TokenScopes::new(&node.codec.namer, issuer, claims.issued_at, values)
}
