//! Terminates a revoked user's sessions at the provider. Otherwise a browser with a refresh token gets a new access
//! token within seconds. A second revocation then covers the tokens that were refreshed in the meantime.

use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;

use super::bulk::round_to_whole_entries;
use super::providers::{CALL_TIMEOUT, ProviderId};
use super::receipt::{ProviderOutcome, ProviderState};
use super::{SignOutReceipt, SignOutRequest, SignOuts, Wait};
use crate::base::error::BatchError;
use crate::base::reports::{ChangeReport, without_tokens};
use crate::revoke::revoker::{Receipt, RevocationRequest};

/// The user or session to sign out at the identity provider.
#[derive(Debug, Clone)]
pub struct SessionOwner {
    /// The issuer whose provider is called.
    pub issuer: String,
    /// One for each spelling of the ID (as given, percent-decoded, trimmed). The last is the most likely.
    pub ids: Vec<ProviderId>,
    /// The revocation spares one session.
    pub has_exception: bool,
    /// The ID of that session, if it is known.
    pub kept_session: Option<String>,
    /// The revocation has a second condition, such as a client or a time.
    pub has_condition: bool,
}

impl SessionOwner {
    /// For a revocation that covers all tokens with this ID.
    pub(super) fn of_all(issuer: &str, id: ProviderId) -> Self {
        Self {
            issuer: issuer.to_owned(),
            ids: vec![id],
            has_exception: false,
            kept_session: None,
            has_condition: false,
        }
    }

    /// Writes a line of the audit trail. `error` is `None` if the provider has signed the user out.
    pub(super) fn audit(&self, order: &RevocationRequest, id: &ProviderId, state: ProviderState, error: Option<&str>) {
        let result = match state {
            ProviderState::NotFound => "unknown",
            state => state.as_str(),
        };
        let (ProviderId::Subject(id) | ProviderId::Session(id)) = id;
        let message = error.map_or("signed out", |_| "could not sign out");
        // `without_tokens` redacts everything that looks like a token.
        let whom = without_tokens(id);
        let issuer = self.issuer.as_str();
        let by = without_tokens(order.by.as_deref().unwrap_or_default());
        let from = order.client_address.as_deref();
        tracing::info!(
            target: "authmesh::audit",
            whom = &*whom, issuer, by = &*by, result, error, from, "{message} at the provider"
        );
    }
}

/// What the provider did for one request.
pub(super) struct Termination {
    pub(super) outcome: ProviderOutcome,
    /// How long after its response the provider may still issue tokens. `None` if it has terminated nothing.
    pub(super) settle_time: Option<Duration>,
}

impl Termination {
    pub(super) const fn without_effect(outcome: ProviderOutcome) -> Self {
        Self {
            outcome,
            settle_time: None,
        }
    }

    pub(super) fn failed(reason: impl Into<String>) -> Self {
        Self::without_effect(ProviderOutcome::new(ProviderState::Failed, reason))
    }

    pub(super) fn has_failed(&self) -> bool {
        self.outcome.state == ProviderState::Failed
    }

    pub(super) const fn has_terminated_sessions(&self) -> bool {
        self.settle_time.is_some()
    }

    /// The order for the second revocation. If `settle_time` is not zero, the cluster revokes a third time after it.
    pub(super) fn second_order(&self, first_order: &RevocationRequest) -> RevocationRequest {
        first_order.clone().repeat_after(self.settle_time.unwrap_or_default())
    }

    /// The outcome, with the time of the third revocation (`again_at`). `receipt` belongs to the second revocation.
    fn into_outcome(self, receipt: &Receipt) -> ProviderOutcome {
        let delay = self.settle_time.filter(|delay| !delay.is_zero());
        ProviderOutcome {
            again_at: delay
                .zip(receipt.not_before)
                .map(|(delay, cutoff)| cutoff + delay.as_secs()),
            ..self.outcome
        }
    }
}

