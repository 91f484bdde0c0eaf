//! Aliases: other names that are accepted for top-level sections.
//!
//! The table of settings has only the preferred names. Lookups translate aliases, and an error about a value repeats
//! the name that the user wrote.

use std::borrow::Cow;

use super::schema::variable;

/// Each alias with the preferred name of its section. Repeated sections cannot have an alias.
const ALIASES: [(&str, &str); 1] = [("marks", "revocations")];

/// The path of a setting or section with the preferred name: `revocations.snapshot` for `marks.snapshot`.
pub(crate) fn preferred_path(path: &str) -> Cow<'_, str> {
    ALIASES
        .iter()
        .find_map(|(alias, preferred)| replace_prefix(path, alias, preferred, '.'))
        .map_or(Cow::Borrowed(path), Cow::Owned)
}

/// Like [`preferred_path`], for the name of an environment variable.
pub(crate) fn preferred_variable(name: &str) -> Cow<'_, str> {
    ALIASES
        .iter()
        .find_map(|(alias, preferred)| replace_prefix(name, &variable(alias), &variable(preferred), '_'))
        .map_or(Cow::Borrowed(name), Cow::Owned)
}

/// The path of a setting with the alias of its section, if the section has one.
pub(crate) fn aliased_path(path: &str) -> Option<String> {
    ALIASES
        .iter()
        .find_map(|(alias, preferred)| replace_prefix(path, preferred, alias, '.'))
}

/// Replaces `from` if it is the whole of `name` or is followed by `separator`.
fn replace_prefix(name: &str, from: &str, to: &str, separator: char) -> Option<String> {
    let rest = name.strip_prefix(from)?;
    (rest.is_empty() || rest.starts_with(separator)).then(|| format!("{to}{rest}"))
}
