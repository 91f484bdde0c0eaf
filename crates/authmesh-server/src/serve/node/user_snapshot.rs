//! The snapshot of a node that has neither a state directory nor `revocations.snapshot`. A single node keeps it in the
//! user's state directory. A node with Redis or gossip creates none, but goes on using the one from its time alone.
//!
//! Each configuration file and key ring has its own folder there, with the layout of a state directory. The folder of a
//! node without a configured key ring also holds a generated one.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Component, Path, PathBuf};

use authmesh_core::internal::{with_former_snapshot, with_implicit_snapshot};
use authmesh_core::setup::host::{SNAPSHOT_FILE, VOLUME};
use authmesh_core::setup::redis_note::user_state_dir;
use authmesh_core::{Builder, keyring};
use aws_lc_rs::digest::{SHA256, digest};

use super::state_dir::{GENERATED_RING_FILE, check_ring, create_ring};
use crate::config::Config;
use crate::serve::ServeError;

#[derive(Debug, Default)]
pub(crate) struct UserSnapshot {
    /// `None` if the node keeps no snapshot.
    folder: Option<PathBuf>,
    uses_generated_ring: bool,
    /// The folder that the node used while it had a generated key ring, if it now has another key ring.
    former_folder: Option<PathBuf>,
    _lock: Option<File>,
}

impl UserSnapshot {
    /// Fails if a single node could not store its revocations.
    pub(crate) fn open(config: &Config, config_file: Option<&Path>) -> Result<Self, ServeError> {
        let is_single = config.redis.is_none() && config.gossip.is_none();
        let Some(root) = user_state_dir(|name| std::env::var_os(name)) else {
            return if is_single {
                Err(no_storage("neither XDG_STATE_HOME nor HOME is an absolute path"))
            } else {
                Ok(Self::default())
            };
        };

        let name = folder_name(config_file).map_err(|error| no_storage(&error.to_string()))?;
        let (folder, former_folder) = choose_folder(&root, &name, config.cluster.key_ring_file.as_deref())?;
        if !is_single && !has_snapshot(&folder) {
            return Ok(Self {
                former_folder,
                ..Self::default()
            });
        }

        let describe = |error: io::Error| no_storage(&format!("{}: {error}", folder.display()));
        let mut create = DirBuilder::new();
        create.recursive(true).mode(0o700).create(&folder).map_err(describe)?;
        let lock = File::open(&folder).map_err(describe)?;
        // Other errors are ignored, because some network file systems cannot lock a directory.
        let is_in_use = matches!(lock.try_lock(), Err(TryLockError::WouldBlock));
        if is_single {
            if is_in_use {
                let sameness = config_file.map_or("without a configuration file", |_| "with this configuration");
                let cause = format!("another running node {sameness} uses {}", folder.display());
                return Err(no_storage(&cause));
            }
            check_writable(&folder).map_err(describe)?;
        }

        let uses_generated_ring = config.cluster.key_ring_file.is_none();
        if uses_generated_ring {
            // A new key ring could not decrypt an existing snapshot.
            if has_snapshot(&folder) {
                check_ring(&folder.join(SNAPSHOT_FILE), &folder.join(GENERATED_RING_FILE)).map_err(ServeError::new)?;
            } else {
                create_ring(&folder).map_err(|error| no_storage(&error))?;
            }
        }

        tracing::info!(
            target: "authmesh::serve::state",
            folder = %folder.display(), "this node stores its revocations on disk"
        );
        Ok(Self {
            folder: Some(folder),
            uses_generated_ring,
            former_folder,
            _lock: Some(lock),
        })
    }

    /// The generated key ring stays out of the configuration, because no command would find it to derive a secret.
    pub(super) fn configure(&self, mut builder: Builder) -> Builder {
        if let Some(folder) = &self.folder {
            builder = with_implicit_snapshot(builder, folder.join(SNAPSHOT_FILE));
            if self.uses_generated_ring {
                builder = builder.key_ring_file(folder.join(GENERATED_RING_FILE));
            }
        }
        if let Some(folder) = &self.former_folder {
            builder = with_former_snapshot(builder, folder.join(SNAPSHOT_FILE), folder.join(GENERATED_RING_FILE));
        }
        builder
    }
}

fn no_storage(cause: &str) -> ServeError {
    ServeError::new(format!(
        "this node has neither Redis nor gossip, and cannot store its revocations: {cause}. Start it with \
         `--state-dir DIR`, or mount a volume at {VOLUME}"
    ))
}

/// Hashes the absolute path of the configuration file. Symbolic links are not resolved, because a deployment may point
/// the same path at a new file.
fn folder_name(config_file: Option<&Path>) -> io::Result<String> {
    let Some(file) = config_file else {
        return Ok("node-env".to_owned());
    };
    let mut path = PathBuf::new();
    for component in std::path::absolute(file)?.components() {
        if component == Component::ParentDir {
            path.pop();
        } else {
            path.push(component);
        }
    }
    let mut hash = hex::encode(digest(&SHA256, path.as_os_str().as_encoded_bytes()));
    hash.truncate(16);
    Ok(format!("node-{hash}"))
}

/// Returns the node's folder, and the folder of a generated key ring that the configured one has replaced.
fn choose_folder(root: &Path, name: &str, ring_file: Option<&Path>) -> Result<(PathBuf, Option<PathBuf>), ServeError> {
    let generated = root.join(name);
    let Some(ring_file) = ring_file else {
        return Ok((generated, None));
    };
    // A rotation keeps this ID.
    let ring_id = |path: &Path| keyring::load(path).map(|ring| ring.naming_id());
    let id = ring_id(ring_file).map_err(|error| ServeError::new(format!("cluster.key_ring_file: {error}")))?;
    if ring_id(&generated.join(GENERATED_RING_FILE)).is_ok_and(|generated_id| generated_id == id) {
        return Ok((generated, None));
    }
    let folder = root.join(format!("{name}-{id}"));
    let former = (!has_snapshot(&folder) && has_snapshot(&generated)).then_some(generated);
    Ok((folder, former))
}

fn has_snapshot(folder: &Path) -> bool {
    folder.join(SNAPSHOT_FILE).exists()
}

/// Writes a byte, so that a full disk is noticed too.
fn check_writable(folder: &Path) -> io::Result<()> {
    let probe = folder.join("write-test");
    fs::write(&probe, "\n")?;
    fs::remove_file(probe)
}
