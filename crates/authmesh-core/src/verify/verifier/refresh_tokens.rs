//! Verifies the refresh tokens that an application signs itself, so that a refresh cannot undo a sign-out.

use std::sync::Arc;

use super::Verifier;
use crate::base::error::VerifyError;
use crate::verify::claims::TokenKind;
use crate::verify::possession::Presentation;
use crate::verify::verdict::{Verdict, Verification};

impl Verifier {
    /// Verifies one of the application's own refresh tokens, by its [refresh rules](crate::OwnTokens::refresh_rule) and
    /// the revocations. Sign the new token first, and send it only if this call passes. The result is never cached.
    ///
    /// # Errors
    /// As [`Verifier::verify`]. It also fails while the node is blind. It returns [`VerifyError::WrongType`] for an
    /// access token, and for every token of an issuer without refresh rules.
    pub async fn verify_refresh_token(&self, token: impl AsRef<[u8]>) -> Result<Arc<Verdict>, VerifyError> {
        self.verify_refresh_token_detailed(token.as_ref())
            .await
            .map(|verification| verification.verdict)
    }

    /// For authmesh's own crates.
    #[doc(hidden)]
    pub async fn verify_refresh_token_detailed(&self, token: &[u8]) -> Result<Verification, VerifyError> {
        let verifying = async {
            let verification = self.verify_as_refresh_token(token).await?;
            self.check_possession(verification, &Presentation::bearer(token))
        };
        let result = self.instrument_miss(token, verifying).await;
        self.count_result(&result);
        result
    }

    /// If `result` rejects a token for its kind, tries it as a refresh token. A sign-out takes either kind. For
    /// authmesh's own crates.
    #[doc(hidden)]
    pub async fn or_as_refresh_token(
        &self,
        token: &[u8],
        result: Result<Verification, VerifyError>,
    ) -> Result<Verification, VerifyError> {
        if !matches!(result, Err(VerifyError::WrongType)) {
            return result;
        }
        self.verify_as_refresh_token(token).await
    }

    async fn verify_as_refresh_token(&self, token: &[u8]) -> Result<Verification, VerifyError> {
        self.check_size(token)?;
        let issuer = self.unverified_issuer(token);
        let rules = issuer.and_then(|issuer| self.rules_by_issuer(&issuer));
        let has_no_refresh_tokens = rules.is_some_and(|rules| !rules.has_refresh_rules());
        if has_no_refresh_tokens || self.provider_query(token)?.is_some() {
            return Err(VerifyError::WrongType);
        }
        let verifier = self.clone().sensitive();
        // Boxed, so that the futures of the callers stay small.
        Box::pin(verifier.verify_jwt(token, TokenKind::Refresh)).await
    }
}
