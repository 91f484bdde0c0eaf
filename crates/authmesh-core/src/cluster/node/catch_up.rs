//! Lets a cache call wait briefly for log entries that this node has not read yet.

use std::time::Duration;

use authmesh_proto::commit::InvalidationTarget;
use authmesh_proto::ident::{ChannelId, EntryName, ScopeId};
use tokio::time::{Instant, sleep};

use super::Node;
use crate::cluster::l2::{L2_TIMEOUT, RedisState};

const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(16);
/// After this wait, the notification may be lost, so the node reads the log.
const NOTIFICATION_TIMEOUT: Duration = Duration::from_millis(30);

/// The waits of one call, which share [`L2_TIMEOUT`].
pub(crate) struct CatchUp<'a> {
    node: &'a Node,
    deadline: Instant,
    /// Replaces `deadline` while the node searches the logs.
    search_deadline: Instant,
    waited: Duration,
    requested_logs: Vec<ChannelId>,
}

impl<'a> CatchUp<'a> {
    pub(crate) fn begin(node: &'a Node) -> Self {
        let deadline = Instant::now() + L2_TIMEOUT;
        Self {
            node,
            deadline,
            search_deadline: deadline,
            waited: Duration::ZERO,
            requested_logs: Vec::new(),
        }
    }

    /// Waits longer if a search of the logs may still find the entries, as in a new node's first second.
    pub(crate) fn with_search_deadline(mut self, deadline: Instant) -> Self {
        self.search_deadline = self.deadline.max(deadline);
        self
    }

    /// Gives the node time to read a channel's log. Returns whether the caller should check again.
    pub(crate) async fn pause(&mut self, channel: ChannelId) -> bool {
        let node = self.node;
        let is_searching = node.machine().is_searching(channel);
        let deadline = if is_searching {
            self.search_deadline
        } else {
            self.deadline
        };
        let time_left = deadline.saturating_duration_since(Instant::now());
        let is_failing = node.l2.state(channel) >= RedisState::Failing;
        if time_left.is_zero() || is_failing || !node.machine().can_catch_up(channel) {
            return false;
        }

        if self.waited >= NOTIFICATION_TIMEOUT && !self.requested_logs.contains(&channel) {
            self.requested_logs.push(channel);
            node.machine().catch_up(node.now(), channel, node);
            node.statements.wake.notify_one();
        }

        let pause = self.waited.clamp(MIN_PAUSE, MAX_PAUSE).min(time_left);
        self.waited += pause;
        sleep(pause).await;
        true
    }

    /// Waits for the log entries of all known invalidations of a key and its tags. Returns the first channel whose
    /// entries have not arrived.
    pub(crate) async fn find_lagging_channel(&mut self, name: &EntryName, tags: &[ScopeId]) -> Option<ChannelId> {
        let key = (InvalidationTarget::Entry(*name), name.slot());
        let tags = tags.iter().map(|tag| (InvalidationTarget::Tag(*tag), tag.slot()));
        for (target, slot) in tags.chain([key]) {
            while self.node.machine().awaits_position(target) {
                if !self.pause(slot.channel).await {
                    return Some(slot.channel);
                }
            }
        }

        let channel = name.slot().channel;
        while self.node.machine().awaits_flush(channel) {
            if !self.pause(channel).await {
                return Some(channel);
            }
        }
        None
    }
}
