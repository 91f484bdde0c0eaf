//! Reads the configuration file, and maps its offsets to lines.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use authmesh_core::internal::text;
use authmesh_core::setup::file::ReadError;
pub(crate) use authmesh_core::setup::file::{file_content, open_regular, read_regular, read_text};

use super::problem::{ConfigProblem, Location};

const MAX_CONFIG_BYTES: u64 = 1 << 20;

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
    path.chars()
        .map(|c| if c.is_control() { '?' } else { c })
        .collect::<String>()
        .into()
}

pub(crate) fn read(path: &Path) -> Result<ConfigFile, ConfigProblem> {
    let bytes = read_regular(path, MAX_CONFIG_BYTES).map_err(|error| {
        let advice = match error {
            ReadError::NotFound => {
                " Use another file with --config or AUTHMESH_CONFIG, or create one: `authmesh config default > \
                 authmesh.toml`."
            }
            _ => "",
        };
        file_problem(path, None, format!("the configuration file {error}.{advice}"))
    })?;

    match text::decode(&bytes) {
        Ok(text) => Ok(ConfigFile::new(path, text.into_owned())),
        Err(error) => Err(file_problem(
            path,
            u32::try_from(error.line).ok(),
            format!("the configuration file {error}: save it as UTF-8."),
        )),
    }
}

fn file_problem(path: &Path, line: Option<u32>, message: String) -> ConfigProblem {
    let location = Location::File {
        path: display_name(path),
        line,
        column: None,
    };
    ConfigProblem::new(location, "", message)
}
