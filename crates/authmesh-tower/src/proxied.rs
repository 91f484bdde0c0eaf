//! Forward auth: admits or rejects a client's request on behalf of a proxy.
//!
//! The headers of the proxy's request carry the client's credentials. The [`ClientRequest`] adds the client's method,
//! URI and certificate. If the guards of several routes could apply, the request must pass them all.

use std::sync::Arc;

use authmesh_core::possession::{RequestProof, RequestUri};
use authmesh_core::{Verification, VerifyError};
use http::HeaderValue;
use http::header::{SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, USER_AGENT};

use crate::bearer::{ConflictingTokens, CredentialError, TokenSource};
use crate::credentials::RequestCredentials;
use crate::guard::{Guard, ResponseChanges};
use crate::head::RequestHead;
use crate::policy::ClaimCache;
use crate::rejection::Rejection;

/// The request that the client sent to the proxy.
pub trait ClientRequest: Sync {
    /// The method and URI, which a DPoP proof must match. `None` if the proxy did not send them; every proof is then
    /// rejected.
    fn target(&self) -> Option<(&str, RequestUri<'_>)>;

    /// The client's certificate, in a format that [`Guard::client_cert_header`] accepts. On `None`, it is read from
    /// that header.
    fn certificate(&self) -> Option<&[u8]>;
}

/// The decision to admit a client's request.
#[derive(Debug)]
pub struct ProxyAdmission {
    pub(crate) verification: Verification,
    pub(crate) response_changes: ResponseChanges,
}

impl ProxyAdmission {
    /// The result of verifying the token, from the last guard.
    #[must_use]
    pub const fn verification(&self) -> &Verification {
        &self.verification
    }

    /// The headers to add to the client's response.
    #[must_use]
    pub fn into_response_changes(self) -> ResponseChanges {
        self.response_changes
    }
}

/// Decides from the L1 cache, without waiting. The request must pass all `guards`, which must look for the token
/// in the same places. `None` means that waiting is necessary: call [`admit`].
///
/// Create one `proof` for each request. It remembers the request's DPoP proof, so that several guards can check that
/// proof without it counting as a replay.
pub fn try_admit<'g>(
    guards: impl IntoIterator<Item = &'g Guard>,
    head: &RequestHead<'_>,
    client: &dyn ClientRequest,
    proof: &RequestProof,
) -> Option<Result<ProxyAdmission, Rejection>> {
    let mut guards = guards.into_iter().peekable();
    let source = guards.peek()?.source();
    let credentials = match RequestCredentials::find(head, source) {
        Ok(Some(credentials)) => credentials.with_client(client),
        Ok(None) => return Some(Err(reject_missing_token(head, source))),
        // The request has several tokens, in cookies or other places. Only `admit` can wait to verify them all.
        Err(CredentialError::TwoCookies | CredentialError::TwoPlaces) => return None,
        Err(error) => return Some(Err(error.into())),
    };
    let mut results = GuardResults::default();
    for guard in guards {
        let result = guard.try_hit(guard.policy_verifier(), &credentials, proof)?;
        if let Err(rejection) = results.add(guard, result) {
            return Some(Err(rejection));
        }
    }
    Some(results.into_admission())
}

/// As [`try_admit`], but waits if the token must be verified. Pass the same `proof` as to `try_admit`.
///
/// Cancel safety: as [`Guard::admit`].
///
/// # Errors
/// If the request is rejected.
pub async fn admit<'g>(
    guards: impl IntoIterator<Item = &'g Guard>,
    head: &RequestHead<'_>,
    client: &dyn ClientRequest,
    proof: &RequestProof,
) -> Result<ProxyAdmission, Rejection> {
    let guards: Vec<&Guard> = guards.into_iter().collect();
    let guard = guards.first().ok_or_else(Rejection::no_credential)?;
    let credentials = match RequestCredentials::find(head, guard.source()) {
        Ok(credentials) => credentials.ok_or_else(|| reject_missing_token(head, guard.source()))?,
        Err(conflict) => {
            // The request has several tokens. Verify all of them, and then choose one.
            let rivals = ConflictingTokens::of(head, guard.source(), conflict)?;
            let mut candidate_results = Vec::with_capacity(rivals.tokens().len());
            // Each guard checks the chosen token again below, which is then a cache hit.
            for candidate in rivals.tokens() {
                let credentials = RequestCredentials::new(head, *candidate).with_client(client);
                candidate_results.push(guard.verify(guard.policy_verifier(), &credentials, proof).await);
            }
            RequestCredentials::new(head, rivals.decide(&candidate_results)?)
        }
    };
    let credentials = credentials.with_client(client);

    let mut results = GuardResults::default();
    for guard in guards {
        let verifier = guard.policy_verifier();
        let result = match guard.try_hit(verifier, &credentials, proof) {
            Some(result) => result,
            None => {
                let result = guard.verify(verifier, &credentials, proof).await;
                if let Ok(verification) = &result {
                    let agent = head.headers.get(USER_AGENT).map(HeaderValue::as_bytes);
                    verifier.came_from(verification, agent); // Records the user agent of an L1 miss.
                }
                result
            }
        };
        results.add(guard, result)?;
    }
    results.into_admission()
}

/// A browser cannot set `Authorization` on a WebSocket, so a handshake gets other advice.
#[cold]
fn reject_missing_token(head: &RequestHead<'_>, source: &TokenSource) -> Rejection {
    // Proxies do not forward `Upgrade`, which is a hop-by-hop header.
    if !head.headers.contains_key(SEC_WEBSOCKET_PROTOCOL) && !head.headers.contains_key(SEC_WEBSOCKET_VERSION) {
        return Rejection::no_credential();
    }
    Rejection::no_credential_with_detail(if source.has_websocket() {
        "the WebSocket handshake has no bearer token; offer the subprotocol bearer, followed by the token"
    } else {
        "the WebSocket handshake has no bearer token that is accepted; a browser can send it as a subprotocol if \
         server.websocket_subprotocol is true, or in the cookie that server.cookie names"
    })
}

/// Checks the results of the guards one after another.
#[derive(Default)]
struct GuardResults<'g> {
    /// The last guard that admitted the request, and its result.
    last: Option<(&'g Guard, Verification)>,
    /// The claims that were read from the last verdict. Guards usually get the same verdict, and can reuse them.
    claims: ClaimCache<'g>,
}

impl<'g> GuardResults<'g> {
    fn add(&mut self, guard: &'g Guard, result: Result<Verification, VerifyError>) -> Result<(), Rejection> {
        let verification = result.map_err(|error| guard.reject(error))?;
        let last_verdict = self.last.as_ref().map(|(_, verification)| &verification.verdict);
        if last_verdict.is_some_and(|verdict| !Arc::ptr_eq(verdict, &verification.verdict)) {
            self.claims = ClaimCache::default();
        }
        guard
            .requirements()
            .check_with(&verification.verdict, &mut self.claims)?;
        self.last = Some((guard, verification));
        Ok(())
    }

    fn into_admission(self) -> Result<ProxyAdmission, Rejection> {
        let (guard, verification) = self.last.ok_or_else(Rejection::no_credential)?;
        Ok(ProxyAdmission {
            response_changes: guard.response_changes(Some(&verification)),
            verification,
        })
    }
}
