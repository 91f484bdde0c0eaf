//! Says whether Redis works in a channel, from the calls to L2, the commits and the periodic read of all heads.

use std::time::Duration;

use authmesh_proto::ident::ChannelId;
use parking_lot::Mutex;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use super::call_outages::CallOutages;
use super::commit_outages::CommitOutages;

/// Covers the first retry of a commit, so that one failure does not count as an outage.
const MIN_COMMIT_OUTAGE: Duration = Duration::from_millis(100);

/// What a node knows about the shard of a channel, from the best state to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RedisState {
    Up,
    /// A call has timed out, and no later one has succeeded.
    Hanging,
    /// The log cannot be read, or commits fail, so waiting for a log entry is pointless.
    Failing,
    /// The calls or the commits have failed for a whole lease.
    Down,
}

#[derive(Debug)]
pub(crate) struct Health {
    lease: Duration,
    pub(super) calls: CallOutages,
    commits: CommitOutages,
    /// Why the last periodic read of all heads failed. `None` if it succeeded.
    heads_error: Mutex<Option<String>>,
}

impl Health {
    pub(super) fn new(lease: Duration) -> Self {
        Self {
            lease,
            calls: CallOutages::new(lease),
            commits: CommitOutages::default(),
            heads_error: Mutex::default(),
        }
    }

    pub(super) fn state(&self, channel: ChannelId) -> RedisState {
        let commit_outage = self.commits.duration(channel);
        // The read of all heads also fails if only another shard is down.
        let is_unreadable = self.calls.is_failing(channel) && self.heads_error.lock().is_some();
        if self.calls.is_down(channel) || commit_outage >= self.lease {
            RedisState::Down
        } else if is_unreadable || commit_outage >= MIN_COMMIT_OUTAGE {
            RedisState::Failing
        } else if self.calls.hangs(channel) {
            RedisState::Hanging
        } else {
            RedisState::Up
        }
    }

    pub(crate) fn heads_error(&self) -> Option<String> {
        self.heads_error.lock().clone()
    }

    /// Resolves at the next failure of a commit, even if it is not polled until then.
    pub(crate) fn next_commit_failure(&self) -> Notified<'_> {
        self.commits.extended.notified()
    }

    pub(crate) fn record_commit(&self, channel: ChannelId, sent_at: Instant) {
        self.commits.end(channel);
        self.calls.record_success(channel, sent_at);
    }

    pub(crate) fn record_commit_failure(&self, channel: ChannelId, sent_at: Instant) {
        self.commits.record_failure(channel, sent_at);
    }

    pub(crate) fn record_heads(&self, sent_at: Instant) {
        if self.heads_error.lock().take().is_some() {
            self.commits.end_all();
        }
        self.calls.record_success_everywhere(sent_at);
    }

    pub(crate) fn record_heads_failure(&self, error: String) {
        *self.heads_error.lock() = Some(error);
        self.calls.request_probes();
    }
}
