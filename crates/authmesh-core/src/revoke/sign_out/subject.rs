//! Signs a user out by their ID.

use super::{IdCheck, ProviderId, RecordSelector, RecordSet, SessionOwner, SignOutRequest, SignOuts};
use crate::base::error::RevokeError;
use crate::base::text::id::is_token;
use crate::revoke::revoker::{API_KEYS_SUFFIX, Subject, Target};

const SEVERAL_ISSUERS: RevokeError =
    RevokeError::BadValue("the node has several issuers: pass the user's issuer to `sign_out_subject_at`");

impl SignOuts {
    /// One request for each issuer that the ID may belong to.
    pub(super) async fn plan_for_subject(
        &self,
        issuer: Option<String>,
        id: &str,
        tokens_only: bool,
    ) -> Result<Vec<SignOutRequest>, RevokeError> {
        if is_token(id) {
            return Err(RevokeError::BadValue("the ID is a whole token: revoke it as a token"));
        }
        let issuers = match issuer {
            Some(issuer) => vec![issuer],
            None => self.default_issuers()?,
        };

        let mut requests = Vec::new();
        for issuer in issuers {
            let target = Target::from(Subject::exact(&issuer, id));
            let calls_provider = !tokens_only && self.has_provider(&issuer);
            let count_cached = false;
            requests.push(SignOutRequest {
                id_check: IdCheck::run(self, &target, None, None, count_cached).await,
                subjects: vec![id.to_owned()],
                sessions: calls_provider.then(|| SessionOwner::of_all(&issuer, ProviderId::Subject(id.to_owned()))),
                records: Some(RecordSet {
                    issuer: Some(issuer.clone()),
                    selectors: vec![RecordSelector::Subject(id.to_owned())],
                }),
                issuer: Some(issuer),
                ..SignOutRequest::new(target.into())
            });
        }
        Ok(requests)
    }

    pub(super) fn has_provider(&self, issuer: &str) -> bool {
        !self.is_records_issuer(issuer) && !issuer.ends_with(API_KEYS_SUFFIX)
    }

    /// The only provider, and then the issuer of the token records' sessions.
    fn default_issuers(&self) -> Result<Vec<String>, RevokeError> {
        let verifier = self.revoker.verifier.load();
        let (providers, records): (Vec<_>, Vec<_>) = verifier
            .policy()
            .issuers
            .keys()
            .filter(|issuer| !issuer.ends_with(API_KEYS_SUFFIX))
            .cloned()
            .partition(|issuer| self.has_provider(issuer));

        // The policy also lists URL patterns, each of which stands for many issuers.
        let shared = &self.revoker.shared;
        let has_pattern = providers
            .iter()
            .any(|name| !shared.issuers.contains_key(name.as_str()) && !shared.upstreams.contains_key(name.as_str()));
        if has_pattern || providers.len() > 1 || records.len() > 1 {
            return Err(SEVERAL_ISSUERS);
        }
        Ok([providers, records].concat())
    }
}
