//! Revokes *late tokens*: those that a node issued from the token records after the cutoff, because the revocation had
//! not reached it yet.
//!
//! After the sessions have ended, the sign-out revokes its target again with the current cutoff. A token is dated
//! before its row is read, so that cutoff covers every late token. Revoking each session by its ID could fill the
//! table.

use std::collections::HashSet;
use std::slice;
use std::sync::Arc;

use authmesh_proto::time::Unix;

use super::records::{ChunkDeadline, REQUESTS_PER_CHUNK, RecordsReport, RecordsState};
use super::{SignOutReceipt, SignOutRequest, SignOuts, Wait};
use crate::base::error::RevokeError;
use crate::revoke::revoker::{API_KEYS_SUFFIX, CommitState, DatedReceipt, RevocationRequest, add_members, this_node};

const NOT_COMMITTED: &str = "their revocation is in effect on this node, but was not committed in time";
const NO_ROOM_IN_TABLE: &str = "the remaining room in the table of revocations is kept for sign-outs";

impl SignOuts {
    /// Makes revocations at a pace that leaves room for sign-outs. Does not wait for the last ones to be committed.
    ///
    /// # Errors
    /// For the first revocation that is rejected.
    pub async fn revoke_in_spare_room(&self, orders: &[RevocationRequest]) -> Result<(), RevokeError> {
        self.revoker.start_further(orders, None).await
    }

    /// Adds the outcomes of the records to `results`, and revokes their late tokens, at the `rate` of a bulk sign-out
    /// if there is one. This never fails a sign-out, but can make its receipt incomplete.
    pub(super) async fn revoke_late_tokens(
        &self,
        requests: &[SignOutRequest],
        results: &mut [SignOutReceipt],
        records: RecordsReport,
        wait: Wait,
        rate: Option<u32>,
    ) {
        for (result, outcome) in results.iter_mut().zip(records.outcomes) {
            result.records = outcome;
        }
        let (indexes, orders): (Vec<_>, Vec<_>) =
            self.orders_for_late_tokens(requests, results).await.into_iter().unzip();

        // No later scan finds a key that has ended, so each one is revoked by its ID, even if the sign-out has failed.
        let mut other_keys = records.key_revocations;
        let listed_ids: HashSet<_> = orders.iter().map(RevocationRequest::audit_id).collect();
        other_keys.retain(|order| !listed_ids.contains(&order.audit_id()));
        if let Err(error) = Box::pin(self.revoker.start_further(&other_keys, rate)).await {
            tracing::warn!(target: "authmesh::revoke", %error, "could not revoke API keys by their IDs");
        }
        if orders.is_empty() {
            return;
        }

        let outcomes = Box::pin(self.revoker.revoke_further(&orders, wait.confirm, wait.timeout, rate)).await;
        for (index, outcome) in indexes.into_iter().zip(outcomes) {
            let result = &mut results[index];
            match outcome {
                Ok(further) => self.add_further_receipt(&requests[index], result, &further),
                Err(RevokeError::Full { .. }) => self.warn_of_late_tokens(result, NO_ROOM_IN_TABLE.to_owned()),
                Err(error) => self.warn_of_late_tokens(result, error.to_string()),
            }
        }
    }

    /// Returns each order with the index of its request.
    async fn orders_for_late_tokens(
        &self,
        requests: &[SignOutRequest],
        results: &mut [SignOutReceipt],
    ) -> Vec<(usize, RevocationRequest)> {
        let mut orders = Vec::new();
        let mut cutoffs = Vec::new();
        for (index, (request, result)) in requests.iter().zip(&*results).enumerate() {
            match self.passed_cutoff(request, result) {
                Some(_) if may_move_cutoff(request) => orders.push((index, request.order.clone())),
                Some(cutoff) if result.records.records == Some(RecordsState::Ended) => cutoffs.push((index, cutoff)),
                _ => {}
            }
        }

        let tables: Vec<_> = self.records.lock().values().map(Arc::clone).collect();
        let mut deadline = ChunkDeadline::start();
        for chunk in cutoffs.chunks(REQUESTS_PER_CHUNK) {
            let (mut indexes, mut queries) = (Vec::new(), Vec::new());
            for &(index, cutoff) in chunk {
                queries.extend(requests[index].record_queries().map(|query| (query, cutoff)));
                indexes.resize(queries.len(), index);
            }

            let deadline = deadline.renew();
            for table in &tables {
                match table.revocations_of_late_tokens(&queries, deadline).await {
                    Ok(lists) => {
                        for (index, list) in indexes.iter().copied().zip(lists) {
                            let first = &requests[index].order;
                            orders.extend(list.into_iter().map(|order| (index, with_author_of(first, order))));
                        }
                    }
                    Err(reason) => {
                        for (index, _) in chunk {
                            self.warn_of_late_tokens(&mut results[*index], reason.clone());
                        }
                    }
                }
            }
        }
        orders
    }

    /// The cutoff of a sign-out of records, if its second has passed. Within that second, no token can be late.
    fn passed_cutoff(&self, request: &SignOutRequest, result: &SignOutReceipt) -> Option<Unix> {
        let issuer = request.records.as_ref()?.issuer.as_ref()?;
        // An uncommitted sign-out has failed, and its caller repeats it.
        let has_records = result.is_committed() && result.records.records.is_some();
        let cutoff = result.receipt.not_before.filter(|_| has_records)?;
        (cutoff < self.revoker.current_cutoff(issuer)?).then_some(cutoff)
    }

    /// A member is missing if it lacks any of the sign-out's revocations.
    fn add_further_receipt(&self, request: &SignOutRequest, result: &mut SignOutReceipt, further: &DatedReceipt) {
        let receipt = &mut result.receipt;
        if may_move_cutoff(request) {
            receipt.not_before = further.receipt.not_before;
            receipt.expires = further.receipt.expires;
        }

        receipt.add_confirmations(&further.receipt);
        result.members_unknown |= further.are_members_unknown;
        if further.receipt.state != CommitState::Committed {
            self.warn_of_late_tokens(result, NOT_COMMITTED.to_owned());
        }
    }

    /// Lists this node as missing, because an empty list would claim that every node rejects those tokens.
    fn warn_of_late_tokens(&self, result: &mut SignOutReceipt, reason: String) {
        if result.late_tokens_reason.is_none() {
            result.late_tokens_reason = Some(reason);
            let node = this_node(self.revoker.node());
            add_members(&mut result.receipt.missing, slice::from_ref(&node));
        }
    }
}

fn with_author_of(first: &RevocationRequest, mut order: RevocationRequest) -> RevocationRequest {
    order.by.clone_from(&first.by);
    order.client_address.clone_from(&first.client_address);
    order
}

/// A later cutoff also covers the records that were created meanwhile. That costs a session only a new sign-in, but
/// would destroy an API key that is already in use.
fn may_move_cutoff(request: &SignOutRequest) -> bool {
    let issuer = request.records.as_ref().and_then(|records| records.issuer.as_deref());
    request.order.own_cutoff().is_none() && !issuer.is_some_and(|issuer| issuer.ends_with(API_KEYS_SUFFIX))
}
