//! Validates opaque tokens at the provider's userinfo endpoint (OpenID Connect Core 1.0 section 5.3).

use std::fmt;
use std::time::Duration;

use authmesh::jose::json;
use authmesh::ports::{ActiveToken, BoxFuture, TokenSource, TokenState, UpstreamError, UpstreamFault};
use reqwest::StatusCode;
use reqwest::header::AUTHORIZATION;
use serde_json::Value;

use crate::client::HttpClient;
use crate::credentials;
use crate::discovery::{EndpointKind, Location};
use crate::endpoint::Endpoint;
use crate::exchange::{self, Document};
use crate::failure::{Failure, config_error};
use crate::headers;
use crate::members;

/// The error codes with which a 401 reports an inactive token: the standard code (RFC 6750), and Ory Hydra's.
const INACTIVE_CODES: [&str; 2] = ["invalid_token", "request_unauthorized"];

/// Validates a token by sending it to the issuer's userinfo endpoint (OpenID Connect Core 1.0 section 5.3).
///
/// Use it for providers with opaque access tokens and no introspection. The response says who the user is, and that the
/// token is valid **at that provider**, but not for which service, nor when it expires. So any service that gets a
/// token of this provider can also use it here. Prefer [`Introspection`](crate::Introspection) if there is one.
///
/// # Responses
///
/// 200 with a JSON object that has a string `sub` means that the token is active, and 401 with `WWW-Authenticate:
/// Bearer error="invalid_token"` (RFC 6750 section 3.1), or with Hydra's `request_unauthorized`, that it is inactive.
/// Text that cannot be a bearer token is inactive, and is not sent. Everything else is an [`UpstreamError`], including
/// a 403, and a 401 with another code. In a [recheck](TokenSource::recheck), a 403 means that the endpoint cannot check
/// the token.
pub struct UserInfo {
    location: Location,
}

impl UserInfo {
    /// Finds the endpoint by discovery, as [`Introspection::discover`](crate::Introspection::discover) does.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when `http` does not allow the URL `issuer`, or when it has a query.
    pub fn discover(issuer: &str, http: &HttpClient) -> Result<Self, UpstreamError> {
        let location = Location::discover(EndpointKind::UserInfo, issuer, None, http)?;
        Ok(Self { location })
    }

    /// Like [`discover`](Self::discover), for an issuer whose discovery document has a non-standard URL.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when `http` does not allow `metadata_url`.
    pub fn discover_at(issuer: &str, metadata_url: &str, http: &HttpClient) -> Result<Self, UpstreamError> {
        let location = Location::discover(EndpointKind::UserInfo, issuer, Some(metadata_url), http)?;
        Ok(Self { location })
    }

    /// Uses this endpoint, without discovery.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when `http` does not allow `url`.
    pub fn at(url: &str, http: &HttpClient) -> Result<Self, UpstreamError> {
        let location = Location::at(EndpointKind::UserInfo, url, http)?;
        Ok(Self { location })
    }

    /// How long to use the discovered endpoint before discovery runs again; see
    /// [`HttpKeySource::rediscover_after`](crate::HttpKeySource::rediscover_after). No effect with [`at`](Self::at).
    ///
    /// Default: 1 h.
    #[must_use]
    pub fn rediscover_after(mut self, age: Duration) -> Self {
        self.location.set_rediscover_after(age);
        self
    }

    async fn validate(&self, token: &str) -> Result<TokenState, Failure> {
        if !credentials::is_bearer_token(token) {
            return Ok(TokenState::Inactive);
        }
        let needs_fresh_discovery = false;
        let target = self.location.find(needs_fresh_discovery).await?;
        match self.query_endpoint(&target.endpoint, token).await {
            Ok(state) => Ok(state),
            Err(failure) if is_declined(&failure) => Err(failure),
            Err(failure) => {
                // Retries only if discovery shows that the endpoint has moved.
                let new_target = self.location.relocate(&target, failure).await?;
                self.query_endpoint(&new_target.endpoint, token).await
            }
        }
    }

    async fn query_endpoint(&self, endpoint: &Endpoint, token: &str) -> Result<TokenState, Failure> {
        let bearer = credentials::authorization_header("Bearer", token);
        let bearer = bearer.map_err(|error| config_error(error.to_string()))?;
        let http = &self.location.http.inner;
        let request = http.client().get(endpoint.url.clone()).header(AUTHORIZATION, bearer);
        let response = match exchange::send(http, request, endpoint, Document::UserInfo).await {
            Ok(response) => response,
            Err(failure) if failure.status == Some(StatusCode::UNAUTHORIZED) && failure.has_code(&INACTIVE_CODES) => {
                return Ok(TokenState::Inactive);
            }
            Err(failure) => return Err(failure),
        };
        let invalid_response = |reason: &str| {
            let message = format!("the response from {endpoint} is not a userinfo response: {reason}");
            Failure::from(UpstreamError::new(UpstreamFault::Answer, message))
        };
        let body = response.body.unwrap_or_default();
        let mut fields =
            json::parse_object(&json::document(&body)).map_err(|error| invalid_response(&error.to_string()))?;
        // By OpenID Connect Core 1.0 section 5.3.2, providers should omit claims without a value, but some send `null`.
        members::normalize(&mut fields);
        let claims = serde_json::to_vec(&fields).map_err(|error| invalid_response(&error.to_string()))?;
        let subject = match fields.get("sub") {
            Some(Value::String(subject)) if !subject.is_empty() => subject.clone(),
            Some(_) => return Err(invalid_response("sub is not a non-empty string")),
            None => return Err(invalid_response("it has no sub")),
        };
        Ok(TokenState::Active(Box::new(ActiveToken {
            subject: Some(subject),
            max_age: headers::positive_max_age(&response.headers),
            claims,
            ..ActiveToken::default()
        })))
    }
}

/// Whether the endpoint declined to check the token. Keycloak does so for a token without the scope `openid`.
fn is_declined(failure: &Failure) -> bool {
    failure.status == Some(StatusCode::FORBIDDEN)
}

impl TokenSource for UserInfo {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        Box::pin(async move { Ok(self.validate(token).await?) })
    }

    fn recheck<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Option<TokenState>, UpstreamError>> {
        Box::pin(async move {
            match self.validate(token).await {
                Err(failure) if is_declined(&failure) => Ok(None),
                result => Ok(Some(result?)),
            }
        })
    }

    fn accepts_bound_tokens(&self) -> bool {
        false
    }

    fn inactive_advice(&self) -> Option<String> {
        let advice = "check that the tokens have the scope openid, and that the userinfo endpoint belongs to the \
                      tokens' issuer and is called by the same host name";
        Some(advice.to_owned())
    }

    fn other_issuer_name(&self) -> Option<String> {
        self.location.other_issuer_name()
    }

    fn identity(&self) -> String {
        format!("userinfo {}", self.location)
    }
}

impl fmt::Debug for UserInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserInfo")
            .field("asks", &self.identity())
            .finish_non_exhaustive()
    }
}
