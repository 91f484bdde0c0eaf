//! Selects the value of each setting from file, environment and defaults, and checks it.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use super::env::Environment;
use super::order;
use crate::config::base::problem::{Diagnostics, Location};
use crate::config::base::rules;
use crate::config::base::source::{self, ConfigFile};
use crate::config::checks::own_tokens;
use crate::config::engine::inputs::Inputs;
use crate::config::engine::kind::{InputValue, ValueKind};
use crate::config::engine::schema::{self, DefaultContext, Fallback, Setting};
use crate::config::engine::value::Value;
use crate::config::engine::value_map::{ValueEntry, ValueMap};
use crate::config::settings::catalog::{self, REPEATED_SECTIONS, SETTINGS};
use crate::config::settings::preset::Preset;

const NO_FILE_ADVICE: &str = "no file was read, and no variable sets an issuer. Pass --config FILE or set \
    AUTHMESH_CONFIG. To run without a file, set AUTHMESH_ISSUERS_0_URL and AUTHMESH_ISSUERS_0_AUDIENCE.";

/// Where the value of a setting came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// The default, or no value at all.
    Default,
    File {
        /// Path of the file as it was given.
        path: Arc<str>,
        /// Line, counted from 1.
        line: u32,
    },
    /// An environment variable, by its name.
    Env(String),
    /// A preset with this name.
    Preset(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { path, line } => write!(f, "from {path}:{line}"),
            Self::Env(var) => write!(f, "from {var}"),
            Self::Preset(name) => write!(f, "preset {name}"),
        }
    }
}

/// A setting with the value that is in effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectiveSetting {
    /// Path of the setting, such as `issuers[0].url`.
    pub setting: String,
    /// The value as TOML. `None` if it is not set. Secrets are `"(redacted)"`.
    pub value: Option<String>,
    pub secret: bool,
    pub source: Source,
}

pub(crate) fn resolve(
    inputs: &Inputs,
    env: &Environment,
    file: Option<&ConfigFile>,
    problems: &mut Diagnostics,
) -> ValueMap {
    let host_name = env.host_name();
    let mut resolver = Resolver {
        inputs,
        file,
        problems,
        host_name: &host_name,
        resolved: ValueMap {
            entries: BTreeMap::new(),
            counts: BTreeMap::new(),
            unreadable_files: BTreeMap::new(),
        },
    };

    // Repeated sections come last, because the section `danger` can make their settings optional.
    for setting in catalog::settings_in(None) {
        resolver.resolve_setting(setting, 0, &Location::Missing, None);
    }
    // Some settings must not exceed others. If the user has set one of such a pair, the other's default is adjusted.
    order::adjust_defaults(&mut resolver.resolved, None, 0);

    for repeated in REPEATED_SECTIONS {
        let instances = inputs.instances.get(repeated.name).map_or(&[][..], Vec::as_slice);
        // With a token database, the node issues its own tokens, and with the cache API it may only cache data.
        let has_other_job = ["tokens.database", "cache_api.listen"]
            .iter()
            .any(|path| resolver.resolved.is_set(path));
        let is_optional = repeated.name == "issuers" && has_other_job;
        if instances.len() < repeated.min && !is_optional && !inputs.malformed.contains(repeated.name) {
            match file {
                Some(file) => {
                    let location = Location::File {
                        path: Arc::clone(&file.name),
                        line: None,
                        column: None,
                    };
                    resolver.problems.push(location, repeated.name, repeated.advice);
                }
                None => resolver.problems.push(Location::Missing, "", NO_FILE_ADVICE),
            }
        }

        resolver.resolved.counts.insert(repeated.name, instances.len());
        for (index, section_location) in instances.iter().enumerate() {
            let preset = match repeated.name {
                "issuers" => Preset::for_issuer(index, inputs, resolver.problems),
                _ => None,
            };
            for setting in catalog::settings_in(Some(repeated.name)) {
                resolver.resolve_setting(setting, index, section_location, preset.as_ref());
            }
            order::adjust_defaults(&mut resolver.resolved, Some(repeated.name), index);
        }
    }

    for issuer in 0..resolver.resolved.count("issuers") {
        order::cap_soft_timeout(&mut resolver.resolved, issuer);
    }
    resolver.resolved
}

struct Resolver<'a> {
    inputs: &'a Inputs,
    file: Option<&'a ConfigFile>,
    problems: &'a mut Diagnostics,
    host_name: &'a str,
    resolved: ValueMap,
}

