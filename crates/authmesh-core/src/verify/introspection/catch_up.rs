//! Ends the records of tokens that were reported as inactive while this node could not read L2.
//!
//! Anyone can make up inactive tokens, so a node invalidates one only if it finds a response that says "active". Without
//! L2 it cannot know, and other nodes could later serve that response stale.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::time::Moment;

use super::Upstream;
use crate::cluster::node::Node;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Upstream {
    pub(crate) async fn keep_catching_up(self: Arc<Self>, node: Arc<Node>) {
        let mut l2 = L2Watch {
            node: &node,
            failures: 0,
        };
        let mut checked_until = node.monotonic_now();
        // A call that began during an outage can end after it.
        let mut suspect_until = Moment::ORIGIN;
        let catch_up = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let now = node.monotonic_now();
                if l2.take_failure() {
                    suspect_until = now.plus(self.rules.hard_timeout).plus(POLL_INTERVAL);
                } else if checked_until < suspect_until {
                    checked_until = self.end_records(&mut l2, checked_until).await.unwrap_or(now);
                } else {
                    checked_until = now;
                }
            }
        };
        node.tasks.shutdown.run_until_cancelled(catch_up).await;
    }

    /// Checks the tokens that became inactive `since` then. If L2 fails, returns the time from which to continue.
    async fn end_records(&self, l2: &mut L2Watch<'_>, since: Moment) -> Option<Moment> {
        for (called_at, name) in self.inactive.reported_since(since) {
            if self.responses.is_in_l2(&name).await {
                self.invalidate_everywhere(l2.node, name);
            } else if l2.is_failing() {
                return Some(called_at);
            }
        }
        None
    }
}

struct L2Watch<'a> {
    node: &'a Node,
    failures: u64,
}

impl L2Watch<'_> {
    /// Whether the node is blind, or a call to L2 has failed since the last [`Self::take_failure`].
    fn is_failing(&self) -> bool {
        !self.node.coherence().is_coherent() || self.node.counters.cache_l2_failures.get() != self.failures
    }

    fn take_failure(&mut self) -> bool {
        let failures = self.node.counters.cache_l2_failures.get();
        let has_failed = self.is_failing();
        self.failures = failures;
        has_failed
    }
}
