//! The state directory, which holds the snapshot, key ring and admin credential unless settings say otherwise. A
//! *single node* has neither Redis nor gossip.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use authmesh_core::keyring::{self, RingFile};
use authmesh_core::setup::host::{self, SNAPSHOT_FILE, VOLUME, find_state_dir};

use crate::config::{Config, Secret};
use crate::random;
use crate::serve::ServeError;
use crate::serve::base::problems::{ADMIN_API_DISABLED, SNAPSHOT_UNUSED, STATE_DIR_UNUSABLE, StartupProblems};

/// Where CLI commands on the same machine find the admin credential that a node generated.
pub(crate) const GENERATED_CREDENTIAL_PATH: &str = "/var/lib/authmesh/admin-token";

pub(crate) const GENERATED_CREDENTIAL_FILE: &str = "admin-token";

/// The name of the key ring that a single node creates beside its snapshot.
pub(super) const GENERATED_RING_FILE: &str = "key-ring.toml";

#[derive(Debug, Default)]
pub(crate) struct StateDirStatus {
    /// `None` if there is no state directory, or if it belongs to another running node.
    pub(crate) folder: Option<PathBuf>,
    _lock: Option<File>,
    /// Whether the node has neither a state directory nor a configured snapshot.
    pub(crate) lacks_storage: bool,
    pub(crate) has_generated_credential: bool,
    /// Why the snapshot cannot be read, and how to fix that.
    pub(crate) snapshot_error: Option<String>,
    pub(crate) problems: StartupProblems,
}

/// Fills in unset settings from the state directory.
///
/// The directory of `--state-dir` is created if necessary, and must be usable and not in use by another node.
pub(crate) fn apply_defaults(config: &mut Config, state_dir_flag: Option<&Path>) -> Result<StateDirStatus, ServeError> {
    let folder = match state_dir_flag {
        Some(folder) => Some(create(folder, config).map_err(|error| {
            ServeError::new(format!(
                "--state-dir cannot be used: {error}. Choose a directory that is writable for the user that runs the \
                 server"
            ))
        })?),
        None => host::state_dir(std::env::var_os("STATE_DIRECTORY").as_deref()),
    };
    let lock = folder.as_ref().and_then(|folder| File::open(folder).ok());
    // Other errors are ignored, because some network file systems cannot lock a directory.
    let is_in_use = matches!(lock.as_ref().map(File::try_lock), Some(Err(TryLockError::WouldBlock)));
    // Commands would revoke at only one of the two nodes. A volume may be shared while a container is replaced.
    if let Some(folder) = state_dir_flag.filter(|_| is_in_use) {
        return Err(ServeError::new(format!(
            "another node is running with --state-dir {}. Stop it, or give this node its own directory",
            folder.display()
        )));
    }
    let mut problems = StartupProblems::default();
    Ok(StateDirStatus {
        lacks_storage: folder.is_none() && config.revocations.snapshot.is_none(),
        snapshot_error: apply_defaults_in(config, folder.as_deref(), &mut problems).err(),
        has_generated_credential: folder
            .as_ref()
            .is_some_and(|folder| use_generated_credential(config, folder, &mut problems)),
        folder: folder.filter(|_| !is_in_use),
        _lock: lock,
        problems,
    })
}

/// Returns the directory's absolute path.
fn create(folder: &Path, config: &Config) -> Result<PathBuf, String> {
    let describe = |error: io::Error| format!("{}: {error}", folder.display());
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
        .map_err(describe)?;
    // A new key ring could not decrypt an existing snapshot.
    let needs_ring = config.cluster.key_ring_file.is_none() && !folder.join(SNAPSHOT_FILE).exists();
    prepare(folder, needs_ring)?;
    std::path::absolute(folder).map_err(describe)
}

/// Gives a node that has a configured snapshot, but no configured key ring, a key ring beside the snapshot.
/// Creates the key ring on disk if neither it nor the snapshot exists.
pub(crate) fn ensure_key_ring_beside_snapshot(config: &mut Config) -> Result<(), ServeError> {
    let (Some(snapshot), None) = (&config.revocations.snapshot, &config.cluster.key_ring_file) else {
        return Ok(());
    };

    let ring = snapshot.with_file_name(GENERATED_RING_FILE);
    // A new key ring could not decrypt an existing snapshot.
    if snapshot.is_file() {
        check_ring(snapshot, &ring).map_err(ServeError::new)?;
    } else if let Err(error) = create_ring(snapshot.parent().unwrap_or(snapshot)) {
        return Err(ServeError::new(format!(
            "revocations.snapshot: cannot create a key ring beside the snapshot: {error}. Create the directory and make \
             it writable for the user that runs the server"
        )));
    }

    config.cluster.key_ring_file = Some(ring);
    Ok(())
}

