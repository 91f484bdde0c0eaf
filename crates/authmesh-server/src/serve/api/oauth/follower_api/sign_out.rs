//! `POST /follow/sign-out`: signs one user out for a follower, at an issuer that accepts the follower's audience.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{Fault, Verifier, VerifyError};
use axum::Json;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use serde_json::json;

use super::{FollowerRequest, bad_request, forbidden};
use crate::serve::api::oauth::{OAuthState, timed_out};
use crate::serve::api::rest::problem::Problem;
use crate::serve::api::revocation_request::{RevokeRequest, UserRequest, parse_token};
use crate::serve::base::peer::PeerAddr;
use crate::serve::base::replies::unavailable;
use crate::serve::node::sign_out::{PROVIDER_TIMEOUT, Wait};
use crate::serve::observe::trail::with_client_address;

pub(crate) const PATH: &str = "/follow/sign-out";

pub(in crate::serve::api::oauth) async fn handle(State(app): State<Arc<OAuthState>>, request: Request) -> Response {
    let client_address = PeerAddr::for_audit(&request);
    let request = match app.read_follower_request(PATH, request).await {
        Ok(request) => request,
        Err(response) => return response,
    };
    let sign_out = with_client_address(client_address, app.sign_out_for(request));
    match tokio::time::timeout(app.limits.request_timeout + PROVIDER_TIMEOUT, sign_out).await {
        Ok(Ok(response) | Err(response)) => response,
        Err(_) => timed_out(),
    }
}

impl OAuthState {
    async fn sign_out_for(&self, request: FollowerRequest<UserRequest>) -> Result<Response, Response> {
        let FollowerRequest {
            follower,
            verifier,
            mut body,
            ..
        } = request;
        if !follower.may_sign_out {
            let name = &follower.name;
            return Err(forbidden(&format!(
                "this follower may not sign users out: add {name} to server.followers_may_sign_out"
            )));
        }
        match (&body.token, &body.session, &body.subject) {
            (Some(token), None, None) => self.check_own_token(&verifier, token).await?,
            (None, Some(_), None) | (None, None, Some(_)) => {
                body.issuer = Some(
                    self.choose_issuer(&verifier, body.issuer.take())
                        .map_err(|error| *error)?,
                );
            }
            _ => return Err(bad_request("set exactly one of `token`, `session` and `subject`")),
        }
        let (author, entry_index, count_cached) = (format!("follower {}", follower.name), None, false);
        let requests = RevokeRequest::from(body).into_sign_outs(&self.node, &author, entry_index, count_cached);
        let requests = requests.await.map_err(error_response)?;
        let Some(only_request) = requests.first() else {
            return Err(bad_request("the request selects no issuer"));
        };
        let scopes = self.node.mesh.sign_out_scopes(&only_request.order).await;
        let scopes = scopes.map_err(error_response)?;
        let receipts = self.node.sign_out(requests, Wait::default()).await;
        let receipt = receipts.map_err(|batch| error_response(batch.error))?.pop();
        let body = json!({ "receipt": receipt, "marks": scopes.revocations(), "key": scopes.key() });
        Ok(Json(body).into_response())
    }

    /// Fails if the token is not one of the follower's tokens.
    async fn check_own_token(&self, verifier: &Verifier, token: &str) -> Result<(), Response> {
        let token = parse_token("token", token).map_err(error_response)?;
        // Only a refresh token from the token records has an issuer here. It has no audience.
        if let Some(issuer) = self.node.resolve_token(&token).1.issuer {
            return self
                .choose_issuer(verifier, Some(issuer))
                .map(drop)
                .map_err(|error| *error);
        }
        match verifier.answer(&token).await {
            // These errors do not mean that the token is for another service, and neither does an outage.
            Ok(_) | Err(VerifyError::Revoked(_) | VerifyError::Inactive | VerifyError::Bound) => Ok(()),
            Err(error) if error.fault() != Fault::Token => Ok(()),
            Err(error) => Err(bad_request(&format!(
                "the token is not valid for this service: {error}"
            ))),
        }
    }

    fn choose_issuer(&self, verifier: &Verifier, named: Option<String>) -> Result<String, Box<Response>> {
        if let Some(issuer) = named {
            return match verifier.accepts_issuer(&issuer) {
                true => Ok(issuer),
                false => Err(forbidden("`issuer` is not an issuer that accepts the audience of this follower").into()),
            };
        }
        // The policy also lists URL patterns, each of which stands for many issuers.
        let is_configured = |name: &String| self.node.mesh.issuers().any(|issuer| issuer == name);
        let has_pattern = !verifier.policy().issuers.keys().all(is_configured);
        let issuer = self.node.default_among(|issuer| verifier.accepts_issuer(issuer));
        issuer.filter(|_| !has_pattern).map(str::to_owned).ok_or_else(|| {
            bad_request("several issuers accept the audience of this follower: set `issuer` to the user's `iss`").into()
        })
    }
}

fn error_response(problem: impl Into<Problem>) -> Response {
    let problem = problem.into();
    match problem.status().is_client_error() {
        true => bad_request(problem.detail()),
        false => unavailable(Duration::from_secs(1), problem.detail()),
    }
}
