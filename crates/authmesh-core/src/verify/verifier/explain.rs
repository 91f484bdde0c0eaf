//! Explains whether the node would accept a token and why, for operators who debug a rejection.

use std::sync::Arc;

use authmesh_proto::revocations::RevocationMatch;
use authmesh_proto::time::Unix;
use serde::Serialize;

use super::hints::{WRONG_SECRET_HINT, find_hint, lifetime_hint};
use super::{ExplainedRecheck, ProviderQuery, Verifier, check_signature, token_scopes};
use crate::base::error::{Fault, VerifyError};
use crate::cluster::node::Revocable;
use crate::jose::{self, AlgorithmSet, base64url};
use crate::verify::claims;
use crate::verify::verdict::{Outcome, Verdict};

/// Whether the node would accept a token now, and why. Contains no claims about the token's holder.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Explanation {
    /// Whether the node would accept the token.
    pub decision: Decision,
    /// The error code, if the token is not accepted.
    pub code: Option<&'static str>,
    /// A human-readable reason for the decision.
    pub reason: String,
    /// A probable cause of the decision that `reason` does not state, and what to do about it.
    pub hint: Option<String>,
    /// How the node reached the result, such as `hit` or `verified`. Set only for an accepted token.
    pub outcome: Option<&'static str>,
    /// The cache level that the result came from. Set only for an accepted token.
    #[cfg_attr(feature = "schemars", schemars(extend("enum" = ["l1", "l2", "source", null])))]
    pub level: Option<&'static str>,
    /// Seconds since the signature was verified or the provider was called. Set only for an accepted token.
    pub age_seconds: Option<u64>,
    /// Seconds for which the node has been blind. `None` if the node is coherent, or has never been coherent.
    pub blind_for_seconds: Option<u64>,
    /// The token's issuer. It may be forged unless the token is accepted.
    pub issuer: Option<ExplainedIssuer>,
    /// The issuers and issuer templates that the policy accepts. Empty unless it rejects the token's issuer.
    pub accepted_issuers: Vec<String>,
    /// The audiences that the policy accepts for the token's issuer. Empty unless it rejects the token's audience.
    pub accepted_audiences: Vec<String>,
    /// The signing key that the token's header names.
    pub key: Option<ExplainedKey>,
    /// The token's timestamps. They may be forged unless the token is accepted.
    pub time: Option<ExplainedTime>,
    /// The key or certificate that the sender must prove possession of on every request. Set only for an accepted token
    /// that is bound. The explanation does not check a proof.
    pub binding: Option<ExplainedBinding>,
    /// The identity provider that validates the token, if the node calls one.
    pub provider: Option<ExplainedProvider>,
    /// The result of confirming the token with the provider, if its issuer has rechecks.
    pub recheck: Option<ExplainedRecheck>,
    /// The revocation that covers the token.
    pub revoked: Option<ExplainedRevocation>,
}

impl Explanation {
    fn add_accepted_audiences(&mut self, rules: &crate::Rules) {
        if self.code == Some(VerifyError::WrongAudience.code()) {
            self.accepted_audiences = rules.audiences().unwrap_or_default().to_vec();
        }
    }
}

/// Whether a node would accept a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub enum Decision {
    /// The token is valid.
    Accepted,
    /// The token is rejected.
    Refused,
    /// The node cannot check the token, because the issuer is unavailable or the node is blind.
    CouldNotTell,
}

/// The issuer of an explained token.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct ExplainedIssuer {
    /// The issuer's URL.
    pub url: String,
    /// Whether the policy accepts the issuer.
    pub known: bool,
    /// Seconds since the issuer's JWKS was fetched.
    pub keys_age_seconds: Option<u64>,
    /// The generation of the issuer's JWKS.
    pub generation: Option<u64>,
}

