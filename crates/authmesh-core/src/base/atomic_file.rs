//! Replaces a file so that readers, and a restart after a crash, see either the old content or the new content.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

/// The directory in which a file at `path` would be created. `None` if it is missing, or if `path` cannot be a file.
#[must_use]
pub fn folder_for_file(path: &Path) -> Option<&Path> {
    let parent = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = parent.unwrap_or(Path::new("."));
    (path.file_name().is_some() && !path.is_dir() && folder.is_dir()).then_some(folder)
}

/// Calls `write` for a temporary file named `path` plus `suffix`, and renames that file to `path`.
///
/// A temporary file that a crash left behind is overwritten. If several processes write `path`, each needs its own
/// `suffix`. `mode` is ignored on systems without file modes.
///
/// # Errors
/// If a step fails. `path` is unchanged, unless only the final sync of its folder failed.
pub fn replace_file<T>(
    path: &Path,
    suffix: &str,
    mode: u32,
    write: impl FnOnce(&File) -> io::Result<T>,
) -> io::Result<T> {
    let temporary = with_suffix(path, suffix);
    // Opening an existing file would keep its mode, or follow a link.
    let _ = fs::remove_file(&temporary);
    let file = create_new(&temporary, mode)?;
    let result = write(&file).and_then(|value| {
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        Ok(value)
    });
    let value = result.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    if cfg!(unix) {
        // Makes the rename durable.
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(value)
}

pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

pub(crate) fn create_new(path: &Path, mode: u32) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    #[cfg(not(unix))]
    let _ = mode;
    options.open(path)
}

#[cfg(all(test, unix))]
mod tests {
    use std::io::Write as _;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn a_failed_write_leaves_only_the_old_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        fs::write(&path, "old").unwrap();
        let result: io::Result<()> = replace_file(&path, ".tmp", 0o600, |mut file| {
            file.write_all(b"half")?;
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_leftover_link_is_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let other = folder.path().join("other");
        fs::write(&other, "other").unwrap();
        symlink(&other, folder.path().join("file.tmp")).unwrap();
        replace_file(&path, ".tmp", 0o600, |mut file| file.write_all(b"new")).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(fs::read_to_string(&other).unwrap(), "other");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
