//! Identity providers that are built from a preset, and templates that match the issuers of many tenants.

use std::time::Duration;

use authmesh_core::ports::UpstreamError;
use authmesh_core::{LogoutRules, Rules};

use super::Preset;
use super::data::LogoutSettings;
use crate::client::HttpClient;
use crate::credentials::ClientAuth;
use crate::failure::config_error;
use crate::introspection::Introspection;
use crate::sign_out::ListSettings;
use crate::source::HttpKeySource;
use crate::userinfo::UserInfo;

/// A configured provider, ready for [`Builder::issuer`](authmesh_core::Builder::issuer).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Provider {
    /// Its issuer, as in `iss`.
    pub issuer: String,
    /// The requirements for its tokens. You can add more: `provider.rules.claim_rule("/hd=example.com")`.
    pub rules: Rules,
    /// How to end a user's sessions at the provider. `None` if authmesh knows no such API for it.
    pub sign_out: Option<SignOutPlan>,
    pub(super) key_location: KeyLocation,
    pub(super) from_template: bool,
    pub(super) logout: LogoutSettings,
    /// Set only if the provider's discovery document does not list the introspection endpoint.
    pub(super) introspection_url: Option<String>,
    pub(super) introspection_ignores_audience: bool,
}

/// The requests by which a provider ends a user's sessions and refresh tokens, for
/// [`SignOut::plan`](crate::SignOut::plan). Each request is a string with an HTTP method and a URL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SignOutPlan {
    /// The requests that end all sessions of a user ([`SignOut::subject`](crate::SignOut::subject)). Empty if the
    /// provider ends sessions only one by one.
    pub subject: Vec<String>,
    /// The requests that end one session ([`SignOut::session`](crate::SignOut::session)). Empty if the provider cannot
    /// end individual sessions.
    pub session: Vec<String>,
    /// The token endpoint, if it is not that of the issuer.
    pub token_url: Option<String>,
    /// The scope of access tokens for these requests.
    pub scope: Option<String>,
    /// The audience of access tokens for these requests.
    pub audience: Option<String>,
    /// How long the provider may keep issuing tokens after it has confirmed the sign-out.
    pub settles: Duration,
    /// The claim with the user ID that the provider's API expects, if it is not `sub`.
    pub user: Option<String>,
    /// Whether that user ID is always a UUID.
    pub user_is_uuid: bool,
    /// Whether the provider's API may be called without credentials.
    pub credentials_optional: bool,
    /// Whether the refresh tokens of a session still work after the requests in `session`.
    pub session_keeps_refresh_tokens: bool,
    /// The preset's own `session`, if those requests must be repeated until they find no session. Requests that replace
    /// them may always report success.
    pub(crate) repeated_session: Option<Vec<String>>,
    /// The JSON body of the requests in `session`.
    pub(crate) session_body: Option<String>,
    /// The requests that list a user's sessions.
    pub(crate) lists: Vec<ListSettings>,
}

impl SignOutPlan {
    /// Replaces the requests for a user with your own. It also removes the preset's requests that list and end single
    /// sessions, because they may go to an address that you cannot reach.
    pub fn replace_subject(&mut self, requests: Vec<String>) {
        self.subject = requests;
        self.session.clear();
        self.lists.clear();
    }
}

/// How to find the JWKS: by standard discovery, by discovery at a given URL, or directly at a given URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeyLocation {
    Discovery,
    Metadata(String),
    KeySet(String),
}

