//! Reads files with a size limit, and maps offsets in the configuration file to lines.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use authmesh_core::text;

use super::problem::{ConfigProblem, Location, printable_name};

const MAX_CONFIG_BYTES: u64 = 1 << 20;
/// The largest of the size limits for files that settings refer to.
const MAX_REFERENCED_FILE_BYTES: u64 = 4 << 20;

/// A configuration file in memory. It may contain a misplaced secret, so there is no `Debug`.
pub(crate) struct ConfigFile {
    /// The path as given by the user, safe for terminals.
    pub(crate) name: Arc<str>,
    /// The base directory for relative paths in the file.
    pub(crate) folder: PathBuf,
    pub(crate) text: String,
    /// The byte offset at which each line of `text` begins.
    line_starts: Vec<usize>,
}

impl ConfigFile {
    pub(crate) fn new(path: &Path, text: String) -> Self {
        let line_starts = std::iter::once(0)
            .chain(text.match_indices('\n').map(|(at, _)| at + 1))
            .collect();
        Self {
            name: display_name(path),
            folder: path.parent().map(Path::to_path_buf).unwrap_or_default(),
            text,
            line_starts,
        }
    }

    /// The line of a byte offset.
    pub(crate) fn location(&self, offset: usize) -> Location {
        Location::File {
            path: Arc::clone(&self.name),
            line: Some(self.line(offset)),
            column: None,
        }
    }

    /// The line and the column of a byte offset.
    pub(crate) fn exact_location(&self, offset: usize) -> Location {
        let line = self.line(offset);
        let start = self.line_starts.get(line as usize - 1).copied().unwrap_or(0);
        // The parser may point into a character or past the end.
        let from_line_start = self.text.char_indices().skip_while(|(at, _)| *at < start);
        let column = from_line_start.take_while(|(at, _)| *at < offset).count();
        Location::File {
            path: Arc::clone(&self.name),
            line: Some(line),
            column: Some(u32::try_from(column + 1).unwrap_or(u32::MAX)),
        }
    }

    /// Describes a typographic quotation mark or an invisible character in the line of `offset`, if it has one. These
    /// often come from pasted text.
    pub(crate) fn find_pasted_character(&self, offset: usize) -> Option<&'static str> {
        let start = self.line_starts.get(self.line(offset) as usize - 1)?;
        let line = self.text.get(*start..)?.lines().next()?;
        line.chars().find_map(|c| match c {
            '“' | '”' | '„' | '‘' | '’' | '«' | '»' => Some("typographic quotation marks"),
            c if text::is_invisible(c) || (c.is_whitespace() && !c.is_ascii()) => Some("an invisible character"),
            _ => None,
        })
    }

    fn line(&self, offset: usize) -> u32 {
        let line = self.line_starts.partition_point(|start| *start <= offset).max(1);
        u32::try_from(line).unwrap_or(u32::MAX)
    }
}

/// The full path without control characters. It is not truncated, because its end matters most.
fn display_name(path: &Path) -> Arc<str> {
    let path = path.to_string_lossy();
    let chars = path.chars().map(|c| if c.is_control() { '?' } else { c });
    chars.collect::<String>().into()
}

pub(crate) fn read(path: &Path) -> Result<ConfigFile, ConfigProblem> {
    let problem = |line, message: String| {
        let location = Location::File {
            path: display_name(path),
            line,
            column: None,
        };
        ConfigProblem::new(location, "", message)
    };
    let bytes = read_regular(path, MAX_CONFIG_BYTES).map_err(|error| {
        let advice = match error {
            ReadError::NotFound => {
                " Use another file with --config or AUTHMESH_CONFIG, or create one: `authmesh config default > \
                 authmesh.toml`."
            }
            _ => "",
        };
        problem(None, format!("the configuration file {error}.{advice}"))
    })?;
    match text::decode(&bytes) {
        Ok(text) => Ok(ConfigFile::new(path, text.into_owned())),
        Err(error) => Err(problem(
            u32::try_from(error.line).ok(),
            "the configuration file is not UTF-8 text: save it as UTF-8.".into(),
        )),
    }
}

/// Reads a small text file. The error continues a sentence that begins with the name of the setting.
pub(crate) fn read_text(path: &Path, limit: u64) -> Result<String, String> {
    let bytes = read_regular(path, limit).map_err(|error| format!("names a file that {error}"))?;
    let text = text::decode(&bytes).map_err(|_| "names a file that is not text".to_owned())?;
    Ok(text.into_owned())
}

/// Why a file could not be read. Each message completes a sentence that begins with "the file".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReadError {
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
pub(crate) fn read_regular(path: &Path, limit: u64) -> Result<Vec<u8>, ReadError> {
    let file = open_regular(path)?;
    let mut bytes = Vec::new();
    file.take(limit + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| ReadError::Io(printable_name(&error.to_string())))?;
    if bytes.len() as u64 > limit {
        return Err(ReadError::TooLarge(limit));
    }
    Ok(bytes)
}

/// The bytes of a file that a setting names, if it can be read.
pub(crate) fn file_content(path: &Path) -> Option<Vec<u8>> {
    read_regular(path, MAX_REFERENCED_FILE_BYTES).ok()
}

pub(crate) fn open_regular(path: &Path) -> Result<File, ReadError> {
    let to_read_error = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::NotFound | std::io::ErrorKind::NotADirectory => ReadError::NotFound,
        _ => ReadError::Io(printable_name(&error.to_string())),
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
