//! Signs users out. A *sign-out* checks the ID, revokes the tokens, terminates the sessions at the provider, and
//! revokes the token records and their late tokens. [`SignOuts`] takes the steps in order.
//!
//! Only the items that the crate's root exports are stable. The others serve the batches and lists of the server.

mod bulk;
mod call;
mod caller;
mod id_check;
mod late_tokens;
mod members;
mod next_sign_in;
mod one_user;
mod pending;
mod port;
mod providers;
mod receipt;
mod records;
mod sessions;
mod subject;
mod success;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use parking_lot::Mutex;
use tokio::time::timeout;

use self::providers::Providers;
use self::receipt::ProviderState;
use self::records::RecordsOutcome;
use self::success::Success;
use crate::base::error::{BatchError, VerifyError};
use crate::base::reports::ChangeReport;
use crate::revoke::revoker::{Confirm, DatedReceipt, RevocationBatch, RevocationRequest, Revoker};
use crate::verify::policy::Rules;
use crate::verify::verdict::Verdict;

pub use self::bulk::BulkResult;
pub(crate) use self::call::SignOutTarget;
pub use self::call::{PendingSignOut, SignOutError};
pub use self::caller::{CallerScope, CallerSignOut};
pub use self::id_check::IdCheck;
pub(crate) use self::members::{ProviderComparison, announce_providers};
pub use self::one_user::UserSignOut;
pub use self::port::{ProviderResponse, ProviderSessions, SignOutProvider};
pub use self::providers::{CallLimits, PROVIDER_TIMEOUT, ProviderId, provider_call_counts};
pub use self::receipt::{Effect, EffectStatus, SignOutReceipt, join_names};
pub use self::records::{RecordQuery, RecordSelector, RecordSet, RecordsResponse, RevokedRecords, TokenRecords};
pub use self::sessions::{SessionOwner, SessionsProgress};

/// How long a sign-out waits to learn more about a token that is given in full.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Takes the steps of sign-outs on one node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SignOuts {
    revoker: Arc<Revoker>,
    providers: Providers,
    /// This node's token records, by their issuer.
    records: Arc<Mutex<BTreeMap<String, Arc<dyn TokenRecords>>>>,
    /// Replaces `records` on a node without a database.
    remote_records: Option<Arc<dyn TokenRecords>>,
    comparison: Arc<ProviderComparison>,
}

/// A sign-out at one issuer.
#[derive(Debug)]
pub struct SignOutRequest {
    /// What to revoke, with the author and the reason.
    pub order: RevocationRequest,
    /// The index of the entry in the caller's list. An entry with `all_issuers` has one request for each issuer.
    pub entry_index: Option<usize>,
    /// `None` for a token that is given by its value.
    pub issuer: Option<String>,
    /// The subject's spellings: as given, percent-decoded, and trimmed. Empty unless the subject is the only target.
    pub subjects: Vec<String>,
    /// Warnings if the ID probably matches no token.
    pub id_check: IdCheck,
    /// Whose sessions to terminate at the provider. `None` skips that step.
    pub sessions: Option<SessionOwner>,
    /// Which token records to revoke. `None` skips that step.
    pub records: Option<RecordSet>,
}

impl SignOutRequest {
    /// A request that only revokes tokens.
    pub fn new(order: RevocationRequest) -> Self {
        Self {
            order,
            entry_index: None,
            issuer: None,
            subjects: Vec::new(),
            id_check: IdCheck::default(),
            sessions: None,
            records: None,
        }
    }

    /// Sets the address of the request's author, for the audit trail.
    #[must_use]
    pub fn with_client_address(mut self, address: Option<String>) -> Self {
        self.order.client_address = address;
        self
    }
}

/// Replaces the index of the rejected request with the index of its entry in the caller's list.
fn locate_error(requests: &[SignOutRequest], mut error: BatchError) -> BatchError {
    error.at = error.at.and_then(|index| requests.get(index)?.entry_index);
    error
}

