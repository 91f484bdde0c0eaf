//! The task that writes the node's revocations to its snapshot file. It rewrites the whole file periodically if they
//! have changed. Without Redis, `revoke` waits until its revocation is on disk. Such revocations arrive through
//! `node.write_queue`, and are appended at once.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_proto::crypto::Sealer;
use authmesh_proto::ident::ChannelId;
use authmesh_proto::statement::Revocation;
use tokio::time::Instant;

use super::owner::Owner;
use super::{Snapshot, file};
use crate::base::problems::kinds;
use crate::cluster::node::{Node, belongs_in_snapshot};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause after a rewrite, however long it took.
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The pause after a rewrite, as a multiple of its duration, so that rewriting takes about 1 % of the time.
const PAUSE_FACTOR: u32 = 100;

pub(crate) struct SnapshotWriter {
    snapshot: Snapshot,
    /// Which node holds the file's lock. Nodes that share the file leave the writing to that node.
    owner: Owner,
    /// Whether the existing file could be read. If not, it is renamed instead of overwritten.
    is_readable: bool,
    /// `None` before the first rewrite, and after a failure.
    last_rewrite: Option<LastRewrite>,
    next_rewrite_at: Instant,
}

struct LastRewrite {
    /// The change counter of the revocation table.
    revision: u64,
    /// The keys that encrypted the file. When the key ring changes, the file is written again.
    sealer: Arc<Sealer>,
}

impl SnapshotWriter {
    pub(super) fn new(snapshot: Snapshot, owner: Owner, is_readable: bool) -> Self {
        Self {
            snapshot,
            owner,
            is_readable,
            last_rewrite: None,
            next_rewrite_at: Instant::now(),
        }
    }

    /// Runs until the node shuts down, and then writes the file a last time.
    pub(crate) async fn run(mut self, node: Arc<Node>) {
        let mut next_poll = Instant::now() + POLL_INTERVAL;
        loop {
            let is_shutting_down = tokio::select! {
                () = node.tasks.shutdown.cancelled() => true,
                () = tokio::time::sleep_until(next_poll) => false,
                () = node.write_queue.added() => false,
            };
            if matches!(self.owner, Owner::OtherNode) {
                self.take_over(&node).await;
            }

            // Do not write while the node still waits for the cluster's revocations: the next start
            // would assume that the file is complete.
            let may_write = !matches!(self.owner, Owner::OtherNode) && !node.awaits_cluster();
            let mut batch = node.write_queue.take();
            if !may_write {
                node.on_disk.store(false, Ordering::Relaxed);
            } else if !batch.revocations.is_empty() {
                self.append_or_rewrite(&node, std::mem::take(&mut batch.revocations))
                    .await;
            }
            // Releases the waiting callers, even if nothing could be written.
            node.write_queue.finish(&batch);

            let now = Instant::now();
            if may_write && (is_shutting_down || now >= next_poll.max(self.next_rewrite_at)) {
                self.rewrite_if_changed(&node).await;
            }

            if is_shutting_down {
                break;
            }
            if now >= next_poll {
                next_poll = now + POLL_INTERVAL;
            }
        }
    }

    /// Takes over the file if its owner has exited, and loads the revocations that the owner wrote last.
    async fn take_over(&mut self, node: &Arc<Node>) {
        let snapshot = self.snapshot.clone();
        let task_node = Arc::clone(node);
        let former_key_rings = [];
        let attempt = tokio::task::spawn_blocking(move || match Owner::try_acquire(&snapshot.0) {
            owner @ Owner::ThisNode(_) => Some((owner, snapshot.load_blocking(&task_node, &former_key_rings))),
            _ => None,
        });
        if let Ok(Some((owner, state))) = attempt.await {
            let path = self.snapshot.0.to_string_lossy();
            node.problems.set(node.now(), kinds::SNAPSHOT_SHARED, Some(&path), None);
            self.owner = owner;
            self.is_readable = state.is_readable();
        }
    }

    /// Writes revocations for which callers wait. An append takes the same time however large the table is.
    async fn append_or_rewrite(&mut self, node: &Arc<Node>, revocations: Vec<Revocation>) {
        if self.last_rewrite.is_some() {
            let append = self.run_blocking(node, |path, node| {
                let sealer = Arc::clone(&node.codec.sealer());
                file::append(path, &sealer, |bytes| node.ports.entropy.fill(bytes), revocations)
            });
            if append.await.is_ok() {
                return;
            }
            self.last_rewrite = None;
        } else if Instant::now() < self.next_rewrite_at {
            // The last rewrite failed, and it is too early to retry. `node.on_disk` already reports the failure.
            return;
        }
        self.rewrite_if_changed(node).await;
    }

    async fn rewrite_if_changed(&mut self, node: &Arc<Node>) {
        let began = Instant::now();
        let rewrite = LastRewrite {
            // Read first, so that later changes are written next time.
            revision: node.revocations().revision(),
            sealer: Arc::clone(&node.codec.sealer()),
        };
        let is_unchanged = self
            .last_rewrite
            .as_ref()
            .is_some_and(|old| old.revision == rewrite.revision && Arc::ptr_eq(&old.sealer, &rewrite.sealer));
        if is_unchanged {
            return;
        }

        let sealer = Arc::clone(&rewrite.sealer);
        let is_readable = self.is_readable;
        let result = self.run_blocking(node, move |path, node| {
            if !is_readable && path.try_exists()? {
                let aside = file::set_aside(path, node.now().wall)?;
                tracing::warn!(
                    target: "authmesh::audit", aside = %aside.display(),
                    "renamed the unreadable revocation snapshot, and wrote a new one with the revocations that this node has loaded"
                );
            }
            let revocations = ChannelId::all().map(|channel| revocations_in(node, channel));
            file::write(path, &sealer, |bytes| node.ports.entropy.fill(bytes), revocations)
        }).await;

        node.on_disk.store(result.is_ok(), Ordering::Relaxed);
        let path = self.snapshot.0.to_string_lossy();
        let error = result.as_ref().err().map(ToString::to_string);
        node.problems
            .set(node.now(), kinds::SNAPSHOT_FAILING, Some(&path), error.as_deref());

        match result {
            Ok(revocations) => {
                tracing::debug!(target: "authmesh::snapshot", marks = revocations, "wrote the revocation snapshot");
                self.last_rewrite = Some(rewrite);
                self.is_readable = true;
                self.next_rewrite_at = Instant::now() + began.elapsed().saturating_mul(PAUSE_FACTOR).min(MAX_PAUSE);
            }
            Err(_) => {
                node.counters.snapshot_failures.add();
                self.last_rewrite = None;
                self.next_rewrite_at = Instant::now() + MAX_PAUSE;
            }
        }
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        node: &Arc<Node>,
        work: impl FnOnce(&Path, &Node) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let path = Arc::clone(&self.snapshot.0);
        let node = Arc::clone(node);
        tokio::task::spawn_blocking(move || work(&path, &node)).await?
    }
}

/// The revocations of a channel, without the invalidations of cache tags, since caches do not survive a restart.
fn revocations_in(node: &Node, channel: ChannelId) -> Vec<Revocation> {
    let revocations = node.revocations();
    revocations.of_channel(channel).filter(belongs_in_snapshot).collect()
}
