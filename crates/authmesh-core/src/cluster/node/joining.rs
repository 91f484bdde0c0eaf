//! Joining a Redis into which other nodes are still writing their revocations, after it was emptied or replaced.
//!
//! Such a Redis has only some of the revocations, and nothing in it shows that. So a writer announces its writing in
//! the statistics that each node publishes in Redis. A node that joins without gossip takes no lease until all writers
//! have finished, or have stopped publishing.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use authmesh_proto::time::Moment;
use tokio::sync::{Mutex, Notify};

use super::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A writer publishes its statistics every 10 s. After this much silence, it is considered dead.
const WRITER_TIMEOUT: Duration = Duration::from_secs(25);
/// How often a writer repeats its announcement, which may have failed, or been lost if Redis was emptied again.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Ends an announcement if a repair goes on without writing, for example because a log entry cannot be applied. Longer
/// than the 10 s after which a failed write-back is retried.
const MAX_WRITE_PAUSE: Duration = Duration::from_secs(30);
/// The value of `min_lease_end` until the node has found that no other node is writing. It makes every lease invalid.
const UNDECIDED: u64 = u64::MAX;

/// Tracks the nodes, including this one, that are still writing revocations into an empty Redis.
#[derive(Debug, Default)]
pub(crate) struct JoinState {
    /// Only leases that end after this are valid, in nanoseconds of the monotonic clock. Zero: all are.
    min_lease_end: AtomicU64,
    /// Notified once the node has read all logs. The check for writers starts then.
    caught_up: Notify,
    /// Whether revocations were loaded from the snapshot. The node may then serve before it is coherent.
    has_snapshot: AtomicBool,
    awaits_writers: AtomicBool,
    /// This node is writing revocations that Redis lacks.
    is_writing: AtomicBool,
    /// Locked while the announcement is being published, so that concurrent callers do not write before it is in Redis.
    announcement: Mutex<Option<Announcement>>,
    began_to_write: Notify,
}

#[derive(Debug, Clone, Copy)]
struct Announcement {
    published_at: Moment,
    /// Includes failed attempts, because Redis then still lacks the revocation.
    last_write_at: Moment,
}

impl JoinState {
    pub(crate) fn record_snapshot_loaded(&self) {
        self.has_snapshot.store(true, Ordering::Release);
    }

    /// Takes the state machine's `loaded` flag (the node has the revocations) and lease end, and returns those that
    /// requests may rely on. The lease end is 0 while other nodes may still be writing.
    pub(super) fn withhold_while_others_write(&self, loaded: bool, lease_end: u64) -> (bool, u64) {
        let min_end = self.min_lease_end.load(Ordering::Acquire);
        if min_end == 0 {
            return (loaded, lease_end);
        }
        let has_snapshot = self.has_snapshot.load(Ordering::Acquire);
        // With a snapshot, `loaded` is set before all logs are read, so only a lease shows that the node has caught up.
        if min_end == UNDECIDED && (lease_end > 0 || loaded && !has_snapshot) {
            self.caught_up.notify_one();
        }
        if lease_end >= min_end {
            self.min_lease_end.store(0, Ordering::Release);
            return (loaded, lease_end);
        }
        (loaded && has_snapshot, 0)
    }

    pub(super) fn awaits_writers(&self) -> bool {
        self.awaits_writers.load(Ordering::Acquire)
    }

    pub(super) fn is_writing(&self) -> bool {
        self.is_writing.load(Ordering::Acquire)
    }
}

/// Call this before the event loop runs. A node with gossip does not wait for writers, because it gets what Redis lacks
/// from the other nodes. Without Redis (`has_log` is false), there is nothing to do.
pub(crate) fn start_join_tasks(node: &Arc<Node>) {
    if !node.ports.has_log {
        return;
    }
    node.tasks.spawn(end_announcements(Arc::clone(node)));
    if node.gossip().is_none() {
        node.joining.min_lease_end.store(UNDECIDED, Ordering::Release);
        node.tasks.spawn(wait_for_writers(Arc::clone(node)));
    }
}

