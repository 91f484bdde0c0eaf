//! What a follower needs to check its cached tokens against the stream. See `docs/design/protocol/followers.md`.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::ident::ScopeId;
use authmesh_proto::time::Unix;
use serde::Serialize;
use serde_json::Value;

use super::batch::row;
use super::controls::CacheControls;
use super::tags::FollowerRules;
use super::{encode_key, encode_scope};
use crate::cluster::node::{Node, WhenBlind};
use crate::verify::verdict::{Basis, Verification};
use crate::verify::verifier::Verifier;

/// Bounds how long a follower misses a change that no tag on its stream reports.
const MAX_TTL: Duration = Duration::from_secs(60);

/// Tells a follower how to cache a valid token.
#[derive(Debug, Serialize)]
pub struct CacheTerms {
    names: Vec<String>,
    iat: Option<Unix>,
    key: String,
    ttl_ms: u64,
    tag: String,
    tag_ttl_ms: u64,
    expires_in_ms: u64,
    leeway_ms: u64,
    stale: bool,
    blind: bool,
}

/// One request of a follower to verify a token.
pub struct FollowerCall<'a> {
    rules: &'a FollowerRules,
    token: &'a [u8],
    /// Read before the token is verified, so that a result from before a clear gets a tag from before it.
    controls: CacheControls,
    has_max_age: bool,
    verifier: Verifier,
}

impl std::fmt::Debug for FollowerCall<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FollowerCall").finish_non_exhaustive()
    }
}

impl<'a> FollowerCall<'a> {
    /// With `max_age` and `max_blind`, a follower can make the node's rules stricter, but not weaker.
    #[must_use]
    pub fn new(
        rules: &'a FollowerRules,
        token: &'a [u8],
        max_age: Option<Duration>,
        max_blind: Option<Duration>,
    ) -> Self {
        let controls = rules.control_scopes.read(&rules.verifier.shared.node);
        // With an age limit, an overdue recheck is an error. An operator's limit must not cause that.
        let operator_limit = controls.max_age.filter(|_| !rules.verifier.is_rechecked(token));
        let limits = max_age.into_iter().chain(operator_limit);
        let verifier = limits.fold(rules.verifier.clone(), Verifier::lower_max_age);
        let verifier = match (max_blind, verifier.when_blind) {
            (Some(Duration::ZERO), _) => verifier.sensitive(),
            (Some(limit), WhenBlind::Serve { at_most }) => verifier.when_blind(WhenBlind::Serve {
                at_most: at_most.min(limit),
            }),
            _ => verifier,
        };
        Self {
            rules,
            token,
            controls,
            has_max_age: max_age.is_some(),
            verifier,
        }
    }

    /// The verifier for this call.
    #[must_use]
    pub const fn verifier(&self) -> &Verifier {
        &self.verifier
    }

    /// The issuer, or the pattern of issuers, for whose provider or JWKS the call can have to wait.
    #[must_use]
    pub fn waits_for(&self) -> String {
        self.verifier.issuer_name(self.token).unwrap_or_default()
    }

    /// Whether the call needs its own request to the provider, which a repeated call could not join.
    #[must_use]
    pub fn always_waits(&self) -> bool {
        self.verifier.calls_provider_uncached(self.token)
    }

    /// The terms for a `verification`. `claim_pointers` locate the claims that the follower has revocations for.
    #[must_use]
    pub fn cache_terms(&self, verification: &Verification, claim_pointers: &[&str]) -> CacheTerms {
        let node = &self.verifier.shared.node;
        let verdict = &verification.verdict;
        if verification.is_miss() {
            self.verifier.shared.misses.record_follower_miss(verdict);
        }

        let mut scopes: Vec<ScopeId> = verdict.revocable_by.iter().map(|(_, scope)| scope).collect();
        if !claim_pointers.is_empty() {
            scopes.extend(verdict.revocable().claim_scopes(&node.codec.namer, claim_pointers));
        }

        let now = node.issuer_now(verdict.issuer()).wall;
        // The current second may be almost over.
        let time_until = |end: Unix| Duration::from_secs(end.saturating_sub(now).saturating_sub(1));
        let expires_in = time_until(verdict.expires_at);
        let tag = self.tag(verification);
        let limit = match tag {
            Some(_) => self.controls.max_age.unwrap_or(Duration::MAX).min(expires_in),
            None => Duration::ZERO,
        };

        let until_refresh = self.verifier.time_until_refresh(self.token, verification);
        let ttl = until_refresh.min(MAX_TTL);
        let tag_ttl = match self.verifier.signature_lifetime(verification) {
            Some(_) if self.has_max_age || ttl.is_zero() => ttl,
            Some(_) if self.rules.limits_age => until_refresh,
            Some(lifetime) => lifetime.max(ttl),
            None => ttl,
        };

        // Numbers stay exact in JavaScript.
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX).min(1 << 53);
        CacheTerms {
            names: scopes.into_iter().map(encode_scope).collect(),
            iat: verdict.issued_at(),
            key: encode_key(node),
            ttl_ms: millis(ttl.min(limit)),
            tag: tag.unwrap_or_default(),
            tag_ttl_ms: millis(tag_ttl.min(limit)),
            expires_in_ms: millis(expires_in),
            leeway_ms: millis(time_until(verdict.valid_until).saturating_sub(expires_in)),
            stale: verification.outcome.is_stale_or_blind(),
            blind: verification.blind_for.is_some(),
        }
    }

    /// `None` if the signing key has just left the JWKS.
    fn tag(&self, verification: &Verification) -> Option<String> {
        let Basis::Key { issuer, signer } = &verification.verdict.basis else {
            return Some(self.rules.tag(self.controls, None));
        };
        let keys = issuer.current_keys()?;
        let key = keys
            .jwks
            .iter()
            .find(|key| key.identity(signer.key.alg).as_ref() == Some(&signer.key))?;
        Some(self.rules.tag_for_key(self.controls, &issuer.url, key))
    }
}

/// The scopes under which a sign-out will be stored.
#[derive(Debug)]
pub(crate) struct SignOutScopes {
    pub(crate) node: Arc<Node>,
    pub(crate) scopes: Vec<ScopeId>,
}

impl SignOutScopes {
    /// The current revocations of these scopes, as on the stream.
    pub(crate) fn revocations(&self) -> Vec<Value> {
        let table = self.node.revocations();
        let revocations = self.scopes.iter().flat_map(|scope| table.of_scope(*scope));
        revocations
            .map(|revocation| row(&revocation, revocation.key.scope))
            .collect()
    }
}
