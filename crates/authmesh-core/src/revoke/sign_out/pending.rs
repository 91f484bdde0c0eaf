//! Finishes in the background the sign-outs at a provider for which a request had no time. They are kept only in this
//! node's memory, so the audit trail records each one that the node gives up.

use tokio::time::timeout_at;

use super::providers::{QueuePlace, count_abandoned_call};
use super::receipt::{ProviderOutcome, ProviderState};
use super::sessions::describe_second_revocation;
use super::{SessionOwner, SignOuts, Wait};
use crate::revoke::revoker::RevocationRequest;

const EXPIRED: &str = "the pending sign-out expired before the provider could be called";
const QUEUE_FULL: &str = "too many sign-outs are pending at this provider: use `authmesh revoke --from` for long lists";

impl SignOuts {
    /// Returns the outcome for the receipt: `pending`, or `failed` if the queue is full.
    pub(super) fn terminate_later(&self, owner: &SessionOwner, order: &RevocationRequest) -> ProviderOutcome {
        let Some(place) = self.providers.enqueue(&owner.issuer) else {
            report_abandoned(owner, order, QUEUE_FULL);
            return ProviderOutcome::new(ProviderState::Failed, QUEUE_FULL);
        };
        let service = self.clone();
        let owner = owner.clone();
        let order = order.clone();
        self.revoker.node().tasks.spawn(async move {
            let result = tokio::select! {
                biased;
                () = service.revoker.node().tasks.stopping.cancelled() => Err("the node is shutting down".to_owned()),
                result = service.finish_pending(&owner, &order, &place) => result,
            };
            if let Err(reason) = result {
                report_abandoned(&owner, &order, &reason);
            }
        });
        let reason = "this node will call the provider in the background, and record the result in its audit trail";
        ProviderOutcome::new(ProviderState::Pending, reason)
    }

    /// A call that fails is no error here, because it has its own line in the audit trail.
    async fn finish_pending(
        &self,
        owner: &SessionOwner,
        order: &RevocationRequest,
        place: &QueuePlace,
    ) -> Result<(), String> {
        let turn = timeout_at(place.expiry, place.turn.lock()).await.map_err(|_| EXPIRED)?;
        let mut termination = self
            .terminate_sessions(owner, order, place.expiry)
            .await
            .ok_or(EXPIRED)?;
        // No caller is left who could repeat it.
        if termination.has_failed() {
            termination = self
                .terminate_sessions(owner, order, place.expiry)
                .await
                .ok_or(EXPIRED)?;
        }
        drop(turn);
        if termination.has_terminated_sessions() {
            let receipts = self
                .revoke(vec![termination.second_order(order)], Wait::default())
                .await;
            receipts.map_err(|error| describe_second_revocation(&error))?;
        }
        Ok(())
    }
}

fn report_abandoned(owner: &SessionOwner, order: &RevocationRequest, reason: &str) {
    count_abandoned_call();
    if let Some(id) = owner.ids.last() {
        owner.audit(order, id, ProviderState::Failed, Some(reason));
    }
}
