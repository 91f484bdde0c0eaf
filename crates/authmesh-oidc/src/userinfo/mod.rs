//! Validates opaque tokens at the provider's userinfo endpoint (OpenID Connect Core 1.0 section 5.3).

mod denials;
mod grant;

use std::fmt;
use std::time::{Duration, Instant};

use authmesh_core::jose::json;
use authmesh_core::ports::{ActiveToken, BoxFuture, TokenSource, TokenState, UpstreamError, UpstreamFault};
use parking_lot::Mutex;
use reqwest::StatusCode;
use reqwest::header::AUTHORIZATION;
use serde_json::Value;

use self::denials::{Denial, Denials};
use self::grant::Grant;
use crate::client::HttpClient;
use crate::credentials;
use crate::discovery::{EndpointKind, Location};
use crate::endpoint::Endpoint;
use crate::exchange::{self, Document};
use crate::failure::{Failure, config_error, response_error};
use crate::headers;
use crate::members;

/// The standard error for an inactive token (RFC 6750 section 3.1).
const INVALID_TOKEN: (StatusCode, &str) = (StatusCode::UNAUTHORIZED, "invalid_token");
/// The errors for an inactive token of Ory Hydra (401) and Supabase (403). Neither requires the scope `openid`.
const VENDOR_INACTIVE_ERRORS: [(StatusCode, &str); 5] = [
    (StatusCode::UNAUTHORIZED, "request_unauthorized"),
    (StatusCode::FORBIDDEN, "user_banned"),
    (StatusCode::FORBIDDEN, "user_not_found"),
    (StatusCode::FORBIDDEN, "session_not_found"),
    (StatusCode::FORBIDDEN, "bad_jwt"),
];
const INSUFFICIENT_SCOPE: (StatusCode, &str) = (StatusCode::FORBIDDEN, "insufficient_scope");

/// Validates a token by sending it to the issuer's userinfo endpoint (OpenID Connect Core 1.0 section 5.3).
///
/// Use it for providers with opaque access tokens and no introspection. The response says who the user is, and that the
/// token is valid **at that provider**, but not for which service, nor when it expires. So any service that gets a
/// token of this provider can also use it here. Prefer [`Introspection`](crate::Introspection) if there is one.
///
/// # Responses
///
/// - 200 with a JSON object that has a string `sub`: the token is active.
/// - 401 with the error `invalid_token` (RFC 6750 section 3.1) in `WWW-Authenticate` or in the body, or the errors that
///   Ory Hydra and Supabase send instead: the token is inactive. So is text that cannot be a bearer token, which is not
///   sent.
/// - Any other 401 or 403 that is not an HTML page: the token is inactive if it was denied before, and the endpoint has
///   confirmed another token since. A JWT must also have the scope `openid`, or the same scopes and client as a token
///   that the endpoint has confirmed.
/// - Everything else is an [`UpstreamError`].
///
/// In a [recheck](TokenSource::recheck), 403 with `insufficient_scope` means that the endpoint cannot check the token.
/// So does a 401, except Hydra's, if the token has scopes but not `openid`, until the endpoint has confirmed a token
/// with the same scopes and client.
pub struct UserInfo {
    location: Location,
    denials: Mutex<Denials>,
}

impl UserInfo {
    fn new(location: Location) -> Self {
        Self {
            location,
            denials: Mutex::default(),
        }
    }

    /// Finds the endpoint by discovery, as [`Introspection::discover`](crate::Introspection::discover) does.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when `http` does not allow the URL `issuer`, or when it has a query.
    pub fn discover(issuer: &str, http: &HttpClient) -> Result<Self, UpstreamError> {
        let location = Location::discover(EndpointKind::UserInfo, issuer, None, http)?;
        Ok(Self::new(location))
    }

    /// Like [`discover`](Self::discover), for an issuer whose discovery document has a non-standard URL.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when `http` does not allow `metadata_url`.
    pub fn discover_at(issuer: &str, metadata_url: &str, http: &HttpClient) -> Result<Self, UpstreamError> {
        let location = Location::discover(EndpointKind::UserInfo, issuer, Some(metadata_url), http)?;
        Ok(Self::new(location))
    }

