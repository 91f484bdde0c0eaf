//! `POST /follow/sign-out` and the paths below it: sign one user out for a follower, at the issuers that accept the
//! follower's audience.

mod caller;
mod ids;

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::Verifier;
use authmesh_core::internal::sign_out::{PROVIDER_TIMEOUT, SignOutRequest};
use axum::Json;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use serde::de::DeserializeOwned;

use super::{bad_request, forbidden};
use crate::serve::api::oauth::{OAuthState, table_full, timed_out};
use crate::serve::api::rest::problem::Problem;
use crate::serve::api::revocation_request::{RevokeRequest, UserRequest};
use crate::serve::base::peer::PeerAddr;
use crate::serve::base::replies::unavailable;
use crate::serve::node::sign_out::SignOutService;
use crate::serve::observe::trail::with_client_address;

pub(crate) const PATH: &str = "/follow/sign-out";
pub(crate) const USER_PATH: &str = "/follow/sign-out/user";
pub(crate) const SESSION_PATH: &str = "/follow/sign-out/session";

pub(in crate::serve::api::oauth) async fn by_id(State(app): State<Arc<OAuthState>>, request: Request) -> Response {
    handle(&app, request, Planner::plan_for_id).await
}

pub(in crate::serve::api::oauth) async fn user(State(app): State<Arc<OAuthState>>, request: Request) -> Response {
    handle(&app, request, Planner::plan_for_user).await
}

pub(in crate::serve::api::oauth) async fn session(State(app): State<Arc<OAuthState>>, request: Request) -> Response {
    handle(&app, request, Planner::plan_for_session).await
}

async fn handle<T: DeserializeOwned, F: Future<Output = PlanResult>>(
    app: &OAuthState,
    request: Request,
    plan: impl FnOnce(Planner, T) -> F,
) -> Response {
    let client_address = PeerAddr::for_audit(&request);
    let request = match app.read_follower_request(PATH, request).await {
        Ok(request) => request,
        Err(response) => return response,
    };
    let name = &request.follower.name;
    if !request.follower.may_sign_out {
        return forbidden(&format!(
            "this follower may not sign users out: add {name} to server.followers_may_sign_out"
        ));
    }
    if !app.mesh.has_room_for_services() {
        return table_full();
    }
    let planner = Planner {
        sign_outs: app.sign_outs.clone(),
        verifier: request.rules.verifier().clone(),
        author: format!("follower {name}"),
    };
    let sign_out = with_client_address(client_address, async {
        let requests = plan(planner, request.body).await?;
        Ok::<_, SignOutError>(Json(app.sign_outs.steps.sign_out_for_follower(requests).await?))
    });
    match tokio::time::timeout(app.limits.request_timeout + PROVIDER_TIMEOUT, sign_out).await {
        Ok(result) => result.into_response(),
        Err(_) => timed_out(),
    }
}

/// Turns a follower's request into the revocations that the follower may make.
struct Planner {
    sign_outs: SignOutService,
    /// Accepts only tokens for the follower's audiences.
    verifier: Verifier,
    author: String,
}

type PlanResult = Result<Vec<SignOutRequest>, SignOutError>;

impl Planner {
    async fn prepare(&self, requests: Vec<UserRequest>) -> PlanResult {
        let entry_index = None;
        let count_cached = false;
        let mut sign_outs = Vec::new();
        for request in requests {
            let request = RevokeRequest::from(request);
            sign_outs.extend(
                request
                    .into_sign_outs(&self.sign_outs, &self.author, entry_index, count_cached)
                    .await?,
            );
        }
        Ok(sign_outs)
    }
}

enum SignOutError {
    Invalid(String),
    Forbidden(&'static str),
    Unavailable(String),
}

impl<T: Into<Problem>> From<T> for SignOutError {
    fn from(problem: T) -> Self {
        let problem = problem.into();
        if problem.status().is_client_error() {
            Self::Invalid(problem.detail().to_owned())
        } else {
            Self::Unavailable(problem.detail().to_owned())
        }
    }
}

impl IntoResponse for SignOutError {
    fn into_response(self) -> Response {
        match self {
            Self::Invalid(description) => bad_request(&description),
            Self::Forbidden(description) => forbidden(description),
            Self::Unavailable(description) => unavailable(Duration::from_secs(1), &description),
        }
    }
}
