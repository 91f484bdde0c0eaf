//! Decides how long a cache call waits for the commit of its invalidation. Sign-outs do not use these rules.

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_proto::ident::ChannelId;
use authmesh_proto::statement::StatementBody;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{COMMIT_WAIT, Node, SubmittedStatement};
use crate::base::error::RevokeError;

/// Covers the first retry of a commit, so that one failure does not count as an outage.
const MIN_OUTAGE: Duration = Duration::from_millis(100);
/// Longer than a retry's backoff and timeout together. After this time, no commit is being retried.
const MAX_FAILURE_AGE: Duration = Duration::from_secs(5);

/// The channels whose newest commit has failed. One shard of a Redis Cluster may fail while the others work.
#[derive(Debug, Default)]
pub(super) struct CommitOutages {
    by_channel: Mutex<BTreeMap<ChannelId, Outage>>,
    extended: Notify,
}

#[derive(Debug)]
struct Outage {
    began_at: Instant,
    last_failure_at: Instant,
}

impl Outage {
    fn is_current(&self) -> bool {
        self.last_failure_at.elapsed() < MAX_FAILURE_AGE
    }
}

impl CommitOutages {
    pub(super) fn record_failure(&self, channel: ChannelId, sent_at: Instant) {
        let mut by_channel = self.by_channel.lock();
        let current = by_channel.get(&channel).filter(|outage| outage.is_current());
        let outage = Outage {
            began_at: current.map_or(sent_at, |outage| outage.began_at),
            last_failure_at: Instant::now(),
        };
        by_channel.insert(channel, outage);
        self.extended.notify_waiters();
    }

    pub(super) fn end(&self, channel: ChannelId) {
        self.by_channel.lock().remove(&channel);
    }

    pub(super) fn end_all(&self) {
        self.by_channel.lock().clear();
    }

    fn duration(&self, channel: ChannelId) -> Duration {
        let by_channel = self.by_channel.lock();
        let current = by_channel.get(&channel).filter(|outage| outage.is_current());
        current.map_or(Duration::ZERO, |outage| outage.last_failure_at - outage.began_at)
    }
}

impl Node {
    /// Submits an invalidation, and waits for its commit and its log entry. `false`: it was not committed in time.
    pub(crate) async fn invalidate_and_wait(&self, body: StatementBody) -> Result<bool, RevokeError> {
        let mut invalidation = self.submit_data_invalidation(body)?;
        let deadline = Instant::now() + COMMIT_WAIT;
        let is_committed = self.await_commit(&mut invalidation, deadline).await;
        if is_committed {
            self.await_log_entry(&mut invalidation, deadline).await;
        }
        Ok(is_committed)
    }

    /// Returns whether the invalidation was committed in time. Without gossip, a lasting outage skips the wait.
    pub(crate) async fn await_commit(&self, invalidation: &mut SubmittedStatement, deadline: Instant) -> bool {
        let Some(id) = invalidation.name else { return false };
        if self.gossip().is_none() && self.commit_outages.duration(id.channel) >= self.lease {
            // A loop of such calls must not starve the driver.
            tokio::task::yield_now().await;
            return false;
        }
        invalidation
            .wait(deadline, |progress| progress.committed)
            .await
            .committed
    }

    /// Gossip can confirm an invalidation before the log has it. Its log entry then deletes a value that was stored in
    /// between, so this waits for the entry while Redis accepts commits.
    pub(crate) async fn await_log_entry(&self, invalidation: &mut SubmittedStatement, deadline: Instant) {
        let Some(id) = invalidation.name else { return };
        loop {
            // Registered before the check, so that no failure is missed.
            let failure = self.commit_outages.extended.notified();
            if !self.is_log_available(id.channel) {
                return;
            }
            tokio::select! {
                _ = invalidation.wait(deadline, |progress| progress.is_in_log) => return,
                () = failure => {}
            }
        }
    }

    /// Whether the calls or the commits in this channel have failed for a whole lease.
    pub(crate) fn is_redis_down(&self, channel: ChannelId) -> bool {
        self.l2_outages.is_down(channel) || self.commit_outages.duration(channel) >= self.lease
    }

    /// Whether Redis responds and accepts commits to this channel, as far as the node knows.
    pub(crate) fn is_log_available(&self, channel: ChannelId) -> bool {
        // The read of all heads also fails if only another shard is down.
        let is_unreadable = self.l2_outages.is_failing(channel) && self.log_error().is_some();
        !is_unreadable && self.commit_outages.duration(channel) < MIN_OUTAGE
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_outage_concerns_one_channel_and_expires_without_retries() {
        let [failing, other] = [0, 1].map(|number| ChannelId::new(number).unwrap());
        let outages = CommitOutages::default();
        for _ in 0..3 {
            outages.record_failure(failing, Instant::now());
            advance(COMMIT_WAIT).await;
        }
        outages.end(other);
        assert_eq!(outages.duration(failing), 2 * COMMIT_WAIT);
        assert_eq!(outages.duration(other), Duration::ZERO);

        advance(MAX_FAILURE_AGE).await;
        assert_eq!(outages.duration(failing), Duration::ZERO);
        outages.record_failure(failing, Instant::now());
        assert_eq!(outages.duration(failing), Duration::ZERO);
    }
}
