//! What all streams of a node share, so that a revocation is read and encoded once.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::batch::{Batch, MAX_ROWS};
use super::cursor::{Checkpoint, find};
use crate::cluster::node::Node;

/// A follower that is further behind has its batches encoded again.
const MAX_BATCHES: usize = 128;
/// Each batch costs one write for each follower. After this many batches in quick succession, the next ones are
/// spaced out, and so combine more revocations.
const MAX_UNDELAYED_BATCHES: u32 = 8;
const SPACING_PER_FOLLOWER: Duration = Duration::from_micros(100);
const MAX_SPACING: Duration = Duration::from_millis(100);

/// A shared value that exists only while it has users.
#[derive(Debug, Default)]
pub(crate) struct OnDemand<T>(Mutex<Weak<T>>);

impl<T: Default> OnDemand<T> {
    pub(crate) fn get(&self) -> Arc<T> {
        let mut slot = self.0.lock();
        let value = slot.upgrade().unwrap_or_default();
        *slot = Arc::downgrade(&value);
        value
    }
}

#[derive(Debug, Default)]
pub(crate) struct Fanout {
    recent: Mutex<RecentBatches>,
    checkpoint: Mutex<Option<Arc<Checkpoint>>>,
    pub(super) transfers: OnDemand<super::transfer::Transfers>,
}

#[derive(Debug, Default)]
struct RecentBatches {
    /// By the feed position at which a batch starts: where it ends, and the batch.
    by_start: BTreeMap<u64, (u64, Arc<Batch>)>,
    /// When the last batch would have been followed by the next one, had all been spaced out.
    spaced_until: Option<Instant>,
}

pub(super) enum FeedRead {
    /// A batch, and the position after it.
    Batch(Arc<Batch>, u64),
    UpToDate,
    /// A burst is being combined.
    WaitUntil(Instant),
    /// The feed has dropped the revocations at this position.
    Dropped,
}

impl Fanout {
    pub(super) fn checkpoint(&self, node: &Node) -> Arc<Checkpoint> {
        let mut last = self.checkpoint.lock();
        if let Some(current) = last.as_ref().filter(|last| last.is_current(node)) {
            return Arc::clone(current);
        }
        let next = Arc::new(Checkpoint::take(node, last.as_deref()));
        Arc::clone(last.insert(next))
    }

    pub(super) fn read(self: &Arc<Self>, node: &Node, position: u64) -> FeedRead {
        let mut recent = self.recent.lock();
        if let Some((_, (end, batch))) = recent.by_start.range(..=position).next_back()
            && position < *end
        {
            return FeedRead::Batch(Arc::clone(batch), *end);
        }
        let next_start = recent.by_start.range(position..).next().map(|(start, _)| *start);
        let unread = next_start.unwrap_or_else(|| node.feed.end()) - position;
        let count = usize::try_from(unread).unwrap_or(usize::MAX).min(MAX_ROWS);
        if count == 0 {
            return FeedRead::UpToDate;
        }
        let can_grow = next_start.is_none() && count < MAX_ROWS;
        // Each follower holds one reference.
        if can_grow && let Err(due) = recent.admit(Arc::strong_count(self)) {
            return FeedRead::WaitUntil(due);
        }
        let Some(keys) = node.feed.read_from(position, count) else {
            return FeedRead::Dropped;
        };
        let end = position + keys.len() as u64;
        let table = node.revocations();
        let revocations: Vec<_> = keys.into_iter().filter_map(|key| find(&table, key)).collect();
        drop(table);
        let batch = Arc::new(Batch::encode(&revocations));
        recent.by_start.insert(position, (end, Arc::clone(&batch)));
        if recent.by_start.len() > MAX_BATCHES {
            recent.by_start.pop_first();
        }
        FeedRead::Batch(batch, end)
    }
}

impl RecentBatches {
    /// Counts a new batch, or returns the time at which it may be sent.
    fn admit(&mut self, followers: usize) -> Result<(), Instant> {
        let followers = u32::try_from(followers).unwrap_or(u32::MAX);
        let spacing = SPACING_PER_FOLLOWER.saturating_mul(followers).min(MAX_SPACING);
        let now = Instant::now();
        let backlog = self.spaced_until.unwrap_or(now).saturating_duration_since(now);
        // The cap applies after many followers have left.
        let backlog = backlog.min(spacing * MAX_UNDELAYED_BATCHES);
        let delay = backlog.saturating_sub(spacing * (MAX_UNDELAYED_BATCHES - 1));
        if !delay.is_zero() {
            self.spaced_until = Some(now + backlog);
            return Err(now + delay);
        }
        self.spaced_until = Some(now + backlog + spacing);
        Ok(())
    }
}