fn begin_report(requests: &[SignOutRequest]) -> ChangeReport {
    ChangeReport::begin("sign-out", requests.iter().map(|request| request.order.audit_id()))
}

/// Which acknowledgements a revocation waits for, and for how long.
#[derive(Debug, Default, Clone, Copy)]
pub struct Wait {
    /// What to wait for.
    pub confirm: Confirm,
    /// `None` means the default for `confirm`.
    pub timeout: Option<Duration>,
}

impl Wait {
    /// A wait that satisfies both.
    pub fn stricter(self, other: Self) -> Self {
        Self {
            confirm: match (self.confirm, other.confirm) {
                (Confirm::Committed, Confirm::Committed) => Confirm::Committed,
                _ => Confirm::AllLive,
            },
            timeout: self.timeout.max(other.timeout),
        }
    }
}

impl SignOuts {
    pub(crate) fn new(revoker: Arc<Revoker>, comparison: Arc<ProviderComparison>) -> Self {
        Self {
            revoker,
            providers: Providers::default(),
            records: Arc::default(),
            remote_records: None,
            comparison,
        }
    }

    /// Sets the providers, by their issuers. The node lists a problem for each one whose last call has failed.
    #[must_use]
    pub fn with_providers(mut self, providers: BTreeMap<String, Arc<dyn SignOutProvider>>, limits: CallLimits) -> Self {
        self.providers = Providers::start(providers, limits, self.revoker.node());
        self
    }

    /// Sets how a node without a database finds out who revokes the token records. That must change nothing.
    #[must_use]
    pub fn with_remote_records(mut self, records: Arc<dyn TokenRecords>) -> Self {
        self.remote_records = Some(records);
        self
    }

    /// Includes an issuer's token records in all sign-outs of this node.
    pub fn add_records(&self, issuer: &str, records: Arc<dyn TokenRecords>) {
        self.records.lock().insert(issuer.to_owned(), records);
    }

    /// Lets the node list the providers that it lacks even before its first sign-out.
    pub fn expect_requests(&self) {
        self.comparison.enable();
    }

    async fn revoke(&self, orders: Vec<RevocationRequest>, wait: Wait) -> Result<Vec<DatedReceipt>, BatchError> {
        let mut batch = RevocationBatch::new(&self.revoker, orders).confirm(wait.confirm);
        if let Some(timeout) = wait.timeout {
            batch = batch.deadline(timeout);
        }
        Box::pin(batch.execute()).await
    }

    /// Commits all revocations or none. Failures of the later steps are part of each result.
    ///
    /// Cancel safety: the sign-out runs to its end.
    pub async fn sign_out(&self, requests: Vec<SignOutRequest>, wait: Wait) -> Result<Vec<SignOutReceipt>, BatchError> {
        let report = begin_report(&requests);
        let sign_outs = self.clone();
        let steps = Box::pin(async move { sign_outs.take_steps(requests, wait).await });
        let task = self
            .revoker
            .node()
            .run_to_end(report, steps, |result, index| match result {
                Ok(receipts) => receipts.get(index)?.success.failure.clone(),
                Err(error) => Some(error.to_string()),
            });
        task.await.map_err(|error| BatchError { at: None, error })?
    }

