//! Calls the provider for a recheck.
//!
//! The claims come from the signed token, so the response cache stores a placeholder instead of the provider's claims.

use std::sync::Arc;

use super::markers::{InactiveMarkers, SignedToken};
use crate::ports::{ActiveToken, BoxFuture, TokenSource, TokenState, UpstreamError};
use crate::verify::introspection::ProviderAnswer;

/// The cached claims if the provider reports the token as active.
const ACTIVE: &str = "{}";
/// The cached claims if the provider's response says nothing about the token.
const UNSUPPORTED: &str = r#"{"unsupported":true}"#;

/// Whether a cached response says nothing about its token.
pub(crate) fn is_unsupported(answer: &ProviderAnswer) -> bool {
    answer.claims == UNSUPPORTED
}

/// Calls the provider. It also updates the markers, because a call can outlive the requests that wait for it.
#[derive(Debug)]
pub(super) struct RecheckSource {
    provider: Arc<dyn TokenSource>,
    markers: Arc<InactiveMarkers>,
}

impl RecheckSource {
    pub(super) const fn new(provider: Arc<dyn TokenSource>, markers: Arc<InactiveMarkers>) -> Self {
        Self { provider, markers }
    }

    async fn call(&self, text: &str) -> Result<TokenState, UpstreamError> {
        let token = SignedToken::new(text.as_bytes());
        let start = self.markers.start_call(&token).await;
        let claims = match self.provider.recheck(text).await? {
            Some(TokenState::Active(_)) => {
                self.markers.clear(&token, start).await;
                ACTIVE
            }
            Some(TokenState::Inactive) => {
                self.markers.set(&token).await;
                return Ok(TokenState::Inactive);
            }
            // `None`: the provider cannot check this token.
            None if self.markers.contains(&token).await => return Ok(TokenState::Inactive),
            None => UNSUPPORTED,
        };
        Ok(TokenState::Active(Box::new(ActiveToken {
            claims: claims.into(),
            ..ActiveToken::default()
        })))
    }
}

impl TokenSource for RecheckSource {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        Box::pin(self.call(token))
    }

    fn inactive_advice(&self) -> Option<String> {
        self.provider.inactive_advice()
    }

    /// The cache key prefix. It differs from the provider's, so that no node mistakes a placeholder for claims.
    fn identity(&self) -> String {
        format!("recheck {}", self.provider.identity())
    }
}
