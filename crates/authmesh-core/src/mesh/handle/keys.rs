//! Gives other programs access to signing keys and derived secrets.

use std::sync::Arc;

use authmesh_proto::internal::Fetcher;

use super::AuthMesh;
use crate::base::error::VerifyError;
use crate::base::keyring::secret_text;
use crate::jose::VerificationKey;
use crate::verify::issuer::SigningKeys;

impl AuthMesh {
    /// The signing keys of an issuer, for programs that verify tokens themselves. The keys are fetched only if none are
    /// cached. Keep the result for a few minutes at most, because it does not reflect revocations or removed keys.
    ///
    /// ```
    /// # use authmesh_core as authmesh;
    /// # async fn doc(mesh: authmesh::AuthMesh) -> Result<(), authmesh::VerifyError> {
    /// let keys = mesh.keys("https://login.example.com").await?;
    /// println!("{}", keys.to_jwks());
    /// # Ok(()) }
    /// ```
    ///
    /// Cancel safety: a fetch that this call started continues.
    ///
    /// # Errors
    /// [`VerifyError::WrongIssuer`] if this node does not use a JWKS for the issuer, and [`VerifyError::CouldNotAsk`]
    /// if the JWKS cannot be fetched.
    pub async fn keys(&self, issuer: &str) -> Result<SigningKeys, VerifyError> {
        let shared = &self.0.shared;
        let issuer = shared.issuer(issuer).ok_or(VerifyError::WrongIssuer)?;
        issuer.use_keys(&shared.node).await.map(SigningKeys)
    }

    /// The signing key of an issuer with this `kid`. An unknown `kid` triggers a JWKS refresh, with the same rate limit
    /// as for tokens.
    ///
    /// Cancel safety: as [`AuthMesh::keys`].
    ///
    /// # Errors
    /// As [`AuthMesh::keys`], and [`VerifyError::UnknownKey`].
    pub async fn key(&self, issuer: &str, kid: &str) -> Result<Arc<VerificationKey>, VerifyError> {
        let shared = &self.0.shared;
        let issuer = shared.issuer(issuer).ok_or(VerifyError::WrongIssuer)?;
        let mut keys = issuer.use_keys(&shared.node).await?;
        if !keys.jwks.contains_kid(kid) {
            keys = issuer
                .await_key(&shared.node, kid, Fetcher::Owners, |jwks| jwks.contains_kid(kid))
                .await?;
        }
        keys.jwks.by_kid(kid).first().cloned().ok_or(VerifyError::UnknownKey)
    }

    /// Derives an OAuth client's secret from the node's key ring. See [`client_secret`](crate::keyring::client_secret).
    #[doc(hidden)]
    #[must_use]
    pub fn client_secret(&self, client: &str) -> String {
        secret_text(&self.node().codec.namer.client_secret(client))
    }

    /// Derives the secret of a follower. See [`follower_secret`](crate::keyring::follower_secret).
    #[doc(hidden)]
    #[must_use]
    pub fn follower_secret(&self, follower: &str) -> String {
        secret_text(&self.node().codec.namer.follower_secret(follower))
    }
}
