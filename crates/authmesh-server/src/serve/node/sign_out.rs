//! Fills in what a request for a sign-out leaves open. The core's [`SignOuts`] takes the steps, and judges them.

use std::sync::Arc;

use authmesh_core::internal::sign_out::{RecordSelector, RecordSet, SignOuts};
use authmesh_core::{AuthMesh, Session, Target, Token};
use authmesh_tokens::Tokens;
use authmesh_tokens::internal::RemoteRecords;

#[derive(Debug, Clone)]
pub(crate) struct SignOutService {
    pub(crate) mesh: AuthMesh,
    /// The token records. `None` if this node has no database for them.
    pub(crate) tokens: Option<Tokens>,
    pub(crate) steps: SignOuts,
}

impl SignOutService {
    pub(crate) fn new(mesh: AuthMesh, tokens: Option<Tokens>) -> Self {
        let mut steps = mesh.sign_outs().clone();
        steps.expect_requests();
        if tokens.is_none() {
            steps = steps.with_remote_records(Arc::new(RemoteRecords(mesh.clone())));
        }
        Self { mesh, tokens, steps }
    }

    /// Returns what to revoke for a token that is given by its value. A refresh token from the token records stands
    /// for its whole session.
    pub(crate) fn resolve_token(&self, value: &str) -> (Target, RecordSet) {
        let session = self.session_of(value);
        let issuer = session.as_ref().map(|(issuer, _)| (*issuer).to_owned());
        let (target, selector) = match session {
            Some((issuer, id)) => (Session::new(issuer, &id).into(), RecordSelector::Session(id)),
            None => (Token::new(value).into(), RecordSelector::FullToken(value.to_owned())),
        };
        let selectors = vec![selector];
        (target, RecordSet { issuer, selectors })
    }

    /// The issuer of the token records, if `value` is one of their refresh tokens.
    pub(crate) fn issuer_of_refresh_token(&self, value: &str) -> Option<&str> {
        self.session_of(value).map(|(issuer, _)| issuer)
    }

    fn session_of(&self, refresh_token: &str) -> Option<(&str, String)> {
        let tokens = self.tokens.as_ref()?;
        Some((tokens.issuer(), tokens.session_of(refresh_token)?.to_string()))
    }

    /// The issuer for requests that specify none, or `None` if there are several.
    pub(crate) fn default_issuer(&self) -> Option<&str> {
        self.default_among(|_| true)
    }

    /// The default among the issuers that `is_candidate` selects. The tokens that authmesh issues have their own
    /// endpoints, so their issuer is the default only if there is no other.
    pub(crate) fn default_among(&self, is_candidate: impl Fn(&str) -> bool) -> Option<&str> {
        let issuers = self.mesh.issuers();
        let mut providers = issuers.filter(|issuer| is_candidate(issuer) && !self.steps.is_records_issuer(issuer));
        match (providers.next(), providers.next()) {
            (None, _) => self.tokens.as_ref().map(Tokens::issuer).filter(|own| is_candidate(own)),
            (only, None) => only,
            _ => None,
        }
    }
}
