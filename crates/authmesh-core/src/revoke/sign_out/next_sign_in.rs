//! Delays the end of a user's sign-out until the application can sign a valid token again.
//!
//! A cutoff covers its whole second. After a password change, the next sign-in usually falls into that second.

use std::time::Duration;

use authmesh_proto::announced::ISSUES_AFTER_CUTOFF;
use authmesh_proto::clocks::TOLERANCE_SECS;
use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::time::Unix;
use tokio::time::{sleep, timeout};

use super::{SignOutReceipt, SignOuts};

const MAX_WAIT: Duration = Duration::from_secs(2);
/// The wait also lasts this much beyond the cutoff's second, because the application's clock may lag a little.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl SignOuts {
    /// Whether a member of an older release could issue a token from the token records that is already revoked.
    #[must_use]
    pub fn has_member_that_ignores_cutoffs(&self) -> bool {
        let node = self.revoker.node();
        let now = node.now();
        let machine = node.machine();
        machine
            .announced_kinds(now)
            .any(|kinds| !kinds.contains(&ISSUES_AFTER_CUTOFF))
    }

    /// Waits only if the user's next token may come from an issuer that does not wait itself. If the wait is too short,
    /// the receipt gets a warning.
    pub(super) async fn await_next_sign_in(&self, result: &mut SignOutReceipt) {
        let (Some(issuer), Some(cutoff)) = (&result.issuer, result.receipt.not_before) else {
            return;
        };
        if result.scope() != ScopeKind::Subject.as_str() {
            return;
        }

        let verifier = self.revoker.verifier.load_full();
        let is_own = verifier
            .rules_by_issuer(issuer)
            .is_some_and(|rules| rules.own.is_some());
        if is_own || (self.is_records_issuer(issuer) && self.has_member_that_ignores_cutoffs()) {
            result.sign_in_blocked_until = self.wait_past_cutoff(issuer, cutoff).await;
        }
    }

    /// Returns the time until which a sign-in may still fail, if the wait was too short.
    async fn wait_past_cutoff(&self, issuer: &str, cutoff: Unix) -> Option<Unix> {
        let now = || self.revoker.node().issuer_now(issuer).wall;
        if cutoff.saturating_sub(now()) < MAX_WAIT.as_secs() {
            let wait = async {
                while now() <= cutoff {
                    sleep(POLL_INTERVAL).await;
                }
                sleep(POLL_INTERVAL).await;
            };
            let _ = timeout(MAX_WAIT, wait).await;
        }

        // If the cluster's clock is behind this node's, the application's may be too.
        let known = self.revoker.node().ports.clock.known_times(issuer);
        let cluster_time = known.redis.map(|redis| *redis.end()).or(known.members);
        let is_cluster_behind = cluster_time.is_some_and(|time| time.saturating_add(TOLERANCE_SECS) < cutoff);
        (now() <= cutoff || is_cluster_behind).then_some(cutoff + 1)
    }
}