impl Provider {
    /// The source of its keys.
    ///
    /// For a provider from an [`IssuerTemplate`] it uses only addresses of the public internet, whatever `http` allows,
    /// because the issuer comes from an unverified token. See
    /// [`public_addresses_only`](crate::HttpClientBuilder::public_addresses_only).
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`](authmesh_core::ports::UpstreamFault::Configuration) when `http` does not allow
    /// the address.
    pub fn key_source(&self, http: &HttpClient) -> Result<HttpKeySource, UpstreamError> {
        let http = &self.restricted_client(http)?;
        match &self.key_location {
            KeyLocation::Discovery => HttpKeySource::discover(&self.issuer, http),
            KeyLocation::Metadata(url) => HttpKeySource::discover_at(&self.issuer, url, http),
            KeyLocation::KeySet(url) => HttpKeySource::jwks_url(url, http),
        }
    }

    /// The rules for its logout tokens, for [`Builder::logout`](authmesh_core::Builder::logout). `client_ids` are those
    /// of your application.
    #[must_use]
    pub fn logout_rules<S: Into<String>>(&self, client_ids: impl IntoIterator<Item = S>) -> LogoutRules {
        let mut rules = LogoutRules::for_clients(client_ids);
        rules.whole_subject = self.logout.whole_subject;
        rules.require_expiry = !self.logout.without_expiry;
        rules
    }

    /// Whether its discovery document lacks the introspection endpoint, which is part of the provider's admin API.
    /// Set the preset's parameter `admin` for [`introspection`](Self::introspection), or use [`Introspection::at`].
    #[must_use]
    pub const fn hides_introspection(&self) -> bool {
        self.introspection_url.is_some()
    }

    /// Whether its introspection endpoint reports a token as active even if the token is for another service. If so,
    /// do not use [`Rules::danger_without_audience`].
    #[must_use]
    pub const fn introspection_ignores_audience(&self) -> bool {
        self.introspection_ignores_audience
    }

    /// Its introspection endpoint, from the preset or by discovery. Addresses are restricted as for
    /// [`key_source`](Self::key_source).
    ///
    /// # Errors
    /// As [`key_source`](Self::key_source).
    pub fn introspection(&self, auth: ClientAuth, http: &HttpClient) -> Result<Introspection, UpstreamError> {
        let http = &self.restricted_client(http)?;
        if let Some(url) = &self.introspection_url {
            return Introspection::at(url, auth, http);
        }
        match &self.key_location {
            KeyLocation::Metadata(url) => Introspection::discover_at(&self.issuer, url, auth, http),
            KeyLocation::Discovery | KeyLocation::KeySet(_) => Introspection::discover(&self.issuer, auth, http),
        }
    }

    /// Its userinfo endpoint, by discovery. Addresses are restricted as for [`key_source`](Self::key_source).
    ///
    /// # Errors
    /// As [`key_source`](Self::key_source).
    pub fn userinfo(&self, http: &HttpClient) -> Result<UserInfo, UpstreamError> {
        let http = &self.restricted_client(http)?;
        match &self.key_location {
            KeyLocation::Metadata(url) => UserInfo::discover_at(&self.issuer, url, http),
            KeyLocation::Discovery | KeyLocation::KeySet(_) => UserInfo::discover(&self.issuer, http),
        }
    }

    fn restricted_client(&self, http: &HttpClient) -> Result<HttpClient, UpstreamError> {
        if !self.from_template {
            return Ok(http.clone());
        }
        http.only_public_addresses()
            .map_err(|error| config_error(error.to_string()))
    }

    /// Whether the provider was built from an [`IssuerTemplate`], which means that its issuer came from a token.
    #[must_use]
    pub fn is_from_template(&self) -> bool {
        self.from_template
    }
}

/// Matches the issuers of all tenants of a provider.
#[derive(Debug, Clone)]
pub struct IssuerTemplate {
    pub(super) preset: Preset,
}

impl IssuerTemplate {
    /// The provider for `issuer`, if it matches exactly and each parameter is valid.
    #[must_use]
    pub fn provider(&self, issuer: &str) -> Option<Provider> {
        let mut provider = self.preset.for_issuer(issuer)?;
        provider.from_template = true;
        Some(provider)
    }

    /// The pattern, with parameters in braces.
    #[must_use]
    pub fn pattern(&self) -> &str {
        self.preset.issuer_template()
    }
}
