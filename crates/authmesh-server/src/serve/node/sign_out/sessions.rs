//! Terminates a revoked user's sessions at the provider. Otherwise a browser with a refresh token gets a new access
//! token within seconds. A second revocation then covers the tokens that were refreshed in the meantime.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{BatchError, Receipt, RevocationRequest, without_tokens};
use serde::Serialize;
use tokio::time::Instant;

use super::bulk::round_to_whole_entries;
use super::providers::{CALL_TIMEOUT, ProviderError, ProviderId};
use super::result::ProviderOutcome;
use super::{SignOutRequest, SignOutResult, SignOutService, Wait};

/// The user or session to sign out at the identity provider.
#[derive(Debug, Clone)]
pub(crate) struct SessionOwner {
    pub(crate) issuer: String,
    /// One for each spelling of the ID (as given, percent-decoded, trimmed). The last is the most likely.
    pub(crate) ids: Vec<ProviderId>,
    /// Who requested the sign-out, for the audit trail.
    pub(crate) by: String,
    /// The revocation spares one session.
    pub(crate) has_exception: bool,
    /// The ID of that session, if it is known.
    pub(crate) kept_session: Option<String>,
    /// The revocation has a second condition, such as a client or a time.
    pub(crate) has_condition: bool,
}

impl SessionOwner {
    /// Writes a line of the audit trail. `error` is `None` if the provider has signed the user out.
    pub(super) fn audit(&self, id: &ProviderId, result: &str, error: Option<&str>) {
        let (ProviderId::Subject(id) | ProviderId::Session(id)) = id;
        let message = error.map_or("signed out", |_| "could not sign out");
        // `without_tokens` redacts everything that looks like a token.
        let whom = without_tokens(id);
        let issuer = self.issuer.as_str();
        let by = without_tokens(&self.by);
        tracing::info!(
            target: "authmesh::audit",
            whom = &*whom, issuer, by = &*by, result, error, "{message} at the provider"
        );
    }
}

/// What the provider did for one request.
pub(super) struct Termination {
    outcome: ProviderOutcome,
    /// How long after its response the provider may still issue tokens. `None` if it has terminated nothing.
    settle_time: Option<Duration>,
}

