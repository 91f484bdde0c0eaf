//! Stands in for the provider and the token records in a sign-out, so that a test can make each step fail.

use std::time::Duration;

use authmesh_core::internal::sign_out::{RecordQuery, RecordsResponse, RevokedRecords, TokenRecords};
use authmesh_core::ports::{BoxFuture, UpstreamError, UpstreamFault};
use authmesh_core::{ProviderResponse, ProviderSessions, SignOutProvider};
use parking_lot::Mutex;
use tokio::time::Instant;

/// A step of a sign-out, for [`TestMesh::fail_sign_outs`](super::TestMesh::fail_sign_outs).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SignOutStep {
    /// Committing the revocation. It fails because every node is cut off from Redis and from the other nodes, so the
    /// nodes also become blind after 3 s.
    Commit,
    /// Terminating the sessions at the provider.
    Provider,
    /// Revoking the token records.
    Records,
}

#[derive(Debug, Default)]
pub(super) struct FailingSteps(pub(super) Mutex<Vec<SignOutStep>>);

impl FailingSteps {
    fn check(&self, step: SignOutStep) -> Result<(), UpstreamError> {
        if self.0.lock().contains(&step) {
            return Err(UpstreamError::new(
                UpstreamFault::Unreachable,
                "the test makes this step fail",
            ));
        }
        Ok(())
    }
}

impl SignOutProvider for FailingSteps {
    fn supports(&self, _: ProviderSessions<'_>) -> bool {
        true
    }

    fn terminate<'a>(&'a self, _: ProviderSessions<'a>) -> BoxFuture<'a, Result<ProviderResponse, UpstreamError>> {
        let ended = ProviderResponse::Ended {
            settles: Duration::ZERO,
        };
        Box::pin(async move { self.check(SignOutStep::Provider).map(|()| ended) })
    }

    fn test(&self) -> BoxFuture<'_, Result<(), UpstreamError>> {
        Box::pin(async move { self.check(SignOutStep::Provider) })
    }

    fn rate_limit(&self) -> u32 {
        u32::MAX
    }
}

impl TokenRecords for FailingSteps {
    fn is_issuer(&self, _: &str) -> bool {
        false
    }

    fn revoke<'a>(&'a self, queries: &'a [RecordQuery<'a>], _: Instant) -> BoxFuture<'a, RevokedRecords> {
        let errors = queries.iter().map(|_| self.check(SignOutStep::Records).err());
        let responses = errors.map(|error| Some(RecordsResponse::Pending(Some(error?.what))));
        Box::pin(std::future::ready(RevokedRecords {
            responses: responses.collect(),
            key_revocations: Vec::new(),
        }))
    }
}
