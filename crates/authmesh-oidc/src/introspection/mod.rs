//! Token introspection (RFC 7662).
//!
//! Only an explicit "inactive" rejects a token, because wrong credentials of the node must not sign everyone out.

mod response;
mod signed;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::clock::SystemClock;
use authmesh_core::jose::json;
use authmesh_core::ports::{BoxFuture, Clock, TokenSource, TokenState, UpstreamError, UpstreamFault};
use parking_lot::RwLock;
use reqwest::StatusCode;

pub use signed::SignedResponses;

use crate::client::HttpClient;
use crate::credentials::{self, ClientAuth};
use crate::discovery::{EndpointKind, Location, Metadata, ResolvedEndpoint};
use crate::exchange::{self, Document};
use crate::failure::{Failure, config_error, quoted, response_error};
use crate::headers;

/// Queries an issuer's introspection endpoint (RFC 7662).
///
/// Each call sends a request; the node decides how long to use the response. Build one per issuer, all with the same
/// [`HttpClient`].
///
/// # Request
///
/// A POST with `token`, `token_type_hint=access_token` and the credentials of [`ClientAuth`]. A string that cannot be a
/// bearer token (empty, or with characters other than visible ASCII) is inactive, and is not sent.
///
/// # Response
///
/// A JSON object without duplicate members, whose `active` is a boolean. A token with `"active": true` is still
/// inactive if its `exp` has passed by this node's clock. `null` counts as absent. Times may be strings, IDs may be
/// integers, and `scope` may be a list; the claims are converted to the types of RFC 7662 section 2.2. Everything else
/// is an [`UpstreamError`], never "inactive":
///
/// | fault | when |
/// | --- | --- |
/// | `Unreachable`, `Timeout` | as for [`HttpKeySource`](crate::HttpKeySource) |
/// | `Configuration` | the endpoint rejects the credentials: 401, 403, or 400 with `invalid_client` or `unauthorized_client` |
/// | `Answer` (a bad response) | any other status, a redirect, a body that is too long, HTML, or an invalid response |
///
/// This type does not check `iss`, `aud` and `client_id`; the node's verifier does.
pub struct Introspection {
    /// The endpoint's URL, either configured or found by discovery.
    location: Location,
    auth: RwLock<ClientAuth>,
    /// Verifies signed responses. `None` means that responses are plain JSON.
    signed: Option<SignedResponses>,
    honour_no_store: bool,
    clock: Arc<dyn Clock>,
}

impl Introspection {
    /// Finds the endpoint by discovery, as [`HttpKeySource::discover`](crate::HttpKeySource::discover) finds the key
    /// set: on first use, again after an hour, and at once when the endpoint returns 404, 405 or 410. Tokens and
    /// credentials go to the address in the issuer's document, even on another host.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when `http` does not allow the URL `issuer`, or when it has a query.
    pub fn discover(issuer: &str, auth: ClientAuth, http: &HttpClient) -> Result<Self, UpstreamError> {
        let location = Location::discover(EndpointKind::Introspection, issuer, None, http)?;
        Ok(Self::new(location, auth))
    }

    /// Like [`discover`](Self::discover), for an issuer whose discovery document has a non-standard URL.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when `http` does not allow `metadata_url`.
    pub fn discover_at(
        issuer: &str,
        metadata_url: &str,
        auth: ClientAuth,
        http: &HttpClient,
    ) -> Result<Self, UpstreamError> {
        let location = Location::discover(EndpointKind::Introspection, issuer, Some(metadata_url), http)?;
        Ok(Self::new(location, auth))
    }

    /// Uses this endpoint, without discovery.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when `http` does not allow `url`, or when `auth` needs discovery: a
    /// [`PrivateKeyJwt`](crate::PrivateKeyJwt) without an explicit audience.
    pub fn at(url: &str, auth: ClientAuth, http: &HttpClient) -> Result<Self, UpstreamError> {
        let location = Location::at(EndpointKind::Introspection, url, http)?;
        if auth.needs_discovery() {
            return Err(config_error(
                "the audience of the client assertion is the issuer or its token endpoint, but only the \
                 introspection endpoint is configured. Set an explicit audience for the private_key_jwt"
                    .to_owned(),
            ));
        }
        Ok(Self::new(location, auth))
    }

    fn new(location: Location, auth: ClientAuth) -> Self {
        Self {
            location,
            auth: RwLock::new(auth),
            signed: None,
            honour_no_store: false,
            clock: Arc::new(SystemClock),
        }
    }

    /// Requests signed responses (RFC 9701), and rejects unsigned ones. An attacker who intercepts the connection or
    /// impersonates the endpoint then cannot make a token valid.
    ///
    /// Default: plain JSON over TLS.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`] when `verifier` has another issuer than the discovered one, or when it has no
    /// audience and the credentials have no client ID.
    pub fn signed(mut self, mut verifier: SignedResponses) -> Result<Self, UpstreamError> {
        if self.location.issuer().is_some_and(|issuer| issuer != verifier.issuer) {
            return Err(config_error(
                "the issuer of the signed introspection responses is not the issuer of the endpoint. Set the same \
                 issuer for both"
                    .to_owned(),
            ));
        }

        verifier.audience = verifier.audience.or_else(|| self.auth().client_id().map(str::to_owned));
        if verifier.audience.is_none() {
            return Err(config_error(
                "signed introspection responses need an audience, and these credentials have no client ID to use for \
                 it. Set the audience of the signed responses"
                    .to_owned(),
            ));
        }

        self.signed = Some(verifier);
        Ok(self)
    }