/// The signing key of an explained token.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct ExplainedKey {
    /// The `kid` in the token's header.
    pub kid: Option<String>,
    /// The `alg` in the token's header.
    pub alg: &'static str,
    /// Whether the issuer's current JWKS contains a matching key. If the issuer is not accepted: whether any JWKS on this
    /// node does.
    pub in_current_set: bool,
}

/// The key or certificate that an explained token is bound to (`cnf`, RFC 7800), in base64url.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct ExplainedBinding {
    /// SHA-256 thumbprint of the holder's key. Every request needs a DPoP proof signed with this key (RFC 9449).
    pub jkt: Option<String>,
    /// SHA-256 thumbprint of the client certificate that the connection must use (RFC 8705).
    #[serde(rename = "x5t#S256")]
    pub x5t_s256: Option<String>,
}

/// The identity provider of an explained token.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct ExplainedProvider {
    /// Age of the provider's response about the token, in seconds, if this node has that response.
    #[serde(rename = "asked_seconds_ago")]
    pub(crate) response_age_seconds: Option<u64>,
    /// Number of failed calls since the last successful call.
    pub failures: u32,
    /// Whether the circuit breaker is open. While it is, the node sends the provider only one test call at a time.
    #[serde(rename = "open")]
    pub(crate) circuit_open: bool,
    /// The most recent error, or what to check if the provider reports every token as inactive.
    #[serde(rename = "trouble")]
    pub(crate) last_error: Option<String>,
}

impl ExplainedProvider {
    /// Age of the provider's response about the token, in seconds, if this node has that response.
    #[must_use]
    pub const fn response_age_seconds(&self) -> Option<u64> {
        self.response_age_seconds
    }

    /// Whether the circuit breaker is open. While it is, the node sends the provider only one test call at a time.
    #[must_use]
    pub const fn circuit_open(&self) -> bool {
        self.circuit_open
    }

    /// The most recent error, or what to check if the provider reports every token as inactive.
    #[must_use]
    pub fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }
}

/// The timestamps of an explained token, in seconds since the Unix epoch.
#[derive(Debug, Clone, Copy, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct ExplainedTime {
    /// The token's `iat` claim.
    pub issued_at: Option<Unix>,
    /// The token's `exp` claim.
    pub expires_at: Option<Unix>,
    /// The node's wall clock.
    pub now: Unix,
}

/// The revocation that covers a token.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct ExplainedRevocation {
    /// The kind of scope that was revoked: token, jti, session, subject, client, key, issuer or claim.
    pub scope: &'static str,
    /// When the revocation was created, by the wall clock of the node that created it.
    pub at: Unix,
    /// Who created the revocation.
    pub by: String,
    /// The reason that was given for the revocation.
    pub why: String,
    /// Tokens issued in or before this second are revoked.
    pub not_before: Unix,
}

impl From<RevocationMatch> for ExplainedRevocation {
    fn from(revocation: RevocationMatch) -> Self {
        Self {
            scope: revocation.kind.as_str(),
            at: revocation.note.at,
            by: revocation.note.by,
            why: revocation.note.why,
            not_before: revocation.not_before,
        }
    }
}

impl Verifier {
    /// Explains what would happen to a token. Verifies it like any other call, which can fetch keys.
    pub async fn explain(&self, token: impl AsRef<[u8]>) -> Explanation {
        self.explain_with_verdict(token.as_ref()).await.0
    }

