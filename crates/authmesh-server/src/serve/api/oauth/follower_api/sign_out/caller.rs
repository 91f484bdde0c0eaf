//! Signs a service's caller out, by the caller's verified claims.

use authmesh_core::{API_KEYS_SUFFIX, CallerIds};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::SignOutError::{Forbidden, Invalid};
use super::{PlanResult, Planner, SignOutError};
use crate::serve::api::revocation_request::UserRequest;
use crate::serve::node::sign_out::IdCheck;

/// Not `Debug`, because claims must not be logged.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CallerRequest {
    claims: Map<String, Value>,
    why: Option<String>,
}

impl Planner {
    pub(super) async fn plan_for_user(self, request: CallerRequest) -> PlanResult {
        let (ids, common) = self.identify(request)?;
        let requests = ids.user.iter().map(|id| UserRequest {
            subject: Some(id.clone()),
            ..common.clone()
        });
        let mut sign_outs = self.prepare_for_caller(requests.collect(), &ids).await?;
        let Some((_, others)) = sign_outs.split_first_mut() else {
            return Err(Invalid(
                "the claims name no user (`sub`): sign out the token instead".into(),
            ));
        };
        others.iter_mut().for_each(|sign_out| sign_out.sessions = None);
        Ok(sign_outs)
    }

    pub(super) async fn plan_for_session(self, request: CallerRequest) -> PlanResult {
        let (ids, mut request) = self.identify(request)?;
        if ids.session.is_none() {
            return Err(Invalid(
                "the claims name no session (`sid`): sign out the user or the token instead".into(),
            ));
        }
        request.session.clone_from(&ids.session);
        self.prepare_for_caller(vec![request], &ids).await
    }

    /// Returns the caller's IDs, and a request that lacks only its target.
    fn identify(&self, CallerRequest { claims, why }: CallerRequest) -> Result<(CallerIds, UserRequest), SignOutError> {
        let issuer = claims.get("iss").and_then(Value::as_str);
        let issuer = issuer.ok_or_else(|| Invalid("the claims have no `iss`: pass all claims of the caller".into()))?;
        // The user of an API key is its owner, whose sessions end. The keys stay valid.
        let issuer = issuer.trim_end_matches(API_KEYS_SUFFIX);
        let ids = self.verifier.caller_ids(issuer, &claims);
        let ids = ids.ok_or(Forbidden(
            "`iss` is not an issuer that accepts the audience of this follower",
        ))?;
        let request = UserRequest {
            issuer: Some(issuer.to_owned()),
            why,
            ..UserRequest::default()
        };
        Ok((ids, request))
    }

    async fn prepare_for_caller(&self, requests: Vec<UserRequest>, ids: &CallerIds) -> PlanResult {
        let mut sign_outs = self.prepare(requests).await?;
        for sign_out in &mut sign_outs {
            sign_out.order = sign_out.order.clone().covering(ids.issued_at.unwrap_or(0));
            sign_out.issued_at = ids.issued_at;
            // An ID from a verified token cannot be mistyped.
            sign_out.id_check = IdCheck::default();
        }
        Ok(sign_outs)
    }
}
