//! Methods under their former names, so that programs that use those names keep compiling.

use crate::{Fault, Faults, JwksEndpoint, Op, OpaqueTokens, TestIssuer, TestMesh};

impl Fault {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn hit(&self, times: u64) {
        self.wait_for_hits(times).await
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn holds(&self, calls: usize) {
        self.wait_for_held(calls).await
    }
}

impl Faults {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn called(&self, op: Op, times: u64) {
        self.wait_for_calls(op, times).await
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn next_end(&self, op: Op) {
        self.next_completion(op).await
    }
}

impl OpaqueTokens {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn end(&self, token: &str) {
        self.revoke(token)
    }
}

impl JwksEndpoint {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn tags(&self, enabled: bool) {
        self.etags(enabled)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn went_past_caches(&self) -> bool {
        self.bypassed_caches()
    }
}

impl TestIssuer {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn published(&self) -> &JwksEndpoint {
        self.jwks_endpoint()
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn asked(&self, times: u64) {
        self.wait_for_requests(times).await
    }
}

impl TestMesh {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn refused(&self, node: usize, token: &str) {
        self.wait_until_revoked(node, token).await
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn taken(&self, node: usize, token: &str) {
        self.wait_until_accepted(node, token).await
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn settled(&self) {
        self.wait_until_coherent().await
    }
}
