//! Decides which node writes the snapshot file. Other nodes only read it, or they would overwrite the owner's data.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::path::Path;

use crate::base::atomic_file::with_suffix;

/// Who holds the lock. It is released when the process exits or [`Owner::ThisNode`] is dropped.
#[derive(Debug)]
pub(super) enum Owner {
    /// This node, as long as the lock file is open.
    ThisNode(#[expect(dead_code, reason = "only held")] File),
    /// A node in this process or in another one.
    OtherNode,
    /// The lock is unavailable, as on some network file systems.
    Unknown(io::Error),
}

impl Owner {
    /// Locks a separate file, because each rewrite replaces the snapshot file.
    pub(super) fn try_acquire(path: &Path) -> Self {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = match options.open(with_suffix(path, ".lock")) {
            Ok(file) => file,
            Err(error) => return Self::Unknown(error),
        };
        // Any user who can open the file could hold its lock, so restrict an existing file too. This is best effort,
        // because it fails if another user owns the file.
        #[cfg(unix)]
        let _ = file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600));
        match file.try_lock() {
            Ok(()) => Self::ThisNode(file),
            Err(TryLockError::WouldBlock) => Self::OtherNode,
            Err(TryLockError::Error(error)) => Self::Unknown(error),
        }
    }
}
