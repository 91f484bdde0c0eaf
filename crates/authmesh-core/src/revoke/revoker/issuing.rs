//! Lets token records date a new token past the revocations that would cover it.
//!
//! A cutoff covers its whole second, but a user who signs in right after a password reset needs a valid token. The
//! issuing call waits first, and only then dates the token ahead. Some JWT libraries reject a future `iat`, and each
//! such token moves the issuer's next cutoff by a second. Waiting only in the revocation would slow every deletion, and
//! would not help a concurrent sign-in.

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::revocations::TokenScopes;
use authmesh_proto::time::Unix;

use super::{MAX_TIME_AHEAD, Revoker};

impl Revoker {
    /// Whether a revocation would cover an access token with these IDs and claims.
    pub(crate) fn covers_token(
        &self,
        issuer: &str,
        issued_at: Unix,
        values: &[(ScopeKind, &[u8])],
        claims: &dyn Fn() -> Vec<u8>,
    ) -> bool {
        let scopes = TokenScopes::new(
            &self.node().codec.namer,
            issuer,
            Some(issued_at),
            values.iter().copied(),
        );
        self.covering_kind(issuer, &scopes, claims).is_some()
    }

    /// Allows an `iat` up to the second after the cutoff that a sign-out would get now, and makes the next sign-out
    /// cover it. A token with a later `iat` would escape the sign-outs of other nodes.
    pub(crate) fn reserve_issue_time(&self, issuer: &str, issued_at: Unix) -> bool {
        let latest = self.known_times(issuer).map(|known| {
            let max_cutoff = known.now.saturating_add(MAX_TIME_AHEAD.as_secs());
            known.cutoff().time.saturating_add(1).min(max_cutoff)
        });
        match (self.shared.issuer(issuer), latest) {
            (Some(issuer), Some(latest)) if issued_at <= latest => {
                issuer.record_issued_at(issued_at);
                true
            }
            _ => false,
        }
    }
}