/// The path of the key ring that a single node generated, for CLI commands on its machine.
pub(crate) fn generated_ring_path(config: &Config, state_directory: Option<&OsStr>) -> PathBuf {
    let no_mounts = "";
    let folder = find_state_dir(state_directory, no_mounts).unwrap_or_else(|| VOLUME.into());
    single_node_ring(config).unwrap_or_else(|| folder.join(GENERATED_RING_FILE))
}

/// The path of the key ring that the node may have generated when it was a single node.
pub(super) fn single_node_ring(config: &Config) -> Option<PathBuf> {
    Some(
        config
            .revocations
            .snapshot
            .as_ref()?
            .with_file_name(GENERATED_RING_FILE),
    )
}

/// Falls back to a generated admin credential, without which no one could revoke at this node. Applies only if the
/// admin API listens on loopback. Returns whether the generated credential is used.
fn use_generated_credential(config: &mut Config, folder: &Path, problems: &mut StartupProblems) -> bool {
    let is_local = config.admin.listen.is_some_and(|address| address.ip().is_loopback());
    let has_operators = config.admin.operators_file.is_some() || !config.operators.is_empty();
    if !is_local || config.admin.token.is_some() || has_operators {
        return false;
    }
    match load_or_create_credential(folder) {
        Ok(credential) => config.admin.token = Some(credential),
        Err(error) => problems.add(ADMIN_API_DISABLED, format!("cannot store a credential: {error}")),
    }
    config.admin.token.is_some()
}

/// Puts the snapshot and key ring into `folder`, unless configured. Fails if a snapshot there lacks its key ring.
pub(crate) fn apply_defaults_in(
    config: &mut Config,
    folder: Option<&Path>,
    problems: &mut StartupProblems,
) -> Result<(), String> {
    if let Some(configured) = &config.revocations.snapshot {
        if let Some(Ok(default)) = folder.map(|folder| folder.join(SNAPSHOT_FILE).canonicalize())
            && !configured.canonicalize().is_ok_and(|configured| configured == default)
        {
            let cause = format!("revocations.snapshot names another file than {}", default.display());
            problems.add(SNAPSHOT_UNUSED, cause);
        }
        return Ok(());
    }
    let Some(folder) = folder else { return Ok(()) };

    let snapshot = folder.join(SNAPSHOT_FILE);
    let ring = folder.join(GENERATED_RING_FILE);
    let needs_ring = config.cluster.key_ring_file.is_none();
    // An error counts as an existing snapshot, because an inaccessible directory may contain one.
    if !snapshot.try_exists().unwrap_or(true) {
        if let Err(error) = prepare(folder, needs_ring) {
            problems.add(
                STATE_DIR_UNUSABLE,
                format!("revocations are not stored on disk: {error}"),
            );
            return Ok(());
        }
    } else if needs_ring && let Err(cause) = check_ring(&snapshot, &ring) {
        tracing::error!(target: "authmesh::serve::state", "{cause}");
        return Err(cause);
    }

    tracing::info!(
        target: "authmesh::serve::state",
        folder = %folder.display(), "this node stores its revocations on disk"
    );
    config.cluster.key_ring_file.get_or_insert(ring);
    config.revocations.snapshot = Some(snapshot);
    Ok(())
}

pub(super) fn check_ring(snapshot: &Path, ring: &Path) -> Result<(), String> {
    keyring::load(ring).map(drop).map_err(|error| {
        format!(
            "the snapshot {} cannot be read without its key ring: {error}. Restore the key ring file, or set \
             cluster.key_ring_file. To start without these revocations, delete the snapshot and restart the node",
            snapshot.display()
        )
    })
}

/// Checks that the directory is writable, and creates the key ring if it is needed and missing.
fn prepare(folder: &Path, needs_ring: bool) -> Result<(), String> {
    // Tests with the snapshot's lock file, which the node would create anyway.
    let lock = folder.join("marks.lock");
    OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(&lock)
        .map_err(|error| format!("{}: {error}", lock.display()))?;
    if needs_ring { create_ring(folder) } else { Ok(()) }
}

/// Creates the key ring if it is missing, and checks that it can be read.
pub(super) fn create_ring(folder: &Path) -> Result<(), String> {
    let path = create_if_missing(folder, GENERATED_RING_FILE, |path| {
        RingFile::generate()?.create(path).map_err(|error| error.to_string())
    })?;
    keyring::load(&path).map(drop).map_err(|error| error.to_string())
}

fn load_or_create_credential(folder: &Path) -> Result<Secret, String> {
    let describe = |path: &Path, error: io::Error| format!("{}: {error}", path.display());
    let path = create_if_missing(folder, GENERATED_CREDENTIAL_FILE, |temp| {
        let credential = random::hex::<32>().map_err(|error| error.to_string())?;
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(temp)
            .and_then(|mut file| writeln!(file, "{credential}"))
            .map_err(|error| describe(temp, error))
    })?;
    let text = fs::read_to_string(&path).map_err(|error| describe(&path, error))?;
    Secret::new(text.trim()).map_err(|error| format!("{} {error}", path.display()))
}

