//! The start-up rule: a node serves without the cluster's revocations only if Redis is unreachable and nothing suggests
//! that revocations exist. [`Node::decide_start`] weighs the evidence, and the state machine enforces the result.

use std::sync::OnceLock;

use authmesh_proto::node::{SharedState as _, Standing};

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

/// The reason, if any, why a starting node is *held*: it does not serve until it has the revocations.
#[derive(Debug, Default)]
pub(super) struct Startup(OnceLock<StartupHold>);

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
        self.0.get().is_some_and(|hold| hold.is_permanent)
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
            // The node may *bootstrap* an empty Redis: create the logs there, with the revocations of its snapshot. It
            // waits for an unreachable Redis, which may have newer revocations.
            (SnapshotState::Complete { is_empty }, Some(cause)) => (cause, !is_empty),
            (SnapshotState::Absent, Some(cause)) => (cause, false),
        };
        let _ = self.startup.0.set(StartupHold { cause, is_permanent });
        let mut machine = self.machine();
        machine.expect_revocations();
        machine.await_cluster(!may_bootstrap);
        // Publishes "neither loaded nor coherent". Otherwise a node without a cluster would count as coherent at once.
        self.publish(Standing::default());
    }

    /// Whether this node still lacks revocations that are known to exist. Its own revocations do not count.
    pub(crate) fn awaits_cluster(&self) -> bool {
        self.startup.has_foreign_snapshot() || self.machine().awaits_cluster()
    }

    /// Why this node cannot load or follow the revocations, and what to do. `log_error` is the current Redis error.
    pub(crate) fn trouble(&self, log_error: Option<String>) -> Option<String> {
        let empty_redis_error = || {
            let is_empty = self.machine().follower().lacks_logs();
            is_empty.then(|| EMPTY_REDIS_MESSAGE.to_owned())
        };
        let decryption_error = || self.decryption_error();
        let log_error = log_error.or_else(decryption_error).or_else(empty_redis_error);
        let hold = self.startup.0.get().filter(|_| !self.has_revocations());
        match (log_error, hold) {
            (Some(log_error), Some(hold)) => Some(format!("{log_error}; {}", hold.cause)),
            (log_error, hold) => log_error.or_else(|| hold.map(|hold| hold.cause.clone())),
        }
    }
}

const EMPTY_REDIS_MESSAGE: &str = "Redis has no data for this cluster: check that `redis.url`, `redis.prefix` and `cluster.name` match those of the \
     other nodes. If Redis was emptied, running nodes write their revocations back";
