//! What verification does while clocks disagree.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{Verifier, VerifierState};
use crate::base::error::VerifyError;

const REREAD_INTERVAL: Duration = Duration::from_secs(1);
/// If the machine's clock is wrong, all issuers contradict it, and they may be tenants of one provider.
const MAX_REREADS_PER_INTERVAL: usize = 4;

impl VerifierState {
    /// Reads the issuers' clocks again while clocks disagree. Runs until shutdown.
    pub(crate) async fn keep_reading_clocks(self: Arc<Self>) {
        let clock = &self.node.ports.clock;
        let work = async {
            loop {
                let due = clock.start_rereads(MAX_REREADS_PER_INTERVAL);
                if due.is_empty() {
                    let _ = timeout(REREAD_INTERVAL, clock.reread_wanted.notified()).await;
                    continue;
                }
                let find = |url: &str| self.logout_issuers.get(url).cloned().or_else(|| self.issuer(url));
                for issuer in due.iter().filter_map(|url| find(url)) {
                    self.node.tasks.spawn(issuer.reread_clock(Arc::clone(&self.node)));
                }
                sleep(REREAD_INTERVAL).await;
            }
        };
        self.node.tasks.shutdown.run_until_cancelled(work).await;
    }
}

impl Verifier {
    /// Replaces a rejection with [`VerifyError::ClocksDisagree`] if it depends on which clock is right.
    pub(super) fn unless_disputed(&self, token: &[u8], error: VerifyError) -> VerifyError {
        if !matches!(error, VerifyError::Expired { .. } | VerifyError::NotYetValid { .. }) {
            return error;
        }
        let named_issuer = self.unverified_issuer(token);
        let issuer = named_issuer.as_deref().or_else(|| self.policy.opaque_issuer(token));
        self.shared
            .node
            .ports
            .clock
            .unless_disputed(issuer.unwrap_or_default(), error)
    }
}
