//! Numbers this node's statements, and counts those that wait for their commit.

use alloc::collections::BTreeMap;

use crate::commit::StatementClass;
use crate::ident::{CHANNELS, ChannelId, Origin, StatementId};

#[derive(Debug, Clone)]
pub(in crate::node) struct StatementCounts {
    origin: Origin,
    /// How many statements of a class may wait for their commit.
    limit: usize,
    /// For each channel, the counter of this node's newest statement.
    counters: [u64; CHANNELS],
    queue_lengths: BTreeMap<StatementClass, usize>,
}

impl StatementCounts {
    pub(super) const fn new(origin: Origin, limit: usize) -> Self {
        Self {
            origin,
            limit,
            counters: [0; CHANNELS],
            queue_lengths: BTreeMap::new(),
        }
    }

    pub(in crate::node) const fn next_id(&self, channel: ChannelId) -> StatementId {
        StatementId {
            origin: self.origin,
            channel,
            counter: self.counters[channel.index()] + 1,
        }
    }

    pub(super) fn enqueue(&mut self, channel: ChannelId, class: StatementClass) -> StatementId {
        let id = self.next_id(channel);
        self.counters[channel.index()] = id.counter;
        *self.queue_lengths.entry(class).or_default() += 1;
        id
    }

    pub(super) fn dequeue(&mut self, class: StatementClass) {
        *self.queue_lengths.entry(class).or_default() -= 1;
    }

    pub(in crate::node) fn queued(&self, class: StatementClass) -> usize {
        self.queue_lengths.get(&class).copied().unwrap_or_default()
    }

    pub(in crate::node) fn total_queued(&self) -> usize {
        self.queue_lengths.values().sum()
    }

    /// Whether `count` more statements fit a queue of this `length`. Batches may use only half of the limit, so that
    /// single statements still fit.
    pub(in crate::node) const fn fits(&self, length: usize, count: usize) -> bool {
        match count {
            0 => true,
            1 => length < self.limit,
            _ => length + count <= self.limit / 2,
        }
    }
}
