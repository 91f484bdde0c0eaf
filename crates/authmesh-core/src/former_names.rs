//! Methods under their former names, so that programs that use those names keep compiling.

use std::sync::Arc;
use std::time::Duration;

use crate::ports::{Bus, Log, Members, Store};
use crate::possession::{Presentation, RequestProof, RequestUri};
use crate::{
    AuthMesh, Builder, EndReason, IssuerTemplate, LatencyHistogram, LogReaderConfig, RetainedVerification,
    RevocationInfo, RevocationPage, RevocationQuery, RevocationWarning, RevokeError, Target, Validations, Verdict,
    Verification, VerifiedBy, Verifier, VerifyError, WhenBlind, WriteOptions,
};

impl Builder {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn follower(self, log_reader: LogReaderConfig) -> Self {
        self.log_reader(log_reader)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn mark_cap(self, cap: usize) -> Self {
        self.max_revocations(cap)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn join_through(
        self,
        log: Arc<dyn Log>,
        bus: Arc<dyn Bus>,
        store: Arc<dyn Store>,
        members: Arc<dyn Members>,
    ) -> Self {
        self.join_with_adapters(log, bus, store, members)
    }
}

impl AuthMesh {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn doubt(&self, target: &Target) -> Option<RevocationWarning> {
        self.revocation_warning(target)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn marks(&self, query: RevocationQuery) -> RevocationPage {
        self.revocations(query)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn newest_marks(&self, limit: usize) -> Vec<RevocationInfo> {
        self.newest_revocations(limit)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn explain_marks(&self, target: impl Into<Target>) -> Result<Vec<RevocationInfo>, RevokeError> {
        self.revocations_for(target).await
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn forgets_at_restart(&self) -> bool {
        self.loses_revocations_on_restart()
    }
}

impl Validations {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn share(&self) -> Option<f64> {
        self.success_rate()
    }
}

impl LatencyHistogram {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn timed(&self) -> u64 {
        self.count()
    }
}

impl WriteOptions {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn longest(self, longest: Duration) -> Self {
        self.max_hold(longest)
    }
}

impl IssuerTemplate {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn most(self, issuers: usize) -> Self {
        self.max_issuers(issuers)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn first_fetches(self, burst: u32, period: Duration) -> Self {
        self.first_fetch_limit(burst, period)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn failed_for(self, time: Duration) -> Self {
        self.retry_delay(time)
    }
}

impl Verification {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn ended_now(&self) -> Option<EndReason> {
        self.end_reason()
    }
}

impl Verdict {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn ended_now(&self, rule: WhenBlind) -> Option<EndReason> {
        self.end_reason(rule)
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn vouched_by(&self) -> VerifiedBy<'_> {
        self.verified_by()
    }
}

impl EndReason {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_verdict(self) -> bool {
        self.is_token_invalid()
    }
}

impl RetainedVerification {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub const fn answer(&self) -> &Verification {
        self.verification()
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub fn judge(&self) -> Result<Verification, VerifyError> {
        self.check_again()
    }
}

impl Verifier {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn answer(&self, token: impl AsRef<[u8]>) -> Result<Verification, VerifyError> {
        self.verify_detailed(token).await
    }

    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    pub async fn answer_presented(&self, presentation: &Presentation<'_>) -> Result<Verification, VerifyError> {
        self.verify_with_proof(presentation).await
    }
}

impl VerifyError {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub fn issuer_answered(&self) -> bool {
        self.is_invalid_response()
    }
}

impl<'a> RequestUri<'a> {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub const fn below(self, path: &'a str) -> Self {
        self.with_path_prefix(path)
    }
}

impl<'a> Presentation<'a> {
    /// The former name. Hidden, but stable.
    #[doc(hidden)]
    #[must_use]
    pub const fn within(self, request: &'a RequestProof) -> Self {
        self.request_proof(request)
    }
}
