//! The types that describe settings and sections in the table of settings (`settings::table`).

use super::kind::ValueKind;

/// A row of the table of settings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Setting {
    /// Path with dots, and `[]` after the name of a repeated section: `issuers[].keys.soft_lifetime`.
    pub(crate) path: &'static str,
    pub(crate) kind: ValueKind,
    pub(crate) fallback: Fallback,
    /// Description for users. Limits, default and environment variable are added when it is shown.
    pub(crate) doc: &'static str,
}

/// What applies if the user does not set a setting. Values are strings such as `30s` or `RS256,ES256`, which are
/// parsed in the same way as the value of an environment variable.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fallback {
    Fixed(&'static str),
    SdkDefault(fn() -> String),
    /// A default that depends on the machine or on another setting.
    Computed {
        description: &'static str,
        example: &'static str,
        value: fn(&DefaultContext<'_>) -> String,
    },
    /// No value.
    Unset {
        example: &'static str,
    },
    /// The setting is required and must not be empty. The error message is "is missing: ", followed by `why`.
    Required {
        why: &'static str,
        /// A boolean setting that makes this one optional.
        unless: Option<&'static str>,
        example: &'static str,
    },
}

impl Fallback {
    /// The default, or else an example.
    pub(crate) fn example(&self) -> String {
        match self {
            Self::SdkDefault(default) => default(),
            Self::Fixed(text)
            | Self::Computed { example: text, .. }
            | Self::Unset { example: text }
            | Self::Required { example: text, .. } => (*text).to_owned(),
        }
    }
}

/// What a [`Fallback::Computed`] default may depend on.
#[derive(Debug)]
pub(crate) struct DefaultContext<'a> {
    pub(crate) host_name: &'a str,
    /// Value of the route's setting `sensitive`. False outside of routes.
    pub(crate) sensitive: bool,
    /// Value of `cluster.when_blind`.
    pub(crate) when_blind: &'a str,
}

#[derive(Debug)]
pub(crate) struct Section {
    /// Path, in the form of [`Setting::path`].
    pub(crate) path: &'static str,
    /// Description for users. Empty if the settings are shown as part of the previous section.
    pub(crate) doc: &'static str,
    /// One element for each field of the section's struct. `None` stands for a field that is a nested section.
    pub(crate) settings: &'static [Option<Setting>],
}

/// A section that can be repeated, such as `[[issuers]]`. It must have `min` to `max` instances.
#[derive(Debug)]
pub(crate) struct RepeatedSection {
    pub(crate) name: &'static str,
    pub(crate) min: usize,
    pub(crate) max: usize,
    /// The error message if there are too few.
    pub(crate) advice: &'static str,
}

impl Setting {
    /// The section: `issuers[].keys` for `issuers[].keys.soft_lifetime`.
    pub(crate) fn section(&self) -> &'static str {
        self.path.rsplit_once('.').map_or("", |(section, _)| section)
    }

    pub(crate) fn key(&self) -> &'static str {
        self.path.rsplit_once('.').map_or(self.path, |(_, key)| key)
    }

    /// The repeated section that contains the setting, if any.
    pub(crate) fn repeated_section(&self) -> Option<&'static str> {
        self.path.split_once("[]").map(|(repeated, _)| repeated)
    }

    /// The path with an index: `issuers[3].url`.
    pub(crate) fn numbered(&self, index: usize) -> String {
        numbered(self.path, index)
    }

    /// Whether an empty variable disables the feature. For all other settings, an empty variable counts as not set.
    pub(crate) fn is_off_when_empty(&self) -> bool {
        self.path == "admin.listen" || self.section() == "server.headers"
    }

    /// The name of the environment variable. `index` applies to repeated sections.
    pub(crate) fn variable(&self, index: usize) -> String {
        variable(&self.path.replacen("[]", &format!(".{index}"), 1))
    }
}

/// The environment variable for a path with dots: `AUTHMESH_SERVER_LISTEN` for `server.listen`.
pub(crate) fn variable(path: &str) -> String {
    format!("AUTHMESH_{}", path.replace('.', "_").to_ascii_uppercase())
}

/// Inserts an index into a path in the form of [`Setting::path`].
pub(crate) fn numbered(path: &str, index: usize) -> String {
    path.replacen("[]", &format!("[{index}]"), 1)
}

pub(crate) fn is_list_of_files(setting: &str) -> bool {
    setting.ends_with("_files")
}
