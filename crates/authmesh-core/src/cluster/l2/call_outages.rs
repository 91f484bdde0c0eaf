//! Tracks in which channels L2 fails, so that calls skip a hanging shard of Redis and still use the others.
//!
//! A channel without calls gives no evidence, and the read of all heads fails as a whole. So after a failure, the node
//! probes each channel with a read of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use authmesh_proto::ident::ChannelId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// The pause between two rounds of probes.
const PROBE_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct CallOutages {
    /// After failures for this long, Redis is known to be down.
    lease: Duration,
    by_channel: Mutex<BTreeMap<ChannelId, Outage>>,
    due_probes: Mutex<BTreeSet<ChannelId>>,
    probe_requested: Notify,
    /// Ends the pause between two rounds of probes.
    hang_began: Notify,
}

#[derive(Debug, Clone, Copy)]
struct Outage {
    /// No call has succeeded since.
    began_at: Instant,
    last_failure_at: Instant,
    has_timeout: bool,
    /// Only a call in another channel has failed.
    is_presumed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    Timeout,
    Error,
}

impl CallOutages {
    pub(super) fn new(lease: Duration) -> Self {
        Self {
            lease,
            by_channel: Mutex::default(),
            due_probes: Mutex::default(),
            probe_requested: Notify::new(),
            hang_began: Notify::new(),
        }
    }

    pub(super) fn record_success(&self, channel: ChannelId, sent_at: Instant) {
        let mut by_channel = self.by_channel.lock();
        match by_channel.get_mut(&channel) {
            // The call is older than the last failure, so the outage continues.
            Some(outage) if sent_at < outage.last_failure_at => outage.began_at = Instant::now(),
            _ => _ = by_channel.remove(&channel),
        }
    }

    /// The read of all heads needs every shard.
    pub(super) fn record_success_everywhere(&self, sent_at: Instant) {
        ChannelId::all().for_each(|channel| self.record_success(channel, sent_at));
    }

    /// The first timeout counts for all channels, so that no second request waits for a Redis that hangs as a whole.
    /// The probes clear the healthy channels within a round trip.
    pub(super) fn record_call_timeout(&self, channel: ChannelId, sent_at: Instant) {
        let is_first = !self.by_channel.lock().values().any(|outage| outage.has_timeout);
        self.record_timeout(channel, sent_at);
        if is_first {
            self.presume_hang_everywhere(sent_at);
        }

        self.request_probes();
        if is_first {
            self.hang_began.notify_one();
        }
    }

    fn presume_hang_everywhere(&self, sent_at: Instant) {
        let presumed = Outage {
            began_at: sent_at,
            last_failure_at: Instant::now(),
            has_timeout: true,
            is_presumed: true,
        };
        let mut by_channel = self.by_channel.lock();
        for channel in ChannelId::all() {
            by_channel.entry(channel).or_insert(presumed).has_timeout = true;
        }
    }

    pub(super) fn record_timeout(&self, channel: ChannelId, sent_at: Instant) {
        self.record_failure(channel, sent_at, Failure::Timeout);
    }

    pub(super) fn record_error(&self, channel: ChannelId, sent_at: Instant) {
        self.record_failure(channel, sent_at, Failure::Error);
    }

    fn record_failure(&self, channel: ChannelId, sent_at: Instant, failure: Failure) {
        let mut by_channel = self.by_channel.lock();
        let earlier = by_channel.get(&channel);
        let outage = Outage {
            began_at: earlier.map_or(sent_at, |outage| outage.began_at),
            last_failure_at: Instant::now(),
            has_timeout: failure == Failure::Timeout || earlier.is_some_and(|outage| outage.has_timeout),
            is_presumed: false,
        };
        by_channel.insert(channel, outage);
    }

    fn outage(&self, channel: ChannelId) -> Option<Outage> {
        self.by_channel.lock().get(&channel).copied()
    }

    pub(super) fn is_failing(&self, channel: ChannelId) -> bool {
        self.outage(channel).is_some_and(|outage| !outage.is_presumed)
    }

    /// Whether a call has timed out, and no later call has succeeded.
    pub(super) fn hangs(&self, channel: ChannelId) -> bool {
        self.outage(channel).is_some_and(|outage| outage.has_timeout)
    }

    pub(super) fn is_down(&self, channel: ChannelId) -> bool {
        self.outage(channel)
            .is_some_and(|outage| outage.last_failure_at.saturating_duration_since(outage.began_at) >= self.lease)
    }

    pub(super) fn request_probe(&self, channel: ChannelId) {
        self.due_probes.lock().insert(channel);
        self.probe_requested.notify_one();
    }

    /// Finds out which channels a failure concerns. Those that are down are probed only when a call skips them.
    pub(super) fn request_probes(&self) {
        for channel in ChannelId::all().filter(|channel| !self.is_down(*channel)) {
            self.request_probe(channel);
        }
    }

    /// Waits for the channels to probe.
    pub(super) async fn next_probes(&self) -> BTreeSet<ChannelId> {
        self.probe_requested.notified().await;
        std::mem::take(&mut *self.due_probes.lock())
    }

    /// Repeats a probe until the channel works or is down.
    pub(super) fn end_probe(&self, channel: ChannelId) {
        if self.outage(channel).is_some() && !self.is_down(channel) {
            self.request_probe(channel);
        }
    }

    pub(super) async fn pause_probes(&self) {
        let _ = timeout(PROBE_PAUSE, self.hang_began.notified()).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::cluster::l2::L2_TIMEOUT;

    const LEASE: Duration = Duration::from_secs(3);

    #[tokio::test(start_paused = true)]
    async fn only_a_call_that_was_sent_after_a_timeout_ends_it() {
        let channel = ChannelId::new(0).unwrap();
        let outages = CallOutages::new(LEASE);
        let sent_at = Instant::now();
        advance(L2_TIMEOUT).await;
        outages.record_timeout(channel, sent_at);

        outages.record_success(channel, sent_at);
        outages.record_success_everywhere(sent_at);
        assert!(outages.hangs(channel));
        outages.record_success(channel, Instant::now());
        assert!(!outages.hangs(channel));
    }

    #[tokio::test(start_paused = true)]
    async fn a_channel_is_down_after_a_lease_without_any_success() {
        let channel = ChannelId::new(0).unwrap();
        let outages = CallOutages::new(LEASE);
        let began = Instant::now();
        let fail_after = async |pause| {
            advance(pause).await;
            outages.record_error(channel, Instant::now());
            outages.is_down(channel)
        };

        assert!(!fail_after(Duration::ZERO).await);
        assert!(!fail_after(LEASE / 2).await);
        outages.record_success(channel, began);
        assert!(!fail_after(LEASE / 2).await);
        assert!(fail_after(LEASE / 2).await);
    }
}
