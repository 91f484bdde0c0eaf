//! Makes *further revocations*: those that complete another revocation, and that nobody has asked for directly. They
//! take only spare room in the table and in the queue, so that they never make a later sign-out fail.

use std::time::Duration;

use authmesh_proto::statement::Revocation;
use tokio::time::{Instant, sleep};

use super::combined::NewClaims;
use super::submission::{self, SubmittedOrder};
use super::{DatedReceipt, RevocationRequest, Revoker, Wait};
use crate::base::error::RevokeError;
use crate::base::limits::{FURTHER_REVOCATIONS_PERCENT, MAX_WAITING_FOR_FURTHER_REVOCATIONS};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Revoker {
    /// Returns a result for each order. Waits for room as long as for a commit, and then for the confirmations.
    pub(crate) async fn revoke_further(
        &self,
        orders: &[RevocationRequest],
        wait: Wait,
    ) -> Vec<Result<DatedReceipt, RevokeError>> {
        let deadline = Wait::default().deadline();
        let mut submitted = Vec::new();
        let mut outcomes = Vec::with_capacity(orders.len());
        for order in orders {
            let result = self.submit_in_spare_room(order, deadline).await;
            outcomes.push(result.map(|order| submitted.push(order)));
        }

        let mut receipts = submission::into_receipts(submitted, self.node(), &wait)
            .await
            .into_iter();
        outcomes
            .into_iter()
            .map(|outcome| outcome.and_then(|()| receipts.next().ok_or(RevokeError::Busy)))
            .collect()
    }

    /// Like [`Self::revoke_further`], but waits only for room, and stops at the first order that is rejected.
    pub(crate) async fn submit_further(
        &self,
        orders: &[RevocationRequest],
        deadline: Instant,
    ) -> Result<(), RevokeError> {
        for order in orders {
            self.submit_in_spare_room(order, deadline).await?;
        }
        Ok(())
    }

    async fn submit_in_spare_room(
        &self,
        order: &RevocationRequest,
        deadline: Instant,
    ) -> Result<SubmittedOrder, RevokeError> {
        let node = self.node();
        let order = order.prepare(self, &mut NewClaims::default()).await?;
        self.check_spare_table_room(&order.revocations)?;

        let max_waiting = MAX_WAITING_FOR_FURTHER_REVOCATIONS;
        while !node.has_room(order.revocations.len(), max_waiting) && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        let mut submitted = submission::submit(node, vec![order], |bodies| node.submit_within(bodies, max_waiting))?;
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
