//! The calls that sign a user out.

use super::AuthMesh;
use crate::revoke::sign_out::{CallerScope, PendingSignOut, SignOutTarget, SignOuts};
use crate::verify::verdict::Verdict;

impl AuthMesh {
    /// Signs the caller out on all devices, at the caller's issuer only. It revokes the user's tokens. It also
    /// terminates the user's sessions at the [provider](crate::Builder::sign_out) and in the token records, if this
    /// node has those. API keys stay valid.
    ///
    /// It returns only [when a new token would be valid](PendingSignOut::wait_for_next_second). That usually takes up
    /// to a second, and at most 3 s.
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
        PendingSignOut::new(&self.0.sign_outs, SignOutTarget::Caller(caller, CallerScope::User))
    }

    /// Like [`AuthMesh::sign_out_user`], for only the session (`sid`) of the caller's token.
    ///
    /// # Errors
    /// Also if the token names no session, or the provider cannot terminate a single session. For such a provider, see
    /// [`PendingSignOut::tokens_only`].
    pub fn sign_out_session<'a>(&'a self, caller: &'a Verdict) -> PendingSignOut<'a> {
        PendingSignOut::new(&self.0.sign_outs, SignOutTarget::Caller(caller, CallerScope::Session))
    }

    /// Revokes only the token that the caller has presented. An API key is revoked permanently. No provider is called,
    /// so the caller's refresh token keeps working.
    ///
    /// # Errors
    /// As [`AuthMesh::sign_out_user`].
    pub fn sign_out_token<'a>(&'a self, caller: &'a Verdict) -> PendingSignOut<'a> {
        PendingSignOut::new(&self.0.sign_outs, SignOutTarget::Token(caller))
    }

    /// Like [`AuthMesh::sign_out_user`], for the user with exactly this ID. It covers the node's only provider, and
    /// the sessions in its token records.
    ///
    /// ```
    /// # use authmesh_core as authmesh;
    /// # async fn doc(mesh: authmesh::AuthMesh) -> Result<(), authmesh::SignOutError> {
    /// mesh.sign_out_subject("alice").why("password reset").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Also if the provider does not know the user, or if the node has several providers. Use
    /// [`AuthMesh::sign_out_subject_at`] then.
    pub fn sign_out_subject(&self, subject: impl Into<String>) -> PendingSignOut<'_> {
        let target = SignOutTarget::Subject {
            issuer: None,
            id: subject.into(),
        };
        PendingSignOut::new(&self.0.sign_outs, target)
    }

    /// Like [`AuthMesh::sign_out_subject`], at only this issuer.
    ///
    /// # Errors
    /// As [`AuthMesh::sign_out_user`].
    pub fn sign_out_subject_at(&self, issuer: impl Into<String>, subject: impl Into<String>) -> PendingSignOut<'_> {
        let target = SignOutTarget::Subject {
            issuer: Some(issuer.into()),
            id: subject.into(),
        };
        PendingSignOut::new(&self.0.sign_outs, target)
    }

    /// Signs out by ID, and in batches. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub fn sign_outs(&self) -> &SignOuts {
        &self.0.sign_outs
    }
}