/// The response to a bulk request with `?provider=true`.
#[derive(Debug, Default, Serialize)]
pub struct SessionsProgress {
    /// Number of processed entries, from the start of the request's list of IDs to revoke.
    done: usize,
    /// Number of those entries whose user the provider did not find.
    unknown: usize,
    /// Number of those entries for which the provider failed.
    failed: usize,
    /// The last error.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// The receipts of the processed entries.
    receipts: Vec<SignOutReceipt>,
}

impl SignOuts {
    /// Checks that the provider can terminate exactly the sessions that the revocation covers.
    pub(super) fn check_provider(&self, owner: &SessionOwner) -> Result<(), ProviderOutcome> {
        if !self.providers.is_configured(&owner.issuer) {
            return Err(ProviderOutcome::new(
                ProviderState::NotConfigured,
                "refresh tokens still work",
            ));
        }
        match self.providers.find_obstacle(owner) {
            Some(reason) => Err(ProviderOutcome::new(ProviderState::NotAsked, reason)),
            None => Ok(()),
        }
    }

    /// Returns `None` if the provider cannot be called before `latest_start`. Each call gets its whole timeout.
    pub(super) async fn terminate_sessions(
        &self,
        owner: &SessionOwner,
        order: &RevocationRequest,
        latest_start: Instant,
    ) -> Option<Termination> {
        if let Err(outcome) = self.check_provider(owner) {
            return Some(Termination::without_effect(outcome));
        }
        if !self.providers.admit(&owner.issuer, latest_start).await {
            return None;
        }
        Some(self.call_provider(owner, order).await)
    }

    /// Terminates the sessions of a batch, and then revokes again. The receipts of those second revocations replace the
    /// receipts in `results`. `wait` says which confirmations the second revocations wait for.
    pub(super) async fn terminate_all_sessions(
        &self,
        requests: &[SignOutRequest],
        results: &mut [SignOutReceipt],
        wait: Wait,
    ) {
        let latest_start = self.providers.latest_start();
        let mut terminations = Vec::new();
        let mut orders = Vec::new();
        for (request, result) in requests.iter().zip(results) {
            let Some(owner) = &request.sessions else { continue };
            let termination = match self.terminate_sessions(owner, &request.order, latest_start).await {
                Some(termination) => termination,
                None => Termination::without_effect(self.terminate_later(owner, &request.order)),
            };
            if termination.has_terminated_sessions() {
                orders.push(termination.second_order(&request.order));
            }
            terminations.push((request, result, termination));
        }

        let receipts = if orders.is_empty() {
            Ok(Vec::new())
        } else {
            self.revoke(orders, wait).await
        };

        let mut receipts = receipts.map(Vec::into_iter);
        for (request, result, termination) in terminations {
            result.provider = Some(match (termination.settle_time, &mut receipts) {
                (None, _) => termination.outcome,
                (Some(_), Ok(receipts)) => {
                    if let Some(receipt) = receipts.next() {
                        *result = self.new_result(request, receipt);
                    }
                    termination.into_outcome(&result.receipt)
                }
                (Some(_), Err(error)) => ProviderOutcome::new(ProviderState::Failed, describe_second_revocation(error)),
            });
        }
    }

    /// Terminates the sessions for a list that is already revoked, for as many entries as time allows. It continues if
    /// the caller disconnects. One entry of the list has several requests if it applies to several issuers.
    pub async fn terminate_listed_sessions(&self, requests: Vec<SignOutRequest>) -> SessionsProgress {
        let report = ChangeReport::begin("sign-out of a list", [None]);
        let sign_outs = self.clone();
        let steps = Box::pin(async move { sign_outs.terminate_until_deadline(&requests).await });
        // The list is sent in parts, so only its sender can finish it.
        let task = self
            .revoker
            .node()
            .run_to_end(report, steps, |_, _| Some("send the list again".to_owned()));
        task.await.unwrap_or_default()
    }

