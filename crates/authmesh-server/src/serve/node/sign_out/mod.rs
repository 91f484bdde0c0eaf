//! Signs users out. A *sign-out* checks the ID, revokes the tokens, terminates the sessions at the provider, and
//! revokes the token records. [`SignOutService`] takes the steps in order.

mod bulk;
mod clocks;
mod id_check;
mod one_user;
mod pending;
mod providers;
mod records;
mod result;
mod sessions;
mod success;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::proto::time::Unix;
use authmesh_core::{
    AuthMesh, BatchError, Confirm, Receipt, RevocationBatch, RevocationRequest, Session, Target, Token, Verdict,
    VerifyError,
};
use authmesh_tokens::Tokens;
use tokio::time::{Instant, timeout};

use self::records::{RECORDS_TIMEOUT, RecordsOutcome};
use self::success::Success;

pub(crate) use self::bulk::BulkResult;
pub(crate) use self::id_check::IdCheck;
#[cfg(test)]
pub(crate) use self::providers::CallLimits;
pub(crate) use self::providers::{PROVIDER_TIMEOUT, ProviderId, Providers, provider_call_counts};
pub(crate) use self::records::{RecordSelector, RecordSet};
pub(crate) use self::result::{Effect, EffectStatus, SignOutResult, join_names};
pub(crate) use self::sessions::{SessionOwner, SessionsProgress};

/// How long a sign-out waits to learn more about a token that is given in full.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub(crate) struct SignOutService {
    pub(crate) mesh: AuthMesh,
    /// The token records. `None` if this node has no database for them.
    pub(crate) tokens: Option<Tokens>,
    pub(crate) providers: Providers,
}

/// A sign-out at one issuer.
#[derive(Debug)]
pub(crate) struct SignOutRequest {
    /// What to revoke, with the author and the reason.
    pub(crate) order: RevocationRequest,
    /// The index of the entry in the caller's list. An entry with `all_issuers` has one request for each issuer.
    pub(crate) entry_index: Option<usize>,
    /// `None` for a token that is given by its value.
    pub(crate) issuer: Option<String>,
    /// The subject's spellings: as given, percent-decoded, and trimmed. Empty unless the subject is the only target.
    pub(crate) subjects: Vec<String>,
    /// Whether the caller chose the cutoff.
    pub(crate) has_cutoff: bool,
    /// The `iat` of a token that the revocation must cover.
    pub(crate) issued_at: Option<Unix>,
    /// Warnings if the ID probably matches no token.
    pub(crate) id_check: IdCheck,
    /// Whose sessions to terminate at the provider. `None` skips that step.
    pub(crate) sessions: Option<SessionOwner>,
    /// Which token records to revoke. `None` skips that step.
    pub(crate) records: Option<RecordSet>,
}

impl SignOutRequest {
    /// A request that only revokes tokens.
    pub(crate) fn new(order: RevocationRequest) -> Self {
        Self {
            order,
            entry_index: None,
            issuer: None,
            subjects: Vec::new(),
            has_cutoff: false,
            issued_at: None,
            id_check: IdCheck::default(),
            sessions: None,
            records: None,
        }
    }
}

/// Replaces the index of the rejected request with the index of its entry in the caller's list.
fn locate_error(requests: &[SignOutRequest], mut error: BatchError) -> BatchError {
    error.at = error.at.and_then(|index| requests.get(index)?.entry_index);
    error
}

/// Which acknowledgements a revocation waits for, and for how long. A `timeout` of `None` means the SDK's default.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Wait {
    pub(crate) confirm: Confirm,
    pub(crate) timeout: Option<Duration>,
}

impl Wait {
    pub(crate) fn stricter(self, other: Self) -> Self {
        Self {
            confirm: match (self.confirm, other.confirm) {
                (Confirm::Committed, Confirm::Committed) => Confirm::Committed,
                _ => Confirm::AllLive,
            },
            timeout: self.timeout.max(other.timeout),
        }
    }

    fn apply(self, batch: RevocationBatch<'_>) -> RevocationBatch<'_> {
        let batch = batch.confirm(self.confirm);
        match self.timeout {
            Some(timeout) => batch.deadline(timeout),
            None => batch,
        }
    }
}

impl SignOutService {
    pub(crate) const fn new(mesh: AuthMesh, tokens: Option<Tokens>, providers: Providers) -> Self {
        Self {
            mesh,
            tokens,
            providers,
        }
    }

    /// Commits all revocations or none. Failures of the later steps are part of each result.
    pub(crate) async fn sign_out(
        &self,
        mut requests: Vec<SignOutRequest>,
        wait: Wait,
    ) -> Result<Vec<SignOutResult>, BatchError> {
        for request in &mut requests {
            self.inspect_token(request).await;
        }
        let requests: Arc<[SignOutRequest]> = requests.into();
        let orders: Vec<_> = requests.iter().map(|request| request.order.clone()).collect();
        let began = Instant::now();
        // If this node has no database, `revoke_all_records` only checks in L2 whether another node has one. That
        // changes nothing, so it can run in parallel with the revocation.
        let early_records = async {
            Ok(match self.tokens {
                None => Some(self.revoke_all_records(&requests).await),
                Some(_) => None,
            })
        };
        let outcome = tokio::try_join!(wait.apply(self.mesh.revoke_all(orders)).into_future(), early_records);
        let (receipts, records) = outcome.map_err(|error| locate_error(&requests, error))?;
        let results = requests.iter().zip(receipts);
        let mut results: Vec<_> = results
            .map(|(request, receipt)| self.new_result(request, receipt))
            .collect();
        if requests.iter().any(|request| request.sessions.is_some()) {
            self.terminate_all_sessions(&requests, &mut results, wait).await;
        }
        let records = match records {
            Some(records) => records,
            None => self.revoke_all_records(&requests).await,
        };
        for (result, records) in results.iter_mut().zip(records) {
            result.records = records;
        }
        Ok(self.complete_all(&requests, results, began).await)
    }

