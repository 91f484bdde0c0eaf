//! Reads the files that settings name, with size limits. A string error continues a sentence that begins with the name
//! of the setting.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use super::values::{MAX_PASSWORD_BYTES, parse_password};
pub use crate::base::atomic_file::folder_for_file;
use crate::base::text;

/// The largest of the size limits for files that settings refer to.
pub(crate) const MAX_REFERENCED_FILE_BYTES: u64 = 4 << 20;

/// Reads a small text file.
pub fn read_text(path: &Path, limit: u64) -> Result<String, String> {
    let bytes = read_regular(path, limit).map_err(|error| format!("names a file that {error}"))?;
    let text = text::decode(&bytes).map_err(|error| format!("names a file that {error}"))?;
    Ok(text.into_owned())
}

/// Why a file could not be read. Each message completes a sentence that begins with "the file".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("does not exist")]
    NotFound,
    #[error("is a directory")]
    Directory,
    /// A pipe would block startup and can be read only once.
    #[error("is not a regular file")]
    NotRegular,
    #[error("is larger than {0} bytes")]
    TooLarge(u64),
    #[error("cannot be read ({0})")]
    Io(String),
}

/// Reads a regular file of at most `limit` bytes. Directories, pipes and devices are errors.
pub fn read_regular(path: &Path, limit: u64) -> Result<Vec<u8>, ReadError> {
    let file = open_regular(path)?;
    let mut bytes = Vec::new();
    file.take(limit + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| ReadError::Io(error.to_string()))?;
    if bytes.len() as u64 > limit {
        return Err(ReadError::TooLarge(limit));
    }
    Ok(bytes)
}

/// The bytes of a file that a setting names, if it can be read.
pub fn file_content(path: &Path) -> Option<Vec<u8>> {
    read_regular(path, MAX_REFERENCED_FILE_BYTES).ok()
}

pub fn open_regular(path: &Path) -> Result<File, ReadError> {
    let to_read_error = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::NotFound | std::io::ErrorKind::NotADirectory => ReadError::NotFound,
        _ => ReadError::Io(error.to_string()),
    };
    // Check this first, because opening a pipe blocks until it has a writer.
    let metadata = std::fs::metadata(path).map_err(to_read_error)?;
    if metadata.is_dir() {
        return Err(ReadError::Directory);
    }
    if !metadata.is_file() {
        return Err(ReadError::NotRegular);
    }
    File::open(path).map_err(to_read_error)
}

/// Generous, because even the bundle of all public CAs has only 250 KB.
const MAX_PEM_BYTES: u64 = 4 << 20;

fn read_pem(path: &Path, extract_blocks: fn(&[u8]) -> Result<String, String>) -> Result<String, String> {
    let bytes = read_regular(path, MAX_PEM_BYTES).map_err(|error| format!("names a file that {error}"))?;
    extract_blocks(&bytes).map_err(|error| format!("names a file that {error}"))
}

pub fn read_certificate_chain(path: &Path) -> Result<String, String> {
    read_pem(path, text::certificates)
}

pub fn read_private_key(path: &Path) -> Result<String, String> {
    read_pem(path, text::private_key)
}

pub fn check_certificate(path: &Path) -> Result<(), String> {
    read_certificate_chain(path).map(drop)
}

pub fn check_private_key(path: &Path) -> Result<(), String> {
    read_private_key(path).map(drop)
}

pub fn check_readable(path: &Path) -> Result<(), String> {
    open_regular(path)
        .map(drop)
        .map_err(|error| format!("names a file that {error}"))
}

pub fn read_password(path: &Path) -> Result<String, String> {
    let text = read_text(path, MAX_PASSWORD_BYTES as u64)?;
    parse_password(&text)
        .map(str::to_owned)
        .map_err(|error| format!("names a file that {error}"))
}

pub fn check_password(path: &Path) -> Result<(), String> {
    read_password(path).map(drop)
}
