//! Describes all settings as JSON. The Helm chart uses it to reject values that a node would reject.

use authmesh_oidc::presets::{self, Preset};
use serde_json::{Map, Value, json};

use super::shape;
use crate::config::base::rules::{self, ValidationResult};
use crate::config::engine::kind::{BLIND_SERVE_LIMITS, ValueKind};
use crate::config::engine::schema::{Fallback, Setting};
use crate::config::load::env::NON_SETTING_VARIABLES;
use crate::config::load::order::ORDER;
use crate::config::settings::catalog::{REPEATED_SECTIONS, SETTINGS};

/// What `authmesh config settings` prints.
#[must_use]
pub fn settings_as_json() -> String {
    let settings: Map<String, Value> = SETTINGS
        .iter()
        .map(|setting| (setting.path.to_owned(), describe(setting)))
        .collect();
    // Sections such as `issuers`, with how often each may appear.
    let repeated_sections: Map<String, Value> = REPEATED_SECTIONS
        .iter()
        .map(|repeated| {
            (
                repeated.name.to_owned(),
                json!({"min": repeated.min, "max": repeated.max}),
            )
        })
        .collect();
    // Pairs of settings of which one must be less than the other.
    let order: Vec<Value> = ORDER
        .iter()
        .map(|(lesser, greater, may_be_equal)| json!({"lesser": lesser, "greater": greater, "equal": may_be_equal}))
        .collect();
    let presets: Map<String, Value> = presets::names()
        .filter_map(|name| Some((name.to_owned(), describe_preset(&Preset::named(name).ok()?))))
        .collect();
    let document = json!({
        "settings": settings,
        "repeated": repeated_sections,
        "order": order,
        "presets": presets,
        "other_variables": NON_SETTING_VARIABLES,
    });
    format!("{document:#}\n")
}

fn describe_preset(preset: &Preset) -> Value {
    let parameters: Map<String, Value> = preset
        .parameters()
        .map(|parameter| {
            let description = json!({
                "pattern": parameter.pattern,
                "default": parameter.default,
                "starts_with": parameter.starts_with,
                "example": parameter.example,
            });
            (parameter.name.to_owned(), description)
        })
        .collect();
    json!({"url": preset.issuer_template(), "parameters": parameters})
}

fn describe(setting: &Setting) -> Value {
    let (kind, limits) = kind_and_limits(setting);
    let mut fields = json!({"type": kind, "takes": setting.kind.describe(), "variable": setting.variable(0)});
    let default = match setting.fallback {
        Fallback::Fixed(text) => Some(text.to_owned()),
        Fallback::SdkDefault(text) => Some(text()),
        _ => None,
    };
    if let (Value::Object(fields), Value::Object(limits)) = (&mut fields, limits) {
        fields.extend(limits);
        fields.extend(default.map(|default| ("default".to_owned(), default.into())));
    }
    fields
}

/// The JSON name of the kind, and its limits. Durations are in milliseconds, sizes in bytes.
fn kind_and_limits(setting: &Setting) -> (&'static str, Value) {
    match setting.kind {
        ValueKind::Bool => ("bool", json!({})),
        ValueKind::Count { min, max } => ("count", json!({"min": min, "max": max})),
        ValueKind::Duration { min, max } => ("duration", json!({"min": min.as_millis(), "max": max.as_millis()})),
        ValueKind::Size { min, max } => ("size", json!({"min": min, "max": max})),
        ValueKind::Address { .. } => ("address", json!({})),
        ValueKind::File => ("file", json!({})),
        ValueKind::OutputFile => ("text", string_limits(setting, rules::output_file)),
        ValueKind::Text { rule, .. } => ("text", string_limits(setting, rule)),
        ValueKind::OneOf(words) => ("choice", json!({"words": words})),
        ValueKind::Fraction => ("share", json!({"pattern": shape::FRACTION})),
        ValueKind::List {
            min,
            max,
            rule,
            allow_spaces,
            ..
        } => {
            let mut limits = string_limits(setting, rule);
            limits["min"] = min.into();
            limits["max"] = max.into();
            limits["spaced"] = allow_spaces.into();
            ("texts", limits)
        }
        ValueKind::WhenBlind => {
            let (min, max) = BLIND_SERVE_LIMITS;
            ("when_blind", json!({"min": min.as_millis(), "max": max.as_millis()}))
        }
        ValueKind::Secret { .. } | ValueKind::Password => ("secret", json!({})),
    }
}

/// The length limit of a string setting, and the patterns that it must (`"must": true`) or must not match.
/// `rule` is the node's own validation of the setting, which supplies the error messages.
fn string_limits(setting: &Setting, rule: fn(&str) -> ValidationResult) -> Value {
    let Some(shape) = shape::for_setting(setting.path) else {
        return json!({});
    };
    let mut checks = Vec::new();
    if let Err(reason) = rule("") {
        checks.push(json!({"pattern": "^$", "must": false, "why": reason}));
    }
    for (pattern, reason) in shape::PASTE_MISTAKES {
        checks.push(json!({"pattern": pattern, "must": false, "why": reason}));
    }
    for check in &shape.checks {
        checks.push(json!({"pattern": check.pattern, "must": check.must_match, "why": check.reason(rule)}));
    }
    json!({"max_bytes": shape.max_bytes, "checks": checks})
}
