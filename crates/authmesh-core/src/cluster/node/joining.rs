//! Joining a Redis into which other nodes are still writing their revocations, after it was emptied or replaced.
//!
//! Such a Redis has only some of the revocations, and nothing in it shows that. So a writer announces its writing in
//! the statistics (*figures*) that each node publishes in Redis. A node that joins without gossip takes no lease until
//! all writers have finished.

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
/// The longest time for which a writer makes joining nodes wait.
const MAX_ANNOUNCEMENT_TIME: Duration = Duration::from_secs(300);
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
    /// This node is writing its revocations into an empty Redis.
    is_writing: AtomicBool,
    /// Locked while the announcement is being published, so that concurrent callers do not write before it is in Redis.
    announcing: Mutex<()>,
    began_to_write: Notify,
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
        let (mut writer_stats, mut has_waited) = (HashMap::new(), false);
        while has_other_writers(&node, &mut writer_stats).await {
            if !has_waited {
                tracing::info!(
                    target: "authmesh::node",
                    "waiting for other nodes to finish writing their revocations to Redis"
                );
            }
            has_waited = true;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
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
async fn has_other_writers(node: &Node, writer_stats: &mut HashMap<Vec<u8>, (Vec<u8>, Moment)>) -> bool {
    let now = node.monotonic_now();
    let writers = node.published_stats().await.into_iter();
    let own_id = node.origin.0;
    let writers = writers.filter(|(entry, figures)| figures.writes && entry.id != own_id);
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
    has_live_writer
}

impl Node {
    /// Tells joining nodes to wait, because Redis is empty and this node is going to write its revocations. Returns
    /// after the announcement.
    pub(super) async fn announce_writing(&self) {
        let _guard = self.joining.announcing.lock().await;
        if !self.joining.is_writing.swap(true, Ordering::AcqRel) {
            self.publish_stats().await;
            self.joining.began_to_write.notify_one();
        }
    }
}

/// Withdraws each announcement of [`Node::announce_writing`] when the writing has ended, or has taken too long.
async fn end_announcements(node: Arc<Node>) {
    let announcements = async {
        loop {
            node.joining.began_to_write.notified().await;
            let began = node.monotonic_now();
            while node.monotonic_now().since(began) < MAX_ANNOUNCEMENT_TIME {
                tokio::time::sleep(POLL_INTERVAL).await;
                // The *follower* reads the logs, and its repair writes the revocations that Redis lacks.
                if !node.machine().follower().is_repairing() {
                    break;
                }
            }
            node.joining.is_writing.store(false, Ordering::Release);
            node.publish_stats().await;
        }
    };
    tokio::select! {
        () = node.tasks.shutdown.cancelled() => {}
        () = announcements => {}
    }
}
