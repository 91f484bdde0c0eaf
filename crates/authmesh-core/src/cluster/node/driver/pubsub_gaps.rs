//! Tells lost pub/sub messages from late ones.
//!
//! The response to a commit or to a read of the heads has its own connection, and can overtake a pub/sub message. The
//! channel is then suspect although nothing is lost, which is normal on a busy node.

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_proto::ident::{ChannelId, Position};
use authmesh_proto::log::Head;
use tokio::time::Instant;

/// A message that arrives later than this counts as lost.
const MAX_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct PubsubGaps {
    last_messages: BTreeMap<ChannelId, LastMessage>,
    /// When each channel became suspect, until a message shows whether one was lost.
    open_suspicions: BTreeMap<ChannelId, Instant>,
    lost: u64,
}

#[derive(Debug)]
struct LastMessage {
    position: Position,
    /// The message did not follow its predecessor, and no suspicion has been counted for that yet.
    follows_gap: bool,
}

impl PubsubGaps {
    pub(super) fn record_message(&mut self, channel: ChannelId, head: &Head) {
        let last_position = self.last_messages.get(&channel).map(|last| last.position);
        if last_position == Some(head.position) {
            return;
        }

        let has_gap = last_position.is_some() && last_position != head.previous;
        let was_suspect = self.open_suspicions.remove(&channel).is_some();
        self.lost += u64::from(has_gap && was_suspect);
        let last = LastMessage {
            position: head.position,
            follows_gap: has_gap && !was_suspect,
        };
        self.last_messages.insert(channel, last);
    }

    pub(super) fn record_suspicion(&mut self, channel: ChannelId) {
        let last = self.last_messages.get_mut(&channel);
        if last.is_some_and(|last| std::mem::take(&mut last.follows_gap)) {
            self.lost += 1;
        } else {
            self.open_suspicions.entry(channel).or_insert_with(Instant::now);
        }
    }

    /// The number of suspicions that have turned out to be lost messages since the last call.
    pub(super) fn take_lost(&mut self) -> u64 {
        let open_count = self.open_suspicions.len();
        self.open_suspicions.retain(|_, since| since.elapsed() < MAX_DELAY);
        let overdue_count = open_count - self.open_suspicions.len();
        overdue_count as u64 + std::mem::take(&mut self.lost)
    }
}
