//! Parses the form of an `/introspect` or `/revoke` request, and authenticates its client.

use std::sync::Arc;

use axum::extract::{Form as UrlEncoded, FromRequest as _, Request};
use axum::response::Response;
use http::{HeaderMap, StatusCode};
use serde::{Deserialize, Deserializer};

use super::clients::OAuthClient;
use super::{OAuthState, timed_out};
use crate::serve::base::peer::PeerAddr;
use crate::serve::base::replies::oauth_error;

/// The parameters of both endpoints. Others are ignored, and none may occur twice (RFC 6749 section 3.2). Not `Debug`,
/// because it contains a token and a secret.
#[derive(Deserialize)]
pub(super) struct Form {
    #[serde(default, deserialize_with = "not_empty")]
    pub(super) token: Option<String>,
    #[serde(default, deserialize_with = "not_empty")]
    pub(super) token_type_hint: Option<String>,
    #[serde(default, deserialize_with = "not_empty")]
    pub(super) client_id: Option<String>,
    #[serde(default, deserialize_with = "not_empty")]
    pub(super) client_secret: Option<String>,
    /// Only for `/introspect`: the number of seconds to wait for the token to become invalid (long polling).
    #[serde(default, deserialize_with = "not_empty")]
    pub(super) wait: Option<String>,
}

/// An empty parameter counts as missing (RFC 6749 section 3.2).
fn not_empty<'de, D: Deserializer<'de>>(value: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(value)?;
    Ok(Some(text).filter(|text| !text.is_empty()))
}

pub(super) struct OAuthRequest {
    pub(super) client: Arc<OAuthClient>,
    pub(super) token: String,
    pub(super) form: Form,
    pub(super) headers: HeaderMap,
}

impl OAuthState {
    /// Reads a request and authenticates its client. The error is the response.
    pub(super) async fn read_request(
        &self,
        endpoint: &'static str,
        request: Request,
    ) -> Result<OAuthRequest, Response> {
        let reject = |description: &str| oauth_error(StatusCode::BAD_REQUEST, "invalid_request", description);
        if request.uri().query().is_some_and(|query| !query.is_empty()) {
            return Err(reject("send all parameters in the body, because URLs are often logged"));
        }
        let headers = request.headers().clone();
        let peer = request.extensions().get::<PeerAddr>().copied();
        let body = UrlEncoded::<Form>::from_request(request, &());
        let mut form = match tokio::time::timeout(self.limits.request_timeout, body).await {
            Ok(Ok(UrlEncoded(form))) => form,
            Ok(Err(error)) if error.status() == StatusCode::PAYLOAD_TOO_LARGE => {
                let description = "the body is larger than 64 KiB";
                return Err(oauth_error(error.status(), "invalid_request", description));
            }
            Ok(Err(_)) => {
                return Err(reject(
                    "the body must be application/x-www-form-urlencoded, with each parameter at most once",
                ));
            }
            Err(_) => return Err(timed_out()),
        };
        let client = self.clients.borrow().authenticate(&headers, &form);
        let client = client.map_err(|error| error.to_response(&self.mesh, endpoint, peer.as_ref()))?;
        let token = form
            .token
            .take()
            .ok_or_else(|| reject("the parameter `token` is missing"))?;
        Ok(OAuthRequest {
            client,
            token,
            form,
            headers,
        })
    }
}
