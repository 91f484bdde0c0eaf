//! Signs out a subject, a session or a token that a service names.

use std::time::Duration;

use authmesh_core::internal::API_KEYS_SUFFIX;
use authmesh_core::{Fault, Verdict, VerifyError};
use authmesh_tokens::Record;
use authmesh_tokens::internal::SERVICE_SCOPE_PREFIX;
use tokio::time::timeout;

use super::SignOutError::{Forbidden, Invalid, Unavailable};
use super::{PlanResult, Planner, SignOutError};
use crate::serve::api::revocation_request::{UserRequest, parse_token, validate_id};

/// How long to wait for the verdict on a token. After that, the provider counts as unavailable.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3);
const SERVICE_KEY: SignOutError =
    Forbidden("a follower cannot revoke an API key with `tokens:` scopes: use `authmesh tokens end`");

impl Planner {
    pub(super) async fn plan_for_id(self, request: UserRequest) -> PlanResult {
        if let Some(session) = &request.except_session {
            validate_id("except_session", session)?;
        }
        match (&request.token, &request.session, &request.subject) {
            (Some(token), None, None) => {
                self.check_own_token(token).await?;
                return self.prepare(vec![request]).await;
            }
            (None, Some(session), None) => validate_id("session", session)?,
            (None, None, Some(subject)) => validate_id("subject", subject)?,
            _ => return Err(Invalid("set exactly one of `token`, `session` and `subject`".into())),
        }
        let mut requests = Vec::new();
        for issuer in self.choose_issuers(request.issuer.as_deref())? {
            let request = UserRequest {
                issuer: Some(issuer.to_owned()),
                ..request.clone()
            };
            match &request.subject {
                Some(owner) if issuer.ends_with(API_KEYS_SUFFIX) => {
                    requests.extend(self.spare_service_keys(issuer, owner, &request).await?);
                }
                _ => requests.push(request),
            }
        }
        self.prepare(requests).await
    }

    /// Fails if the token is not one of the follower's tokens.
    async fn check_own_token(&self, token: &str) -> Result<(), SignOutError> {
        let token = parse_token("token", token)?;
        // A refresh token has no audience.
        if let Some(issuer) = self.sign_outs.issuer_of_refresh_token(&token) {
            return self.choose_issuers(Some(issuer)).map(drop);
        }
        let verification = async {
            let result = self.verifier.verify_detailed(&token).await;
            self.verifier.or_as_refresh_token(token.as_bytes(), result).await
        };
        match timeout(VERIFY_TIMEOUT, verification).await {
            Ok(Ok(verified)) if is_service_key(&verified.verdict) => Err(SERVICE_KEY),
            // These errors do not mean that the token is for another service, and neither does an outage.
            Ok(Err(
                VerifyError::Revoked(_) | VerifyError::Expired { .. } | VerifyError::Inactive | VerifyError::Bound,
            )) => Ok(()),
            Ok(Err(error)) if error.fault() == Fault::Token => {
                Err(Invalid(format!("the token is not valid for this service: {error}")))
            }
            _ => Ok(()),
        }
    }

    /// Without a named issuer, the ID may come from the only provider or from the token records, so both are chosen.
    fn choose_issuers<'a>(&'a self, named: Option<&'a str>) -> Result<Vec<&'a str>, SignOutError> {
        let is_accepted = |issuer: &str| self.verifier.accepts_issuer(issuer);
        match named {
            Some(issuer) if is_accepted(issuer) => return Ok(vec![issuer]),
            Some(_) => {
                return Err(Forbidden(
                    "`issuer` is not an issuer that accepts the audience of this follower",
                ));
            }
            None => {}
        }
        // The policy also lists URL patterns, each of which stands for many issuers.
        let has_pattern = !self
            .verifier
            .policy()
            .issuers
            .keys()
            .all(|name| self.sign_outs.mesh.issuers().any(|issuer| issuer == name));
        let Some(default) = self.sign_outs.default_among(is_accepted).filter(|_| !has_pattern) else {
            let description = "several issuers accept the audience of this follower: set `issuer` to the user's `iss`";
            return Err(Invalid(description.into()));
        };
        let own = self
            .sign_outs
            .tokens
            .as_ref()
            .map(|tokens| tokens.issuer())
            .filter(|own| *own != default && is_accepted(own));
        Ok([default].into_iter().chain(own).collect())
    }

    /// A revocation of the owner would cover the keys of services too. If there are any, it is replaced by one for each
    /// other key.
    async fn spare_service_keys(
        &self,
        issuer: &str,
        owner: &str,
        request: &UserRequest,
    ) -> Result<Vec<UserRequest>, SignOutError> {
        let Some(tokens) = self
            .sign_outs
            .tokens
            .as_ref()
            .filter(|_| self.sign_outs.steps.is_records_issuer(issuer))
        else {
            return Err(Unavailable(
                "only a node with the token table can revoke API keys for a follower".into(),
            ));
        };
        let keys = tokens.api_keys(owner).await?;
        let (service_keys, other_keys): (Vec<_>, Vec<_>) = keys.into_iter().partition(Record::is_service_key);
        match (&service_keys[..], &other_keys[..]) {
            ([], _) => Ok(vec![request.clone()]),
            (_, []) => Err(SERVICE_KEY),
            _ => Ok(other_keys
                .iter()
                .map(|key| UserRequest {
                    subject: None,
                    jti: Some(key.id.to_string()),
                    ..request.clone()
                })
                .collect()),
        }
    }
}

fn is_service_key(verdict: &Verdict) -> bool {
    verdict.issuer().ends_with(API_KEYS_SUFFIX) && verdict.scopes().any(|scope| scope.starts_with(SERVICE_SCOPE_PREFIX))
}
