//! Signs a service's caller out, by the caller's verified claims.

use serde_json::{Map, Value};

use super::{ProviderId, RecordSelector, RecordSet, SessionOwner, SignOutRequest, SignOuts};
use crate::base::error::RevokeError;
use crate::revoke::revoker::{API_KEYS_SUFFIX, RevocationRequest, Session, Subject, Target};
use crate::verify::claims::CallerIds;
use crate::verify::verdict::Verdict;
use crate::verify::verifier::Verifier;

const NO_USER: &str = "the claims name no user (`sub`, or the claim named `subject`): sign out the token instead";
const NO_SESSION: &str = "the claims name no session (`sid`): sign out the user or the token instead";

/// How much of a caller to sign out.
#[derive(Debug, Clone, Copy)]
pub enum CallerScope {
    /// All tokens and sessions of the user, at the caller's issuer.
    User,
    /// The session of the caller's token.
    Session,
}

/// How to sign a caller out.
#[derive(Debug)]
pub struct CallerSignOut {
    /// What to sign out.
    pub scope: CallerScope,
    /// The author, for the audit trail.
    pub by: String,
    /// The reason, for the audit trail.
    pub why: String,
    /// Whether to skip the provider.
    pub tokens_only: bool,
}

impl SignOuts {
    /// One request for each of the caller's IDs, which are read by the rules of `verifier`.
    pub fn plan_for_caller(
        &self,
        verifier: &Verifier,
        issuer: &str,
        claims: &Map<String, Value>,
        options: &CallerSignOut,
    ) -> Result<Vec<SignOutRequest>, RevokeError> {
        // The user of an API key is its owner, whose sessions end. The keys stay valid.
        let issuer = issuer.trim_end_matches(API_KEYS_SUFFIX);
        let rules = verifier.rules_by_issuer(issuer).ok_or(RevokeError::UnknownIssuer)?;

        let caller = CallerIds::read(rules, claims);
        let (ids, no_id): (Vec<_>, _) = match options.scope {
            CallerScope::User => (caller.user.into_iter().map(ProviderId::Subject).collect(), NO_USER),
            CallerScope::Session => (
                caller.session.into_iter().map(ProviderId::Session).collect(),
                NO_SESSION,
            ),
        };

        // The provider knows the user by the first ID.
        let owner = SessionOwner::of_all(issuer, ids.first().ok_or(RevokeError::BadValue(no_id))?.clone());
        let mut sessions = (!options.tokens_only && !self.is_records_issuer(issuer)).then_some(owner);

        let mut requests = Vec::new();
        for id in ids {
            let (mut order, subjects, selector): (RevocationRequest, _, _) = match id {
                ProviderId::Subject(id) => (
                    Subject::exact(issuer, &id).into(),
                    vec![id.clone()],
                    RecordSelector::Subject(id),
                ),
                ProviderId::Session(id) => (
                    Session::exact(issuer, &id).into(),
                    Vec::new(),
                    RecordSelector::Session(id),
                ),
            };
            order.known_issued_at = caller.issued_at;
            requests.push(SignOutRequest {
                issuer: Some(issuer.to_owned()),
                subjects,
                sessions: sessions.take(),
                records: Some(RecordSet {
                    issuer: Some(issuer.to_owned()),
                    selectors: vec![selector],
                }),
                ..SignOutRequest::new(order.by(&options.by).why(&options.why))
            });
        }
        Ok(requests)
    }

    /// Covers only the caller's token, and its record if it is an API key.
    pub(super) fn plan_for_token(&self, caller: &Verdict) -> Result<SignOutRequest, RevokeError> {
        let key_id = caller.jwt_id().filter(|_| caller.issuer().ends_with(API_KEYS_SUFFIX));
        Ok(SignOutRequest {
            records: key_id.map(|id| RecordSet {
                issuer: Some(caller.issuer().to_owned()),
                selectors: vec![RecordSelector::Jti(id.to_owned())],
            }),
            ..SignOutRequest::new(Target::verified_token(&self.revoker, caller)?.into())
        })
    }
}
