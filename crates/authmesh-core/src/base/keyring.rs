//! Key ring files: the secrets that the nodes of a cluster share.
//!
//! ```toml
//! naming  = "<32 random bytes, base64>"
//! sealing = ["<32 random bytes, base64>", "<an older key that still decrypts>"]
//! ```
//!
//! The `naming` key hashes user IDs and cache keys, and never changes. The `sealing` keys are the
//! encryption keys: the first one encrypts, and all decrypt. `authmesh keyring generate` creates a file, and a node
//! reads it with [`Builder::key_ring_file`](crate::Builder::key_ring_file).

use std::fmt::{self, Write as _};
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::Path;

use authmesh_proto::crypto::{KeyRing, Namer, SECRET_BYTES};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use crate::base::atomic_file::{create_new, replace_file};
use crate::base::text;

/// A ring with the maximum of 16 encryption keys takes about 1,500 bytes.
#[doc(hidden)]
pub const MAX_FILE_BYTES: u64 = 64 * 1024;

type Key = [u8; SECRET_BYTES];

/// Why a key ring file cannot be used. Does not contain the file's content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("key ring {file}: {why}")]
pub struct RingError {
    file: String,
    why: String,
}

impl RingError {
    fn new(path: &Path, why: impl Into<String>) -> Self {
        let file = path.to_string_lossy().replace(char::is_control, "?");
        Self { file, why: why.into() }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RingDocument {
    naming: String,
    sealing: Vec<String>,
}

/// The position of a new key in the ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The new key encrypts from now on.
    First,
    /// The new key only decrypts, so that all nodes can get it before any node encrypts with it.
    Last,
}

/// The secrets of a file. `Debug` does not show them.
#[derive(Clone, PartialEq, Eq)]
pub struct RingFile {
    naming: Key,
    sealing: Vec<Key>,
}

impl fmt::Debug for RingFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RingFile({} sealing keys)", self.sealing.len())
    }
}

impl RingFile {
    /// A new naming key and a new encryption key from the random source of the system.
    ///
    /// # Errors
    /// When the system gives no random bytes.
    pub fn generate() -> Result<Self, String> {
        Ok(Self {
            naming: random_key()?,
            sealing: vec![random_key()?],
        })
    }

    /// Reads a file of at most 64 KiB. Blocks the thread.
    ///
    /// # Errors
    /// When it cannot be read, or is not a key ring.
    pub fn read(path: &Path) -> Result<Self, RingError> {
        let to_error = |why: &str| RingError::new(path, why);
        let read_error = |error: io::Error| to_error(&format!("cannot be read: {error}"));
        if !fs::metadata(path).map_err(read_error)?.is_file() {
            return Err(to_error("is not a regular file"));
        }
        let mut bytes = Vec::new();
        let length = File::open(path)
            .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
            .map_err(read_error)?;
        if length as u64 > MAX_FILE_BYTES {
            return Err(to_error("is longer than 64 KiB, so it is not a key ring"));
        }

        let text = text::decode(&bytes).map_err(|error| to_error(&error.to_string()))?;
        let syntax_hint =
            "is not TOML with `naming = \"...\"` and `sealing = [\"...\"]`; `authmesh keyring generate` creates one";
        let encoded: RingDocument = toml::from_str(&text).map_err(|_| to_error(syntax_hint))?;

        let naming = decode_key(&encoded.naming).ok_or_else(|| to_error("`naming` is not 32 bytes in base64"))?;
        let sealing = encoded
            .sealing
            .iter()
            .map(|text| decode_key(text))
            .collect::<Option<Vec<Key>>>()
            .ok_or_else(|| to_error("a key of `sealing` is not 32 bytes in base64"))?;

        let ring = Self { naming, sealing };
        ring.ring().map_err(|why| to_error(&why))?;
        Ok(ring)
    }

    /// Builds the [`KeyRing`] that a node uses from these secrets.
    ///
    /// # Errors
    /// When there is no encryption key, there are more than 16, or one occurs twice.
    pub fn ring(&self) -> Result<KeyRing, String> {
        KeyRing::new(self.naming, self.sealing.iter().copied()).map_err(|error| error.to_string())
    }

    /// Adds a new encryption key.
    ///
    /// # Errors
    /// When there are 16 already, or the system gives no random bytes.
    pub fn add(&mut self, place: Place) -> Result<(), String> {
        let index = match place {
            Place::First => 0,
            Place::Last => self.sealing.len(),
        };
        self.sealing.insert(index, random_key()?);
        self.ring().map(drop)
    }

    /// Makes the key with this ID the one that encrypts. `false`: there is no such key.
    ///
    /// # Errors
    /// As [`RingFile::ring`].
    pub fn promote(&mut self, id: &str) -> Result<bool, String> {
        let index = self.position(id)?;
        if let Some(index) = index {
            self.sealing[..=index].rotate_right(1);
        }
        Ok(index.is_some())
    }

