//! A sign-out as the SDK offers it: one call, which fails unless every step has succeeded.

use std::fmt;

use serde_json::{Map, Value};

use super::{CallerScope, CallerSignOut, SignOutReceipt, SignOutRequest, SignOuts};
use crate::base::error::RevokeError;
use crate::ports::BoxFuture;
use crate::verify::verdict::Verdict;

/// Not `Debug`, because a user's ID must not be logged.
pub(crate) enum SignOutTarget<'a> {
    Caller(&'a Verdict, CallerScope),
    Token(&'a Verdict),
    Subject { issuer: Option<String>, id: String },
}

/// A pending sign-out. `.await` executes it, and fails unless every step has succeeded.
///
/// Cancel safety: once it is awaited, the sign-out runs to its end as a task of the node. If the future is dropped,
/// the audit log has the outcome.
#[must_use = "a sign-out does nothing until it is awaited"]
pub struct PendingSignOut<'a> {
    sign_outs: &'a SignOuts,
    target: SignOutTarget<'a>,
    by: String,
    why: String,
    tokens_only: bool,
    waits_for_next_second: bool,
}

impl fmt::Debug for PendingSignOut<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingSignOut").finish_non_exhaustive()
    }
}

impl<'a> PendingSignOut<'a> {
    pub(crate) const fn new(sign_outs: &'a SignOuts, target: SignOutTarget<'a>) -> Self {
        Self {
            sign_outs,
            target,
            by: String::new(),
            why: String::new(),
            tokens_only: false,
            waits_for_next_second: true,
        }
    }

    /// The reason, for the audit log. At most 256 bytes.
    pub fn why(mut self, why: impl Into<String>) -> Self {
        self.why = why.into();
        self
    }

    /// Who signs the user out, for the audit log. At most 256 bytes.
    pub fn by(mut self, by: impl Into<String>) -> Self {
        self.by = by.into();
        self
    }

    /// Skips the provider, whose refresh tokens then keep working. Use it if the provider cannot terminate a single
    /// session. Token records are still revoked.
    pub fn tokens_only(mut self) -> Self {
        self.tokens_only = true;
        self
    }

    /// Whether the sign-out of a user returns only after the second of its cutoff, so that their next token is valid.
    /// Pass `false` if nobody signs in right afterwards. Default: `true`.
    pub fn wait_for_next_second(mut self, waits: bool) -> Self {
        self.waits_for_next_second = waits;
        self
    }

    async fn plan(self) -> Result<Vec<SignOutRequest>, RevokeError> {
        let Self {
            sign_outs,
            target,
            by,
            why,
            tokens_only,
            ..
        } = self;
        let requests = match target {
            SignOutTarget::Caller(caller, scope) => {
                let claims: Map<String, Value> = caller.claims().unwrap_or_default();
                let verifier = sign_outs.revoker.verifier.load();
                let options = CallerSignOut {
                    scope,
                    by,
                    why,
                    tokens_only,
                };
                return sign_outs.plan_for_caller(&verifier, caller.issuer(), &claims, &options);
            }
            SignOutTarget::Token(caller) => vec![sign_outs.plan_for_token(caller)?],
            SignOutTarget::Subject { issuer, id } => sign_outs.plan_for_subject(issuer, &id, tokens_only).await?,
        };

        let requests = requests.into_iter().map(|request| SignOutRequest {
            order: request.order.by(&by).why(&why),
            ..request
        });
        Ok(requests.collect())
    }

    async fn execute(self) -> Result<SignOutReceipt, SignOutError> {
        let sign_outs = self.sign_outs;
        let waits_for_next_second = self.waits_for_next_second;
        let receipt = sign_outs
            .sign_out_one(self.plan().await?, waits_for_next_second)
            .await?;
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
    /// Nothing was revoked, unless a shutdown has interrupted the sign-out.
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
    /// Whether repeating the sign-out can help. Repeat it in your handler: the user's token may already be revoked, so
    /// the user cannot repeat the request.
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