    /// Like [`Verifier::explain`], and also returns the verdict of an accepted token. For authmesh's own crates. The
    /// verdict must not grant access, because no proof of possession was checked.
    #[doc(hidden)]
    pub async fn explain_with_verdict(&self, token: &[u8]) -> (Explanation, Option<Arc<Verdict>>) {
        let result = self.answer_without_proof(token).await;
        let (decision, code, reason) = match &result {
            Ok(verification) => {
                let reason = if verification.outcome == Outcome::Stale {
                    let age = verification.age.as_secs();
                    format!("accepted from a stale response that is {age} s old: the provider is unavailable")
                } else if verification.verdict.binding().is_some() {
                    "accepted with a proof of possession: the token is bound, and not a bearer token".to_owned()
                } else {
                    "accepted".to_owned()
                };
                (Decision::Accepted, None, reason)
            }
            Err(error) => {
                let decision = match error.fault() {
                    Fault::Token => Decision::Refused,
                    Fault::Service => Decision::CouldNotTell,
                };
                (decision, Some(error.code()), error.to_string())
            }
        };

        let accepted = result.as_ref().ok();
        let blind_for = match &result {
            Ok(verification) => verification.blind_for,
            Err(VerifyError::Blind { blind_for }) => *blind_for,
            Err(_) => None,
        };
        let binding = accepted.and_then(|verification| verification.verdict.binding());
        let encode = |thumbprint: &[u8; 32]| base64url::encode(thumbprint);
        let mut explanation = Explanation {
            decision,
            code,
            reason,
            hint: None,
            outcome: accepted.map(|verification| verification.outcome.as_str()),
            level: accepted.map(|verification| verification.level.as_str()),
            age_seconds: accepted.map(|verification| verification.age.as_secs()),
            blind_for_seconds: blind_for.map(|duration| duration.as_secs()),
            issuer: None,
            accepted_issuers: Vec::new(),
            accepted_audiences: Vec::new(),
            key: None,
            time: None,
            binding: binding.map(|binding| ExplainedBinding {
                jkt: binding.jkt().map(encode),
                x5t_s256: binding.x5t_s256().map(encode),
            }),
            provider: None,
            recheck: None,
            revoked: None,
        };

        if self.check_size(token).is_ok() {
            if let Ok(Some(query)) = self.provider_query(token) {
                let verdict = accepted.map(|verification| &*verification.verdict);
                self.explain_provider(&query, verdict, &mut explanation);
                if let Err(error) = &result
                    && let Some(hint) = lifetime_hint(error, query.rules)
                {
                    explanation.hint = Some(hint.to_owned());
                }
            } else {
                self.explain_jwt(token, matches!(result, Err(VerifyError::Revoked(_))), &mut explanation);
                self.explain_recheck(token, &result, &mut explanation);
            }
        }
        (explanation, result.ok().map(|verification| verification.verdict))
    }

    fn explain_provider(&self, query: &ProviderQuery<'_>, verdict: Option<&Verdict>, explanation: &mut Explanation) {
        let now = self.shared.node.issuer_now(query.upstream.issuer());
        let status = query.upstream.status();
        let cache_key = query.upstream.entry_name(query.token.as_bytes());
        let response = query.upstream.responses.cached(&cache_key);

        explanation.issuer = Some(ExplainedIssuer {
            url: status.issuer,
            known: true,
            keys_age_seconds: None,
            generation: None,
        });
        explanation.add_accepted_audiences(query.rules);

        let is_inactive = explanation.code == Some(VerifyError::Inactive.code());
        // If the provider reports all tokens as inactive, `trouble` already says what to check.
        if is_inactive && !status.all_inactive {
            explanation.hint = query.upstream.advise_on_inactive(query.token.as_bytes(), now.wall);
        }
        let named_issuer = response.as_ref().and_then(|response| response.issuer.as_deref());
        if let Some(other) = named_issuer.filter(|other| *other != query.upstream.issuer()) {
            explanation.hint = Some(format!("the provider's response names another issuer: {other}"));
        }

        explanation.provider = Some(ExplainedProvider {
            response_age_seconds: match &response {
                Some(response) => Some(now.boot.since(response.called_at(now)).as_secs()),
                None if is_inactive => {
                    // Inactive tokens have their own cache. Without an entry there, the provider was called just now.
                    let called_at = query.upstream.inactive.called_at(&cache_key).unwrap_or(now.boot);
                    Some(now.boot.since(called_at).as_secs())
                }
                None => explanation.age_seconds,
            },
            failures: status.failures,
            circuit_open: status.circuit_open,
            last_error: status.last_error,
        });

        let times = match (verdict, &response) {
            (Some(verdict), _) => Some((verdict.issued_at(), Some(verdict.expires_at()))),
            (None, Some(response)) => Some((response.issued_at, response.expires_at)),
            (None, None) => None,
        };
        explanation.time = times.map(|(issued_at, expires_at)| ExplainedTime {
            issued_at,
            expires_at,
            now: now.wall,
        });

        if explanation.code == Some("revoked") {
            let revocation = response.and_then(|response| self.revocation_for(query, &response, now));
            explanation.revoked = revocation.map(ExplainedRevocation::from);
        }
    }

