//! Tests how the chart handles secrets.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use authmesh_test_support::process::run;
use authmesh_test_support::tools;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::cases::rendered;
use crate::rendering::{self, Shape};

/// Returns all values of Secrets, as (name, key, value).
fn values(shape: &Shape) -> Vec<(String, String, Vec<u8>)> {
    let mut all = Vec::new();
    for secret in shape.all("Secret") {
        let name = secret["metadata"]["name"].as_str().unwrap();
        for (key, value) in secret["data"].as_object().into_iter().flatten() {
            let value = STANDARD.decode(value.as_str().unwrap()).expect("base64");
            all.push((name.to_owned(), key.clone(), value));
        }
        for (key, value) in secret["stringData"].as_object().into_iter().flatten() {
            all.push((
                name.to_owned(),
                key.clone(),
                value.as_str().unwrap().as_bytes().to_vec(),
            ));
        }
    }
    all
}

#[test]
fn secrets_only_occur_in_secret_objects() {
    let mut checked = 0;
    for (shape_name, shape) in &rendered().shapes {
        let elsewhere: String = shape
            .helm3
            .iter()
            .filter(|object| object["kind"] != "Secret")
            .map(ToString::to_string)
            .collect();
        for (secret, key, value) in values(shape) {
            let text = String::from_utf8(value).expect("text");
            // Check all parts that are long enough for a password or key.
            for part in text
                .split(|c: char| !c.is_ascii_alphanumeric() && !"+/=".contains(c))
                .filter(|part| part.len() >= 20)
            {
                checked += 1;
                assert!(!elsewhere.contains(part), "{shape_name}: {key} of {secret}");
            }
        }
        // They must not be in environment variables, which crash reports can contain.
        for (owner, _, pod) in shape.pods() {
            assert!(!pod.to_string().contains("secretKeyRef"), "{shape_name}: {owner}");
        }
    }
    assert!(checked > 50, "{checked}");
}

#[test]
fn mounted_secrets_exist_or_are_configured() {
    for (shape_name, shape) in &rendered().shapes {
        let mut created: BTreeSet<String> = shape
            .all("Secret")
            .map(|secret| secret["metadata"]["name"].as_str().unwrap().to_owned())
            .collect();
        created.extend(
            shape
                .all("Certificate")
                .map(|certificate| certificate["spec"]["secretName"].as_str().unwrap().to_owned()),
        );
        let given = fs::read_to_string(rendering::directory().join(format!("ci/{shape_name}-values.yaml"))).unwrap();
        // The Job of a GitOps sync mounts only what that sync creates.
        for (owner, _, pod) in shape.pods().iter().filter(|(owner, ..)| !owner.starts_with("Job ")) {
            for volume in pod["volumes"].as_array().into_iter().flatten() {
                let projected = volume["projected"]["sources"].as_array().into_iter().flatten();
                let names = projected
                    .map(|source| &source["secret"]["name"])
                    .chain([&volume["secret"]["secretName"]]);
                for name in names.filter_map(Value::as_str) {
                    assert!(
                        created.contains(name) || given.contains(name),
                        "{shape_name}: {owner} mounts {name}, which does not exist"
                    );
                }
            }
        }
        // Created secrets must be used.
        let pods: String = shape.pods().iter().map(|(_, _, pod)| pod.to_string()).collect();
        for name in created {
            // Only the chart signs with the authority.
            let is_used = !name.ends_with("-valkey-ca");
            assert_eq!(
                pods.contains(&format!("\"{name}\"")),
                is_used,
                "{shape_name}: {name} is used"
            );
        }
    }
}

#[test]
fn generated_key_rings_are_valid_and_unique() {
    let folder = tempfile::tempdir().unwrap();
    let mut seen = BTreeSet::new();
    for (shape_name, shape) in &rendered().shapes {
        let Some((_, _, ring)) = values(shape).into_iter().find(|(_, key, _)| key == "key-ring") else {
            assert_eq!(
                shape_name, "redis-client-secret",
                "a key ring is only missing if a secret is configured"
            );
            continue;
        };
        let path = folder.path().join(shape_name);
        fs::write(&path, &ring).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        let mut status = Command::new(tools::authmesh_binary());
        run(status.args(["keyring", "status"]).arg(&path));
        assert!(seen.insert(ring), "{shape_name}: the key ring is not unique");
        let secret = shape
            .all("Secret")
            .find(|secret| secret["data"]["key-ring"].is_string())
            .unwrap();
        assert_eq!(
            secret["metadata"]["annotations"]["helm.sh/resource-policy"], "keep",
            "{shape_name}"
        );
    }
}

/// A rollback applies an earlier manifest, and a GitOps sync applies a new rendering.
#[test]
fn no_manifest_contains_a_secret_that_is_in_use() {
    for (shape_name, shape) in &rendered().shapes {
        for secret in shape.all("Secret") {
            let metadata = &secret["metadata"];
            let at = format!("{shape_name}: {}", metadata["name"]);
            assert_eq!(
                metadata["annotations"]["helm.sh/hook"], "pre-install,pre-upgrade",
                "{at}"
            );
            let mut offline_secrets = shape.offline.iter().filter(|object| object["kind"] == "Secret");
            assert!(
                offline_secrets.all(|other| other["metadata"]["name"] != metadata["name"]),
                "{at}"
            );
        }
        let has_job = shape.offline.iter().any(|object| object["kind"] == "Job");
        assert_eq!(has_job, shape.all("Secret").count() > 0, "{shape_name}");
    }
}
