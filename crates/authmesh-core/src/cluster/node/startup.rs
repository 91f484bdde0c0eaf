//! The start-up rule: a node serves without the cluster's revocations only if Redis is unreachable and nothing suggests
//! that revocations exist. [`Node::decide_start`] weighs the evidence, and the state machine enforces the result.

use std::sync::OnceLock;

use authmesh_proto::ident::ChannelId;
use authmesh_proto::node::{RevocationSummary, ServingState, SharedState as _};

use super::Node;

/// What a node found in its snapshot.
#[derive(Debug)]
pub(crate) enum SnapshotState {
    /// There is no file, or nothing in it matters.
    Absent,
    /// The whole file was read.
    Complete { is_empty: bool },
    /// The file is partly or wholly unreadable. The string gives the cause and the remedy.
    Unreadable(String),
    /// The file has revocations that were hashed with another key or cluster name, so no node of this cluster has them.
    Foreign(String),
}

impl SnapshotState {
    /// Whether the node has read everything in the file that matters, and may therefore overwrite it.
    pub(crate) fn is_readable(&self) -> bool {
        matches!(self, Self::Absent | Self::Complete { .. })
    }
}

/// The reason, if any, why a starting node does not serve until it has the revocations.
#[derive(Debug, Default)]
pub(super) struct Startup {
    hold: OnceLock<StartupHold>,
    /// Where the node's [`RevocationSummary`] comes from, and how to start without those revocations.
    summary_cause: OnceLock<String>,
}

#[derive(Debug)]
struct StartupHold {
    /// The evidence that revocations exist, and how to start without them.
    cause: String,
    /// The node keeps waiting even after it has loaded revocations from Redis or a member. Only a
    /// [`SnapshotState::Foreign`] snapshot causes this.
    is_permanent: bool,
}

impl Startup {
    pub(super) fn has_foreign_snapshot(&self) -> bool {
        self.hold.get().is_some_and(|hold| hold.is_permanent)
    }
}

impl Node {
    /// Decides what the node needs before it serves. `evidence` is a reason, apart from the snapshot, to believe that
    /// the cluster has revocations. `is_alone`: it has neither Redis nor gossip. Call this before the event loop runs.
    pub(crate) fn decide_start(&self, snapshot: SnapshotState, evidence: Option<String>, is_alone: bool) {
        let is_permanent = matches!(snapshot, SnapshotState::Foreign(_));
        let (cause, may_bootstrap) = match (snapshot, evidence) {
            (SnapshotState::Unreadable(cause) | SnapshotState::Foreign(cause), _) => (cause, false),
            (_, None) => return,
            // No other node can have revoked anything.
            (SnapshotState::Complete { .. }, Some(_)) if is_alone => return,
            // The node may bootstrap an empty Redis with the revocations of its snapshot. It waits for an unreachable
            // Redis, which may have newer revocations.
            (SnapshotState::Complete { is_empty }, Some(cause)) => (cause, !is_empty),
            (SnapshotState::Absent, Some(cause)) => (cause, false),
        };
        let _ = self.startup.hold.set(StartupHold { cause, is_permanent });
        let mut machine = self.machine();
        machine.expect_revocations();
        machine.await_cluster(!may_bootstrap);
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
        self.startup.has_foreign_snapshot() || self.machine().awaits_cluster()
    }

    /// Why this node cannot load or follow the revocations, and what to do.
    pub(crate) fn loading_error(&self, log_error: Option<String>) -> Option<String> {
        let missing_data = || {
            let machine = self.machine();
            let causes = [
                (machine.log_reader().lacks_logs(), EMPTY_REDIS_MESSAGE),
                (machine.has_incomplete_cluster(), INCOMPLETE_CLUSTER_MESSAGE),
                (self.joining.awaits_writers(), WRITE_BACK_MESSAGE),
            ];
            let mut causes = causes.into_iter();
            causes.find_map(|(applies, message)| applies.then(|| message.to_owned()))
        };
        let log_error = log_error.or_else(|| self.decryption_error()).or_else(missing_data);
        let summary_cause = self.startup.summary_cause.get();
        let summary_cause = summary_cause.filter(|_| self.machine().awaits_revocations());
        let hold = self.startup.hold.get().filter(|_| !self.has_revocations());
        match (log_error, summary_cause.or(hold.map(|hold| &hold.cause))) {
            (Some(log_error), Some(cause)) => Some(format!("{log_error}; {cause}")),
            (log_error, cause) => log_error.or_else(|| cause.cloned()),
        }
    }
}

const INCOMPLETE_CLUSTER_MESSAGE: &str = "the cluster that this node has reached lacks earlier revocations: it has \
     lost them, or a node without them has started it";
const WRITE_BACK_MESSAGE: &str = "another node is still writing its revocations back to Redis. If this lasts, check \
     that node's log for failing commits";
const EMPTY_REDIS_MESSAGE: &str = "Redis has no data for this cluster: check that `redis.url`, `redis.prefix` and `cluster.name` match those of the \
     other nodes. If Redis was emptied, running nodes write their revocations back";
