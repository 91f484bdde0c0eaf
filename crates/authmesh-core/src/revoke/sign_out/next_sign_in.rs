//! Delays the end of a user's sign-out until the issuer can sign a valid token again.
//!
//! A cutoff covers its whole second. After a password change, the next sign-in usually falls into that second.

use std::time::Duration;

use authmesh_proto::clocks::TOLERANCE_SECS;
use authmesh_proto::time::Unix;
use tokio::time::{sleep, timeout};

use super::{SignOutReceipt, SignOuts};

/// An issuer whose clock is a fraction of a second ahead can move the cutoff by two seconds.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// The wait also lasts this much beyond the cutoff's second, because the issuer's clock may lag a little.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl SignOuts {
    /// Waits until the last cutoff of one user's receipts has passed. If that would take too long, the receipt gets a
    /// warning instead.
    pub async fn await_next_sign_in(&self, results: &mut [SignOutReceipt]) {
        let node = self.revoker.node();
        let now = |issuer: &str| node.issuer_now(issuer).wall;

        let mut cutoffs: Vec<_> = results
            .iter()
            .filter_map(|result| self.blocking_cutoff(result))
            .collect();
        cutoffs.retain(|(issuer, cutoff)| cutoff.saturating_sub(now(issuer)) < MAX_WAIT.as_secs());
        if !cutoffs.is_empty() {
            let wait = async {
                while cutoffs.iter().any(|(issuer, cutoff)| now(issuer) <= *cutoff) {
                    sleep(POLL_INTERVAL).await;
                }
                sleep(POLL_INTERVAL).await;
            };
            let _ = timeout(MAX_WAIT, wait).await;
        }

        for result in results {
            if let Some((issuer, cutoff)) = self.blocking_cutoff(result)
                && (now(issuer) <= cutoff || self.may_be_behind(issuer, cutoff))
            {
                result.sign_in_blocked_until = Some(cutoff + 1);
                result.effects = result.list_effects();
            }
        }
    }

    /// The issuer and the cutoff, if the revocation could cover the token of the user's next sign-in.
    fn blocking_cutoff<'a>(&self, result: &'a SignOutReceipt) -> Option<(&'a str, Unix)> {
        let issuer = result.issuer.as_deref()?;
        // The token records date their tokens past the cutoff. A node without the database knows them by the receipt.
        let has_records = !self.has_provider(issuer) || result.records.records.is_some();
        let must_wait = result.covers_user_until_now && !has_records;
        Some((issuer, result.receipt.not_before?)).filter(|_| must_wait)
    }

    /// Whether the issuer's clock is well behind the cutoff. If it is unknown, the cluster's clock stands in for it.
    fn may_be_behind(&self, issuer: &str, cutoff: Unix) -> bool {
        let known = self.revoker.node().ports.clock.known_times(issuer);
        let cluster_time = known.redis.map(|redis| *redis.end()).or(known.members);
        let time = known.issuer.or(cluster_time);
        time.is_some_and(|time| time.saturating_add(TOLERANCE_SECS) < cutoff)
    }
}
