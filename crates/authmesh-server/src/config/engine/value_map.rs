//! The checked value of every setting, by path, such as `issuers[3].url`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use super::schema::{self, Setting};
use super::value::{FromValue, Value};
use crate::config::base::problem::{ConfigProblem, Diagnostics, Location};

#[derive(Debug)]
pub(crate) struct ValueEntry {
    pub(crate) setting: &'static Setting,
    /// `None` if the setting is unset or invalid.
    pub(crate) value: Option<Value>,
    /// Whether the value was rejected, or is required but missing. Checks that depend on it should be skipped.
    pub(crate) is_invalid: bool,
    /// Where the user set the value. For a default, the location of the section.
    pub(crate) location: Location,
    /// Whether the file or the environment contains the setting.
    pub(crate) is_set: bool,
    /// The name of the preset that supplies the value, if one does.
    pub(crate) preset: Option<&'static str>,
}

#[derive(Debug)]
pub(crate) struct ValueMap {
    pub(crate) entries: BTreeMap<String, ValueEntry>,
    /// Number of instances of each repeated section, such as `[[issuers]]`.
    pub(crate) counts: BTreeMap<&'static str, usize>,
    /// The values that were rejected only because their file cannot be opened. A reload must see that they are unchanged.
    pub(crate) unreadable_files: BTreeMap<String, Value>,
}

impl ValueMap {
    pub(crate) fn count(&self, section: &str) -> usize {
        self.counts.get(section).copied().unwrap_or(0)
    }

    pub(crate) fn value(&self, path: &str) -> Option<&Value> {
        self.entries.get(path).and_then(|entry| entry.value.as_ref())
    }

    /// Whether a boolean setting is true.
    pub(crate) fn flag(&self, path: &str) -> bool {
        matches!(self.value(path), Some(Value::Bool(true)))
    }

    pub(crate) fn is_invalid(&self, path: &str) -> bool {
        self.entries.get(path).is_some_and(|entry| entry.is_invalid)
    }

    pub(crate) fn is_set(&self, path: &str) -> bool {
        self.entries.get(path).is_some_and(|entry| entry.is_set)
    }

    /// Whether neither the user nor a preset provides the value.
    pub(crate) fn is_default(&self, path: &str) -> bool {
        self.entries
            .get(path)
            .is_some_and(|entry| !entry.is_set && entry.preset.is_none())
    }

    /// A count, or a duration in milliseconds.
    pub(crate) fn amount(&self, path: &str) -> Option<u64> {
        match self.value(path)? {
            Value::Count(number) => Some(*number),
            Value::Duration(time) => u64::try_from(time.as_millis()).ok(),
            _ => None,
        }
    }

    /// Sets new defaults by path, as counts or milliseconds. Changes nothing if one is outside its setting's limits.
    pub(crate) fn replace_defaults(&mut self, amounts: &BTreeMap<String, u64>) {
        let new_values: Option<Vec<_>> = amounts
            .iter()
            .map(|(path, amount)| {
                let value = self.entries.get(path)?.setting.kind.value_from_amount(*amount)?;
                Some((path, value))
            })
            .collect();
        for (path, value) in new_values.into_iter().flatten() {
            if let Some(entry) = self.entries.get_mut(path) {
                entry.value = Some(value);
            }
        }
    }

    pub(crate) fn duration(&self, path: &str) -> Option<Duration> {
        match self.value(path)? {
            Value::Duration(value) => Some(*value),
            _ => None,
        }
    }

    pub(crate) fn text(&self, path: &str) -> Option<&str> {
        match self.value(path)? {
            Value::Text(value) => Some(value),
            _ => None,
        }
    }

    pub(crate) fn file(&self, path: &str) -> Option<&Path> {
        match self.value(path)? {
            Value::File(file) => Some(file),
            _ => None,
        }
    }

    /// Whether a setting has the path of a file, or a list of paths. The files may be unusable.
    pub(crate) fn names_files(&self, path: &str) -> bool {
        self.file(path).is_some()
            || self.unreadable_files.contains_key(path)
            || (schema::is_list_of_files(path) && !self.list(path).is_empty())
    }

    /// The address of a listener. `None` if it is disabled.
    pub(crate) fn address(&self, path: &str) -> Option<SocketAddr> {
        match self.value(path)? {
            Value::Address(address) => *address,
            _ => None,
        }
    }

    /// The items of a list. Empty if the setting is unset or invalid.
    pub(crate) fn list(&self, path: &str) -> &[String] {
        match self.value(path) {
            Some(Value::List(items)) => items,
            _ => &[],
        }
    }

    pub(crate) fn location(&self, path: &str) -> Location {
        self.entries
            .get(path)
            .map_or(Location::Missing, |entry| entry.location.clone())
    }

    /// Converts a value to the type of its field. `index` fills the `[]` in a `path` such as `issuers[].url`. An error
    /// is a bug: the table of settings and the field disagree.
    pub(crate) fn typed<T: FromValue>(&self, path: &str, index: usize) -> Result<T, ConfigProblem> {
        let path = schema::numbered(path, index);
        self.entries
            .get(&path)
            .and_then(|entry| T::from_value(entry.value.clone()))
            .ok_or_else(|| ConfigProblem::internal_error(&path))
    }
}

impl Diagnostics {
    /// Reports a problem of the setting at `path`, at the place where the user set it.
    pub(crate) fn report(&mut self, settings: &ValueMap, path: &str, message: impl Into<String>) {
        self.push(settings.location(path), path, message);
    }

    /// Like [`Self::report`], for one item of a list.
    pub(crate) fn report_item(&mut self, settings: &ValueMap, path: &str, index: usize, message: impl Into<String>) {
        self.push(settings.location(path), format!("{path}[{index}]"), message);
    }
}
