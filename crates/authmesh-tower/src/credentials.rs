//! The token and the proof of possession that a request presents.
//!
//! All verifications go through [`RequestCredentials`], so that no path skips the proof of possession. Pass the same
//! `used_proof` throughout a request. It remembers the request's DPoP proof, so that a second check is not a replay.

use authmesh_core::Verifier;
use authmesh_core::possession::{Presentation, RequestProof};

use crate::bearer::{self, ConflictingTokens, CredentialError, Place, Token, TokenSource};
use crate::guard::Guard;
use crate::head::RequestHead;
use crate::possession::PossessionSettings;
use crate::proxied::ClientRequest;
use crate::scope::RequestScope;
use crate::trace::with_caller_trace;

#[derive(Clone, Copy)]
pub(crate) struct RequestCredentials<'a> {
    token: Token<'a>,
    /// Where the token was found: in a header, a cookie or the query.
    pub(crate) place: Place,
    head: RequestHead<'a>,
    /// The client's original request, if this is a forward-auth request from a proxy.
    client: Option<&'a dyn ClientRequest>,
}

impl<'a> RequestCredentials<'a> {
    pub(crate) fn new(head: &RequestHead<'a>, (token, place): (Token<'a>, Place)) -> Self {
        Self {
            token,
            place,
            head: *head,
            client: None,
        }
    }

    pub(crate) fn with_client(mut self, client: &'a dyn ClientRequest) -> Self {
        self.client = Some(client);
        self
    }

    pub(crate) fn find(head: &RequestHead<'a>, source: &TokenSource) -> Result<Option<Self>, CredentialError> {
        let candidate = bearer::find_presented(head, source)?;
        Ok(candidate.map(|candidate| Self::new(head, candidate)))
    }

    /// Verifies each token and chooses one, after [`RequestCredentials::find`] found several and returned `conflict`.
    pub(crate) async fn choose(
        head: &RequestHead<'a>,
        guard: &Guard,
        scope: &RequestScope,
        verifier: &Verifier,
        conflict: CredentialError,
    ) -> Result<Self, CredentialError> {
        let candidates = ConflictingTokens::of(head, guard.source(), conflict)?;
        let mut results = Vec::with_capacity(candidates.tokens().len());
        for candidate in candidates.tokens() {
            let credentials = Self::new(head, *candidate);
            let verification = scope.verify(guard, verifier, &credentials);
            results.push(with_caller_trace(head.headers, verification).await);
        }
        candidates.decide(&results).map(|candidate| Self::new(head, candidate))
    }

    pub(crate) fn token(&self) -> &'a [u8] {
        self.token.as_bytes()
    }

    /// The token with the request's DPoP proof, method, URI and client certificate, as the verifier needs them.
    pub(crate) fn presentation(
        &self,
        settings: &'a PossessionSettings,
        used_proof: &'a RequestProof,
    ) -> Presentation<'a> {
        settings.presentation(&self.head, self.token(), self.place, self.client, used_proof)
    }
}
