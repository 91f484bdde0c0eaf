//! Methods under their former names, so that programs that use those names keep compiling.

use authmesh_core::AuthMesh;

use crate::{
    EarlierRevocation, Error, NewToken, RestoreOutcome, RevocationTarget, RevokeOutcome, SigningAlgorithm, Table,
    TokenId, Tokens,
};

impl NewToken {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn ends(self, kind: impl Into<String>) -> Self {
        self.also_revokes(kind)
    }
}

#[cfg(feature = "sql")]
impl crate::SqlStore {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn patience(self, timeout: std::time::Duration) -> Self {
        self.statement_timeout(timeout)
    }
}

impl Table {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn brand(self, brand: &str) -> Result<Self, Error> {
        self.prefix(brand)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub const fn signature(self, signature: SigningAlgorithm) -> Self {
        self.signing_algorithm(signature)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn on(&self, mesh: &AuthMesh) -> Result<Tokens, Error> {
        self.tokens(mesh).await
    }
}

impl Tokens {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn end(&self, id: TokenId) -> Result<RevokeOutcome, Error> {
        self.revoke(id).await
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn end_all(&self, owner: &str, kind: &str) -> Result<RevokeOutcome, Error> {
        self.revoke_all(owner, kind).await
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn end_again(&self, ended: &EarlierRevocation) -> Result<u64, Error> {
        self.revoke_again(ended).await
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn end_revoked(&self, target: RevocationTarget<'_>) -> Result<u64, Error> {
        self.apply_revocations(target).await
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn restored(&self, after: Option<TokenId>) -> Result<RestoreOutcome, Error> {
        self.secure_after_restore(after).await
    }
}