    /// Uses this endpoint, without discovery.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when `http` does not allow `url`.
    pub fn at(url: &str, http: &HttpClient) -> Result<Self, UpstreamError> {
        let location = Location::at(EndpointKind::UserInfo, url, http)?;
        Ok(Self::new(location))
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

    /// Interprets the result of a call that began at `sent_at`.
    fn interpret(
        &self,
        token: &str,
        sent_at: Instant,
        result: Result<TokenState, Failure>,
    ) -> Result<TokenState, UpstreamError> {
        if let Ok(TokenState::Active(_)) = result {
            let grant = Grant::read(token);
            let mut denials = self.denials.lock();
            denials.record_confirmation(token, sent_at);
            if let Some(grant) = &grant {
                denials.record_confirmed_grant(grant);
            }
        }
        result.or_else(|failure| {
            if is_one_of(&failure, &[INVALID_TOKEN]) || is_one_of(&failure, &VENDOR_INACTIVE_ERRORS) {
                return Ok(TokenState::Inactive);
            }
            let is_denial = matches!(failure.status, Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN));
            if !is_denial || failure.is_page || failure.error.retry_after.is_some() {
                return Err(failure.into());
            }
            // The endpoint may always deny the valid JWT of a service. An opaque token has no other way to be valid.
            let is_for_userinfo = Grant::read(token).is_none_or(|grant| {
                grant.has_openid_scope() == Some(true) || self.denials.lock().was_confirmed(&grant)
            });
            let denial = self.denials.lock().record_denial(token, Instant::now());
            match denial {
                Denial::First => Err(failure.into()),
                Denial::AboutTheToken if is_for_userinfo => Ok(TokenState::Inactive),
                _ => Err(UpstreamError::new(UpstreamFault::RepeatedDenial, failure.error.what)),
            }
        })
    }

    /// Whether the endpoint works, but declined to check this token.
    fn is_declined(&self, failure: &Failure, token: &str) -> bool {
        // Amazon Cognito responds to a valid token without `openid` exactly as it does to an inactive token.
        let is_ambiguous =
            failure.status == Some(StatusCode::UNAUTHORIZED) && !is_one_of(failure, &VENDOR_INACTIVE_ERRORS);
        let may_lack_scope =
            |grant: Grant| grant.has_openid_scope() == Some(false) && !self.denials.lock().was_confirmed(&grant);
        is_one_of(failure, &[INSUFFICIENT_SCOPE]) || (is_ambiguous && Grant::read(token).is_some_and(may_lack_scope))
    }

    /// Every error status is a [`Failure`] here, including those that report an inactive token.
    async fn fetch(&self, token: &str) -> Result<TokenState, Failure> {
        if !credentials::is_bearer_token(token) {
            return Ok(TokenState::Inactive);
        }
        let needs_fresh_discovery = false;
        let target = self.location.find(needs_fresh_discovery).await?;
        match self.query_endpoint(&target.endpoint, token).await {
            Err(failure) if failure.is_wrong_address(EndpointKind::UserInfo) => {
                // Retries only if discovery shows that the endpoint has moved.
                let new_target = self.location.relocate(&target, failure).await?;
                self.query_endpoint(&new_target.endpoint, token).await
            }
            result => result,
        }
    }

    async fn query_endpoint(&self, endpoint: &Endpoint, token: &str) -> Result<TokenState, Failure> {
        let bearer =
            credentials::authorization_header("Bearer", token).map_err(|error| config_error(error.to_string()))?;
        let http = &self.location.http.inner;
        let request = http.client().get(endpoint.url.clone()).header(AUTHORIZATION, bearer);
        let response = exchange::send(http, request, endpoint, Document::UserInfo).await?;

        let invalid_response = |reason: &str| {
            let message = format!("the response from {endpoint} is not a userinfo response: {reason}");
            Failure::from(response_error(message))
        };
        let body = response.body.unwrap_or_default();
        let mut fields =
            json::parse_object(&json::to_utf8(&body)).map_err(|error| invalid_response(&error.to_string()))?;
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

fn is_one_of(failure: &Failure, errors: &[(StatusCode, &str)]) -> bool {
    errors
        .iter()
        .any(|(status, code)| failure.status == Some(*status) && failure.has_code(&[*code]))
}

impl TokenSource for UserInfo {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        Box::pin(async move {
            let sent_at = Instant::now();
            self.interpret(token, sent_at, self.fetch(token).await)
        })
    }

    fn recheck<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Option<TokenState>, UpstreamError>> {
        Box::pin(async move {
            let sent_at = Instant::now();
            match self.fetch(token).await {
                Err(failure) if self.is_declined(&failure, token) => Ok(None),
                result => self.interpret(token, sent_at, result).map(Some),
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
