//! Errors of presets.

use super::names;

/// A preset that is invalid or incomplete.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PresetError {
    /// There is no preset with this name.
    #[error("there is no preset {name:?}. Available presets: {}", names().collect::<Vec<_>>().join(", "))]
    Unknown {
        /// The unknown name.
        name: String,
    },
    /// The preset has no such parameter.
    #[error("the preset {preset} has no parameter {parameter:?}. It has: {known}")]
    NoSuchParameter {
        /// The name of the preset.
        preset: &'static str,
        /// The name of the parameter.
        parameter: String,
        /// The names of the preset's parameters, separated by commas.
        known: String,
    },
    /// A value does not match the pattern of its parameter.
    #[error("{parameter} of the preset {preset} must be {pattern}, such as {example}")]
    Value {
        /// The name of the preset.
        preset: &'static str,
        /// The name of the parameter.
        parameter: String,
        /// A description of the valid values.
        pattern: String,
        /// A valid value.
        example: String,
    },
    /// A parameter has no value.
    #[error("the preset {preset} needs {parameter}: {about}, such as {example}")]
    Missing {
        /// The name of the preset.
        preset: &'static str,
        /// The name of the parameter.
        parameter: String,
        /// The parameter's description.
        about: String,
        /// A valid value.
        example: String,
    },
    /// The audience is missing.
    #[error(
        "the preset {preset} needs an audience, otherwise it would accept tokens for any service. Set {audience}; or \
         use danger_any_audience"
    )]
    NoAudience {
        /// The name of the preset.
        preset: &'static str,
        /// The meaning of the audience at this provider.
        audience: String,
    },
    /// The preset cannot cover several tenants.
    #[error("the preset {preset} covers one issuer, not all tenants: build a provider for each issuer")]
    NotMultiTenant {
        /// The name of the preset.
        preset: &'static str,
    },
    /// The data file of the preset is invalid, which is a bug in this crate.
    #[error("the data file of the preset {preset} is invalid, which is a bug in authmesh: {what}")]
    Data {
        /// The name of the preset.
        preset: &'static str,
        /// What is wrong.
        what: String,
    },
}
