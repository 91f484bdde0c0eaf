//! The snapshot: a node's revocations on its own disk, for its next start.
//!
//! The saved revocations apply as soon as the node starts. Newer ones may exist, so the node stays blind until it has
//! loaded the cluster's. It commits the saved revocations that Redis lacks, which restores them if Redis was emptied
//! while no node ran. An old snapshot is harmless, because a revocation can only cause rejections. Redis persistence
//! would not protect against `FLUSHALL`.
//!
//! If all nodes stop at the same time and Redis is emptied, the revocations of the last second are lost. With a very
//! large table, which is written less often, those of the last 30 s can be lost. An attacker who can write to the disk
//! can restore an older file; then only Redis has the newer revocations.
//!
//! One process owns the file. During a rolling restart on one volume, the new node reads the file at once, and again
//! after the old node has exited.

mod file;
mod owner;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use authmesh_proto::crypto::{OpenError, Sealer};
use authmesh_proto::snapshot::SnapshotError;
use authmesh_proto::time::Unix;

use crate::base::atomic_file::folder_for_file;
use crate::base::error::BuildError;
use crate::base::problems::kinds;
use crate::cluster::node::{Node, SnapshotState};
use file::ReadError;
use owner::Owner;
use writer::SnapshotWriter;

/// The path of a snapshot file.
#[derive(Debug, Clone)]
pub(crate) struct Snapshot(Arc<Path>);

/// A key ring and cluster name that the node may have used before, with the keys to decrypt what it wrote then.
/// Revocations from that time cannot be applied, because user IDs were hashed differently. They are read only for an
/// error message.
#[derive(Debug)]
pub(crate) struct FormerIdentity {
    pub(crate) ring_file: PathBuf,
    pub(crate) cluster: String,
    pub(crate) sealer: Sealer,
}

impl Snapshot {
    pub(crate) fn new(path: &Path) -> Result<Self, BuildError> {
        if folder_for_file(path).is_none() {
            let problem = format!("{} is not a file in an existing directory", path.display());
            return Err(BuildError::new("snapshot", problem));
        }
        Ok(Self(path.into()))
    }

    /// Applies all revocations that can be read from the file. Also returns the writer that keeps the file up to date.
    pub(crate) async fn load(
        self,
        node: &Arc<Node>,
        identities: Vec<FormerIdentity>,
    ) -> Result<(SnapshotState, SnapshotWriter), BuildError> {
        let file = self.clone();
        let task_node = Arc::clone(node);
        // Lock before reading, so that the new owner reads the former owner's final state.
        let task = tokio::task::spawn_blocking(move || {
            (Owner::try_acquire(&file.0), file.load_blocking(&task_node, &identities))
        });
        let (owner, state) = task
            .await
            .map_err(|error| BuildError::new("snapshot", format!("{}: {error}", self.0.display())))?;

        let is_readable = state.is_readable();
        match &owner {
            // `on_disk` says that the node's revocations survive a restart.
            Owner::ThisNode(_) => node.on_disk.store(is_readable, Ordering::Relaxed),
            Owner::OtherNode => {
                let path = self.0.to_string_lossy();
                node.problems.set(
                    node.now(),
                    kinds::SNAPSHOT_SHARED,
                    Some(&path),
                    Some("the file is locked"),
                );
            }
            Owner::Unknown(error) => tracing::warn!(
                target: "authmesh::snapshot", path = %self.0.display(), %error,
                "the revocation snapshot cannot be locked: make sure that no other node uses this file"
            ),
        }

        if !node.ports.has_log {
            // Without Redis, a revocation is durable only on the disk, so its receipt waits for the write.
            node.write_queue.enable();
        }
        Ok((state, SnapshotWriter::new(self, owner, is_readable)))
    }

    fn load_blocking(&self, node: &Node, former: &[FormerIdentity]) -> SnapshotState {
        let mut count = 0;
        let sealer = Arc::clone(&node.codec.sealer());
        let result = file::read(&self.0, &sealer, |revocations| {
            count += revocations.len();
            node.apply_from_snapshot(revocations);
        });
        if count > 0 {
            // Makes the other nodes fetch these revocations, even if the rest of the file was unreadable.
            node.machine().restored();
        }
        // The `bool` says whether the file exists.
        let state = match result {
            Ok(false) => SnapshotState::Absent,
            Ok(true) => {
                tracing::info!(target: "authmesh::snapshot", marks = count, "read the revocation snapshot");
                SnapshotState::Complete { is_empty: count == 0 }
            }
            Err(error) => {
                let foreign_state = former
                    .iter()
                    .find_map(|former| self.read_with_former_identity(former, node.now().wall));
                foreign_state.unwrap_or_else(|| SnapshotState::Unreadable(self.explain_read_error(&error)))
            }
        };
        if let SnapshotState::Unreadable(cause) | SnapshotState::Foreign(cause) = &state {
            // Counts data that could not be decrypted.
            node.counters.decryption_failures.add();
            tracing::error!(target: "authmesh::audit", marks = count, "{cause}");
        }
        state
    }

    /// Returns [`SnapshotState::Foreign`] if the file at `path` has revocations that only a former identity can apply.
    pub(crate) fn find_foreign(path: &Path, former: &[FormerIdentity], now: Unix) -> Option<SnapshotState> {
        let file = Self(path.into());
        let state = former
            .iter()
            .find_map(|former| file.read_with_former_identity(former, now))?;
        let SnapshotState::Foreign(cause) = &state else {
            return None;
        };
        tracing::error!(target: "authmesh::audit", "{cause}");
        Some(state)
    }

    /// Checks whether the file was written under a former identity, without applying anything. `None`: it was not.
    fn read_with_former_identity(&self, identity: &FormerIdentity, now: Unix) -> Option<SnapshotState> {
        let mut count = 0;
        let result = file::read(&self.0, &identity.sealer, |revocations| {
            count += revocations
                .iter()
                .filter(|revocation| revocation.kind.is_about_tokens() && revocation.expires > now)
                .count();
        });
        // A readable file without token revocations has nothing that matters, so it counts as absent.
        if count == 0 {
            return result.ok().map(|_| SnapshotState::Absent);
        }
        Some(SnapshotState::Foreign(format!(
            "the snapshot {} contains revocations that only apply with cluster.key_ring_file = \"{}\" and \
             cluster.name = \"{}\": configure all nodes with a copy of that key ring and with that name. {RECOVERY_HINT}",
            self.0.display(),
            identity.ring_file.display(),
            identity.cluster,
        )))
    }

    fn explain_read_error(&self, error: &ReadError) -> String {
        let cause = match error {
            ReadError::Format(SnapshotError::Sealed(OpenError::UnknownKey(key))) => format!(
                "it is encrypted with the key {key}, which is not in the key ring. Restore the previous key ring"
            ),
            ReadError::Format(SnapshotError::Sealed(OpenError::Forged)) => {
                "it is damaged, or was written under another cluster.name. Restore the name or the file".to_owned()
            }
            ReadError::Format(SnapshotError::Version(_)) => format!("{error}. Upgrade this node"),
            ReadError::Format(_) => format!("{error}. Restore it from another node"),
            ReadError::Io(_) => format!("{error}. Make it readable for the user that runs this node"),
        };
        format!(
            "the snapshot {} cannot be read, so this node waits for the revocations from Redis or another node: {cause}. {RECOVERY_HINT}",
            self.0.display()
        )
    }
}

const RECOVERY_HINT: &str = "To start without these revocations, delete the snapshot and restart the node";