    fn explain_jwt(&self, token: &[u8], is_revoked: bool, explanation: &mut Explanation) {
        let Ok(jws) = self.parse_jws(token) else { return };
        let mut key = ExplainedKey {
            kid: jws.header().kid().map(ToString::to_string),
            alg: jws.header().algorithm().name(),
            in_current_set: false,
        };
        let Ok(payload) = jose::json::parse_object(jws.payload()) else {
            explanation.key = Some(key);
            return;
        };

        let hint = explanation
            .code
            .and_then(|code| find_hint(code, &payload).or_else(|| self.find_lifetime_hint(code, token)));
        let is_wrong_secret = explanation.code == Some(VerifyError::BadSignature.code())
            && AlgorithmSet::HMAC.contains(jws.header().algorithm());
        explanation.hint = hint.or(is_wrong_secret.then_some(WRONG_SECRET_HINT)).map(str::to_owned);

        let now = self
            .shared
            .node
            .issuer_now(self.issuer_of(&payload).unwrap_or_default());
        let seconds = |name: &str| payload.get(name)?.as_f64().map(|at| at as Unix);
        explanation.time = Some(ExplainedTime {
            issued_at: seconds("iat"),
            expires_at: seconds("exp"),
            now: now.wall,
        });

        if let Ok(url) = self.issuer_of(&payload)
            && let Some(configured_issuer) = self.shared.find_issuer(url)
            && let Some(rules) = self.rules_for(url, &configured_issuer)
        {
            explanation.add_accepted_audiences(rules);
            // `None` if the issuer matches a template, but this node has not loaded its keys yet.
            let issuer = self.shared.issuer(url);
            let status = issuer.as_ref().map(|issuer| issuer.status(now.boot));
            explanation.issuer = Some(ExplainedIssuer {
                url: url.to_owned(),
                known: true,
                keys_age_seconds: status.as_ref().and_then(|status| status.age_seconds),
                generation: status.map(|status| status.generation),
            });

            if let Some(keys) = issuer.and_then(|issuer| issuer.trusted_keys(now.boot)) {
                key.in_current_set = keys.jwks.candidates(jws.header()).is_ok();
                if is_revoked
                    && let Ok(signing_key) = check_signature(&keys, &jws, rules.algorithms)
                    && let Ok(valid_claims) = claims::check(rules, jws.header().typ(), now.wall, &payload)
                {
                    let token_hash = jws.signing_input_sha256();
                    let scopes = token_scopes(&self.shared.node, url, &token_hash, Some(&signing_key), &valid_claims);
                    let revocation = self.shared.node.find_revocation(&Revocable {
                        scopes: &scopes,
                        issuer: url,
                        claims: &valid_claims.json(jws.payload()),
                    });
                    explanation.revoked = revocation.map(ExplainedRevocation::from);
                }
            }
        } else if let Ok(url) = claims::issuer(&payload) {
            explanation.issuer = Some(ExplainedIssuer {
                url: url.to_owned(),
                known: false,
                keys_age_seconds: None,
                generation: None,
            });
            explanation.accepted_issuers = self.policy().issuers.keys().cloned().collect();
            let mut key_sets = self.shared.all_issuers().filter_map(|issuer| issuer.current_keys());
            key.in_current_set = key_sets.any(|keys| keys.jwks.candidates(jws.header()).is_ok());
        }
        explanation.key = Some(key);
    }
}
