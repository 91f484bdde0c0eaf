//! The files with an issuer's local keys. A file that is missing or empty has no key, so deleting it removes its key.

use std::path::PathBuf;
use std::time::Duration;

use super::file::{MAX_REFERENCED_FILE_BYTES, ReadError, read_regular};
use super::public_keys::parse_public_keys;
use super::reload::WatchedFile;
use super::secrets::{SecretEncoding, parse_secret_file, secret_warning};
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

impl KeyFiles {
    /// Returns the keys, of which there is at least one, and the warnings.
    pub fn read_at_start(&self) -> Result<(Vec<LocalKey>, Vec<String>), String> {
        let (keys, warnings) = self.read()?;
        if keys.is_empty() {
            return Err("names only files that do not exist or are empty".to_owned());
        }
        Ok((keys, warnings))
    }

    /// One watcher reads all files, so that a key which moves from one file to another is never missing.
    pub(crate) fn into_watched(self, setting: String, keys: Vec<LocalKey>) -> Option<WatchedFile<Vec<LocalKey>>> {
        let (first, others) = self.paths.split_first()?;
        let (first, others) = (first.clone(), others.to_vec());
        let file = WatchedFile::new(setting, first, "list of keys", keys, move |_| self.read_when_quiet());
        Some(others.into_iter().fold(file, WatchedFile::with_companion))
    }

    fn read_when_quiet(&self) -> Result<Vec<LocalKey>, String> {
        let mut previous = self.read();
        for _ in 0..MAX_QUIET_WAITS {
            std::thread::sleep(QUIET_TIME);
            let current = self.read();
            if current == previous {
                return current.map(|(keys, _)| keys);
            }
            previous = current;
        }
        Err("names files that keep changing".to_owned())
    }

    fn read(&self) -> Result<(Vec<LocalKey>, Vec<String>), String> {
        let mut keys = Vec::new();
        let mut warnings = Vec::new();
        for (index, path) in self.paths.iter().enumerate() {
            let describe = |fault: &str| match self.paths.len() {
                1 => format!("names a file that {fault}"),
                count => format!("names a file (number {} of {count}) that {fault}", index + 1),
            };
            let bytes = match read_regular(path, MAX_REFERENCED_FILE_BYTES) {
                Err(ReadError::NotFound) => {
                    warnings.push(describe("does not exist, and so adds no key"));
                    continue;
                }
                result => result.map_err(|error| describe(&error.to_string()))?,
            };
            if bytes.trim_ascii().is_empty() {
                continue;
            }
            if let Some(encoding) = self.secret_encoding {
                let secret = parse_secret_file(&bytes, encoding).map_err(|error| describe(&error))?;
                warnings.extend(secret_warning(&secret).map(describe));
                keys.push(LocalKey::Secret(secret));
            } else {
                let public_keys = parse_public_keys(&bytes).map_err(|error| describe(&error))?;
                keys.extend(public_keys.into_iter().map(LocalKey::Public));
            }
        }
        if keys.len() > MAX_UNNAMED_CANDIDATES {
            return Err(format!(
                "has more than {MAX_UNNAMED_CANDIDATES} keys: remove those that no longer sign"
            ));
        }
        Ok((keys, warnings))
    }
}
