//! Revokes a list at a pace that leaves room for single revocations. An entry of the caller's list has one
//! [`SignOutRequest`] for each issuer that it applies to, and a result's `at` is the entry's index.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;
use tracing::Instrument as _;

use super::receipt::{ProviderOutcome, ProviderState};
use super::{SignOutReceipt, SignOutRequest, SignOuts, Wait, locate_error};
use crate::base::error::{BatchError, RevokeError};
use crate::base::reports::ChangeReport;
use crate::revoke::revoker::{BulkProgress, BulkRevocation, DatedReceipt, add_members};

/// After this time, the node reports its progress, and the client sends the rest of the list again.
const MAX_DURATION: Duration = Duration::from_secs(8);
/// Bounds the size of a response while many nodes are down.
const MAX_MISSING_PER_RECEIPT: usize = 8;

/// The progress of a bulk revocation.
#[derive(Debug, Serialize)]
#[cfg_attr(
    feature = "schemars",
    derive(schemars::JsonSchema),
    schemars(rename = "BulkProgress")
)]
pub struct BulkResult {
    #[serde(flatten)]
    progress: BulkProgress,
    /// Number of committed revocations that probably match no token.
    #[serde(rename = "doubtful")]
    id_warnings: u64,
    /// Whether the provider can also terminate the sessions. To terminate them, send the list again with
    /// `?provider=true`.
    provider: bool,
    /// The first revocation that probably matches no token: its index in the list, and the warning.
    #[serde(rename = "first_doubt", skip_serializing_if = "Option::is_none")]
    first_id_warning: Option<FirstWarning>,
    /// The receipts of the committed revocations, in the order of the request. They omit the nodes in `confirmed_by`,
    /// and list at most 8 nodes in `missing`.
    receipts: Vec<SignOutReceipt>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
struct FirstWarning {
    at: usize,
    #[serde(rename = "doubt")]
    warning: String,
}

impl SignOuts {
    /// Commits as many revocations as possible, in order, at no more than `rate` per second. The provider is called in
    /// a second pass, by [`Self::terminate_listed_sessions`].
    pub async fn sign_out_bulk(
        &self,
        requests: Vec<SignOutRequest>,
        rate: Option<u32>,
    ) -> Result<BulkResult, BatchError> {
        // An operator who cancels a list wants it to stop, so it does not run to its end.
        let report = ChangeReport::begin("bulk revocation", [None]);
        let result = self.revoke_list(requests.into(), rate).await;
        report.dismiss();
        result
    }