    async fn terminate_until_deadline(&self, requests: &[SignOutRequest]) -> SessionsProgress {
        let deadline = self.providers.latest_start();
        let mut progress = SessionsProgress::default();
        let mut terminations = Vec::new();
        for request in requests {
            let Some(owner) = &request.sessions else {
                terminations.push(None);
                continue;
            };

            // The first entry is finished even if one of its issuers uses up the time. The list could not advance
            // otherwise.
            let is_first = request.entry_index == requests[0].entry_index;
            let latest_start = if is_first {
                self.providers.latest_start()
            } else {
                deadline
            };
            let Some(termination) = self.terminate_sessions(owner, &request.order, latest_start).await else {
                if round_to_whole_entries(requests, terminations.len()) == 0 {
                    progress.reason = Some("the provider's rate limit is reached".to_owned());
                }
                break;
            };

            let ProviderOutcome { state, reason, .. } = &termination.outcome;
            if matches!(
                state,
                ProviderState::Failed | ProviderState::NotFound | ProviderState::PartlyEnded
            ) {
                progress.reason.clone_from(reason);
            }
            terminations.push(Some(termination));
        }

        let orders: Vec<_> = requests
            .iter()
            .zip(&terminations)
            .map(|(request, termination)| match termination {
                Some(termination) => termination.second_order(&request.order),
                None => request.order.clone(),
            })
            .collect();
        let receipts = match self.revoke(orders, Wait::default()).await {
            Ok(receipts) => receipts,
            // Reports no progress, so the client repeats the request, which is safe.
            Err(error) => {
                progress.reason = Some(describe_second_revocation(&error));
                return progress;
            }
        };

        terminations.truncate(round_to_whole_entries(requests, terminations.len()));
        let mut processed = terminations.into_iter().zip(receipts);
        for entry in requests[..processed.len()].chunk_by(|a, b| a.entry_index == b.entry_index) {
            let mut is_unknown_at_any_issuer = false;
            let mut is_known_at_any_issuer = false;
            let mut has_failed = false;
            for (request, (termination, receipt)) in entry.iter().zip(&mut processed) {
                let mut result = self.new_result(request, receipt);
                if let Some(termination) = termination {
                    is_unknown_at_any_issuer |= termination.outcome.state == ProviderState::NotFound;
                    is_known_at_any_issuer |= termination.has_terminated_sessions();
                    has_failed |= termination.has_failed();
                    result.provider = Some(termination.into_outcome(&result.receipt));
                }
                progress.receipts.push(result);
            }

            progress.done += 1;
            progress.unknown += usize::from(is_unknown_at_any_issuer && !is_known_at_any_issuer && !has_failed);
            progress.failed += usize::from(has_failed);
        }

        progress.receipts = self.complete_listed(requests, progress.receipts);
        progress
    }

    /// Calls the provider for each spelling of the ID. The most likely spelling decides the result. If the provider
    /// does not know that spelling, a success with another one decides.
    async fn call_provider(&self, owner: &SessionOwner, order: &RevocationRequest) -> Termination {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let mut result: Option<Termination> = None;
        for id in owner.ids.iter().rev() {
            let sessions = id.sessions(owner.kept_session.as_deref());
            let termination = self.providers.terminate(&owner.issuer, sessions, deadline).await;
            let state = termination.outcome.state;
            owner.audit(order, id, state, termination.outcome.reason.as_deref());
            let previous = result.as_ref().map(|result| result.outcome.state);
            if matches!(
                (previous, state),
                (None, _) | (Some(ProviderState::NotFound), ProviderState::Ended)
            ) {
                result = Some(termination);
            }
        }
        result.unwrap_or_else(|| Termination::failed("the revocation has no ID"))
    }
}

pub(super) fn describe_second_revocation(error: &BatchError) -> String {
    format!(
        "the provider has terminated the sessions, but tokens that were refreshed in the meantime could not be \
         revoked: {error}"
    )
}
