//! Gives the state machine the evidence for its start-up rule, and explains to operators why a starting node waits.

use std::sync::OnceLock;

use authmesh_proto::ident::ChannelId;
use authmesh_proto::node::{RevocationSummary, ServingState, SharedState as _, SnapshotState};

use super::Node;

/// The reason, if any, why a starting node does not serve until it has the revocations.
#[derive(Debug, Default)]
pub(super) struct Startup {
    /// The evidence that revocations exist, and how to start without them.
    cause: OnceLock<String>,
    /// Where the node's [`RevocationSummary`] comes from, and how to start without those revocations.
    summary_cause: OnceLock<String>,
}

impl Node {
    /// See [`NodeMachine::decide_start`](authmesh_proto::node::NodeMachine::decide_start).
    pub(crate) fn decide_start(&self, snapshot: SnapshotState, evidence: Option<String>, is_alone: bool) {
        let Some(cause) = self.machine().decide_start(snapshot, evidence, is_alone) else {
            return;
        };
        let _ = self.startup.cause.set(cause);
        // Publishes "neither loaded nor coherent". Otherwise a node without a cluster would count as coherent at once.
        self.publish(ServingState::default());
    }

    /// Makes the node wait until it has these revocations, or they have expired. Call this before the event loop runs.
    pub(crate) fn await_revocations(&self, summary: RevocationSummary, cause: String) {
        let _ = self.startup.summary_cause.set(cause);
        let mut machine = self.machine();
        machine.await_revocations(summary);
        self.publish(ServingState::default());
    }

    /// Returns the summary for the next start, and whether it is final. It has no sample of a revocation that is not
    /// committed yet: a crash could lose that revocation, and the next start would wait for it at an intact Redis.
    pub(crate) fn revocation_summary(&self) -> (RevocationSummary, bool) {
        // Locks once per channel, so that the scan cannot delay new revocations for long.
        let samples = ChannelId::all().filter_map(|channel| self.revocations().longest_lived(channel));
        let mut summary = RevocationSummary::new(samples.collect());
        let count = summary.samples.len();
        let uncommitted = &self.statements.uncommitted;
        summary
            .samples
            .retain(|sample| uncommitted.for_key(sample.key).is_empty());
        let is_final = summary.samples.len() == count;
        (summary, is_final)
    }

    /// Whether this node still lacks revocations that are known to exist. Its own revocations do not count.
    pub(crate) fn awaits_cluster(&self) -> bool {
        self.machine().awaits_cluster()
    }

    /// Why this node cannot load or follow the revocations, and what to do.
    pub(crate) fn loading_error(&self, log_error: Option<String>) -> Option<String> {
        let log_error = log_error
            .or_else(|| self.decryption_error())
            .or_else(|| self.missing_data().map(str::to_owned));
        let summary_cause = self
            .startup
            .summary_cause
            .get()
            .filter(|_| self.machine().awaits_revocations());
        let cause = self.startup.cause.get().filter(|_| !self.has_revocations());

        let causes = log_error.into_iter().chain(summary_cause.or(cause).cloned());
        let causes = Vec::from_iter(causes.chain(self.describe_unreached_nodes()));
        (!causes.is_empty()).then(|| causes.join("; "))
    }

    fn describe_unreached_nodes(&self) -> Option<String> {
        let addresses = Vec::from_iter(self.machine().gossip()?.unreached_addresses()).join(", ");
        (!addresses.is_empty()).then(|| {
            format!(
                "a seed name lists nodes that may have the revocations, but do not respond to gossip: {addresses}. \
                 Restore the network, or remove those that have stopped from DNS"
            )
        })
    }

    /// Describes the data that this node still waits for, if any.
    fn missing_data(&self) -> Option<&'static str> {
        let machine = self.machine();
        if machine.log_reader().lacks_logs() {
            Some(EMPTY_REDIS_MESSAGE)
        } else if machine.has_incomplete_cluster() {
            Some(INCOMPLETE_CLUSTER_MESSAGE)
        } else if machine.awaited_writers().next().is_some() {
            Some(WRITE_BACK_MESSAGE)
        } else {
            None
        }
    }
}

const INCOMPLETE_CLUSTER_MESSAGE: &str = "the cluster that this node has reached lacks earlier revocations: it has \
     lost them, or a node without them has started it";
const WRITE_BACK_MESSAGE: &str = "another node is still writing its revocations back to Redis, because Redis \
     has lost data or a hash slot of the Redis Cluster is open. If this lasts, look for `commits_failing` on the other \
     nodes";
const EMPTY_REDIS_MESSAGE: &str = "Redis has no data for this cluster: check that `redis.url`, `redis.prefix` and `cluster.name` match those of the \
     other nodes. If Redis was emptied, running nodes write their revocations back";
