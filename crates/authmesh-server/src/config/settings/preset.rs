//! Presets: default settings of issuers for known providers.

use std::collections::BTreeMap;

use authmesh_oidc::presets::{self, PresetError, Provider};

use super::catalog;
use super::fields::IssuerPreset;
use crate::config::base::problem::Diagnostics;
use crate::config::base::rules::MULTI_TENANT_ADVICE;
use crate::config::base::units::format_duration;
use crate::config::engine::inputs::Inputs;
use crate::config::engine::kind::{InputValue, RawValue};
use crate::config::engine::schema::Setting;
use crate::config::engine::value_map::ValueMap;

const SECTION: &str = "issuers[].preset";
const NAME_KEY: &str = "name";

/// The settings that a preset provides for an issuer.
#[derive(Debug)]
pub(crate) struct Preset {
    /// For an unknown preset, the name is a placeholder (`NAME_KEY`) that is never shown.
    pub(crate) name: &'static str,
    /// Values by setting path, as strings such as `30s` or `RS256,ES256`. Empty if the preset is invalid.
    values: BTreeMap<&'static str, String>,
}

/// The keys of all preset parameters, such as `tenant` and `realm`.
pub(crate) fn parameters() -> impl Iterator<Item = &'static str> {
    catalog::settings_in(Some("issuers"))
        .filter(|setting| setting.section() == SECTION)
        .map(Setting::key)
        .filter(|key| *key != NAME_KEY)
}

impl Preset {
    /// Evaluates the preset of an issuer, if it has one, and reports its problems.
    pub(crate) fn for_issuer(index: usize, inputs: &Inputs, problems: &mut Diagnostics) -> Option<Self> {
        let path = |key: &str| format!("issuers[{index}].preset.{key}");

        let parameter_inputs: Vec<(&'static str, &InputValue)> = parameters()
            .filter_map(|name| inputs.values.get(&path(name)).map(|input| (name, input)))
            .collect();
        let Some(name_input) = inputs.values.get(&path(NAME_KEY)) else {
            for (name, input) in parameter_inputs {
                let message = "is a parameter of a preset, but there is no preset: set preset.name";
                problems.push(input.location.clone(), path(name), message);
            }
            return None;
        };

        let requested_name = non_empty_text(name_input)?;
        let Some(name) = presets::names().find(|name| *name == requested_name) else {
            let preset_names = presets::names().collect::<Vec<_>>().join(", ");
            let message = format!("is not a preset. Available: {preset_names}. `authmesh presets` describes them");
            problems.push(name_input.location.clone(), path(NAME_KEY), message);
            return Some(Self::invalid(NAME_KEY));
        };

        let mut parameters = BTreeMap::new();
        for (parameter, input) in &parameter_inputs {
            let Some(value) = non_empty_text(input) else {
                return Some(Self::invalid(name));
            };
            parameters.insert((*parameter).to_owned(), value);
        }
        let preset = IssuerPreset {
            name: name.to_owned(),
            parameters,
        };

        let no_audiences: &[String] = &[];
        match preset.provider(no_audiences) {
            Ok(provider) => Some(Self {
                name,
                values: provider_values(&provider),
            }),
            Err(error) => {
                let (key, message) = describe_error(&error);
                let input = inputs.values.get(&path(&key)).unwrap_or(name_input);
                problems.push(input.location.clone(), path(&key), message);
                Some(Self::invalid(name))
            }
        }
    }

    pub(crate) fn value(&self, setting: &Setting) -> Option<String> {
        self.values.get(setting.path).cloned()
    }

    fn invalid(name: &'static str) -> Self {
        Self {
            name,
            values: BTreeMap::new(),
        }
    }
}

fn non_empty_text(input: &InputValue) -> Option<String> {
    match &input.raw {
        RawValue::Text(text) if !text.is_empty() => Some(text.clone()),
        // `ValueKind::check` later reports a value that is empty or not a string.
        _ => None,
    }
}

fn provider_values(provider: &Provider) -> BTreeMap<&'static str, String> {
    let rules = &provider.rules;
    // The client ID is a placeholder, because only other fields of these rules are used.
    let logout = provider.logout_rules([""]);
    let covers = if logout.whole_subject { "subject" } else { "session" };
    let algorithms: Vec<&str> = rules.algorithms.iter().map(|algorithm| algorithm.name()).collect();
    BTreeMap::from([
        ("issuers[].url", provider.issuer.clone()),
        ("issuers[].algorithms", algorithms.join(",")),
        ("issuers[].typ", rules.types.join(",")),
        (
            "issuers[].audience_optional",
            rules.accepts_without_audience().to_string(),
        ),
        ("issuers[].logout.covers", covers.to_owned()),
        ("issuers[].logout.require_exp", logout.require_expiry.to_string()),
        ("issuers[].leeway", format_duration(rules.leeway)),
        (
            "issuers[].max_token_lifetime",
            format_duration(rules.max_token_lifetime),
        ),
    ])
}

/// Returns the key of the affected setting, and a message that does not repeat any value.
fn describe_error(error: &PresetError) -> (String, String) {
    match error {
        PresetError::NoSuchParameter {
            preset,
            parameter,
            known,
        } => (
            parameter.clone(),
            format!("is not a parameter of the preset {preset}. It has: {known}"),
        ),
        PresetError::Value {
            preset,
            parameter,
            pattern,
            example,
        } => {
            let mut message = format!("must be {pattern}, such as \"{example}\", for the preset {preset}");
            if presets::Preset::named(preset).is_ok_and(|preset| preset.is_multi_tenant()) {
                message = format!("{message}. {MULTI_TENANT_ADVICE}");
            }
            (parameter.clone(), message)
        }
        PresetError::Missing {
            preset,
            parameter,
            about,
            example,
        } => (
            parameter.clone(),
            format!("is missing: the preset {preset} needs it. {about}, such as \"{example}\""),
        ),
        // Other errors cannot occur here: the name is known and no audience is required.
        other => (NAME_KEY.to_owned(), format!("cannot be used: {other}")),
    }
}

/// The preset of an issuer, from checked settings.
pub(crate) fn from_settings(index: usize, settings: &ValueMap) -> Option<IssuerPreset> {
    let text = |key: &str| settings.text(&format!("issuers[{index}].preset.{key}"));
    let parameters = parameters().filter_map(|key| Some((key.to_owned(), text(key)?.to_owned())));
    Some(IssuerPreset {
        name: text(NAME_KEY)?.to_owned(),
        parameters: parameters.collect(),
    })
}