    async fn take_steps(
        &self,
        mut requests: Vec<SignOutRequest>,
        wait: Wait,
    ) -> Result<Vec<SignOutReceipt>, BatchError> {
        self.expect_requests();
        for request in &mut requests {
            self.inspect_token(request).await;
        }

        let orders: Vec<_> = requests.iter().map(|request| request.order.clone()).collect();
        // If this node has no database, `revoke_all_records` only checks in L2 whether another node has one. That
        // changes nothing, so it can run in parallel with the revocation.
        let early_records = async {
            Ok(match self.remote_records {
                Some(_) => Some(self.revoke_all_records(&requests).await),
                None => None,
            })
        };
        let outcome = tokio::try_join!(self.revoke(orders, wait), early_records);
        let (receipts, records) = outcome.map_err(|error| locate_error(&requests, error))?;
        let mut results: Vec<_> = requests
            .iter()
            .zip(receipts)
            .map(|(request, receipt)| self.new_result(request, receipt))
            .collect();

        self.terminate_all_sessions(&requests, &mut results, wait).await;

        let records = match records {
            Some(records) => records,
            None => self.revoke_all_records(&requests).await,
        };
        self.revoke_late_tokens(&requests, &mut results, records, wait, None)
            .await;
        Ok(self.complete_all(&requests, results))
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
    pub async fn verify_briefly(&self, token: &str) -> Option<Result<Arc<Verdict>, VerifyError>> {
        let verifier = self.revoker.verifier.load_full();
        timeout(INSPECT_TIMEOUT, verifier.verify(token)).await.ok()
    }

    /// Whether this is one of the two issuers of this node's token records: that of signed tokens, or that of API keys.
    pub fn is_records_issuer(&self, issuer: &str) -> bool {
        self.records.lock().values().any(|records| records.is_issuer(issuer))
    }

    /// The result before sessions and records are handled.
    fn new_result(&self, request: &SignOutRequest, dated: DatedReceipt) -> SignOutReceipt {
        let DatedReceipt {
            receipt,
            cutoff,
            are_members_unknown,
        } = dated;
        SignOutReceipt {
            covers_user_until_now: cutoff.is_some() && receipt.scope == ScopeKind::Subject.as_str(),
            receipt,
            members_unknown: are_members_unknown,
            at: request.entry_index,
            issuer: request.issuer.clone(),
            issuers: Vec::new(),
            success: Success::default(),
            forgotten_at_restart: self.revoker.node().loses_revocations_on_restart(),
            clock_behind_seconds: cutoff.and_then(|cutoff| cutoff.missed_secs),
            clock_ahead_seconds: cutoff.and_then(|cutoff| cutoff.skew_secs),
            records: RecordsOutcome::default(),
            late_tokens_reason: None,
            id_check: request.id_check.clone(),
            provider: None,
            other_issuers: Vec::new(),
            tokens_without_user: false,
            tokens_without_iat: false,
            sign_in_blocked_until: None,
            effects: Vec::new(),
        }
    }

    /// The last step of every sign-out.
    fn complete_all(&self, requests: &[SignOutRequest], results: Vec<SignOutReceipt>) -> Vec<SignOutReceipt> {
        let results = requests.iter().zip(results);
        results
            .map(|(request, result)| self.complete(request, result))
            .collect()
    }

    /// Lists which of the subject's tokens may not be revoked, and the effects.
    fn complete(&self, request: &SignOutRequest, mut result: SignOutReceipt) -> SignOutReceipt {
        let issuers = request
            .subjects
            .iter()
            .flat_map(|subject| self.revoker.issuers_accepting(subject));
        let others: BTreeSet<_> = issuers
            .filter(|issuer| Some(issuer) != request.issuer.as_ref())
            .collect();
        result.other_issuers = others.into_iter().collect();
        let issuer = request
            .issuer
            .as_ref()
            .filter(|_| result.scope() == ScopeKind::Subject.as_str());
        result.tokens_without_user = issuer.is_some_and(|issuer| self.revoker.has_tokens_without_user(issuer));
        let verifier = self.revoker.verifier.load();
        let rules = request
            .issuer
            .as_ref()
            .and_then(|issuer| verifier.rules_by_issuer(issuer));
        // The next sign-in has another session, and the user's next tokens have an `iat` if the caller's has one.
        result.tokens_without_iat = rules.is_some_and(|rules| rules.without_issued_at)
            && result.receipt.not_before.is_some()
            && result.scope() != ScopeKind::Session.as_str()
            && request.order.known_issued_at.is_none();
        // The revocation itself covers the refresh tokens, so there is no provider to warn of.
        if rules.is_some_and(Rules::has_refresh_rules) {
            result
                .provider
                .take_if(|outcome| outcome.state == ProviderState::NotConfigured);
        }
        result.conclude()
    }
}
