//! Signs a service's caller out, by the caller's verified claims.

use authmesh_core::RevokeError;
use authmesh_core::internal::sign_out::{CallerScope, CallerSignOut};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::SignOutError::{Forbidden, Invalid};
use super::{PlanResult, Planner};
use crate::serve::observe::trail::current_client_address;

/// Not `Debug`, because claims must not be logged.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CallerRequest {
    claims: Map<String, Value>,
    why: Option<String>,
    #[serde(default)]
    tokens_only: bool,
}

impl Planner {
    pub(super) async fn plan_for_user(self, request: CallerRequest) -> PlanResult {
        self.plan_for_caller(request, CallerScope::User)
    }

    pub(super) async fn plan_for_session(self, request: CallerRequest) -> PlanResult {
        self.plan_for_caller(request, CallerScope::Session)
    }

    fn plan_for_caller(self, request: CallerRequest, scope: CallerScope) -> PlanResult {
        // Among several issuers, claims without `iss` could also be the trimmed claims of another issuer's user.
        let is_unambiguous =
            self.verifier.policy().issuers.len() == 1 || request.claims.get("iss").is_some_and(Value::is_string);
        let Some(issuer) = self.verifier.issuer_of(&request.claims).ok().filter(|_| is_unambiguous) else {
            return Err(Invalid(
                "the claims have no `iss`: pass all claims of the caller".into(),
            ));
        };

        let options = CallerSignOut {
            scope,
            by: self.author,
            why: request.why.unwrap_or_default(),
            tokens_only: request.tokens_only,
        };
        let plan = self
            .sign_outs
            .steps
            .plan_for_caller(&self.verifier, issuer, &request.claims, &options)
            .map_err(|error| match error {
                RevokeError::UnknownIssuer => {
                    Forbidden("`iss` is not an issuer that accepts the audience of this follower")
                }
                error => Invalid(error.to_string()),
            })?;
        Ok(plan
            .into_iter()
            .map(|request| request.with_client_address(current_client_address()))
            .collect())
    }
}
