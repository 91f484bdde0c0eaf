//! Signs one user out with one receipt, although that may take revocations at two issuers, or of several IDs.

use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::{CommitState, Receipt, RevokeError, VerifyError};
use serde::Serialize;
use serde_json::Value;

use super::{IdCheck, SignOutRequest, SignOutResult, SignOutService, Wait};

/// The response to a follower.
#[derive(Serialize)]
pub(crate) struct UserSignOut {
    receipt: SignOutResult,
    /// The revocations that cover the user's tokens, as on the stream.
    marks: Vec<Value>,
    key: String,
}

impl SignOutService {
    /// Only the first request may terminate sessions at the provider.
    pub(crate) async fn sign_out_user(&self, mut requests: Vec<SignOutRequest>) -> Result<UserSignOut, RevokeError> {
        let key = self.mesh.follower_key();
        let mut scopes = Vec::new();
        for request in &mut requests {
            request.order = request.order.clone().even_if_inactive();
            match self.mesh.sign_out_scopes(&request.order).await {
                Err(RevokeError::Token(VerifyError::Expired { .. })) => {
                    let receipt = self.result_for_expired_token(request);
                    return Ok(UserSignOut {
                        receipt,
                        marks: Vec::new(),
                        key,
                    });
                }
                result => scopes.push(result?),
            }
        }
        IdCheck::accept_any_match(requests.iter_mut().map(|request| &mut request.id_check).collect());
        let results = self
            .sign_out(requests, Wait::default())
            .await
            .map_err(|batch| batch.error)?;
        let receipt = results.into_iter().reduce(merge);
        Ok(UserSignOut {
            receipt: receipt.ok_or(RevokeError::UnknownIssuer)?.conclude(),
            marks: scopes.iter().flat_map(|scopes| scopes.revocations()).collect(),
            key,
        })
    }

    /// Nothing is stored, because no node or service accepts the token any more.
    fn result_for_expired_token(&self, request: &SignOutRequest) -> SignOutResult {
        let now = self.mesh.cluster_time();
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
        let mut result = self.new_result(request, receipt);
        result.forgotten_at_restart = false;
        result.conclude()
    }
}

/// Keeps the worse outcome of each step.
fn merge(mut first: SignOutResult, next: SignOutResult) -> SignOutResult {
    if !next.is_committed() {
        first.receipt.state = next.receipt.state;
    }
    first.tokens_without_user |= next.tokens_without_user;
    first.receipt.single_copy |= next.receipt.single_copy;
    if next.receipt.missing.len() > first.receipt.missing.len() {
        first.receipt.missing = next.receipt.missing;
        first.receipt.confirmed_by = next.receipt.confirmed_by;
    }
    first.clock_behind_seconds = first.clock_behind_seconds.max(next.clock_behind_seconds);
    first.clock_ahead_seconds = first.clock_ahead_seconds.max(next.clock_ahead_seconds);
    if first.records.records_reason.is_none() && next.records.records.is_some() {
        first.records = next.records;
    }
    if first.issuer != next.issuer {
        first.issuers = first.issuer.iter().cloned().chain(next.issuer).collect();
        if let Some(outcome) = first.provider.as_mut().filter(|outcome| outcome.state == "not found") {
            *outcome.reason.get_or_insert_default() += ". For a user of the token records, set `issuer`";
        }
    }
    first
}
