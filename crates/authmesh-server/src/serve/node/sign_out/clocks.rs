//! Reports a sign-out whose cutoff may come from a wrong clock.

use authmesh_core::proto::time::Unix;
use tokio::time::Instant;

use super::{SignOutRequest, SignOutResult, SignOutService};

/// This node's clock is reported as slow only if the cutoff lags further than this behind another clock. Both
/// times are rounded estimates.
const CLOCK_TOLERANCE_SECONDS: u64 = 5;
/// The largest leeway. A cutoff that is further ahead covers tokens from before the issuer's clock was set back.
const MAX_CUTOFF_LEAD_SECONDS: u64 = 300;

/// Only a cutoff that this node has just read from its clock can reveal a wrong clock. A receipt is `collapsed` if a
/// revocation of the whole subject replaces the requested one. It then has that revocation's cutoff.
fn cutoff_from_clock(request: &SignOutRequest, result: &SignOutResult) -> Option<Unix> {
    let receipt = &result.receipt;
    receipt.not_before.filter(|_| !request.has_cutoff && !receipt.collapsed)
}

impl SignOutService {
    /// Compares each cutoff with its issuer's clock. The revocations were made after `began`.
    ///
    /// This may wait for an issuer, and the caller may disconnect meanwhile. Call it after all steps with an effect.
    pub(super) async fn check_clocks(
        &self,
        requests: &[SignOutRequest],
        results: &mut [SignOutResult],
        began: Instant,
    ) {
        let issuers = requests
            .iter()
            .zip(&*results)
            .filter_map(|(request, result)| cutoff_from_clock(request, result).and(request.issuer.as_deref()))
            .collect();
        self.mesh.confirm_issuer_times(issuers).await;

        for (request, result) in requests.iter().zip(results) {
            let Some(cutoff) = cutoff_from_clock(request, result) else {
                continue;
            };
            let excess = |a: Unix, b: Unix, limit: u64| a.checked_sub(b).filter(|seconds| *seconds > limit);
            let issuer = request.issuer.as_deref();
            let latest_time = self.mesh.latest_issuer_time(issuer.unwrap_or_default());
            let cutoff_lead = excess(cutoff, latest_time, MAX_CUTOFF_LEAD_SECONDS);
            result.clock_ahead_seconds = issuer.and_then(|issuer| self.mesh.clock_lead(issuer).max(cutoff_lead));

            let time_at_start = latest_time.saturating_sub(began.elapsed().as_secs());
            let token_lead = request.issued_at.and_then(|issued_at| excess(issued_at, cutoff, 0));
            result.clock_behind_seconds = excess(time_at_start, cutoff, CLOCK_TOLERANCE_SECONDS).max(token_lead);
        }
    }
}
