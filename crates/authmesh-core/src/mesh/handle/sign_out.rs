//! The calls that sign a service's caller out.

use super::AuthMesh;
use crate::revoke::sign_out::{CallerScope, PendingSignOut, SignOuts};
use crate::verify::verdict::Verdict;

impl AuthMesh {
    /// Signs the caller out on all devices, at the caller's issuer only. It revokes the user's tokens. It also
    /// terminates the user's sessions at the [provider](crate::Builder::sign_out) and in the token records, if this
    /// node has those. API keys stay valid.
    ///
    /// For the application's [own tokens](crate::Builder::own_tokens), it returns only when a new token would be valid.
    /// That takes up to a second, and at most 2 s.
    ///
    /// ```
    /// # use authmesh_core as authmesh;
    /// # async fn doc(mesh: authmesh::AuthMesh, token: &str) -> Result<(), Box<dyn std::error::Error>> {
    /// let caller = mesh.verifier().verify(token).await?;
    /// mesh.sign_out_user(&caller).why("password changed").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`SignOutError`](crate::SignOutError), unless every step has succeeded.
    pub fn sign_out_user<'a>(&'a self, caller: &'a Verdict) -> PendingSignOut<'a> {
        PendingSignOut::new(&self.0.sign_outs, caller, CallerScope::User)
    }

    /// Like [`AuthMesh::sign_out_user`], for only the session (`sid`) of the caller's token.
    ///
    /// # Errors
    /// Also if the token names no session, or the provider cannot terminate a single session. For such a provider, see
    /// [`PendingSignOut::tokens_only`].
    pub fn sign_out_session<'a>(&'a self, caller: &'a Verdict) -> PendingSignOut<'a> {
        PendingSignOut::new(&self.0.sign_outs, caller, CallerScope::Session)
    }

    /// Signs out by ID, and in batches. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub fn sign_outs(&self) -> &SignOuts {
        &self.0.sign_outs
    }
}
