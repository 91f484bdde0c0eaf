//! Reads settings from `AUTHMESH_` variables.
//!
//! Empty variables count as not set, because Compose, Helm and example files often define variables with no value.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use authmesh_core::internal::text::unquote;
use authmesh_core::setup::host;
pub(crate) use authmesh_core::setup::variables::NON_SETTING_VARIABLES;
use authmesh_core::setup::variables::is_kubernetes_service_variable;

use crate::config::base::problem::{Diagnostics, Location, printable_name};
use crate::config::base::suggest;
use crate::config::engine::inputs::Inputs;
use crate::config::engine::kind::ValueKind;
use crate::config::engine::schema::{self, RepeatedSection};
use crate::config::settings::catalog::{self, REPEATED_SECTIONS, SETTINGS};

const PREFIX: &str = "AUTHMESH_";

const CONFIG_VARIABLE: &str = "AUTHMESH_CONFIG";

const MAX_VALUE_BYTES: usize = 64 * 1024;

/// The `AUTHMESH_` variables and `HOSTNAME`. They may contain secrets, so there is no `Debug`.
pub(crate) struct Environment {
    vars: BTreeMap<String, String>,
    host_name: Option<String>,
}

impl Environment {
    pub(crate) fn new(all_vars: impl Iterator<Item = (String, String)>) -> Self {
        let mut vars = BTreeMap::new();
        let mut host_name = None;
        for (name, value) in all_vars {
            let prefix = name.get(..PREFIX.len());
            if prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case(PREFIX)) {
                vars.insert(name, value);
            } else if name == "HOSTNAME" {
                host_name = Some(value);
            }
        }
        Self { vars, host_name }
    }

    /// The configuration file that `AUTHMESH_CONFIG` names.
    pub(crate) fn file(&self) -> Option<&Path> {
        self.vars
            .get(CONFIG_VARIABLE)
            .map(|path| unquote(path))
            .filter(|path| !path.is_empty())
            .map(Path::new)
    }

    /// The default of `cluster.node`: the host name, adapted to the rule for node names.
    pub(crate) fn host_name(&self) -> String {
        host::node_name(self.host_name.as_deref())
    }
}

/// Overrides the file's values in `inputs` with variables. Unknown variables are errors, or warnings if they are empty.
///
/// Each diagnostic has a location, the path of its setting (empty if there is none) and a message.
pub(crate) fn collect(env: &Environment, inputs: &mut Inputs, problems: &mut Diagnostics, warnings: &mut Diagnostics) {
    // For each repeated section, such as `issuers`: the indexes in use, each with its first variable.
    let mut indexes: BTreeMap<&'static str, BTreeMap<usize, Location>> = BTreeMap::new();
    for (name, value) in &env.vars {
        let location = Location::Env {
            var: printable_name(name),
        };
        // `Environment` matches the prefix in any case, so this catches names such as `authmesh_log`.
        if !name.starts_with(PREFIX) {
            let upper_case_name = name.to_ascii_uppercase();
            if matches!(match_variable(&upper_case_name, value), VariableMatch::Setting(..)) {
                let message = format!("is ignored, because it is not in upper case: write {upper_case_name}");
                warnings.push(location, "", message);
            }
            continue;
        }

        let text = unquote(value);
        let (setting, index) = match match_variable(name, text) {
            // For a few settings, an empty variable turns the feature off.
            VariableMatch::Setting(setting, index) if text.is_empty() && !setting.is_off_when_empty() => {
                inputs.empty_variables.insert(setting.numbered(index), location);
                continue;
            }
            VariableMatch::IndexTooLarge(_) | VariableMatch::Unknown if text.is_empty() => {
                warnings.push(location, "", unknown_variable_message(name));
                continue;
            }
            VariableMatch::Setting(setting, index) => (setting, index),
            VariableMatch::Ignored => continue,
            VariableMatch::IndexTooLarge(repeated) => {
                let message = format!(
                    "has an index that is too large: at most {} sections are allowed, numbered from 0",
                    repeated.max
                );
                problems.push(location, repeated.name, message);
                continue;
            }
            VariableMatch::Unknown => {
                problems.push(location, "", unknown_variable_message(name));
                continue;
            }
        };

        let path = setting.numbered(index);
        if value.len() > MAX_VALUE_BYTES {
            let message = format!("is longer than {MAX_VALUE_BYTES} bytes");
            problems.push(location, path, message);
            continue;
        }
        match find_comment(value) {
            // A password may have any text.
            Some(_) if matches!(setting.kind, ValueKind::Password) => {
                let message = "contains \" #\", which counts as part of the value. If it starts a comment, move the \
                               comment to its own line.";
                warnings.push(location.clone(), path.as_str(), message);
            }
            Some(TrailingComment::Certain) => {
                let message = "ends with a comment (\" # ...\"), which some programs do not remove, such as `docker run \
                               --env-file`: put it on a line of its own. If it belongs to the value, put the whole value in \
                               quotation marks";
                problems.push(location, path, message);
                continue;
            }
            Some(TrailingComment::Possible) => {
                let message = "has a word that begins with #, which counts as part of the value. If it starts a comment, \
                               move the comment to its own line. Otherwise, put the whole value in quotation marks.";
                warnings.push(location.clone(), path.as_str(), message);
            }
            None => {}
        }

        if let Some(repeated) = setting.repeated_section() {
            indexes
                .entry(repeated)
                .or_default()
                .entry(index)
                .or_insert(location.clone());
        }
        inputs.values.insert(path, setting.kind.read(text, location));
    }

    for (repeated, indexes) in indexes {
        add_instances(repeated, &indexes, inputs, problems);
    }
}