impl Termination {
    const fn without_call(outcome: ProviderOutcome) -> Self {
        Self {
            outcome,
            settle_time: None,
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.outcome.state == "failed"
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
pub(crate) struct SessionsProgress {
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
    receipts: Vec<SignOutResult>,
}

impl SignOutService {
    /// Checks that the provider can terminate exactly the sessions that the revocation covers.
    pub(super) fn check_provider(&self, owner: &SessionOwner) -> Result<(), ProviderOutcome> {
        if !self.providers.is_configured(&owner.issuer) {
            return Err(ProviderOutcome::new("not configured", "refresh tokens still work"));
        }
        match self.providers.find_obstacle(owner) {
            Some(reason) => Err(ProviderOutcome::new("not asked", reason)),
            None => Ok(()),
        }
    }

    /// Returns `None` if the provider cannot be called before `latest_start`. Each call gets its whole timeout.
    pub(super) async fn terminate_sessions(&self, owner: &SessionOwner, latest_start: Instant) -> Option<Termination> {
        if let Err(outcome) = self.check_provider(owner) {
            return Some(Termination::without_call(outcome));
        }
        if !self.providers.admit(&owner.issuer, latest_start).await {
            return None;
        }
        let (outcome, settle_time) = match self.call_provider(owner).await {
            Ok(settle_time) => (ProviderOutcome::terminated(), Some(settle_time)),
            Err(ProviderError::Partial(reason)) => (ProviderOutcome::new("partly ended", reason), Some(Duration::ZERO)),
            Err(ProviderError::Unknown(reason)) => (ProviderOutcome::new("not found", reason), None),
            Err(ProviderError::Other(reason)) => (ProviderOutcome::new("failed", reason), None),
        };
        Some(Termination { outcome, settle_time })
    }

    /// Terminates the sessions of a batch, and then revokes again. The receipts of those second revocations replace the
    /// receipts in `results`. It runs in its own task, so that it continues if the caller disconnects.
    /// `wait` says which confirmations the second revocations wait for.
    pub(super) async fn terminate_all_sessions(
        &self,
        requests: &Arc<[SignOutRequest]>,
        results: &mut [SignOutResult],
        wait: Wait,
    ) {
        let service = self.clone();
        let task_requests = Arc::clone(requests);
        let task = tokio::spawn(async move {
            let latest_start = service.providers.latest_start();
            let mut terminations = Vec::new();
            let mut orders = Vec::new();
            for request in task_requests.iter() {
                if let Some(owner) = &request.sessions {
                    let termination = match service.terminate_sessions(owner, latest_start).await {
                        Some(termination) => termination,
                        None => Termination::without_call(service.terminate_later(owner, &request.order)),
                    };
                    orders.extend(
                        termination
                            .settle_time
                            .map(|_| termination.second_order(&request.order)),
                    );
                    terminations.push(termination);
                }
            }
            let receipts = match orders.is_empty() {
                true => Ok(Vec::new()),
                false => wait.apply(service.mesh.revoke_all(orders)).await,
            };
            (terminations, receipts)
        });
        let with_sessions = requests
            .iter()
            .zip(results)
            .filter(|(request, _)| request.sessions.is_some());
        let results = with_sessions.map(|(_, result)| result);
        let Ok((terminations, receipts)) = task.await else {
            results
                .for_each(|result| result.provider = Some(ProviderOutcome::new("failed", "the node is shutting down")));
            return;
        };
        let mut receipts = receipts.map(Vec::into_iter);
        for (result, termination) in results.zip(terminations) {
            result.provider = Some(match (termination.settle_time, &mut receipts) {
                (None, _) => termination.outcome,
                (Some(_), Ok(receipts)) => {
                    if let Some(receipt) = receipts.next() {
                        result.receipt = receipt;
                    }
                    termination.into_outcome(&result.receipt)
                }
                (Some(_), Err(error)) => ProviderOutcome::new("failed", describe_second_revocation(error)),
            });
        }
    }

    /// Terminates the sessions for a list that is already revoked, for as many entries as time allows. It continues if
    /// the caller disconnects. One entry of the list has several requests if it applies to several issuers.
    pub(crate) async fn terminate_listed_sessions(&self, requests: Vec<SignOutRequest>) -> SessionsProgress {
        let service = self.clone();
        let task = tokio::spawn(async move { service.terminate_until_deadline(&requests).await });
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
            let latest_start = match request.entry_index == requests[0].entry_index {
                true => self.providers.latest_start(),
                false => deadline,
            };
            let Some(termination) = self.terminate_sessions(owner, latest_start).await else {
                if round_to_whole_entries(requests, terminations.len()) == 0 {
                    progress.reason = Some("the provider's rate limit is reached".to_owned());
                }
                break;
            };
            let ProviderOutcome { state, reason, .. } = &termination.outcome;
            if matches!(state.as_str(), "failed" | "not found" | "partly ended") {
                progress.reason.clone_from(reason);
            }
            terminations.push(Some(termination));
        }
        let orders = requests
            .iter()
            .zip(&terminations)
            .map(|(request, termination)| match termination {
                Some(termination) => termination.second_order(&request.order),
                None => request.order.clone(),
            });
        let began = Instant::now();
        let receipts = match self.mesh.revoke_all(orders.collect::<Vec<_>>()).await {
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
                    is_unknown_at_any_issuer |= termination.outcome.state == "not found";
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
        progress.receipts = self.complete_listed(requests, progress.receipts, began).await;
        progress
    }

    /// Calls the provider for each spelling of the ID, and returns how long it may still issue tokens. The most likely
    /// spelling decides the result. If the provider does not know that spelling, a success with another one decides.
    async fn call_provider(&self, owner: &SessionOwner) -> Result<Duration, ProviderError> {
        let issuer = owner.issuer.as_str();
        let deadline = Instant::now() + CALL_TIMEOUT;
        let mut outcome = None;
        for id in owner.ids.iter().rev() {
            let response = self
                .providers
                .terminate(issuer, id, owner.kept_session.as_deref(), deadline)
                .await;
            match &response {
                Ok(_) => owner.audit(id, "ended", None),
                Err(ProviderError::Unknown(reason)) => owner.audit(id, "unknown", Some(reason)),
                Err(ProviderError::Partial(reason)) => owner.audit(id, "partly ended", Some(reason)),
                Err(ProviderError::Other(reason)) => owner.audit(id, "failed", Some(reason)),
            }
            outcome = match outcome {
                Some(Err(ProviderError::Unknown(_))) if response.is_ok() => Some(response),
                None => Some(response),
                previous_outcome => previous_outcome,
            };
        }
        outcome.unwrap_or_else(|| Err(ProviderError::Other("the revocation has no ID".into())))
    }
}

pub(super) fn describe_second_revocation(error: &BatchError) -> String {
    format!(
        "the provider has terminated the sessions, but tokens that were refreshed in the meantime could not be \
         revoked: {error}"
    )
}
