//! The data that revocations are checked against. A token's claims are parsed only if a revocation needs them.

use authmesh_proto::crypto::{Namer, ScopeKind, claim_value};
use authmesh_proto::ident::ScopeId;
use authmesh_proto::revocations::TokenScopes;
use serde_json::Value;

use crate::base::text::claim_values;

/// What a revocation can match in a token.
#[derive(Clone, Copy)]
pub(crate) struct Revocable<'a> {
    pub(crate) scopes: &'a TokenScopes,
    pub(crate) issuer: &'a str,
    /// The original claims as JSON.
    pub(crate) claims: &'a [u8],
}

/// Adds or removes the trailing slash of an issuer URL. Providers accept both spellings, so operators may switch
/// between them. Revocations under the other spelling must stay valid.
pub(crate) fn other_spelling(issuer: &str) -> String {
    issuer
        .strip_suffix('/')
        .map_or_else(|| format!("{issuer}/"), str::to_owned)
}

impl Revocable<'_> {
    /// The scopes of the claim values at these JSON pointers. A list has one scope for each element.
    pub(crate) fn claim_scopes(&self, namer: &Namer, pointers: &[&str]) -> Vec<ScopeId> {
        // The claims are known to be valid JSON.
        let claims: Value = serde_json::from_slice(self.claims).unwrap_or_default();
        // `scopes` has two issuers if it was built for both spellings of the URL.
        let other_issuer = (self.scopes.issuers().count() > 1).then(|| other_spelling(self.issuer));
        let issuers = || [self.issuer].into_iter().chain(other_issuer.as_deref());

        let mut scopes = Vec::new();
        for pointer in pointers {
            let texts = claims.pointer(pointer).into_iter().flat_map(claim_values);
            for hash_input in texts.map(|text| claim_value(pointer, &text)) {
                scopes.extend(issuers().map(|issuer| namer.scope(ScopeKind::Claim, issuer, &hash_input)));
            }
        }
        scopes
    }
}
