//! Tracks statements that cannot be committed to Redis although Redis responds. The node stays coherent in that case,
//! so nothing else would show the problem.

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_proto::ident::{ChannelId, StatementId};
use authmesh_proto::time::Moment;

use super::calls::MAX_ERROR_AGE;

/// Failures are reported once they have lasted this long, so that a single timeout does not count as a problem.
const MIN_DURATION: Duration = Duration::from_secs(1);

/// Commits that keep failing.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CommitFailure {
    /// The time since the first failed attempt.
    pub(crate) duration: Duration,
    /// The error of the last attempt.
    pub(crate) error: String,
}

/// The failures by channel, because one shard of a Redis Cluster may reject commits while the others accept them.
#[derive(Debug, Default)]
pub(super) struct FailingCommits(BTreeMap<ChannelId, ChannelFailure>);

#[derive(Debug)]
struct ChannelFailure {
    /// The ID of the statement that failed first. The failure lasts until this statement is committed.
    statement: StatementId,
    first_at: Moment,
    last_at: Moment,
    error: String,
}

impl ChannelFailure {
    /// Whether the commit is still being retried. Otherwise the node has given it up, and the failure is ignored.
    fn is_current(&self, now: Moment) -> bool {
        now.since(self.last_at) < MAX_ERROR_AGE
    }
}

impl FailingCommits {
    pub(super) fn record_failure(&mut self, now: Moment, statement: StatementId, error: String) {
        let earlier = self.0.get(&statement.channel).filter(|failure| failure.is_current(now));
        let (statement, first_at) = earlier.map_or((statement, now), |failure| (failure.statement, failure.first_at));
        let failure = ChannelFailure {
            statement,
            first_at,
            last_at: now,
            error,
        };
        self.0.insert(statement.channel, failure);
    }

    /// Records that this node or another one has committed the statement.
    pub(super) fn record_success(&mut self, statement: StatementId) {
        let failure = self.0.get(&statement.channel);
        if failure.is_some_and(|failure| failure.statement == statement) {
            self.0.remove(&statement.channel);
        }
    }

    /// The failure that has lasted longest.
    pub(super) fn oldest(&self, now: Moment) -> Option<CommitFailure> {
        let current = self.0.values().filter(|failure| failure.is_current(now));
        let lasting = current.filter(|failure| failure.last_at.since(failure.first_at) >= MIN_DURATION);
        lasting
            .min_by_key(|failure| failure.first_at)
            .map(|failure| CommitFailure {
                duration: now.since(failure.first_at),
                error: failure.error.clone(),
            })
    }
}

#[cfg(test)]
mod tests {
    use authmesh_proto::ident::Origin;

    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::ORIGIN.plus(Duration::from_secs(seconds))
    }

    fn statement(channel: u8, counter: u64) -> StatementId {
        StatementId {
            origin: Origin([1; 16]),
            channel: ChannelId::new(channel).unwrap(),
            counter,
        }
    }

    #[test]
    fn a_failure_lasts_until_its_statement_is_committed() {
        let mut commits = FailingCommits::default();
        commits.record_failure(at(0), statement(0, 1), "timeout".into());
        assert_eq!(commits.oldest(at(5)), None, "one failed attempt");
        commits.record_failure(at(5), statement(0, 1), "NOPERM".into());
        commits.record_success(statement(0, 2));
        commits.record_success(statement(1, 1));
        let failure = CommitFailure {
            duration: Duration::from_secs(6),
            error: "NOPERM".into(),
        };
        assert_eq!(commits.oldest(at(6)), Some(failure), "other commits do not end it");
        commits.record_success(statement(0, 1));
        assert_eq!(commits.oldest(at(6)), None);
    }

    #[test]
    fn a_failure_without_further_attempts_expires() {
        let mut commits = FailingCommits::default();
        for second in [0, 1] {
            commits.record_failure(at(second), statement(0, 1), "timeout".into());
        }
        assert!(commits.oldest(at(15)).is_some());
        assert_eq!(commits.oldest(at(16)), None);
        commits.record_failure(at(16), statement(0, 2), "timeout".into());
        assert_eq!(commits.oldest(at(16)), None, "a new failure starts its own count");
    }
}