    /// Whether `no-store`, `no-cache` and `max-age=0` prevent caching of a response. Many providers add them to every
    /// response, for HTTP caches, which would make this cache useless. A positive `max-age` always applies.
    ///
    /// Default: `false`. The issuer's rules decide how long to use a response, as RFC 7662 section 4 allows.
    #[must_use]
    pub fn honour_no_store(mut self, honour: bool) -> Self {
        self.honour_no_store = honour;
        self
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

    /// The clock for `exp`, client assertions and signed responses.
    ///
    /// Default: the system clock.
    #[must_use]
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = clock;
        self
    }

    /// Replaces the credentials, for example after a rotation of the client secret. The client ID must stay the same.
    /// Requests in flight keep using the old credentials.
    pub fn set_client_auth(&self, auth: ClientAuth) {
        *self.auth.write() = auth;
    }

    fn auth(&self) -> ClientAuth {
        self.auth.read().clone()
    }

    async fn introspect(&self, token: &str) -> Result<TokenState, UpstreamError> {
        if !credentials::is_bearer_token(token) {
            return Ok(TokenState::Inactive);
        }
        let target = self.location.find(/* no_cache */ false).await?;
        match self.query_endpoint(&target, token).await {
            Ok(state) => Ok(state),
            Err(failure) => {
                // Retries once if discovery shows that the endpoint has moved.
                let new_target = self.location.relocate(&target, failure).await?;
                Ok(self.query_endpoint(&new_target, token).await?)
            }
        }
    }

    async fn query_endpoint(&self, target: &ResolvedEndpoint, token: &str) -> Result<TokenState, Failure> {
        let endpoint = &target.endpoint;
        let metadata = target.metadata.as_deref();
        let credentials = self
            .auth()
            .credentials(self.location.issuer(), metadata, self.clock.exactly().wall)
            .map_err(|error| config_error(error.to_string()))?;

        let http = &self.location.http.inner;
        let fields = vec![("token", token), ("token_type_hint", "access_token")];
        let request = credentials.post(http, endpoint, fields);
        let document = match self.signed {
            Some(_) => Document::SignedIntrospection,
            None => Document::Introspection,
        };
        let response = exchange::send(http, request, endpoint, document)
            .await
            .map_err(|failure| self.add_advice(failure, metadata))?;

        let body = response.body.unwrap_or_default();
        let invalid_response = |reason: String| {
            let message = format!("the response from {endpoint} is not an introspection response: {reason}");
            Failure::from(response_error(message))
        };

        // Read the clock now, because the request may have taken a while.
        let now = self.clock.exactly();
        let members = match &self.signed {
            None => json::parse_object(&json::to_utf8(&body)).map_err(|error| invalid_response(error.to_string()))?,
            Some(verifier) => verifier.verify(&body, endpoint, now).await?,
        };
        let mut state = response::parse(members, now.wall).map_err(invalid_response)?;

        if let TokenState::Active(token) = &mut state {
            token.max_age = if self.honour_no_store {
                headers::max_age(&response.headers)
            } else {
                headers::positive_max_age(&response.headers)
            };
        }
        Ok(state)
    }

    /// Adds advice to a failure. Rejected credentials become a configuration fault: only the operator can fix them.
    fn add_advice(&self, mut failure: Failure, metadata: Option<&Metadata>) -> Failure {
        let is_auth_failure = match failure.status {
            Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => true,
            Some(StatusCode::BAD_REQUEST) => failure.has_code(&["invalid_client", "unauthorized_client"]),
            _ => false,
        };
        let auth = self.auth();
        let method = auth.method();
        if is_auth_failure && auth.is_none() {
            failure.error.fault = UpstreamFault::Configuration;
            let advice = ". The endpoint requires credentials, but none are configured. Set a client or a bearer token";
            failure.error.what.push_str(advice);
        } else if is_auth_failure {
            let method_hint = match metadata {
                Some(metadata) if !metadata.supports_auth_method(method) => {
                    ", which its discovery document does not list as supported"
                }
                _ => "",
            };
            failure.error.fault = UpstreamFault::Configuration;
            failure.error.what.push_str(&format!(
                ". The provider rejects the credentials of {}, sent as {method}{method_hint}. Check the client ID, \
                 its secret or key, and that the client may introspect tokens{}",
                quoted(auth.name()),
                auth.encoding_advice()
            ));
        } else if self.signed.is_some() && metadata.is_some_and(|metadata| !metadata.supports_signed_introspection()) {
            failure.error.what.push_str(
                ". The provider's discovery document lists no support for signed responses: use unsigned responses",
            );
        }
        failure
    }
}

impl TokenSource for Introspection {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        Box::pin(self.introspect(token))
    }

    fn needs_credentials(&self) -> bool {
        true
    }

    fn other_issuer_name(&self) -> Option<String> {
        self.location.other_issuer_name()
    }

    fn inactive_advice(&self) -> Option<String> {
        Some(format!(
            "check that the client {} may introspect the tokens (Keycloak requires the client in each token's aud), \
             and that the introspection endpoint belongs to the tokens' issuer and is called by the same host name",
            quoted(self.auth().name())
        ))
    }

    fn identity(&self) -> String {
        let signer = self.signed.as_ref().map(SignedResponses::identity).unwrap_or_default();
        let auth = self.auth();
        let name = quoted(auth.name());
        let method = auth.method();
        format!("introspection {} as {name} by {method}{signer}", self.location)
    }
}

impl fmt::Debug for Introspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.location.issuer().map_or("url", |_| "issuer");
        f.debug_struct("Introspection")
            .field(name, &self.location)
            .field("auth", &self.auth())
            .field("signed", &self.signed)
            .finish_non_exhaustive()
    }
}