async fn wait_for_writers(node: Arc<Node>) {
    let wait = async {
        node.joining.caught_up.notified().await;
        let mut writer_stats = HashMap::new();
        let mut has_waited = false;
        loop {
            match has_other_writers(&node, &mut writer_stats).await {
                Some(false) => break,
                Some(true) if !node.joining.awaits_writers.swap(true, Ordering::AcqRel) => tracing::info!(
                    target: "authmesh::node",
                    "waiting for other nodes to finish writing their revocations to Redis"
                ),
                Some(true) => {}
                // A writer cannot be seen to be silent while Redis does not respond.
                None => writer_stats.clear(),
            }
            has_waited = true;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        node.joining.awaits_writers.store(false, Ordering::Release);
        // Accept only a lease that begins from now on, because only its read of the logs includes the last writes.
        let min_end = if has_waited {
            node.monotonic_now().plus(node.lease).as_nanos()
        } else {
            0
        };
        node.joining.min_lease_end.store(min_end, Ordering::Release);
        // Makes the state machine publish its lease again, which is no longer withheld.
        node.machine().tick(node.now(), &*node);
    };
    tokio::select! {
        () = node.tasks.shutdown.cancelled() => {}
        () = wait => {}
    }
}

/// `writer_stats` maps each writer's ID to its last published (encrypted) statistics, and when they last changed.
/// Returns `None` if the statistics cannot be read.
async fn has_other_writers(node: &Node, writer_stats: &mut HashMap<Vec<u8>, (Vec<u8>, Moment)>) -> Option<bool> {
    let now = node.monotonic_now();
    let writers = node.published_stats().await?.into_iter();
    let own_id = node.origin.0;
    let writers = writers.filter(|(entry, statistics)| statistics.writes && entry.id != own_id);
    let mut has_live_writer = false;
    for (entry, _) in writers {
        let (sealed, changed_at) = writer_stats
            .entry(entry.id)
            .or_insert_with(|| (entry.sealed.clone(), now));
        if *sealed != entry.sealed {
            (*sealed, *changed_at) = (entry.sealed, now);
        }
        has_live_writer |= now.since(*changed_at) < WRITER_TIMEOUT;
    }
    Some(has_live_writer)
}

impl Node {
    /// Tells joining nodes to wait, because this node is about to write a revocation that Redis lacks. Call it before
    /// each such write. If the announcement fails, the write must go ahead anyway.
    pub(super) async fn announce_writing(&self) {
        let mut announcement = self.joining.announcement.lock().await;
        let now = self.monotonic_now();
        if let Some(announcement) = announcement.as_mut()
            && now.since(announcement.published_at) < RENEWAL_INTERVAL
        {
            announcement.last_write_at = now;
            return;
        }
        if !self.joining.is_writing.swap(true, Ordering::AcqRel) {
            self.joining.began_to_write.notify_one();
        }
        self.publish_stats().await;
        // Counts from the end of the attempt, so that attempts that time out leave time for writes.
        let now = self.monotonic_now();
        *announcement = Some(Announcement {
            published_at: now,
            last_write_at: now,
        });
    }

    /// Withdraws the announcement if the writing has ended, and returns whether it has.
    async fn try_end_announcement(&self) -> bool {
        let mut announcement = self.joining.announcement.lock().await;
        let now = self.monotonic_now();
        let has_recent_write = announcement.is_some_and(|last| now.since(last.last_write_at) < MAX_WRITE_PAUSE);
        if has_recent_write && self.machine().is_writing_back() {
            return false;
        }
        *announcement = None;
        self.joining.is_writing.store(false, Ordering::Release);
        self.publish_stats().await;
        true
    }
}

async fn end_announcements(node: Arc<Node>) {
    let announcements = async {
        loop {
            node.joining.began_to_write.notified().await;
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                if node.try_end_announcement().await {
                    break;
                }
            }
        }
    };
    tokio::select! {
        () = node.tasks.shutdown.cancelled() => {}
        () = announcements => {}
    }
}
