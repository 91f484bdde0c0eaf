//! The credential for requests to a provider's management API, through which authmesh terminates a user's sessions.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use authmesh_core::clock::SystemClock;
use authmesh_core::internal::text;
use authmesh_core::jose::json;
use authmesh_core::ports::{Clock as _, UpstreamError};
use parking_lot::RwLock;
use reqwest::StatusCode;
use reqwest::header::HeaderValue;
use tokio::sync::Mutex;
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::client::HttpClient;
use crate::credentials::{ClientAuth, TokenFileCache, authorization_header};
use crate::discovery::Location;
use crate::exchange::{self, Document};
use crate::failure::{Failure, config_error, response_error};

/// Applies if the provider's response has no `expires_in`.
const DEFAULT_TOKEN_LIFETIME: Duration = Duration::from_secs(60);
/// A token is renewed this long before it expires.
const RENEWAL_MARGIN: Duration = Duration::from_secs(30);

/// How this service authenticates to the management API: not at all, with a token from a file, or as an OAuth client.
pub(super) enum Access {
    None,
    TokenFile {
        path: PathBuf,
        /// The value of `Authorization`, with `{token}` as a placeholder.
        header: String,
        cache: TokenFileCache,
    },
    Client(Box<OAuthClient>),
}

/// Gets access tokens by the client credentials grant.
pub(super) struct OAuthClient {
    /// A fixed URL, or the issuer whose discovery document has the URL.
    token_endpoint: Location,
    auth: RwLock<ClientAuth>,
    scope: Option<String>,
    audience: Option<String>,
    /// The cached token, and when to renew it.
    token: Mutex<Option<(HeaderValue, Instant)>>,
}

impl Access {
    pub(super) fn client(token_endpoint: Location, auth: ClientAuth) -> Self {
        Self::Client(Box::new(OAuthClient {
            token_endpoint,
            auth: RwLock::new(auth),
            scope: None,
            audience: None,
            token: Mutex::default(),
        }))
    }

    pub(super) fn set_token_parameters(&mut self, scope: Option<String>, audience: Option<String>) {
        if let Self::Client(client) = self {
            client.scope = scope;
            client.audience = audience;
        }
    }

    pub(super) fn set_client_auth(&self, auth: ClientAuth) {
        if let Self::Client(client) = self {
            *client.auth.write() = auth;
        }
    }

    /// The value of `Authorization`. `renew` bypasses the cached token, which the provider may have rejected.
    pub(super) async fn header(&self, http: &HttpClient, renew: bool) -> Result<Option<HeaderValue>, UpstreamError> {
        match self {
            Self::None => Ok(None),
            Self::TokenFile { path, header, cache } => {
                let token = cache
                    .read(path, |text| {
                        text::line(text)
                            .map(|line| line.trim().to_owned())
                            .ok_or_else(|| "it must contain one line".into())
                    })
                    .map_err(|reason| {
                        config_error(format!("the token in {} cannot be read: {reason}", path.display()))
                    })?;

                let value = Zeroizing::new(header.replace("{token}", &token));
                let mut value = HeaderValue::from_bytes(value.as_bytes())
                    .map_err(|_| config_error("the token contains characters that are invalid in a header".into()))?;
                value.set_sensitive(true);
                Ok(Some(value))
            }
            Self::Client(client) => client.token(http, renew).await.map(Some),
        }
    }
}

impl OAuthClient {
    fn auth(&self) -> ClientAuth {
        self.auth.read().clone()
    }

    /// Returns an access token. Concurrent callers share one request to the token endpoint.
    async fn token(&self, http: &HttpClient, renew: bool) -> Result<HeaderValue, UpstreamError> {
        let mut cached = self.token.lock().await;
        if let Some((value, renew_at)) = &*cached
            && !renew
            && Instant::now() < *renew_at
        {
            return Ok(value.clone());
        }

        let bypass_discovery_cache = false;
        let target = self.token_endpoint.find(bypass_discovery_cache).await?;
        let now = SystemClock.exactly().wall;
        let credentials = self
            .auth()
            .credentials(self.token_endpoint.issuer(), target.metadata.as_deref(), now)
            .map_err(|error| config_error(error.to_string()))?;

        let mut fields = vec![("grant_type", "client_credentials")];
        fields.extend(self.scope.as_deref().map(|scope| ("scope", scope)));
        fields.extend(self.audience.as_deref().map(|audience| ("audience", audience)));
        let request = credentials.post(&http.inner, &target.endpoint, fields);
        let response = exchange::send(&http.inner, request, &target.endpoint, Document::AccessToken)
            .await
            .map_err(|failure| add_advice(failure, &self.auth()))?;

        let body = Zeroizing::new(response.body.unwrap_or_default());
        let no_token_error = || {
            let message = format!(
                "the response from {} has no access token (RFC 6749 section 5.1)",
                target.endpoint
            );
            response_error(message)
        };
        let body_fields = json::parse_object(&json::to_utf8(&body)).map_err(|_| no_token_error())?;
        let token = body_fields
            .get("access_token")
            .and_then(|token| token.as_str())
            .ok_or_else(no_token_error)?;
        let value = authorization_header("Bearer", token).map_err(|_| no_token_error())?;

        // Some providers write the number as a string.
        let seconds = body_fields
            .get("expires_in")
            .and_then(|seconds| match seconds.as_str() {
                Some(text) => text.parse().ok(),
                None => seconds.as_u64(),
            });
        let lifetime = seconds
            .map_or(DEFAULT_TOKEN_LIFETIME, Duration::from_secs)
            .min(Duration::from_secs(86_400));
        *cached = Some((value.clone(), Instant::now() + lifetime.saturating_sub(RENEWAL_MARGIN)));
        Ok(value)
    }
}

/// Says what to change if the token endpoint rejects the client.
fn add_advice(failure: Failure, auth: &ClientAuth) -> UpstreamError {
    let advice = if failure.has_code(&["invalid_dpop_proof", "use_dpop_nonce"]) {
        "The provider requires DPoP from this client, and authmesh sends no DPoP proofs. At Okta, turn off \"Require \
         Demonstrating Proof of Possession (DPoP) header in token requests\" in the app's general settings"
            .to_owned()
    } else if matches!(failure.status, Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN))
        || failure.has_code(&["invalid_client", "unauthorized_client", "invalid_scope"])
    {
        let encoding = auth.encoding_advice();
        format!("Check the client's credentials, and the scope and audience that it requests{encoding}")
    } else {
        return failure.error;
    };
    config_error(format!("{}. {advice}", failure.error.what))
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("None"),
            Self::TokenFile { path, .. } => write!(f, "Fixed({})", path.display()),
            Self::Client(client) => write!(f, "Client({:?}, {:?})", client.token_endpoint, client.auth()),
        }
    }
}
