//! The rules that only an application's own tokens have.

use std::collections::BTreeSet;

use super::{AUDIENCE, ClaimNames, ClaimRule, Rules};
use crate::base::error::BuildError;
use crate::jose::AlgorithmSet;

/// Set by [`Builder::own_tokens`](crate::Builder::own_tokens). They belong to the issuer, so every policy has them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct OwnRules {
    pub(crate) has_secret: bool,
    /// The issuer's name, if its tokens have no `iss`.
    pub(crate) implied_issuer: Option<String>,
    /// The issuer's audiences, if its tokens have no `aud`. A route or a service may accept only some of them.
    pub(crate) implied_audiences: Option<Vec<String>>,
    pub(crate) signs_only_access_tokens: bool,
    pub(crate) refresh_rules: BTreeSet<String>,
}

pub(super) fn is_within_id(pointer: &str) -> bool {
    pointer.starts_with("/sub/") || pointer.starts_with("/sid/")
}

impl Rules {
    pub(crate) fn has_secret(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.has_secret)
    }

    pub(crate) fn omits_issuer(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.implied_issuer.is_some())
    }

    pub(crate) fn has_refresh_rules(&self) -> bool {
        self.own.as_ref().is_some_and(|own| !own.refresh_rules.is_empty())
    }

    /// Whether the value at this pointer is gone once the IDs of the user and the session have become strings.
    pub(crate) fn is_lost_in_completion(&self, pointer: &str) -> bool {
        self.own.is_some() && is_within_id(pointer)
    }

    /// Makes these the rules for an application's own tokens.
    pub(crate) fn set_own(&mut self, own: OwnRules) {
        // That is the default, which nobody can mean for a secret.
        if own.has_secret && self.algorithms == AlgorithmSet::ALL {
            self.algorithms = AlgorithmSet::HMAC;
        }
        self.without_issued_at = false;
        self.own = Some(own);
    }

    /// Replaces the audiences of the issuer itself, and so also those that its tokens imply.
    pub(crate) fn set_issuer_audiences(&mut self, audiences: &[String]) {
        if let Some(implied) = self.own.as_mut().and_then(|own| own.implied_audiences.as_mut()) {
            *implied = audiences.to_vec();
        }
        self.set_audiences(audiences.to_vec());
    }

    /// Takes what belongs to the issuer from its `configured` rules. Without the claim rules, another policy would take
    /// the application's refresh tokens for access tokens.
    pub(crate) fn inherit_own(&mut self, configured: &Self) {
        self.own = None;
        let Some(own) = &configured.own else { return };
        if self.algorithms == AlgorithmSet::ALL {
            self.algorithms = configured.algorithms;
        }
        self.set_own(own.clone());
        self.claim_rules.extend(configured.claim_rules.iter().cloned());
        self.issued_at_claim.clone_from(&configured.issued_at_claim);
    }

    /// Whether the issuer's kind of key can verify all of `algorithms`. The server checks each one separately.
    #[doc(hidden)]
    #[must_use]
    pub const fn algorithms_fit_key(algorithms: AlgorithmSet, has_secret: bool) -> bool {
        let unusable = if has_secret {
            AlgorithmSet::ALL
        } else {
            AlgorithmSet::HMAC
        };
        !algorithms.intersects(unusable)
    }

    pub(super) fn check_own(&self, issuer: &str) -> Result<(), BuildError> {
        let reject = |setting, problem: &str| Err(BuildError::new(setting, format!("{issuer}: {problem}")));
        if !Self::algorithms_fit_key(self.algorithms, self.has_secret()) {
            let problem = if self.has_secret() {
                "a secret verifies only HS256, HS384 and HS512"
            } else {
                "an HMAC needs a secret: add the issuer with `own_tokens`"
            };
            return reject("algorithms", problem);
        }

        let Some(own) = &self.own else { return Ok(()) };
        if self.claim_rules.is_empty() && !own.signs_only_access_tokens {
            return reject(
                "own_tokens",
                "a refresh or password reset token could pass as an access token: add a `claim_rule` that only access \
                 tokens meet, or declare `signs_only_access_tokens`",
            );
        }
        if self.claim_rules.is_empty() && self.has_refresh_rules() {
            return reject("refresh_rule", "needs a `claim_rule` that only access tokens meet");
        }
        if own.implied_audiences.is_some() && self.audience_claim != AUDIENCE {
            return reject("omits_audience", "contradicts `audience_claim`");
        }
        if let Err(problem) = ClaimNames::check_for_own_tokens(&self.claims.iter().collect::<Vec<_>>()) {
            return reject("named_claim", &problem);
        }
        for rule in &own.refresh_rules {
            if let Err(problem) = ClaimRule::parse(rule) {
                return reject("refresh_rule", &format!("{rule:?} {problem}"));
            }
        }
        Ok(())
    }
}