/// Adds the instances of a repeated section, such as `issuers[2]`, that only variables define. Gaps are errors.
fn add_instances(
    repeated: &'static str,
    indexes: &BTreeMap<usize, Location>,
    inputs: &mut Inputs,
    problems: &mut Diagnostics,
) {
    let instances = inputs.instances.entry(repeated).or_default();
    for (index, location) in indexes {
        if *index > instances.len() {
            let message = format!(
                "is set, but there is no {repeated}[{}]: number the sections from 0 without gaps",
                instances.len()
            );
            problems.push(location.clone(), format!("{repeated}[{index}]"), message);
            return;
        }
        if *index == instances.len() {
            instances.push(location.clone());
        }
    }
}

enum VariableMatch {
    /// The setting, and the index of its section if that is repeated.
    Setting(&'static schema::Setting, usize),
    IndexTooLarge(&'static RepeatedSection),
    /// Not a setting, but not a mistake either.
    Ignored,
    Unknown,
}

fn match_variable(name: &str, value: &str) -> VariableMatch {
    if NON_SETTING_VARIABLES.contains(&name) {
        return VariableMatch::Ignored;
    }
    // `None` selects the settings outside of repeated sections.
    if let Some(setting) = catalog::settings_in(None).find(|setting| setting.variable(0) == name) {
        return VariableMatch::Setting(setting, 0);
    }
    if is_kubernetes_service_variable(name, value) {
        return VariableMatch::Ignored;
    }
    if let Some((repeated, number, _)) = split_indexed(name) {
        match number.parse::<usize>() {
            Ok(index) if index < repeated.max => {
                let setting = catalog::settings_in(Some(repeated.name)).find(|setting| setting.variable(index) == name);
                return setting.map_or(VariableMatch::Unknown, |setting| VariableMatch::Setting(setting, index));
            }
            _ => return VariableMatch::IndexTooLarge(repeated),
        }
    }
    VariableMatch::Unknown
}

/// Splits `AUTHMESH_ISSUERS_3_URL` into the section, `3` and `URL`.
fn split_indexed(name: &str) -> Option<(&'static RepeatedSection, &str, &str)> {
    let rest = name.strip_prefix(PREFIX)?;
    REPEATED_SECTIONS.iter().find_map(|repeated| {
        let rest = rest
            .strip_prefix(repeated.name.to_ascii_uppercase().as_str())?
            .strip_prefix('_')?;
        let (number, setting_name) = rest.split_once('_')?;
        let is_number = !number.is_empty() && number.bytes().all(|b| b.is_ascii_digit());
        is_number.then_some((repeated, number, setting_name))
    })
}

/// What looks like a comment at the end of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TrailingComment {
    /// `value # comment`
    Certain,
    /// `value #comment`. A `#` before a digit, as in `Store #12`, is not a comment.
    Possible,
}

/// Finds a comment outside of quotation marks.
fn find_comment(value: &str) -> Option<TrailingComment> {
    let mut quote = None;
    let mut previous = ' ';
    let mut rest = value.chars();
    while let Some(c) = rest.next() {
        match quote {
            Some(open) if c == open => quote = None,
            Some(_) => {}
            None if matches!(c, '"' | '\'') && !previous.is_alphanumeric() => quote = Some(c),
            None if c == '#' && previous.is_whitespace() => {
                return match rest.next() {
                    Some(next) if next.is_alphabetic() => Some(TrailingComment::Possible),
                    Some(next) if !next.is_whitespace() && next != '#' => None,
                    _ => Some(TrailingComment::Certain),
                };
            }
            None => {}
        }
        previous = c;
    }
    None
}

/// Finds the variable that `name` abbreviates: `AUTHMESH_LISTEN` is short for `AUTHMESH_SERVER_LISTEN`.
fn expand_abbreviation(name: &str) -> Option<String> {
    let index = name.split('_').find_map(|word| word.parse().ok()).unwrap_or(0);
    let name_words = variable_words(name);

    // On a tie, prefer a required setting, then the first in `SETTINGS`, where `server.listen` is the first listener.
    let (_, setting) = SETTINGS
        .iter()
        .filter_map(|setting| Some((count_omitted_words(&name_words, setting)?, setting)))
        .min_by_key(|(omitted, setting)| {
            let is_optional = !matches!(setting.fallback, schema::Fallback::Required { .. });
            (*omitted, is_optional)
        })?;
    Some(setting.variable(index))
}

/// The words of a variable's name, without the prefix and indexes. `ISSUER` and `ISSUERS` are the same word.
fn variable_words(name: &str) -> Vec<String> {
    name.strip_prefix(PREFIX)
        .unwrap_or_default()
        .split('_')
        .filter(|word| !word.is_empty() && word.parse::<usize>().is_err())
        .map(|word| word.strip_suffix('S').unwrap_or(word).to_owned())
        .collect()
}

/// How many words of the setting's variable `words` leaves out. `None` if it does not abbreviate that variable.
fn count_omitted_words(words: &[String], setting: &schema::Setting) -> Option<usize> {
    let setting_words = variable_words(&setting.variable(0));
    let mut rest = setting_words.iter();
    let is_subsequence = !words.is_empty() && words.iter().all(|word| rest.any(|other| other == word));
    is_subsequence.then(|| setting_words.len() - words.len())
}

fn unknown_variable_message(name: &str) -> String {
    // Keep the section's index in the suggestion.
    let index = split_indexed(name)
        .and_then(|(_, number, _)| number.parse().ok())
        .unwrap_or(0);
    let valid_names: BTreeSet<String> = SETTINGS
        .iter()
        .map(|setting| setting.variable(index))
        .chain(NON_SETTING_VARIABLES.map(str::to_owned))
        .collect();

    // Authmesh has no separate settings for ports, only addresses.
    let listener = name
        .strip_suffix("_PORT")
        .map(|section| match section {
            "AUTHMESH" => "AUTHMESH_SERVER_LISTEN".to_owned(),
            section => format!("{section}_LISTEN"),
        })
        .filter(|listener| valid_names.contains(listener));
    let suggestion = listener
        .or_else(|| expand_abbreviation(name))
        .or_else(|| suggest::nearest(name, valid_names.iter().map(String::as_str)).map(str::to_owned));

    match suggestion {
        Some(suggestion) => format!("is not a variable of authmesh: did you mean {suggestion}?"),
        None => "is not a variable of authmesh: remove it. `authmesh config default` lists all names.".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubernetes_service_variables_are_ignored() {
        for service in [
            "",
            "_ADMIN",
            "_REDIS",
            "_PORTAL",
            "_SUPPORT_PORT",
            "_EXPORT_2",
            "_ISSUERS_0",
            "_ROUTES_999999",
        ] {
            for (end, value) in [
                ("SERVICE_HOST", "10.0.0.9"),
                ("SERVICE_PORT", "80"),
                ("SERVICE_PORT_HTTP_ADMIN", "80"),
                ("PORT", "tcp://10.0.0.9:80"),
                ("PORT", "udp://[2001:db8::9]:53"),
                ("PORT_80_TCP", "tcp://10.0.0.9:80"),
                ("PORT_80_TCP_PROTO", "tcp"),
                ("PORT_80_TCP_PORT", "80"),
                ("PORT_53_UDP_ADDR", "10.0.0.9"),
            ] {
                let name = format!("AUTHMESH{service}_{end}");
                assert!(matches!(match_variable(&name, value), VariableMatch::Ignored), "{name}");
            }
        }
        for (name, value) in [
            ("AUTHMESH_PORT", "8400"),
            ("AUTHMESH_SERVER_PORT", "8400"),
            ("AUTHMESH_PORTS", "tcp://10.0.0.9:80"),
            ("AUTHMESH_PORT_X", "80"),
            ("AUTHMESH_PORT_1_TCP_X", "80"),
            ("AUTHMESH_REPORT_1", "80"),
            ("AUTHMESH_REPORT_1_TCP", "80"),
            ("AUTHMESH_ISSUERS_0_PORT", "80"),
        ] {
            assert!(matches!(match_variable(name, value), VariableMatch::Unknown), "{name}");
        }
    }

    #[test]
    fn comments_are_found_outside_of_quotation_marks() {
        for (value, found) in [
            ("a, b # ours", Some(TrailingComment::Certain)),
            ("a\t#", Some(TrailingComment::Certain)),
            ("# ours", Some(TrailingComment::Certain)),
            ("\"a\" # it's ours", Some(TrailingComment::Certain)),
            ("it's # ours", Some(TrailingComment::Certain)),
            ("a ## ours", Some(TrailingComment::Certain)),
            ("a #ours", Some(TrailingComment::Possible)),
            ("\"a # b\"", None),
            ("[\"a # b\", 'c #d']", None),
            ("Store #12, Store #13", None),
            ("a#b", None),
            ("https://a/#x", None),
            ("", None),
        ] {
            assert_eq!(find_comment(value), found, "{value:?}");
        }
    }

    #[test]
    fn shortened_names_are_completed() {
        for (short, full) in [
            ("AUTHMESH_LISTEN", "AUTHMESH_SERVER_LISTEN"),
            ("AUTHMESH_NODE", "AUTHMESH_CLUSTER_NODE"),
            ("AUTHMESH_KEY_RING_FILE", "AUTHMESH_CLUSTER_KEY_RING_FILE"),
            ("AUTHMESH_REDIS", "AUTHMESH_REDIS_URL"),
            ("AUTHMESH_DATABASE", "AUTHMESH_TOKENS_DATABASE"),
            ("AUTHMESH_ISSUER_URL", "AUTHMESH_ISSUERS_0_URL"),
            ("AUTHMESH_ISSUER_1_AUDIENCE", "AUTHMESH_ISSUERS_1_AUDIENCE"),
            ("AUTHMESH_ISSUERS_AUDIENCE", "AUTHMESH_ISSUERS_0_AUDIENCE"),
            ("AUTHMESH_LEVEL", "AUTHMESH_LOG_LEVEL"),
            ("AUTHMESH_AUDIENCE", "AUTHMESH_ISSUERS_0_AUDIENCE"),
        ] {
            assert_eq!(expand_abbreviation(short).as_deref(), Some(full), "{short}");
        }
        for other in [
            "AUTHMESH_",
            "AUTHMESH_WHATEVER_ELSE",
            "AUTHMESH_SERVER_LITSEN",
            "AUTHMESH_0",
        ] {
            assert_eq!(expand_abbreviation(other), None, "{other}");
        }
    }

    #[test]
    fn settings_do_not_collide_with_other_variables() {
        for setting in SETTINGS.iter() {
            let name = setting.variable(0);
            let is_link = is_kubernetes_service_variable(&name, "tcp://10.0.0.9:80");
            assert!(!is_link, "{name}");
            assert!(!NON_SETTING_VARIABLES.contains(&name.as_str()), "{name}");
        }
    }
}
