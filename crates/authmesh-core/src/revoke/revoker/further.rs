//! Makes *further revocations*: those that complete another revocation, and that nobody has asked for directly. They
//! are paced, and take only spare room in the table and in the queue, so that they never make another sign-out fail.

use std::time::Duration;

use authmesh_proto::statement::Revocation;
use tokio::time::{Instant, sleep};

use super::combined::NewClaims;
use super::submission::{self, SubmittedOrder};
use super::{Confirm, DatedReceipt, RevocationRequest, Revoker, Wait};
use crate::base::error::RevokeError;
use crate::base::limits::{FURTHER_REVOCATIONS_PERCENT, MAX_WAITING_FOR_FURTHER_REVOCATIONS};
use crate::cluster::node::{Admission, COMMIT_WAIT};

/// A sign-out waits behind at most this many further revocations of one call.
const PORTION: usize = 64;
/// After this time, a call rejects its remaining revocations. The waits for a rate do not count.
const MAX_DURATION: Duration = Duration::from_secs(8);

impl Revoker {
    /// Returns a result for each order, once the members have confirmed it. `confirm` and `at_most` are those of the
    /// first revocation. `rate` is that of a bulk revocation, whose pace the orders then share.
    pub(crate) async fn revoke_further(
        &self,
        orders: &[RevocationRequest],
        confirm: Confirm,
        at_most: Option<Duration>,
        rate: Option<u32>,
    ) -> Vec<Result<DatedReceipt, RevokeError>> {
        let mut submitted = Vec::new();
        let outcomes = self.submit_further(orders, rate).await.into_iter();
        let outcomes: Vec<_> = outcomes
            .map(|result| result.map(|order| submitted.push(order)))
            .collect();

        let wait = Wait { confirm, at_most }.for_further_revocations();
        let mut receipts = submission::into_receipts(submitted, self.node(), &wait)
            .await
            .into_iter();
        outcomes
            .into_iter()
            .map(|outcome| outcome.and_then(|()| receipts.next().ok_or(RevokeError::Busy)))
            .collect()
    }

    /// Like [`Self::revoke_further`], but waits for no member, and returns only the first error.
    pub(crate) async fn start_further(
        &self,
        orders: &[RevocationRequest],
        rate: Option<u32>,
    ) -> Result<(), RevokeError> {
        let outcomes = self.submit_further(orders, rate).await;
        outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))
    }

    /// Submits the orders in portions, and returns a result for each order.
    async fn submit_further(
        &self,
        orders: &[RevocationRequest],
        rate: Option<u32>,
    ) -> Vec<Result<SubmittedOrder, RevokeError>> {
        // Late tokens pass until they are revoked, so a rate may delay them by no more than `MAX_DURATION`.
        let min_rate = (orders.len() as u64).div_ceil(MAX_DURATION.as_secs()).max(1);
        let rate = rate.map(|rate| rate.max(u32::try_from(min_rate).unwrap_or(u32::MAX)));
        let size = rate.map_or(PORTION, |rate| PORTION.min(rate as usize));

        let mut end = Instant::now() + MAX_DURATION;
        let mut outcomes = Vec::with_capacity(orders.len());
        for portion in orders.chunks(size) {
            if let Some(previous) = outcomes.rchunks_mut(size).next()
                && !(pause_after(previous).await && Instant::now() < end)
            {
                break;
            }
            if let Some(rate) = rate {
                let started_at = Instant::now();
                self.pace.lock().await.wait_for_turn(portion.len(), rate).await;
                end += started_at.elapsed();
            }
            for order in portion {
                outcomes.push(self.submit_in_spare_room(order).await);
            }
        }

        outcomes.resize_with(orders.len(), || Err(RevokeError::Busy));
        outcomes
    }

    async fn submit_in_spare_room(&self, order: &RevocationRequest) -> Result<SubmittedOrder, RevokeError> {
        let order = order.prepare(self, &mut NewClaims::default()).await?;
        self.check_spare_table_room(&order.revocations)?;

        let node = self.node();
        let submit_all = |bodies| node.submit(bodies, Admission::Within(MAX_WAITING_FOR_FURTHER_REVOCATIONS));
        let mut submitted = submission::submit(node, vec![order], submit_all)?;
        submitted.pop().ok_or(RevokeError::Busy)
    }

    /// A revocation that only moves the cutoff of an earlier one takes no room.
    fn check_spare_table_room(&self, revocations: &[Revocation]) -> Result<(), RevokeError> {
        let table = self.node().revocations();
        let is_new = |new: &&Revocation| table.of_scope(new.key.scope).all(|old| old.key != new.key);
        let new_count = revocations.iter().filter(is_new).count();

        let cap = table.cap().saturating_mul(FURTHER_REVOCATIONS_PERCENT) / 100;
        if new_count > 0 && table.revocation_count() + new_count > cap {
            return Err(RevokeError::Full { cap });
        }
        Ok(())
    }
}

/// Waits for the commit of a portion, and then as long again, which leaves half of the log's throughput to others.
/// Returns `false` if the commit is late.
async fn pause_after(portion: &mut [Result<SubmittedOrder, RevokeError>]) -> bool {
    let started_at = Instant::now();
    for order in portion.iter_mut().flatten() {
        let progress = order
            .wait(started_at + COMMIT_WAIT, |progress| progress.distributed)
            .await;
        if !progress.distributed {
            return false;
        }
    }
    sleep(started_at.elapsed()).await;
    true
}
