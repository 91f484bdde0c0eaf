//! Keeps the newest revocations for followers.

use std::collections::VecDeque;

use authmesh_proto::statement::RevocationKey;
use authmesh_proto::time::Now;
use parking_lot::Mutex;
use tokio::sync::watch;

/// A follower that falls further behind has to read the whole table again.
const MAX_RECENT: usize = 16_384;

#[derive(Debug)]
pub(crate) struct RevocationFeed {
    recent: Mutex<Recent>,
    /// Wakes the followers.
    added: watch::Sender<()>,
    /// When the node started.
    pub(crate) started_at: Now,
}

#[derive(Debug, Default)]
struct Recent {
    /// The table keys of the newest revocations, oldest first. Empty while there is no follower.
    keys: VecDeque<RevocationKey>,
    /// The position of the next revocation. Positions count the revocations since the node started.
    end: u64,
}

impl RevocationFeed {
    pub(super) fn new(started_at: Now) -> Self {
        Self {
            recent: Mutex::default(),
            added: watch::Sender::default(),
            started_at,
        }
    }

    /// Adds revocations that are new, or now cover more tokens or last longer. Call this after changing the table, so
    /// that a new follower finds them in the table or in the feed.
    pub(super) fn add(&self, keys: &[RevocationKey]) {
        let mut recent = self.recent.lock();
        recent.end += keys.len() as u64;
        if self.added.receiver_count() == 0 {
            recent.keys = VecDeque::new();
            return;
        }
        recent.keys.extend(keys);
        let surplus = recent.keys.len().saturating_sub(MAX_RECENT);
        recent.keys.drain(..surplus);
        drop(recent);
        self.added.send_replace(());
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.added.subscribe()
    }

    pub(crate) fn end(&self) -> u64 {
        self.recent.lock().end
    }

    /// Up to `limit` revocations, starting at `position`. `None` if some of them have already been dropped.
    pub(crate) fn read_from(&self, position: u64, limit: usize) -> Option<Vec<RevocationKey>> {
        let recent = self.recent.lock();
        let lag = usize::try_from(recent.end.saturating_sub(position)).unwrap_or(usize::MAX);
        let first_index = recent.keys.len().checked_sub(lag)?;
        Some(recent.keys.iter().skip(first_index).take(limit).copied().collect())
    }
}
