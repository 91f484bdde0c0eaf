//! Signs one user out with one receipt, although that may take revocations at two issuers, or of several IDs.

use std::sync::Arc;

use authmesh_proto::crypto::ScopeKind;
use serde::Serialize;
use serde_json::Value;

use super::receipt::ProviderState;
use super::{IdCheck, SignOutReceipt, SignOutRequest, SignOuts, Wait, begin_report};
use crate::base::error::{RevokeError, VerifyError};
use crate::revoke::follow::{SignOutScopes, encode_key};
use crate::revoke::revoker::{CommitState, DatedReceipt, Receipt};

const TOKENS_ONLY_ADVICE: &str =
    ". To revoke only the tokens, set the option `tokens_only` (`tokensOnly`, `TokensOnly`)";

/// The response to a follower.
#[derive(Debug, Serialize)]
pub struct UserSignOut {
    receipt: SignOutReceipt,
    /// The revocations that cover the user's tokens, as on the stream.
    marks: Vec<Value>,
    key: String,
}

impl SignOuts {
    /// Signs one user out, and adds the revocations that the follower applies at once.
    pub async fn sign_out_for_follower(&self, mut requests: Vec<SignOutRequest>) -> Result<UserSignOut, RevokeError> {
        let node = self.revoker.node();
        let key = encode_key(node);
        let mut scopes = Vec::new();
        for request in &mut requests {
            request.order = request.order.clone().even_if_inactive();
            match self.revoker.scopes_of(&request.order).await {
                Err(RevokeError::Token(VerifyError::Expired { .. })) => {
                    let receipt = self.result_for_expired_token(request);
                    return Ok(UserSignOut {
                        receipt,
                        marks: Vec::new(),
                        key,
                    });
                }
                result => scopes.push(SignOutScopes {
                    scopes: result?,
                    node: Arc::clone(node),
                }),
            }
        }
        let waits_for_next_second = true;
        Ok(UserSignOut {
            receipt: self.sign_out_one(requests, waits_for_next_second).await?,
            marks: scopes.iter().flat_map(SignOutScopes::revocations).collect(),
            key,
        })
    }

    /// Only the first request may terminate sessions at the provider.
    pub(super) async fn sign_out_one(
        &self,
        requests: Vec<SignOutRequest>,
        waits_for_next_second: bool,
    ) -> Result<SignOutReceipt, RevokeError> {
        let report = begin_report(requests.get(..1).unwrap_or_default());
        let sign_outs = self.clone();
        let steps = Box::pin(async move { sign_outs.take_steps_for_one(requests).await });
        let task = self.revoker.node().run_to_end(report, steps, |result, _| match result {
            Ok(receipts) => receipts.iter().find_map(|receipt| receipt.success.failure.clone()),
            Err(error) => Some(error.to_string()),
        });
        let mut results = task.await??;
        if waits_for_next_second {
            self.await_next_sign_in(&mut results).await;
        }

        let mut result = results.into_iter().reduce(merge).ok_or(RevokeError::UnknownIssuer)?;
        if let Some(outcome) = &mut result.provider
            && matches!(outcome.state, ProviderState::NotAsked | ProviderState::PartlyEnded)
        {
            *outcome.reason.get_or_insert_default() += TOKENS_ONLY_ADVICE;
        }
        Ok(result.conclude())
    }

    async fn take_steps_for_one(&self, mut requests: Vec<SignOutRequest>) -> Result<Vec<SignOutReceipt>, RevokeError> {
        IdCheck::accept_any_match(requests.iter_mut().map(|request| &mut request.id_check).collect());
        let results = self.take_steps(requests, Wait::default()).await;
        results.map_err(|batch| batch.error)
    }

    /// Nothing is stored, because no node or service accepts the token any more.
    fn result_for_expired_token(&self, request: &SignOutRequest) -> SignOutReceipt {
        let now = self.revoker.node().now().wall;
        let receipt = Receipt {
            state: CommitState::Committed,
            single_copy: false,
            scope: ScopeKind::Token.as_str(),
            not_before: None,
            collapsed: false,
            expires: now,
            confirmed_by: Vec::new(),
            missing: Vec::new(),
        };
        let dated = DatedReceipt {
            receipt,
            cutoff: None,
            are_members_unknown: false,
        };
        let mut result = self.new_result(request, dated);
        result.forgotten_at_restart = false;
        result.conclude()
    }
}

/// Keeps the worse outcome of each step.
fn merge(mut first: SignOutReceipt, next: SignOutReceipt) -> SignOutReceipt {
    if !next.is_committed() {
        first.receipt.state = next.receipt.state;
    }
    first.tokens_without_user |= next.tokens_without_user;
    first.tokens_without_iat |= next.tokens_without_iat;
    first.sign_in_blocked_until = first.sign_in_blocked_until.max(next.sign_in_blocked_until);
    first.late_tokens_reason = first.late_tokens_reason.or(next.late_tokens_reason);
    first.receipt.add_confirmations(&next.receipt);
    first.members_unknown |= next.members_unknown;
    first.clock_behind_seconds = first.clock_behind_seconds.max(next.clock_behind_seconds);
    first.clock_ahead_seconds = first.clock_ahead_seconds.max(next.clock_ahead_seconds);
    if first.records.records_reason.is_none() && next.records.records.is_some() {
        first.records = next.records;
    }
    if first.issuer != next.issuer {
        first.issuers = first.issuer.iter().cloned().chain(next.issuer).collect();
        if let Some(outcome) = first
            .provider
            .as_mut()
            .filter(|outcome| outcome.state == ProviderState::NotFound)
        {
            *outcome.reason.get_or_insert_default() += ". For a user of the token records, set `issuer`";
        }
    }
    first
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn receipt(confirmed_by: &[&str], missing: &[&str], members_unknown: bool) -> SignOutReceipt {
        let member = |name: &&str| json!({ "node": name, "address": "", "incarnation": name });
        let list = |names: &[&str]| names.iter().map(member).collect::<Value>();
        let receipt = json!({
            "state": "committed", "scope": "subject", "confirmed_by": list(confirmed_by), "missing": list(missing),
            "members_unknown": members_unknown,
        });
        serde_json::from_value(receipt).unwrap()
    }

    #[test]
    fn a_node_that_lacks_any_of_the_revocations_is_missing() {
        let merged = merge(
            receipt(&["a", "b"], &["c", "d"], false),
            receipt(&["b", "c", "d"], &["a"], true),
        );
        assert_eq!(json!(merged), json!(receipt(&["b"], &["a", "c", "d"], true)));
    }
}
