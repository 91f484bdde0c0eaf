//! The scopes of one token: the keyed hashes of its subject, session, client and other values that can be revoked.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::crypto::{Namer, ScopeKind};
use crate::ident::ScopeId;
use crate::time::Unix;

/// The scopes that a token belongs to. They are derived once, when the token is verified, and looked up in the
/// revocation table again whenever that table has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenScopes {
    /// `u64::MAX` if the token has no `iat`.
    issued_at: Unix,
    scopes: Box<[(ScopeKind, ScopeId)]>,
}

impl TokenScopes {
    /// The scopes of a token of `issuer`. `namer` hashes each of the token's `values` together with the issuer.
    /// One more scope is added, which covers all tokens of the issuer.
    #[must_use]
    pub fn new<'a>(
        namer: &Namer,
        issuer: &str,
        issued_at: Option<Unix>,
        values: impl IntoIterator<Item = (ScopeKind, &'a [u8])>,
    ) -> Self {
        let mut scopes: Vec<_> = values
            .into_iter()
            .map(|(kind, value)| (kind, namer.scope(kind, issuer, value)))
            .collect();
        scopes.push((ScopeKind::Issuer, namer.scope(ScopeKind::Issuer, issuer, b"")));
        Self {
            issued_at: issued_at.unwrap_or(Unix::MAX),
            // Copies to an exact allocation: `into_boxed_slice` shrinks in place, which many allocators ignore.
            scopes: Box::from(scopes.as_slice()),
        }
    }

    /// Adds `other`, the same token's scopes for the other spelling of its issuer's URL: with or without a trailing
    /// slash. Revocations may use either spelling.
    #[must_use]
    pub fn also_of(mut self, other: Self) -> Self {
        // `issuer()` returns the last scope, so the scopes of `self` must stay at the end.
        self.scopes = other.scopes.into_iter().chain(self.scopes).collect();
        self
    }

    /// Adds a scope that is already hashed. It goes first, so that the issuer's scope stays last.
    #[must_use]
    pub fn with(mut self, kind: ScopeKind, scope: ScopeId) -> Self {
        self.scopes = [(kind, scope)].into_iter().chain(self.scopes).collect();
        self
    }

    /// The scopes that cover all tokens of the issuer, one for each spelling of its URL.
    pub fn issuers(&self) -> impl Iterator<Item = ScopeId> + '_ {
        self.iter()
            .filter(|(kind, _)| *kind == ScopeKind::Issuer)
            .map(|(_, scope)| scope)
    }

    /// `iat` of the token, if it has one.
    #[must_use]
    pub const fn issued_at(&self) -> Option<Unix> {
        match self.issued_at {
            Unix::MAX => None,
            issued_at => Some(issued_at),
        }
    }

    /// The scope that covers all tokens of the issuer, for the URL that was given to [`TokenScopes::new`].
    #[must_use]
    pub fn issuer(&self) -> ScopeId {
        // The constructor puts it last, so the list is never empty and the default is never used.
        self.scopes.last().map_or(ScopeId([0; 16]), |(_, scope)| *scope)
    }

    /// The scopes with their kinds.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (ScopeKind, ScopeId)> + '_ {
        self.scopes.iter().copied()
    }

    /// The heap size, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of_val(&*self.scopes)
    }

    /// Whether the token belongs to a scope.
    #[must_use]
    pub fn contains(&self, scope: ScopeId) -> bool {
        self.scopes.iter().any(|(_, id)| *id == scope)
    }
}
