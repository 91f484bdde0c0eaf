//! Calls the provider for a recheck.
//!
//! The claims come from the signed token, so the response cache stores a placeholder instead of the provider's claims.

use std::sync::Arc;

use super::inactive_records::{InactiveRecords, SignedToken};
use crate::ports::{ActiveToken, BoxFuture, TokenSource, TokenState, UpstreamError};
use crate::verify::introspection::ProviderResponse;

/// The cached claims if the provider reports the token as active.
const ACTIVE: &str = "{}";
/// The cached claims if the provider's response says nothing about the token.
const UNSUPPORTED: &str = r#"{"unsupported":true}"#;

/// Whether a cached response says nothing about its token.
pub(crate) fn is_unsupported(response: &ProviderResponse) -> bool {
    response.claims == UNSUPPORTED
}

/// Calls the provider. It also updates the inactive records, because a call can outlive the requests that wait for it.
#[derive(Debug)]
pub(super) struct RecheckSource {
    provider: Arc<dyn TokenSource>,
    inactive_records: Arc<InactiveRecords>,
}

impl RecheckSource {
    pub(super) const fn new(provider: Arc<dyn TokenSource>, inactive_records: Arc<InactiveRecords>) -> Self {
        Self {
            provider,
            inactive_records,
        }
    }

    async fn call(&self, text: &str) -> Result<TokenState, UpstreamError> {
        let token = SignedToken::new(text.as_bytes());
        let start = self.inactive_records.start_call(&token).await;
        let claims = match self.provider.recheck(text).await? {
            Some(TokenState::Active(_)) => {
                self.inactive_records.clear(&token, start).await;
                ACTIVE
            }
            Some(TokenState::Inactive) => {
                self.inactive_records.set(&token).await;
                return Ok(TokenState::Inactive);
            }
            // `None`: the provider cannot check this token.
            None if self.inactive_records.contains(&token).await => return Ok(TokenState::Inactive),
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
