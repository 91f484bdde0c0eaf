//! Signs a service's caller out, by the caller's verified claims.

use std::fmt;

use serde_json::{Map, Value};

use super::{ProviderId, RecordSelector, RecordSet, SessionOwner, SignOutReceipt, SignOutRequest, SignOuts};
use crate::base::error::RevokeError;
use crate::ports::BoxFuture;
use crate::revoke::revoker::{API_KEYS_SUFFIX, RevocationRequest, Session, Subject};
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
        let owner = SessionOwner {
            issuer: issuer.to_owned(),
            ids: vec![ids.first().ok_or(RevokeError::BadValue(no_id))?.clone()],
            has_exception: false,
            kept_session: None,
            has_condition: false,
        };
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
}

/// A pending sign-out of a caller. `.await` executes it, and fails unless every step has succeeded.
///
/// Cancel safety: a step that has begun continues, but later steps may be missing. It is safe to sign out again.
#[must_use = "a sign-out does nothing until it is awaited"]
pub struct PendingSignOut<'a> {
    sign_outs: &'a SignOuts,
    caller: &'a Verdict,
    options: CallerSignOut,
}

impl fmt::Debug for PendingSignOut<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PendingSignOut").field(&self.options.scope).finish()
    }
}

impl<'a> PendingSignOut<'a> {
    pub(crate) const fn new(sign_outs: &'a SignOuts, caller: &'a Verdict, scope: CallerScope) -> Self {
        let options = CallerSignOut {
            scope,
            by: String::new(),
            why: String::new(),
            tokens_only: false,
        };
        Self {
            sign_outs,
            caller,
            options,
        }
    }

    /// The reason, for the audit log. At most 256 bytes.
    pub fn why(mut self, why: impl Into<String>) -> Self {
        self.options.why = why.into();
        self
    }

    /// Who signs the caller out, for the audit log. At most 256 bytes.
    pub fn by(mut self, by: impl Into<String>) -> Self {
        self.options.by = by.into();
        self
    }

    /// Skips the provider, whose refresh tokens then keep working. Use it if the provider cannot terminate a single
    /// session. Token records are still revoked.
    pub fn tokens_only(mut self) -> Self {
        self.options.tokens_only = true;
        self
    }

    async fn execute(self) -> Result<SignOutReceipt, SignOutError> {
        let Self {
            sign_outs,
            caller,
            options,
        } = self;
        let claims: Map<String, Value> = caller.claims().unwrap_or_default();
        let verifier = sign_outs.revoker.verifier.load_full();
        let requests = sign_outs.plan_for_caller(&verifier, caller.issuer(), &claims, &options)?;
        let receipt = sign_outs.sign_out_one(requests).await?;
        if !receipt.succeeded() {
            return Err(SignOutError::Incomplete(Box::new(receipt)));
        }
        Ok(receipt)
    }
}

impl<'a> IntoFuture for PendingSignOut<'a> {
    type Output = Result<SignOutReceipt, SignOutError>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.execute())
    }
}

/// Why a sign-out has not succeeded. Do not tell the user that they are signed out.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum SignOutError {
    /// Nothing was revoked.
    #[error("the sign-out was rejected: {0}")]
    Rejected(#[from] RevokeError),
    /// The revocation is in effect on this node, but a step has failed.
    #[error("the sign-out failed: {}", describe_failure(.0))]
    Incomplete(Box<SignOutReceipt>),
}

fn describe_failure(receipt: &SignOutReceipt) -> &str {
    receipt.success.failure.as_deref().unwrap_or_default()
}

impl SignOutError {
    /// Whether repeating the sign-out can help.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Rejected(error) => matches!(
                error,
                RevokeError::Busy | RevokeError::Full { .. } | RevokeError::ShutDown
            ),
            Self::Incomplete(receipt) => receipt.success.retryable,
        }
    }

    /// The result of each step. `None` if nothing was revoked.
    #[must_use]
    pub fn receipt(&self) -> Option<&SignOutReceipt> {
        match self {
            Self::Rejected(_) => None,
            Self::Incomplete(receipt) => Some(receipt),
        }
    }
}
