//! Tests that every setting that the chart accepts reaches the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::LazyLock;

use authmesh_test_support::process::run;
use authmesh_test_support::repository;
use authmesh_test_support::tools;
use serde_json::{Value, json};

use super::cases::{rendered, with};

/// The setting that is not in `authmesh.toml`. `only_variables_enable_tls` tests it.
const IN_A_VARIABLE: &str = "tls.listeners";

/// Values with one more setting, or all of a preset.
pub(crate) struct Case {
    pub(crate) values: Value,
    /// What `authmesh.toml` must contain, by path.
    expected: BTreeMap<String, Value>,
}

/// One case for each setting in the schema of the chart.
pub(crate) static CASES: LazyLock<Vec<Case>> = LazyLock::new(|| {
    let examples = examples();
    let alone = accepted()
        .into_iter()
        .filter(|path| !path.starts_with("issuers.preset.") && path != IN_A_VARIABLE);
    let alone = alone.map(|path| {
        let value = match path.as_str() {
            "issuers.url" => json!("https://login.example.com"),
            "issuers.audience" => json!("orders-api"),
            "audit.file" => json!("/var/lib/authmesh/audit.jsonl"),
            path => file(path).unwrap_or_else(|| examples[path].clone()),
        };
        Case::of(BTreeMap::from([(path, value)]))
    });
    let program: Value = serde_json::from_str(&printed("settings")).unwrap();
    let presets = program["presets"].as_object().unwrap().iter().map(|(name, preset)| {
        let parameters = preset["parameters"].as_object().unwrap().iter();
        let mut expected: BTreeMap<String, Value> = parameters
            .map(|(name, about)| (format!("issuers.preset.{name}"), about["example"].clone()))
            .collect();
        expected.insert("issuers.preset.name".to_owned(), json!(name));
        Case::of(expected)
    });
    alone.chain(presets).collect()
});

/// An example of a setting that names a file, which is in the secret `idp`.
fn file(path: &str) -> Option<Value> {
    let key = match path.rsplit('.').next()? {
        "operators_file" => "operators",
        "key_ring_file" => "ring",
        "ca_file" => "ca.crt",
        "private_key_file" => "key.pem",
        other if other.ends_with("_file") => "secret",
        _ => return None,
    };
    Some(json!(format!("/run/secrets/idp/{key}")))
}

impl Case {
    fn of(expected: BTreeMap<String, Value>) -> Self {
        let mut values = with(json!({
            "routes": [{"path": "/"}],
            "secretFiles": [{"name": "idp", "secretName": "idp"}],
        }));
        if expected.keys().any(|path| path.starts_with("tls.")) {
            values["tls"] = json!({"existingSecret": "authmesh-tls"});
        }
        for (path, value) in &expected {
            let mut keys = path.split('.');
            let section = keys.next().unwrap();
            let mut at = match section {
                "issuers" => &mut values["issuers"][0],
                "routes" => &mut values["routes"][0],
                _ => &mut values["config"][section],
            };
            if section == "tokens" {
                *at = json!({
                    "database": "postgres://auth@db.example.com/auth?sslmode=verify-full",
                    "key_ring_file": "/run/secrets/idp/ring",
                    "issuer": "https://auth.example.com",
                    "audience": "orders-api",
                });
            }
            if path == "issuers.own.signs_only_access_tokens" {
                at["jwks_url"] = json!("https://login.example.com/keys");
            }
            if path.starts_with("issuers.sign_out.") {
                at["sign_out"] = json!({
                    "client_secret_file": "/run/secrets/idp/secret",
                    "subject": ["POST https://login.example.com/users/{subject}/logout"],
                });
            }
            if path == "issuers.preset.name" {
                at.as_object_mut().unwrap().remove("url");
            }
            for key in keys {
                at = &mut at[key];
            }
            *at = value.clone();
        }
        Self { values, expected }
    }
}

/// The paths of all settings in the schema of the chart, without `config.`
fn accepted() -> BTreeSet<String> {
    fn collect(schema: &Value, path: &str, found: &mut BTreeSet<String>) {
        let Some(properties) = schema["properties"].as_object() else {
            found.insert(path.to_owned());
            return;
        };
        for (key, below) in properties {
            let path = if path.is_empty() {
                key.clone()
            } else {
                format!("{path}.{key}")
            };
            collect(below, &path, found);
        }
    }
    let schema: Value = serde_json::from_str(&repository::read("helm/authmesh/values.schema.json")).unwrap();
    let mut found = BTreeSet::new();
    collect(&schema["properties"]["config"], "", &mut found);
    for list in ["issuers", "routes"] {
        collect(&schema["properties"][list]["items"], list, &mut found);
    }
    found
}

/// The defaults and examples in the program's commented file, by path.
fn examples() -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    let mut section = String::new();
    for line in printed("default").lines().filter(|line| !line.starts_with("# ")) {
        let line = line.trim_start_matches('#');
        if line.starts_with('[') {
            section = line.trim_matches(['[', ']']).to_owned();
        } else if let Some((key, value)) = line.split_once(" = ") {
            let table: Value = toml::from_str(&format!("value = {value}")).unwrap();
            found.insert(format!("{section}.{key}"), table["value"].clone());
        }
    }
    found
}

fn printed(what: &str) -> String {
    run(Command::new(tools::authmesh_binary()).args(["config", what]))
}

/// The chart's and the node's own checks of these cases are in `chart_and_node_refuse_the_same_settings`.
#[test]
fn every_accepted_setting_reaches_the_nodes() {
    let configurations = &rendered().settings_refused;
    let configurations = &configurations[configurations.len() - CASES.len()..];
    let mut missing = accepted();
    assert!(missing.len() > 100, "{}", missing.len());
    for (case, (_, text)) in CASES.iter().zip(configurations) {
        let config: Value = toml::from_str(text).unwrap();
        for (path, value) in &case.expected {
            let mut found = &config;
            for key in path.split('.') {
                found = found.get(key).unwrap_or(&Value::Null);
                found = found.get(0).unwrap_or(found);
            }
            // Lists of texts are compared by their first element.
            assert_eq!(found, value.get(0).unwrap_or(value), "{path} in:\n{text}");
            missing.remove(path);
        }
    }
    assert_eq!(
        missing,
        BTreeSet::from([IN_A_VARIABLE.to_owned()]),
        "settings without a test"
    );
}

/// The README explains what is there.
#[test]
fn values_list_all_sections() {
    let sections: BTreeSet<String> = accepted()
        .iter()
        .filter_map(|path| path.split('.').next())
        .filter(|section| !["issuers", "routes"].contains(section))
        .map(str::to_owned)
        .collect();
    let listed = rendered().values["config"].as_object().unwrap();
    assert_eq!(listed.keys().cloned().collect::<BTreeSet<_>>(), sections);
}
