//! Decides how long a cache call waits for the commit of its invalidation. Sign-outs do not use these rules.

use authmesh_proto::write::Delivery;
use tokio::time::Instant;

use super::{Node, SubmittedStatement};
use crate::cluster::l2::RedisState;

impl Node {
    /// Waits until an invalidation has reached `goal`, unless Redis makes that pointless.
    pub(crate) async fn await_delivery(
        &self,
        invalidation: &mut SubmittedStatement,
        goal: Delivery,
        deadline: Instant,
    ) -> Delivery {
        let Some(id) = invalidation.name else {
            return Delivery::Unconfirmed;
        };
        if self.gossip().is_none() && self.l2.state(id.channel) == RedisState::Down {
            // A loop of such calls must not starve the driver.
            tokio::task::yield_now().await;
            return invalidation.delivery();
        }

        invalidation.wait(deadline, |progress| progress.committed).await;
        while invalidation.delivery() == Delivery::Confirmed && goal == Delivery::InLog {
            // Registered before the check, so that no failure is missed.
            let failure = self.l2.health.next_commit_failure();
            if self.l2.state(id.channel) >= RedisState::Failing {
                break;
            }
            tokio::select! {
                _ = invalidation.wait(deadline, |progress| progress.is_in_log) => break,
                () = failure => {}
            }
        }
        invalidation.delivery()
    }
}
