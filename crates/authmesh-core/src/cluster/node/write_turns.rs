//! Hands out the turns of cache writes whenever the node's driver has spare time.

use std::sync::Arc;

use super::Node;
use crate::cluster::pace::Turn;

impl Node {
    /// Waits for a turn. A turn that is granted to a future is lost until that future is polled, so an application's
    /// future must not call this. Cancel safe.
    pub(crate) async fn await_turn(self: &Arc<Self>) -> Option<Turn> {
        let turns = &self.pace.turns;
        if let Some(turn) = turns.try_take() {
            return Some(turn);
        }
        let start_reclaiming = || drop(self.spawn_on_own_runtime(Arc::clone(self).reclaim_turns()));
        turns.take(start_reclaiming).await
    }

    async fn reclaim_turns(self: Arc<Self>) {
        let handle_ready_events = async || {
            let idle = self.pace.next_idle_driver();
            self.statements.wake.notify_one();
            self.tasks.shutdown.run_until_cancelled(idle).await;
        };
        while self.pace.reclaim_turns(handle_ready_events()).await {}
    }
}
