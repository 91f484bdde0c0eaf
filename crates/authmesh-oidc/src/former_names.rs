//! Methods under their former names, so that programs that use those names keep compiling.

use authmesh_core::ports::UpstreamError;

use crate::presets::Preset;
use crate::{ClientAuth, HttpClientBuilder, SignOut};

impl Preset {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn audience_is(&self) -> &str {
        self.audience_description()
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn why(&self) -> &str {
        self.rationale()
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn sign_out_needs(&self) -> Option<&str> {
        self.sign_out_requirements()
    }
}

impl HttpClientBuilder {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn token_answer_limit(self, bytes: usize) -> Self {
        self.token_response_limit(bytes)
    }
}

impl SignOut {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn client_at(self, token_url: &str, auth: ClientAuth) -> Result<Self, UpstreamError> {
        self.client_credentials(token_url, auth)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn client_of(self, issuer: &str, auth: ClientAuth) -> Result<Self, UpstreamError> {
        self.discover_client_credentials(issuer, auth)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn access(self, scope: Option<String>, audience: Option<String>) -> Self {
        self.scope_and_audience(scope, audience)
    }
}