fn create_if_missing(
    folder: &Path,
    name: &str,
    create: impl FnOnce(&Path) -> Result<(), String>,
) -> Result<PathBuf, String> {
    let path = folder.join(name);
    let describe = |error: io::Error| format!("{}: {error}", path.display());
    if path.try_exists().map_err(describe)? {
        return Ok(path);
    }
    // Write under a temporary name and then link, because another process may start at the same time.
    let temp_path = folder.join(format!("{name}.{}.new", std::process::id()));
    let _ = fs::remove_file(&temp_path);
    create(&temp_path)?;
    let link_result = fs::hard_link(&temp_path, &path);
    let _ = fs::remove_file(&temp_path);
    match link_result {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(describe(error)),
        _ => Ok(path),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::config::tests::config_with;

    fn apply_in(config: &mut Config, folder: Option<&Path>) -> Result<(), String> {
        apply_defaults_in(config, folder, &mut StartupProblems::default())
    }

    #[test]
    fn single_node_uses_its_state_directory() {
        let folder = tempfile::tempdir().unwrap();
        let mut first = config_with(&[]);
        apply_in(&mut first, Some(folder.path())).unwrap();
        assert_eq!(first.revocations.snapshot, Some(folder.path().join("marks")));
        let ring = first.cluster.key_ring_file.unwrap();
        let text = fs::read(&ring).unwrap();
        let mut second = config_with(&[]);
        apply_in(&mut second, Some(folder.path())).unwrap();
        assert_eq!(second.cluster.key_ring_file, Some(ring.clone()));
        assert_eq!(
            fs::read(&ring).unwrap(),
            text,
            "the revocations must open with the same key"
        );
    }

    #[test]
    fn unusable_directory_without_a_snapshot_does_not_block_the_start() {
        let folder = tempfile::tempdir().unwrap();
        let broken = folder.path().join("broken");
        fs::create_dir(&broken).unwrap();
        fs::write(broken.join("key-ring.toml"), "garbage").unwrap();
        for place in [None, Some(folder.path().join("missing")), Some(broken)] {
            let mut config = config_with(&[]);
            apply_in(&mut config, place.as_deref()).unwrap();
            assert_eq!(
                (config.revocations.snapshot, config.cluster.key_ring_file),
                (None, None),
                "{place:?}"
            );
        }
    }

    #[test]
    fn a_node_without_a_credential_creates_one() {
        let folder = tempfile::tempdir().unwrap();
        let credential = |more: &[(&str, &str)]| {
            let mut config = config_with(more);
            let is_own = use_generated_credential(&mut config, folder.path(), &mut StartupProblems::default());
            (is_own, config.admin.token)
        };
        let (is_own, first) = credential(&[]);
        assert!(is_own);
        assert!(first.is_some());
        assert_eq!(credential(&[]), (true, first), "it outlives a restart");
        let mode = fs::metadata(folder.path().join("admin-token")).unwrap().permissions();
        assert_eq!(mode.mode() & 0o777, 0o600);
        for setting in [
            ("ADMIN_LISTEN", ""),
            ("ADMIN_LISTEN", "0.0.0.0:8500"),
            ("ADMIN_OPERATORS", "jane:read:0123456789abcdef0123456789abcdef"),
        ] {
            assert_eq!(credential(&[setting]), (false, None), "{setting:?}");
        }
        let chosen = "0123456789abcdef0123456789abcdef";
        let (is_own, token) = credential(&[("ADMIN_TOKEN", chosen)]);
        assert_eq!((is_own, token.unwrap().expose()), (false, chosen));
    }

    #[test]
    fn settings_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let ring = folder.path().join("ring");
        RingFile::generate().unwrap().create(&ring).unwrap();
        let own = folder.path().join("marks");
        for (more, snapshot) in [
            (
                ("REVOCATIONS_SNAPSHOT", "/elsewhere/marks"),
                Path::new("/elsewhere/marks"),
            ),
            (("REDIS_URL", "redis://127.0.0.1:6379"), own.as_path()),
            (("LOG_LEVEL", "info"), own.as_path()),
        ] {
            let mut config = config_with(&[("CLUSTER_KEY_RING_FILE", ring.to_str().unwrap()), more]);
            apply_in(&mut config, Some(folder.path())).unwrap();
            assert_eq!(config.revocations.snapshot.as_deref(), Some(snapshot), "{more:?}");
            assert_eq!(config.cluster.key_ring_file.as_deref(), Some(&*ring));
        }
    }
}