    /// Verifies a token that is given in full, before it is revoked. A node without the database needs its issuer.
    async fn inspect_token(&self, request: &mut SignOutRequest) {
        if let Some(records) = &mut request.records
            && let [RecordSelector::FullToken(value)] = &records.selectors[..]
        {
            match self.verify_briefly(value).await {
                Some(Ok(verdict)) => records.issuer = Some(verdict.issuer().to_owned()),
                Some(Err(VerifyError::CouldNotAsk { .. } | VerifyError::Inactive)) | None => {
                    request.id_check.warn_of_unconfirmed_token()
                }
                Some(Err(_)) => {}
            }
        }
    }

    /// `None` if the token's provider is slow, which must not hold up a sign-out.
    pub(crate) async fn verify_briefly(&self, token: &str) -> Option<Result<Arc<Verdict>, VerifyError>> {
        timeout(INSPECT_TIMEOUT, self.mesh.verifier().verify(token)).await.ok()
    }

    /// Revokes the token records of each request, and returns one outcome for each.
    async fn revoke_all_records(&self, requests: &[SignOutRequest]) -> Vec<RecordsOutcome> {
        let deadline = Instant::now() + RECORDS_TIMEOUT;
        let mut outcomes = Vec::with_capacity(requests.len());
        for request in requests {
            outcomes.push(match &request.records {
                Some(records) => self.revoke_records(records, deadline).await,
                None => RecordsOutcome::default(),
            });
        }
        outcomes
    }

    /// Returns what to revoke for a token that is given by its value. A refresh token from the token records stands
    /// for its whole session.
    pub(crate) fn resolve_token(&self, value: &str) -> (Target, RecordSet) {
        let session = self
            .tokens
            .as_ref()
            .and_then(|tokens| Some((tokens.issuer(), tokens.session_of(value)?.to_string())));
        let issuer = session.as_ref().map(|(issuer, _)| (*issuer).to_owned());
        let (target, selector) = match session {
            Some((issuer, id)) => (Session::new(issuer, &id).into(), RecordSelector::Session(id)),
            None => (Token::new(value).into(), RecordSelector::FullToken(value.to_owned())),
        };
        let selectors = vec![selector];
        (target, RecordSet { issuer, selectors })
    }

    /// Whether this is one of the two issuers of this node's token records: that of signed tokens, or that of API keys.
    pub(crate) fn is_own_issuer(&self, issuer: &str) -> bool {
        let tokens = self.tokens.as_ref();
        tokens.is_some_and(|tokens| [tokens.issuer(), tokens.issuer_of_api_keys()].contains(&issuer))
    }

    /// The issuer for requests that specify none, or `None` if there are several.
    pub(crate) fn default_issuer(&self) -> Option<&str> {
        self.default_among(|_| true)
    }

    /// The default among the issuers that `is_candidate` selects. The tokens that authmesh issues have their own
    /// endpoints, so their issuer is the default only if there is no other.
    pub(crate) fn default_among(&self, is_candidate: impl Fn(&str) -> bool) -> Option<&str> {
        let issuers = self.mesh.issuers();
        let mut providers = issuers.filter(|issuer| is_candidate(issuer) && !self.is_own_issuer(issuer));
        match (providers.next(), providers.next()) {
            (None, _) => self.tokens.as_ref().map(Tokens::issuer).filter(|own| is_candidate(own)),
            (only, None) => only,
            _ => None,
        }
    }

    /// The result before sessions, records and clocks are handled.
    fn new_result(&self, request: &SignOutRequest, receipt: Receipt) -> SignOutResult {
        SignOutResult {
            receipt,
            at: request.entry_index,
            issuer: request.issuer.clone(),
            issuers: Vec::new(),
            success: Success::default(),
            forgotten_at_restart: self.mesh.loses_revocations_on_restart(),
            clock_behind_seconds: None,
            clock_ahead_seconds: None,
            records: RecordsOutcome::default(),
            id_check: request.id_check.clone(),
            provider: None,
            other_issuers: Vec::new(),
            tokens_without_user: false,
            effects: Vec::new(),
        }
    }

    /// The last step of every sign-out. The revocations were made after `began`.
    async fn complete_all(
        &self,
        requests: &[SignOutRequest],
        mut results: Vec<SignOutResult>,
        began: Instant,
    ) -> Vec<SignOutResult> {
        self.check_clocks(requests, &mut results, began).await;
        let results = requests.iter().zip(results);
        results
            .map(|(request, result)| self.complete(request, result))
            .collect()
    }

    /// Lists which of the subject's tokens may not be revoked, and the effects.
    fn complete(&self, request: &SignOutRequest, mut result: SignOutResult) -> SignOutResult {
        let issuers = request
            .subjects
            .iter()
            .flat_map(|subject| self.mesh.issuers_accepting(subject));
        let others: BTreeSet<_> = issuers
            .filter(|issuer| Some(issuer) != request.issuer.as_ref())
            .collect();
        result.other_issuers = others.into_iter().collect();
        let issuer = request
            .issuer
            .as_ref()
            .filter(|_| result.scope() == ScopeKind::Subject.as_str());
        result.tokens_without_user = issuer.is_some_and(|issuer| self.mesh.has_tokens_without_user(issuer));
        result.conclude()
    }
}