    /// Removes the key with this ID. `false`: there is no such key.
    ///
    /// # Errors
    /// As [`RingFile::ring`].
    pub fn remove(&mut self, id: &str) -> Result<bool, String> {
        let index = self.position(id)?;
        if let Some(index) = index {
            self.sealing.remove(index);
        }
        Ok(index.is_some())
    }

    fn position(&self, id: &str) -> Result<Option<usize>, String> {
        Ok(self.ring()?.key_ids().position(|key_id| key_id.to_string() == id))
    }

    /// The file's text, with the ID of each key in a comment. Secret.
    ///
    /// # Errors
    /// As [`RingFile::ring`].
    pub fn to_toml(&self) -> Result<String, String> {
        let ring = self.ring()?;
        let mut text = String::from(
            "# Key ring of an authmesh cluster. Secret: with it anyone can read and forge the data that the nodes share.\n\
             # It is the same on every node. `naming` never changes. The first key of `sealing` encrypts, all can decrypt.\n",
        );
        // Writing to a String cannot fail.
        let naming = STANDARD.encode(self.naming);
        let id = ring.naming_id();
        let _ = writeln!(text, "naming = \"{naming}\"   # {id}");
        text.push_str("sealing = [\n");
        for (id, key) in ring.key_ids().zip(&self.sealing) {
            let _ = writeln!(text, "    \"{}\",   # {id}", STANDARD.encode(key));
        }
        text.push_str("]\n");
        Ok(text)
    }

    /// Creates a file that only its owner can read.
    ///
    /// # Errors
    /// When it exists, or cannot be written.
    pub fn create(&self, path: &Path) -> Result<(), RingError> {
        let text = self.to_toml().map_err(|why| RingError::new(path, why))?;
        let written = create_new(path, 0o600).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()
        });
        written.map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => RingError::new(
                path,
                "already exists and was not changed, because the cluster may need its keys. Choose another file, or \
                 add a new key to this file with --add",
            ),
            _ => RingError::new(path, format!("cannot be written: {error}")),
        })
    }

    /// Replaces the file atomically, and keeps its mode.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn replace(&self, path: &Path) -> Result<(), RingError> {
        let write_error = |error: io::Error| RingError::new(path, format!("cannot be written: {error}"));
        let text = self.to_toml().map_err(|why| RingError::new(path, why))?;
        // If the path is a symbolic link, its target is replaced.
        let path = fs::canonicalize(path).map_err(write_error)?;
        let mode = mode(&fs::metadata(&path).map_err(write_error)?);
        let suffix = format!(".{}.new", std::process::id());
        replace_file(&path, &suffix, mode, |mut file| file.write_all(text.as_bytes())).map_err(write_error)
    }
}

/// The mode of a file: 0600 if the system has no file modes.
fn mode(file: &fs::Metadata) -> u32 {
    #[cfg(unix)]
    return std::os::unix::fs::PermissionsExt::mode(&file.permissions()) & 0o777;
    #[cfg(not(unix))]
    {
        let _ = file;
        0o600
    }
}

/// Derives the secret with which `client` authenticates at the server's introspection endpoint. It is hexadecimal, so
/// it needs no escaping in a header or a form. For authmesh's own crates.
#[doc(hidden)]
#[must_use]
pub fn client_secret(ring: &KeyRing, cluster: &str, client: &str) -> String {
    secret_text(&Namer::new(ring, cluster).client_secret(client))
}

/// Like [`client_secret`], for a follower.
#[doc(hidden)]
#[must_use]
pub fn follower_secret(ring: &KeyRing, cluster: &str, follower: &str) -> String {
    secret_text(&Namer::new(ring, cluster).follower_secret(follower))
}

pub(crate) fn secret_text(secret: &[u8; SECRET_BYTES]) -> String {
    hex::encode(secret)
}

fn random_key() -> Result<Key, String> {
    let mut key = [0; SECRET_BYTES];
    getrandom::fill(&mut key).map_err(|error| format!("the system's random number generator failed: {error}"))?;
    Ok(key)
}

/// The ring of a file, for a node. Logs a warning if too many users can read it.
///
/// # Errors
/// As [`RingFile::read`].
pub fn load(path: &Path) -> Result<KeyRing, RingError> {
    if is_open_to_others(path) {
        tracing::warn!(
            target: "authmesh::keyring",
            "key ring {}: other users can read the file; run `chmod 600` on it, or mount the secret with mode 0400",
            path.display()
        );
    }
    let file = RingFile::read(path)?;
    file.ring().map_err(|why| RingError::new(path, why))
}

/// Whether too many users can read or write the file. `false` if that is not known.
///
/// Only the file's owner should have access. If the owner is another user, the group may also read the file, because
/// that is how Kubernetes mounts secrets for a non-root process (`fsGroup`: owner root, mode 0440).
#[must_use]
pub fn is_open_to_others(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| {
        let allowed = if is_owned_by_process(&file) { 0o700 } else { 0o740 };
        mode(&file) & 0o777 & !allowed != 0
    })
}