    async fn revoke_list(&self, requests: Arc<[SignOutRequest]>, rate: Option<u32>) -> Result<BulkResult, BatchError> {
        let revocations: Vec<_> = requests.iter().map(|request| request.order.clone()).collect();
        let mut bulk = BulkRevocation::new(&self.revoker, revocations.into_iter()).keep_receipts();
        if let Some(rate) = rate {
            bulk = bulk.rate(rate);
        }
        let mut issuers = requests.iter().filter_map(|request| request.issuer.as_deref());
        let has_records = issuers.any(|issuer| self.is_records_issuer(issuer));
        let (mut receipts, mut results) = (Vec::new(), Vec::new());
        let start = Instant::now();
        loop {
            let step = bulk.next().await;
            // The records end with their portion, so that their time counts toward `MAX_DURATION`.
            if has_records {
                receipts.extend(bulk.take_receipts().await);
                self.add_results(&requests, &mut receipts, &mut results, rate).await?;
            }
            let has_progress = count_distributed(&requests, &bulk.progress()) > 0;
            match step {
                Ok(Some(_)) if start.elapsed() < MAX_DURATION || !has_progress => {}
                Ok(_) => break,
                // Reports the progress first. The client gets the error when it sends the rest.
                Err(_) if has_progress => break,
                Err(error) => return Err(locate_error(&requests, error)),
            }
        }
        let (mut progress, last_receipts) = bulk.finish_with_cutoffs().await;
        receipts.extend(last_receipts);
        self.add_results(&requests, &mut receipts, &mut results, rate).await?;

        let mut provider_can_terminate = false;
        for (request, result) in requests.iter().zip(&mut results) {
            // This pass only checks that the provider can terminate the sessions.
            result.provider = request.sessions.as_ref().map(|owner| {
                self.check_provider(owner).err().unwrap_or_else(|| {
                    provider_can_terminate = true;
                    ProviderOutcome::new(ProviderState::NotAsked, "send the list again with `?provider=true`")
                })
            });
            add_members(&mut progress.missing, &result.receipt.missing);
        }
        let results = self.complete_listed(&requests, results);

        let entries = || results.chunk_by(|a: &SignOutReceipt, b| a.at == b.at);
        // Count entries instead of requests. `everywhere` counts those that every coherent node has applied.
        let distributed = count_distributed(&requests, &progress);
        progress.committed = entries().count() as u64;
        progress.pending = distributed.saturating_sub(progress.committed);
        progress.everywhere = entries()
            .filter(|entry| !entry.iter().any(SignOutReceipt::has_missing_nodes))
            .count() as u64;
        let mut warnings = entries().enumerate().filter_map(|(at, entry)| {
            let warning = entry.iter().find_map(|result| result.id_check.mismatch())?.to_owned();
            Some(FirstWarning { at, warning })
        });
        let first_id_warning = warnings.next();
        let id_warnings = u64::from(first_id_warning.is_some()) + warnings.count() as u64;
        Ok(BulkResult {
            progress,
            id_warnings,
            provider: provider_can_terminate,
            first_id_warning,
            receipts: results,
        })
    }

    /// Takes the receipts of whole entries, revokes their token records and late tokens, and appends their results.
    async fn add_results(
        &self,
        requests: &Arc<[SignOutRequest]>,
        receipts: &mut Vec<DatedReceipt>,
        results: &mut Vec<SignOutReceipt>,
        rate: Option<u32>,
    ) -> Result<(), BatchError> {
        let range = results.len()..round_to_whole_entries(requests, results.len() + receipts.len());
        let mut new_results: Vec<_> = requests[range.clone()]
            .iter()
            .zip(receipts.drain(..range.len()))
            .map(|(request, receipt)| self.new_result(request, receipt))
            .collect();

        let (sign_outs, requests) = (self.clone(), Arc::clone(requests));
        let steps = async move {
            let requests = &requests[range];
            let records = sign_outs.revoke_all_records(requests).await;
            sign_outs
                .revoke_late_tokens(requests, &mut new_results, records, Wait::default(), rate)
                .await;
            new_results
        };
        // In a task, because a caller who cancels between the two steps would leave late tokens valid.
        let new_results = tokio::spawn(steps.in_current_span()).await.map_err(|_| BatchError {
            at: None,
            error: RevokeError::ShutDown,
        })?;
        results.extend(new_results);
        Ok(())
    }

    /// Like [`Self::complete_all`], but also shortens the receipts' lists of nodes, because a response has up to 1,000
    /// results.
    pub(super) fn complete_listed(
        &self,
        requests: &[SignOutRequest],
        mut results: Vec<SignOutReceipt>,
    ) -> Vec<SignOutReceipt> {
        for result in &mut results {
            result.receipt.confirmed_by.clear();
            result.receipt.missing.truncate(MAX_MISSING_PER_RECEIPT);
        }
        self.complete_all(requests, results)
    }
}

/// The number of whole entries that are committed or pending.
fn count_distributed(requests: &[SignOutRequest], progress: &BulkProgress) -> u64 {
    let count = round_to_whole_entries(requests, (progress.committed + progress.pending) as usize);
    requests[..count]
        .chunk_by(|a, b| a.entry_index == b.entry_index)
        .count() as u64
}

/// Rounds a number of requests down, so that the last entry is not cut in two.
pub(super) fn round_to_whole_entries(requests: &[SignOutRequest], count: usize) -> usize {
    match requests.get(count) {
        Some(next) => requests.partition_point(|request| request.entry_index < next.entry_index),
        None => count,
    }
}
