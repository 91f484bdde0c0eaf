//! The files with an issuer's local keys. A file that is missing or empty has no key, so deleting it removes its key.

use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;

use super::file::{MAX_REFERENCED_FILE_BYTES, ReadError, read_regular};
use super::public_keys::parse_public_keys;
use super::reload::{WatchedFile, WatchedFiles};
use super::secrets::{SecretEncoding, lines_warning, parse_secret_file, secret_warning};
use crate::jose::MAX_UNNAMED_CANDIDATES;
pub use crate::verify::issuer::LocalKey;

/// A change counts once the files have been the same for this long. An editor truncates a file before it writes, and
/// Kubernetes may replace the files between two reads.
const QUIET_TIME: Duration = Duration::from_millis(100);
const MAX_QUIET_WAITS: u32 = 10;

/// Errors and warnings continue a sentence that begins with the name of the setting. They give a file's position and
/// not its path, which may be the secret itself by mistake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyFiles {
    pub paths: Vec<PathBuf>,
    /// `None` if the files have public keys.
    pub secret_encoding: Option<SecretEncoding>,
}

/// The content of one usable file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyFile {
    pub keys: Vec<LocalKey>,
    pub warning: Option<String>,
}

pub(crate) fn keys_of(files: &[KeyFile]) -> Vec<LocalKey> {
    files.iter().flat_map(|file| file.keys.iter().cloned()).collect()
}

impl KeyFiles {
    /// Fails unless all files are usable, and one has a key.
    pub fn read_at_start(&self) -> Result<Vec<KeyFile>, String> {
        let files = self.read().into_iter().collect::<Result<Vec<_>, _>>()?;
        match keys_of(&files).len() {
            0 => Err("names only files that do not exist or are empty".to_owned()),
            1..=MAX_UNNAMED_CANDIDATES => Ok(files),
            _ => Err(too_many_keys()),
        }
    }

    /// Calls `apply` when the keys change. One watcher reads all files, so that a key which moves from one file to
    /// another is never missing.
    pub(crate) fn watch(
        self,
        watcher: &WatchedFiles,
        setting: String,
        in_use: Vec<KeyFile>,
        apply: impl Fn(&[KeyFile]) + Send + 'static,
    ) {
        let mut paths = self.paths.clone().into_iter();
        let Some(first) = paths.next() else { return };
        let content = in_use.iter().cloned().map(Ok).collect();
        let file = WatchedFile::new(setting, first, "list of keys", content, move |_| self.read_when_quiet());
        let in_use = Mutex::new(in_use);
        watcher.watch(paths.fold(file, WatchedFile::with_companion), move |reads| {
            let mut in_use = in_use.lock();
            let previous_keys = keys_of(&in_use);
            let result = update(&mut in_use, reads);
            if keys_of(&in_use) != previous_keys {
                apply(&in_use);
            }
            result
        });
    }

    fn read_when_quiet(&self) -> Result<Vec<Result<KeyFile, String>>, String> {
        let mut previous = self.read();
        for _ in 0..MAX_QUIET_WAITS {
            std::thread::sleep(QUIET_TIME);
            let current = self.read();
            if current == previous {
                return Ok(current);
            }
            previous = current;
        }
        Err("names files that keep changing".to_owned())
    }

    fn read(&self) -> Vec<Result<KeyFile, String>> {
        self.paths
            .iter()
            .enumerate()
            .map(|(index, path)| self.read_numbered(index, path))
            .collect()
    }

    /// Reads a file. If there are several, its error or warning says which one it is.
    fn read_numbered(&self, index: usize, path: &Path) -> Result<KeyFile, String> {
        let describe = |fault: String| match self.paths.len() {
            1 => format!("names a file that {fault}"),
            count => format!("names a file (number {} of {count}) that {fault}", index + 1),
        };

        let mut file = self.read_one(path).map_err(describe)?;
        file.warning = file.warning.map(describe);
        Ok(file)
    }

    fn read_one(&self, path: &Path) -> Result<KeyFile, String> {
        let mut file = KeyFile::default();
        match (read_regular(path, MAX_REFERENCED_FILE_BYTES), self.secret_encoding) {
            (Err(ReadError::NotFound), _) => file.warning = Some("does not exist, and so adds no key".to_owned()),
            (Err(error), _) => return Err(error.to_string()),
            (Ok(bytes), _) if bytes.trim_ascii().is_empty() => {}
            (Ok(bytes), Some(encoding)) => {
                let secret = parse_secret_file(&bytes, encoding)?;
                file.warning = lines_warning(&bytes, encoding)
                    .or(secret_warning(&secret))
                    .map(str::to_owned);
                file.keys.push(LocalKey::Secret(secret));
            }
            (Ok(bytes), None) => file.keys = parse_public_keys(&bytes)?.into_iter().map(LocalKey::Public).collect(),
        }
        Ok(file)
    }
}

/// An unusable file keeps its own keys, but never a key that was removed from another file: that may have been stolen.
fn update(in_use: &mut [KeyFile], reads: &[Result<KeyFile, String>]) -> Result<(), String> {
    let trusted = keys_of(in_use);
    for (file, read) in in_use.iter_mut().zip(reads) {
        if let Ok(read) = read {
            file.clone_from(read);
        }
    }
    if keys_of(in_use).len() > MAX_UNNAMED_CANDIDATES {
        for file in in_use {
            file.keys.retain(|key| trusted.contains(key));
        }
        return Err(too_many_keys());
    }
    reads.iter().find_map(|read| read.clone().err()).map_or(Ok(()), Err)
}

fn too_many_keys() -> String {
    format!("has more than {MAX_UNNAMED_CANDIDATES} keys: remove those that no longer sign")
}
