//! Revokes *late tokens*: those that a node issued from the token records after the cutoff, because the revocation had
//! not reached it yet. `docs/design/decisions/0137-a-sign-out-revokes-twice.md` explains the rule.

use std::slice;
use std::sync::Arc;

use authmesh_proto::time::Unix;
use tokio::time::Instant;

use super::records::{RECORDS_TIMEOUT, RecordSelector, RecordsState};
use super::{SignOutReceipt, SignOutRequest, SignOuts, Wait};
use crate::base::error::RevokeError;
use crate::revoke::revoker::{API_KEYS_SUFFIX, CommitState, Confirmer, DatedReceipt, RevocationRequest, this_node};

const NOT_COMMITTED: &str = "their revocation is in effect on this node, but was not committed in time";
const NO_ROOM_IN_TABLE: &str = "the remaining room in the table of revocations is kept for sign-outs";

impl SignOuts {
    /// Makes revocations at a pace that leaves room for sign-outs. Does not wait for the last ones to be committed.
    ///
    /// # Errors
    /// For the first revocation that is rejected.
    pub async fn revoke_in_spare_room(&self, orders: &[RevocationRequest]) -> Result<(), RevokeError> {
        self.revoker.start_further(orders).await
    }

    /// Call this after the records have ended. It never fails a sign-out, but can make its receipt incomplete.
    pub(super) async fn revoke_late_tokens(
        &self,
        requests: &[SignOutRequest],
        results: &mut [SignOutReceipt],
        wait: Wait,
    ) {
        let deadline = Instant::now() + RECORDS_TIMEOUT;
        let mut orders = Vec::new();
        let mut result_indexes = Vec::new();
        for (index, (request, result)) in requests.iter().zip(&mut *results).enumerate() {
            match self.orders_for_late_tokens(request, result, deadline).await {
                Ok(further_orders) => orders.extend(further_orders),
                Err(reason) => self.warn_of_late_tokens(result, reason),
            }
            result_indexes.resize(orders.len(), index);
        }
        if orders.is_empty() {
            return;
        }

        let outcomes = Box::pin(self.revoker.revoke_further(&orders, wait.confirm, wait.timeout)).await;
        for (index, outcome) in result_indexes.into_iter().zip(outcomes) {
            let result = &mut results[index];
            match outcome {
                Ok(further) => self.add_further_receipt(&requests[index], result, &further),
                Err(RevokeError::Full { .. }) => self.warn_of_late_tokens(result, NO_ROOM_IN_TABLE.to_owned()),
                Err(error) => self.warn_of_late_tokens(result, error.to_string()),
            }
        }
    }

    async fn orders_for_late_tokens(
        &self,
        request: &SignOutRequest,
        result: &SignOutReceipt,
        deadline: Instant,
    ) -> Result<Vec<RevocationRequest>, String> {
        // An uncommitted sign-out has failed, and its caller repeats it.
        let records = request.records.as_ref().filter(|_| result.is_committed());
        let (Some(records), Some(state), Some(cutoff)) = (records, result.records.records, result.receipt.not_before)
        else {
            return Ok(Vec::new());
        };
        let Some(issuer) = &records.issuer else {
            return Ok(Vec::new());
        };

        // Within the cutoff's second, no token can be late.
        if self.revoker.current_cutoff(issuer).is_none_or(|now| now <= cutoff) {
            return Ok(Vec::new());
        }
        if may_move_cutoff(request) {
            return Ok(vec![request.order.clone()]);
        }
        if state != RecordsState::Ended {
            return Ok(Vec::new());
        }

        let mut orders = self.orders_by_id(issuer, &records.selectors, cutoff, deadline).await?;
        for order in &mut orders {
            order.by.clone_from(&request.order.by);
            order.client_address.clone_from(&request.order.client_address);
        }
        Ok(orders)
    }

    async fn orders_by_id(
        &self,
        issuer: &str,
        selectors: &[RecordSelector],
        cutoff: Unix,
        deadline: Instant,
    ) -> Result<Vec<RevocationRequest>, String> {
        let tables: Vec<_> = self.records.lock().values().map(Arc::clone).collect();
        let mut orders = Vec::new();
        for table in tables.iter().filter(|table| table.is_issuer(issuer)) {
            for selector in selectors {
                orders.extend(
                    table
                        .revocations_of_late_tokens(issuer, selector, cutoff, deadline)
                        .await?,
                );
            }
        }
        Ok(orders)
    }

    /// A member is missing if it lacks any of the sign-out's revocations.
    fn add_further_receipt(&self, request: &SignOutRequest, result: &mut SignOutReceipt, further: &DatedReceipt) {
        let receipt = &mut result.receipt;
        if may_move_cutoff(request) {
            receipt.not_before = further.receipt.not_before;
            receipt.expires = further.receipt.expires;
        }

        receipt.single_copy |= further.receipt.single_copy;
        add_members(&mut receipt.missing, &further.receipt.missing);
        receipt.confirmed_by.retain(|member| !receipt.missing.contains(member));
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

/// A later cutoff also covers the records that were created meanwhile. That costs a session only a new sign-in, but
/// would destroy an API key that is already in use.
fn may_move_cutoff(request: &SignOutRequest) -> bool {
    let issuer = request.records.as_ref().and_then(|records| records.issuer.as_deref());
    request.order.own_cutoff().is_none() && !issuer.is_some_and(|issuer| issuer.ends_with(API_KEYS_SUFFIX))
}

/// Adds those members that the list lacks, and sorts it by name.
pub(super) fn add_members(list: &mut Vec<Confirmer>, members: &[Confirmer]) {
    for member in members {
        if list.iter().all(|listed| listed.incarnation != member.incarnation) {
            list.push(member.clone());
            list.sort_by(|a, b| a.node.cmp(&b.node));
        }
    }
}
