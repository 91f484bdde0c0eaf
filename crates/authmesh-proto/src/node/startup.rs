//! Whether a node that has just started has the revocations of its cluster, or may serve without them. The *follower*
//! reads the revocation logs: from Redis if `shares_log` is set, and otherwise from the node's own memory. `standing`
//! says whether the node has `loaded` the revocations, or is `cut_off` by an outage and so may serve without them. To
//! *bootstrap* is to start a new cluster by gossip, with the assumption that no revocations are missing.

use super::{NodeMachine, Rules};
use crate::gossip::Gossip;
use crate::time::Now;

impl<S: Rules> NodeMachine<S> {
    /// Sets whether this node is known to lack revocations. If so, it creates no log in Redis, bootstraps no cluster
    /// and serves no request until the log or a coherent member supplies them. Call it before the first `tick`.
    pub const fn await_cluster(&mut self, should_wait: bool) {
        self.awaits_cluster = should_wait;
        if should_wait {
            self.expect_revocations();
        }
        self.follower.await_logs(should_wait && self.config.shares_log);
        if let Some(gossip) = &mut self.gossip {
            gossip.await_cluster(should_wait && !self.config.shares_log);
        }
    }

    /// Whether the node is still waiting because of [`NodeMachine::await_cluster`].
    #[must_use]
    pub const fn awaits_cluster(&self) -> bool {
        self.awaits_cluster && !self.standing.loaded
    }

    /// Records evidence that revocations exist. The node then does not start to serve without them during an outage.
    pub const fn expect_revocations(&mut self) {
        self.outage.expect_revocations();
    }

    /// Records that the snapshot's revocations were applied, so the node may serve before Redis has them. Members fetch
    /// them from this node.
    pub fn restored(&mut self) {
        self.has_snapshot = true;
        if let Some(gossip) = &mut self.gossip {
            gossip.restored();
        }
    }

    /// Whether the node has the revocations of its cluster. A log in this node's own memory counts only if the node is
    /// alone and expects no revocations.
    pub(super) fn has_revocations(&self) -> bool {
        let log_is_source = self.config.shares_log || self.gossip.is_none() && !self.awaits_cluster;
        // `has_read_all` also counts channels that have no log in Redis. The snapshot stands in for those.
        let has_read_log = self.follower.loaded() || self.has_snapshot && self.follower.has_read_all();
        log_is_source && has_read_log || self.gossip.as_ref().is_some_and(Gossip::loaded)
    }

    /// Detects an outage at startup, after each read of the logs' last entries (*heads*). `has_answered`: Redis
    /// responded, even with an error.
    pub(super) fn on_heads_call_ended(&mut self, now: Now, has_answered: bool) {
        if !self.standing.loaded {
            // A log in this node's own memory shows nothing about other nodes.
            let by_log = self.config.shares_log && has_answered;
            // A member that is reachable but has not acknowledged this node (*unaware*) counts as a response too: it
            // may be blocking the bootstrap because it knows that revocations are missing.
            let by_gossip = |gossip: &Gossip| gossip.hears_coherent_member() || gossip.has_unaware_member();
            let has_response = by_log || self.gossip.as_ref().is_some_and(by_gossip);
            // `asked` records the result, and returns whether there has been no response for long enough.
            self.standing.cut_off = self.outage.asked(now.boot, has_response);
        }
    }
}
