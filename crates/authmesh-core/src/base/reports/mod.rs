//! Decides what a node logs for its operators.
//!
//! Other modules add events here, and one task per node writes the lines. Frequent events are summed up, and omitted
//! lines are counted. Conditions that last are in `problems`.

mod calls;
mod change;
pub mod client_address;
mod commits;
mod outage;
mod repairs;
mod sampled;
mod text;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use authmesh_proto::ident::{ChannelId, StatementId};
use authmesh_proto::record::RecordError;
use authmesh_proto::time::Moment;
use parking_lot::Mutex;

use calls::FailingCalls;
pub(crate) use change::ChangeReport;
use commits::FailingCommits;
use repairs::RepairSummaries;
use sampled::LogLimiter;

pub(crate) use commits::CommitFailure;
pub use outage::Outage;
pub(crate) use repairs::ChannelEvent;
pub use sampled::Topic;
pub use text::without_tokens;

/// A short label for the log that says why an L2 record could not be decrypted or decoded.
pub(crate) const fn label_for_record_error(error: &RecordError) -> &'static str {
    match error {
        RecordError::Sealed(error) => error.as_str(),
        RecordError::Wire(_) => "malformed",
    }
}

#[derive(Debug, Default)]
pub(crate) struct Reports {
    calls: Mutex<FailingCalls>,
    commits: Mutex<FailingCommits>,
    repairs: Mutex<RepairSummaries>,
    limiter: Mutex<LogLimiter>,
    logged_refusals_per_minute: AtomicU32,
    refusals_by_reason: Mutex<BTreeMap<&'static str, u64>>,
}

impl Reports {
    /// Records the result of a call to the revocation log or to pub/sub.
    pub(crate) fn record_call(&self, now: Moment, operation: &'static str, error: Option<&str>) {
        self.calls.lock().record(now, operation, error);
    }

    /// Records that a statement could not be written to Redis.
    pub(crate) fn record_commit_failure(&self, now: Moment, statement: StatementId, error: String) {
        self.commits.lock().record_failure(now, statement, error);
    }

    pub(crate) fn record_commit_success(&self, statement: StatementId) {
        self.commits.lock().record_success(statement);
    }

    pub(crate) fn commit_failure(&self, now: Moment) -> Option<CommitFailure> {
        self.commits.lock().oldest(now)
    }

    /// Records a problem, such as lost writes, or its repair in a channel of the revocation log.
    pub(crate) fn record_event(&self, now: Moment, event: ChannelEvent, channel: ChannelId) {
        self.repairs.lock().add(now, event, channel);
    }

    /// Whether a line may be logged now, with a limit of `per_minute` for each topic and reason. If not, the line is
    /// counted as omitted.
    pub(crate) fn admits(&self, now: Moment, topic: Topic, reason: &'static str, per_minute: u32) -> bool {
        self.limiter.lock().admits(now, topic, reason, per_minute)
    }

    /// Counts a rejected request, and says whether to log it.
    pub(crate) fn admits_refusal(&self, now: Moment, reason: &'static str) -> bool {
        *self.refusals_by_reason.lock().entry(reason).or_default() += 1;
        let per_minute = self.logged_refusals_per_minute.load(Ordering::Relaxed);
        self.admits(now, Topic::Refusal, reason, per_minute)
    }

    /// The number of rejected requests for each reason, since the start.
    pub(crate) fn refused(&self) -> BTreeMap<&'static str, u64> {
        self.refusals_by_reason.lock().clone()
    }

    /// Sets how many rejected requests are logged per minute and reason.
    pub(crate) fn set_refusal_log_rate(&self, per_minute: u32) {
        self.logged_refusals_per_minute.store(per_minute, Ordering::Relaxed);
    }

    /// The current error of a call to the revocation log or to pub/sub, if the node needs that call to be coherent.
    pub(crate) fn call_error(&self, now: Moment) -> Option<String> {
        self.calls.lock().first_error(now)
    }

    pub(crate) fn registration_error(&self, now: Moment) -> Option<String> {
        self.calls.lock().registration_error(now)
    }

    /// Logs the summaries that are due, or all pending summaries at shutdown.
    pub(crate) fn write(&self, now: Moment, is_shutdown: bool) {
        let summaries = self.repairs.lock().take_due(now, is_shutdown);
        let omitted = self.limiter.lock().take_due(now, is_shutdown);
        summaries.iter().for_each(repairs::Summary::log);
        omitted.iter().for_each(sampled::OmittedLines::log);
    }
}
