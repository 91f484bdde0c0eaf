//! Tracks in which channels commits fail.

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_proto::ident::ChannelId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Longer than a retry's backoff and timeout together. After this time, no commit is being retried.
const MAX_FAILURE_AGE: Duration = Duration::from_secs(5);

/// The channels whose newest commit has failed. One shard of a Redis Cluster may fail while the others work.
#[derive(Debug, Default)]
pub(super) struct CommitOutages {
    by_channel: Mutex<BTreeMap<ChannelId, Outage>>,
    pub(super) extended: Notify,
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

    pub(super) fn duration(&self, channel: ChannelId) -> Duration {
        let by_channel = self.by_channel.lock();
        let current = by_channel.get(&channel).filter(|outage| outage.is_current());
        current.map_or(Duration::ZERO, |outage| outage.last_failure_at - outage.began_at)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const PAUSE: Duration = Duration::from_secs(2);

    #[tokio::test(start_paused = true)]
    async fn an_outage_concerns_one_channel_and_expires_without_retries() {
        let [failing, other] = [0, 1].map(|number| ChannelId::new(number).unwrap());
        let outages = CommitOutages::default();
        for _ in 0..3 {
            outages.record_failure(failing, Instant::now());
            advance(PAUSE).await;
        }
        outages.end(other);
        assert_eq!(outages.duration(failing), 2 * PAUSE);
        assert_eq!(outages.duration(other), Duration::ZERO);

        advance(MAX_FAILURE_AGE).await;
        assert_eq!(outages.duration(failing), Duration::ZERO);
        outages.record_failure(failing, Instant::now());
        assert_eq!(outages.duration(failing), Duration::ZERO);
    }
}
