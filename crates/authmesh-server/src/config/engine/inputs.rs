//! The unchecked values from the file and the environment.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use super::alias;
use super::kind::InputValue;
use crate::config::base::problem::{Diagnostics, Location};

/// Unchecked values by setting path (`issuers[3].url`). They may contain secrets, so there is no `Debug`.
#[derive(Default)]
pub(crate) struct Inputs {
    pub(crate) values: BTreeMap<String, InputValue>,
    /// For each value that was given under an alias, the path that the user wrote.
    aliases: BTreeMap<String, String>,
    /// The settings whose environment variables are empty, and so count as not set.
    pub(crate) empty_variables: BTreeMap<String, Location>,
    /// For each repeated section, such as `issuers`, where each of its instances begins.
    pub(crate) instances: BTreeMap<&'static str, Vec<Location>>,
    /// Repeated sections that are not TOML arrays, such as `[issuers]`. They are not also reported as missing.
    pub(crate) malformed: BTreeSet<&'static str>,
}

impl Inputs {
    /// Stores a value under the preferred name of its setting. `written_path` may use an alias.
    ///
    /// An environment variable replaces a value from the file. Two values from the file, or two variables, conflict.
    pub(crate) fn insert(&mut self, written_path: String, input: InputValue, problems: &mut Diagnostics) {
        let path = alias::preferred_path(&written_path).into_owned();
        if let Some(existing) = self.values.get(&path)
            && discriminant(&existing.location) == discriminant(&input.location)
        {
            let message = format!(
                "is also set as {} ({}), which is another name for the same setting. Remove one of the two.",
                self.written_path(&path),
                existing.location
            );
            problems.push(input.location, written_path, message);
            return;
        }
        if written_path == path {
            self.aliases.remove(&path);
        } else {
            self.aliases.insert(path.clone(), written_path);
        }
        self.values.insert(path, input);
    }

    /// The path under which the user gave the value of a setting.
    pub(crate) fn written_path<'a>(&'a self, path: &'a str) -> &'a str {
        self.aliases.get(path).map_or(path, String::as_str)
    }
}
