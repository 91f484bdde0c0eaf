//! Decides whether a node that has just started has the revocations of its cluster, or may serve without them.
//!
//! The *follower* reads the revocation logs: from Redis if `shares_log` is set, and otherwise from the node's own
//! memory. `standing` says whether the node has `loaded` the revocations, or is `cut_off` by an outage and so may serve
//! without them. A *member* is another node. To *bootstrap* is to start a new cluster by gossip, without Redis.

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

    /// Records that the node has applied the revocations of its snapshot. It may then serve even if Redis turns out to
    /// be empty. Members fetch these revocations from it by gossip.
    pub fn restored(&mut self) {
        self.has_snapshot = true;
        if let Some(gossip) = &mut self.gossip {
            gossip.restored();
        }
    }

    /// Whether the node has the revocations of its cluster. A log in this node's own memory counts only if the node is
    /// alone, and is not known to lack revocations (`awaits_cluster`).
    pub(super) fn has_revocations(&self) -> bool {
        let is_log_authoritative = self.config.shares_log || self.gossip.is_none() && !self.awaits_cluster;
        // `loaded` needs a log in every channel. With a snapshot, it is enough to have tried each (`has_read_all`).
        let has_read_log = self.follower.loaded() || self.has_snapshot && self.follower.has_read_all();
        is_log_authoritative && has_read_log || self.gossip.as_ref().is_some_and(Gossip::loaded)
    }

    /// Detects an outage at startup, after each read of the logs' last entries (*heads*). `has_answered`: Redis
    /// responded, even with an error.
    pub(super) fn on_heads_call_ended(&mut self, now: Now, has_answered: bool) {
        if !self.standing.loaded {
            // A log in this node's own memory shows nothing about other nodes.
            let redis_responded = self.config.shares_log && has_answered;
            // A reachable member that has not confirmed knowing this node (*unaware*) also rules out an outage. It may
            // withhold the confirmation to block the bootstrap, because it knows that revocations are missing.
            let member_responded = |gossip: &Gossip| gossip.hears_coherent_member() || gossip.has_unaware_member();
            let has_response = redis_responded || self.gossip.as_ref().is_some_and(member_responded);
            // `asked` records the result, and returns whether there has been no response for long enough.
            self.standing.cut_off = self.outage.asked(now.boot, has_response);
        }
    }
}
