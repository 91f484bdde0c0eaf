//! The endpoints with which a follower verifies tokens, signs users out and reports its counters.
//! `docs/design/protocol/followers.md` describes them.

pub(super) mod report;
pub(super) mod sign_out;
pub(super) mod verify;

use std::sync::Arc;

use authmesh_core::internal::FollowerRules;
use authmesh_core::jose::json::{DeserializeError, deserialize};
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, FromRequest as _, Request};
use axum::response::Response;
use http::{HeaderMap, StatusCode};
use serde::de::DeserializeOwned;

use super::clients::Follower;
use super::{OAuthState, timed_out};
use crate::serve::base::peer::PeerAddr;
use crate::serve::base::problems::FOLLOWER_REFUSED;
use crate::serve::base::replies::oauth_error;

const BODY_LIMIT: usize = 1 << 20;

struct FollowerRequest<T> {
    follower: Arc<Follower>,
    rules: Arc<FollowerRules>,
    headers: HeaderMap,
    body: T,
}

impl OAuthState {
    /// Authenticates the follower, and only then reads the body. The error is the response.
    async fn read_follower_request<T: DeserializeOwned>(
        &self,
        path: &'static str,
        mut request: Request,
    ) -> Result<FollowerRequest<T>, Response> {
        let headers = std::mem::take(request.headers_mut());
        let follower = self.clients.borrow().authenticate_follower(&headers);
        let peer = request.extensions().get::<PeerAddr>();
        let follower = follower.map_err(|error| error.to_response(&self.mesh, path, peer))?;
        let Some(rules) = follower.rules.clone() else {
            let description = unknown_audience(&follower.name);
            self.mesh
                .set_problem(FOLLOWER_REFUSED, Some(&follower.name), Some(&description));
            return Err(forbidden(&description));
        };
        let body = self.read_json(request).await?;
        Ok(FollowerRequest {
            follower,
            rules,
            headers,
            body,
        })
    }

    /// The error is the response.
    async fn read_json<T: DeserializeOwned>(&self, mut request: Request) -> Result<T, Response> {
        if request.uri().query().is_some_and(|query| !query.is_empty()) {
            return Err(bad_request("send all parameters in the body"));
        }
        DefaultBodyLimit::max(BODY_LIMIT).apply(&mut request);
        let body = tokio::time::timeout(self.limits.request_timeout, Bytes::from_request(request, &())).await;
        let body = body.map_err(|_| timed_out())?.map_err(|error| match error.status() {
            StatusCode::PAYLOAD_TOO_LARGE => bad_request("the body is larger than 1 MiB"),
            _ => bad_request("the body could not be read"),
        })?;
        deserialize(&body).map_err(|error| match error {
            DeserializeError::ReservedName => bad_request(&error.to_string()),
            DeserializeError::Invalid(error) if error.is_data() => {
                bad_request("the body has a missing or unknown field, or a field of the wrong type")
            }
            DeserializeError::Invalid(_) => bad_request("the body is not valid JSON"),
        })
    }
}

fn unknown_audience(name: &str) -> String {
    format!(
        "no issuer accepts the audience of this follower: in server.followers, write {name}=AUDIENCE with an \
         audience from issuers[].audience"
    )
}

fn bad_request(description: &str) -> Response {
    oauth_error(StatusCode::BAD_REQUEST, "invalid_request", description)
}

fn forbidden(description: &str) -> Response {
    oauth_error(StatusCode::FORBIDDEN, "unauthorized_client", description)
}