fn is_owned_by_process(file: &fs::Metadata) -> bool {
    #[cfg(unix)]
    return std::os::unix::fs::MetadataExt::uid(file) == rustix::process::geteuid().as_raw();
    #[cfg(not(unix))]
    {
        let _ = file;
        true
    }
}

fn decode_key(encoded: &str) -> Option<Key> {
    STANDARD.decode(text::unquote(encoded)).ok()?.try_into().ok()
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_written_ring_can_be_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ring");
        let mut ring = RingFile::generate().unwrap();
        ring.create(&path).unwrap();
        assert!(RingFile::read(&path).unwrap() == ring);
        assert!(!is_open_to_others(&path));

        // An existing file is not replaced.
        let other = RingFile::generate().unwrap();
        let refused = other.create(&path).unwrap_err().to_string();
        assert!(refused.contains("already exists"), "{refused}");
        assert!(RingFile::read(&path).unwrap() == ring);

        let naming = ring.ring().unwrap().naming_id();
        let first = ring.ring().unwrap().key_ids().next().unwrap().to_string();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        ring.add(Place::First).unwrap();
        ring.add(Place::Last).unwrap();
        ring.replace(&path).unwrap();
        let read = RingFile::read(&path).unwrap();
        assert_eq!(read, ring);
        assert!(is_open_to_others(&path), "the mode stays");
        let read = read.ring().unwrap();
        assert_eq!(read.naming_id(), naming);
        assert_eq!(read.key_ids().position(|id| id.to_string() == first), Some(1));
        let files = fs::read_dir(folder.path()).unwrap();
        assert_eq!(files.count(), 1, "no temporary file is left");
    }

    #[test]
    fn a_ring_can_be_saved_by_an_editor() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ring");
        let ring = RingFile::generate().unwrap();
        let text = ring.to_toml().unwrap().replace('\n', "\r\n");
        let text = format!("\u{feff}{text}");
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.into_bytes(), utf16] {
            fs::write(&path, bytes).unwrap();
            assert!(RingFile::read(&path).unwrap() == ring);
        }
        fs::write(&path, b"# caf\xe9").unwrap();
        let refused = RingFile::read(&path).map(drop).unwrap_err().to_string();
        assert!(refused.contains("is not text"), "{refused}");
    }

    #[test]
    fn keys_are_promoted_and_removed_by_id() {
        let mut ring = RingFile::generate().unwrap();
        ring.add(Place::Last).unwrap();
        ring.add(Place::Last).unwrap();
        let ids =
            |ring: &RingFile| -> Vec<String> { ring.ring().unwrap().key_ids().map(|id| id.to_string()).collect() };
        let before = ids(&ring);
        assert!(ring.promote(&before[2]).unwrap());
        assert_eq!(ids(&ring), [&*before[2], &before[0], &before[1]]);
        assert!(!ring.promote("0000000000000000").unwrap());
        assert!(ring.remove(&before[0]).unwrap());
        assert!(!ring.remove(&before[0]).unwrap());
        assert_eq!(ids(&ring), [&*before[2], &before[1]]);
    }

    #[test]
    fn a_ring_has_at_most_sixteen_sealing_keys() {
        let mut ring = RingFile::generate().unwrap();
        for _ in 1..16 {
            ring.add(Place::First).unwrap();
        }
        assert!(ring.add(Place::First).unwrap_err().contains("more than 16"));
    }

    #[test]
    fn an_invalid_file_is_refused_without_showing_its_content() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ring");
        let good = STANDARD.encode([7; 32]);
        let ring = |naming: &str, sealing: &str| format!("naming = \"{naming}\"\nsealing = [{sealing}]\n");
        for (text, part) in [
            ("s3cret".to_owned(), "is not TOML"),
            (ring("s3cret", ""), "`naming` is not 32 bytes"),
            (ring(&good, "\"s3cret\""), "a key of `sealing`"),
            (ring(&good, ""), "no sealing key"),
            (ring(&good, &format!("\"{good}\"")), "the same secret twice"),
            (ring(&good, "") + "s3cret = 1\n", "is not TOML"),
            ("#".repeat(70_000), "64 KiB"),
        ] {
            fs::write(&path, &text).unwrap();
            let refused = RingFile::read(&path).map(drop).unwrap_err().to_string();
            assert!(refused.contains(part), "{refused}");
            assert!(refused.contains("/ring: "), "{refused}");
            assert!(!refused.contains("s3cret"), "{refused}");
        }
        let refused = RingFile::read(folder.path()).map(drop).unwrap_err().to_string();
        assert!(refused.contains("is not a regular file"), "{refused}");
    }

    #[test]
    fn the_group_may_read_a_mounted_secret() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ring");
        fs::write(&path, "").unwrap();
        let open = |mode: u32| {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            is_open_to_others(&path)
        };
        assert_eq!([0o400, 0o600, 0o440, 0o404].map(open), [false, false, true, true]);
        // Only root can give a file away.
        if std::os::unix::fs::chown(&path, Some(65_534), None).is_ok() {
            assert_eq!([0o440, 0o640, 0o460, 0o444].map(open), [false, false, true, true]);
        }
    }
}
