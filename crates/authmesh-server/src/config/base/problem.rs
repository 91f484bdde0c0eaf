//! Problems of a configuration: what is wrong, where, and how to fix it.

use std::fmt;
use std::sync::Arc;

/// Where a value or a problem is in the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    File {
        /// Path of the file as given by the user.
        path: Arc<str>,
        /// Line, counted from 1. `None` if the problem concerns the whole file.
        line: Option<u32>,
        /// Column in characters, counted from 1. Known for syntax errors only.
        column: Option<u32>,
    },
    Env {
        var: String,
    },
    /// The setting is in neither the file nor the environment.
    Missing,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, line, column } => {
                f.write_str(path)?;
                if let Some(line) = line {
                    write!(f, ":{line}")?;
                    if let Some(column) = column {
                        write!(f, ":{column}")?;
                    }
                }
                Ok(())
            }
            Self::Env { var } => f.write_str(var),
            Self::Missing => f.write_str("configuration"),
        }
    }
}

/// One problem. Its text contains no value of the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigProblem {
    pub location: Location,
    /// The affected setting, such as `issuers[1].audience`. Empty if there is no single one.
    pub setting: String,
    /// What is wrong and how to fix it. Continues a sentence that begins with the setting: "is empty: ...".
    pub message: String,
}

impl ConfigProblem {
    /// Adds a missing full stop to `message`, so that validation functions can return parts of sentences.
    pub(crate) fn new(location: Location, setting: impl Into<String>, message: impl Into<String>) -> Self {
        let mut message = message.into();
        if !message.ends_with(['.', '?']) {
            message.push('.');
        }
        Self {
            location,
            setting: setting.into(),
            message,
        }
    }

    /// Reports a bug: the table of settings and the code disagree. Tests load every setting to rule this out.
    pub(crate) fn internal_error(setting: &str) -> Self {
        Self::new(
            Location::Missing,
            setting,
            "is not supported by this build. This is a bug in authmesh: please report it.",
        )
    }
}

impl fmt::Display for ConfigProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.location)?;
        if !self.setting.is_empty() {
            write!(f, "{} ", self.setting)?;
        }
        f.write_str(&self.message)
    }
}

/// The reasons why a configuration was rejected. `Display` writes one per line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problems {
    list: Vec<ConfigProblem>,
    /// Number of problems beyond [`Problems::MAX`].
    omitted: usize,
}

impl Problems {
    /// Maximum number of problems that are kept. The rest are only counted.
    pub const MAX: usize = 200;

    pub(crate) fn one(problem: ConfigProblem) -> Self {
        Self {
            list: vec![problem],
            omitted: 0,
        }
    }

    /// The problems, first those of the file by line, then those of the environment. Never empty.
    pub fn iter(&self) -> std::slice::Iter<'_, ConfigProblem> {
        self.list.iter()
    }
}

impl<'a> IntoIterator for &'a Problems {
    type Item = &'a ConfigProblem;
    type IntoIter = std::slice::Iter<'a, ConfigProblem>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.list.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            problem.fmt(f)?;
        }
        if self.omitted > 0 {
            write!(f, "\n(and {} more problems)", self.omitted)?;
        }
        Ok(())
    }
}

impl std::error::Error for Problems {}

/// Collects problems or warnings while the configuration is read.
#[derive(Debug, Default)]
pub(crate) struct Diagnostics {
    list: Vec<ConfigProblem>,
    /// Number of problems beyond [`Problems::MAX`].
    omitted: usize,
}

impl Diagnostics {
    pub(crate) fn push(&mut self, location: Location, setting: impl Into<String>, message: impl Into<String>) {
        if self.list.len() < Problems::MAX {
            self.list.push(ConfigProblem::new(location, setting, message));
        } else {
            self.omitted += 1;
        }
    }

    pub(crate) fn into_list(self) -> Vec<ConfigProblem> {
        let mut list = self.list;
        list.sort_by_key(|problem| match &problem.location {
            Location::File { line, column, .. } => (0, line.unwrap_or(0), column.unwrap_or(0)),
            Location::Env { .. } => (1, 0, 0),
            Location::Missing => (2, 0, 0),
        });
        list
    }

    /// `Ok` if nothing was reported.
    pub(crate) fn into_result(self) -> Result<(), Problems> {
        if self.list.is_empty() {
            return Ok(());
        }
        let omitted = self.omitted;
        Err(Problems {
            list: self.into_list(),
            omitted,
        })
    }
}

/// Makes an untrusted name safe for terminals: replaces control characters and truncates it to 64 characters.
///
/// Only for names (keys, variables, paths), never for values.
pub(crate) fn printable_name(text: &str) -> String {
    const MAX_CHARS: usize = 64;
    let mut out: String = text
        .chars()
        .take(MAX_CHARS)
        .map(|c| if c.is_control() { '?' } else { c })
        .collect();
    if text.chars().nth(MAX_CHARS).is_some() {
        out.push_str("...");
    }
    out
}