impl Resolver<'_> {
    /// `index` selects the instance of a repeated section, and is 0 for other sections.
    fn resolve_setting(
        &mut self,
        setting: &'static Setting,
        index: usize,
        section_location: &Location,
        preset: Option<&Preset>,
    ) {
        let path = setting.numbered(index);
        let preset_value = preset.and_then(|preset| preset.value(setting));
        // An invalid preset supplies no URL. Its problem has been reported, so do not report the URL as missing too.
        let preset_sets_url = preset.is_some() && setting.path == "issuers[].url";
        let input = self.inputs.values.get(&path);
        let location = input.map_or(section_location, |input| &input.location).clone();

        let missing_reason = match &setting.fallback {
            Fallback::Required { .. } if input.is_none() && preset_sets_url => None,
            Fallback::Required { why, unless, .. } if input.is_none_or(InputValue::is_empty) => {
                // Avoid a second error if the value of the `unless` setting was rejected.
                let is_optional = unless.is_some_and(|path| self.resolved.flag(path) || self.resolved.is_invalid(path));
                (!is_optional).then_some(why)
            }
            _ => None,
        };
        let value = if let Some(reason) = missing_reason {
            let state = if input.is_some() { "empty" } else { "missing" };
            self.problems
                .push(location.clone(), path.as_str(), format!("is {state}: {reason}"));
            None
        } else if let Some(input) = input {
            let value = self.kind_of(setting, index).check(&path, input, self.problems);
            value.and_then(|value| self.resolve_file(&path, setting.kind, value, &location))
        } else if let Some(text) = &preset_value {
            let input = setting.kind.read(text, location.clone());
            setting.kind.check(&path, &input, self.problems)
        } else if preset_sets_url {
            None
        } else {
            self.default_value(setting, index, &path)
        };

        let is_invalid = value.is_none() && (input.is_some() || missing_reason.is_some());
        let entry = ValueEntry {
            setting,
            value,
            is_invalid,
            location,
            is_set: input.is_some(),
            preset: match (input, preset_value) {
                (None, Some(_)) => preset.map(|preset| preset.name),
                _ => None,
            },
        };
        self.resolved.entries.insert(path, entry);
    }

    /// An application may put any string into `iss`, and the node never calls it.
    fn kind_of(&self, setting: &Setting, index: usize) -> ValueKind {
        match setting.path {
            "issuers[].url" if self.has_own_tokens(index) => ValueKind::Text {
                description: "a name",
                rule: rules::line,
            },
            _ => setting.kind,
        }
    }

    fn has_own_tokens(&self, index: usize) -> bool {
        own_tokens::ENABLING_KEYS
            .iter()
            .filter_map(|key| self.inputs.values.get(&format!("issuers[{index}].{key}")))
            .any(|input| !input.is_empty())
    }

    fn default_value(&mut self, setting: &'static Setting, index: usize, path: &str) -> Option<Value> {
        let text = match &setting.fallback {
            Fallback::Fixed(text) => (*text).to_owned(),
            Fallback::SdkDefault(default) => default(),
            Fallback::Computed { value, .. } => {
                let sensitive = setting
                    .repeated_section()
                    .is_some_and(|repeated| self.resolved.flag(&format!("{repeated}[{index}].sensitive")));
                let when_blind = self.resolved.value("cluster.when_blind").and_then(Value::to_toml);
                value(&DefaultContext {
                    host_name: self.host_name,
                    sensitive,
                    when_blind: when_blind.as_deref().unwrap_or("serve").trim_matches('"'),
                })
            }
            Fallback::Unset { .. } => return None,
            // The setting is missing, but an option of the section `danger` has made it optional.
            Fallback::Required { .. } => String::new(),
        };
        let input = setting.kind.read(&text, Location::Missing);
        setting.kind.check(path, &input, self.problems)
    }

    /// Resolves the path of a file and checks that an input file can be read. Returns other values unchanged.
    fn resolve_file(&mut self, setting: &str, kind: ValueKind, value: Value, location: &Location) -> Option<Value> {
        let folder = match (location, self.file) {
            (Location::File { .. }, Some(file)) => &*file.folder,
            _ => Path::new(""),
        };
        let path = match value {
            Value::File(path) => folder.join(path),
            // Such files may be missing.
            Value::List(paths) if schema::is_list_of_files(setting) => {
                let resolved = paths
                    .iter()
                    .map(|path| folder.join(path).display().to_string())
                    .collect();
                return Some(Value::List(resolved));
            }
            _ => return Some(value),
        };

        if matches!(kind, ValueKind::OutputFile) {
            // The node creates other files in the parent directory, which a bare file name lacks.
            return Some(Value::File(std::path::absolute(&path).unwrap_or(path)));
        }

        match source::open_regular(&path) {
            Ok(_) => Some(Value::File(path)),
            Err(error) => {
                // Do not repeat the path, which may be the secret itself by mistake.
                let message = format!("names a file that {error}");
                self.problems.push(location.clone(), setting, message);
                self.resolved
                    .unreadable_files
                    .insert(setting.to_owned(), Value::File(path));
                None
            }
        }
    }
}

impl ValueMap {
    /// All settings with their sources, in the order of [`SETTINGS`].
    pub(crate) fn effective(&self) -> Vec<EffectiveSetting> {
        let mut out = Vec::with_capacity(self.entries.len());
        let mut last_repeated: Option<&str> = None;
        for setting in SETTINGS.iter() {
            match setting.repeated_section() {
                None => out.extend(self.effective_setting(setting, 0)),
                Some(repeated) if last_repeated != Some(repeated) => {
                    for index in 0..self.count(repeated) {
                        out.extend(
                            catalog::settings_in(Some(repeated)).filter_map(|s| self.effective_setting(s, index)),
                        );
                    }
                    last_repeated = Some(repeated);
                }
                Some(_) => {}
            }
        }
        out
    }

    fn effective_setting(&self, setting: &'static Setting, index: usize) -> Option<EffectiveSetting> {
        let path = setting.numbered(index);
        let entry = self.entries.get(&path)?;
        let is_secret = entry.setting.kind.is_secret();
        let source = match &entry.location {
            Location::File {
                path, line: Some(line), ..
            } if entry.is_set => Source::File {
                path: Arc::clone(path),
                line: *line,
            },
            Location::Env { var } if entry.is_set => Source::Env(var.clone()),
            _ => match entry.preset {
                Some(name) => Source::Preset(name.to_owned()),
                None => Source::Default,
            },
        };

        let value = entry
            .value
            .as_ref()
            .or(self.unreadable_files.get(&path))
            .map(|value| value.to_toml().unwrap_or_else(|| "\"(redacted)\"".to_owned()));
        Some(EffectiveSetting {
            setting: path,
            value,
            secret: is_secret,
            source,
        })
    }
}
