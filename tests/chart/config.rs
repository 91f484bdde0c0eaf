//! Tests the rendered configuration together with the files that the pod mounts.

use std::fs;
use std::path::{Path, PathBuf};

use authmesh_test_support::certificates::Authority;
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::{Process, command, run};
use authmesh_test_support::{eventually, tools};
use serde_json::Value;
use tempfile::TempDir;

use super::cases::rendered;
use super::live::output;
use crate::rendering::Shape;

/// A folder that represents the root of a pod, with only the secret files that the pod mounts.
pub(crate) struct Root {
    folder: TempDir,
}

impl Root {
    /// Creates the files that the pod mounts. `content` returns the content by file name, or `None` for a default text.
    pub(crate) fn of(shape: &Shape, content: impl Fn(&str) -> Option<String>) -> Self {
        let root = Self {
            folder: tempfile::tempdir().unwrap(),
        };
        let (pod, node) = shape.node();
        for mount in node["volumeMounts"].as_array().unwrap() {
            let volume = pod["volumes"]
                .as_array()
                .unwrap()
                .iter()
                .find(|volume| volume["name"] == mount["name"])
                .or_else(|| {
                    // This volume comes from a claim template of the StatefulSet.
                    assert_eq!(mount["name"], "authmesh-marks", "{mount}");
                    None
                });
            let folder = root.path(mount["mountPath"].as_str().unwrap());
            fs::create_dir_all(&folder).unwrap();
            let Some(volume) = volume else { continue };
            for source in volume["projected"]["sources"].as_array().into_iter().flatten() {
                let items = ["secret", "configMap"].map(|kind| source[kind]["items"].as_array());
                let items = items.into_iter().flatten().flatten().map(|item| &item["path"]);
                for path in items.chain([&source["serviceAccountToken"]["path"]]) {
                    if let Some(path) = path.as_str() {
                        root.put(&folder, path, &content);
                    }
                }
            }
            if volume["secret"].is_object() {
                root.put_secret(&folder, &content);
            }
        }
        root
    }

    /// Creates a complete secret, with the keys that values of the tests use.
    pub(crate) fn put_secret(&self, folder: &Path, content: &impl Fn(&str) -> Option<String>) {
        fs::create_dir_all(folder).unwrap();
        for key in [
            "client-secret",
            "secret",
            "database-password",
            "operators",
            "ring",
            "ca.crt",
            "key.pem",
        ] {
            self.put(folder, key, content);
        }
    }

    fn put(&self, folder: &Path, name: &str, content: &impl Fn(&str) -> Option<String>) {
        let text = content(name).unwrap_or_else(|| "a-secret-that-is-long-enough".to_owned());
        fs::write(folder.join(name), text).unwrap();
    }

    /// Converts a path in the pod to the real one.
    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.folder.path().join(path.trim_start_matches('/'))
    }

    /// Replaces paths of the pod in a text by the real ones.
    pub(crate) fn text(&self, text: &str) -> String {
        [
            "/run/secrets",
            "/run/authmesh-state",
            "/var/lib/authmesh",
            "/etc/authmesh",
        ]
        .iter()
        .fold(text.to_owned(), |text, path| {
            text.replace(path, &self.path(path).to_string_lossy())
        })
    }

    /// Returns the variables of the node's container, with `ip` as the address of the pod.
    pub(crate) fn variables(&self, node: &Value, ip: &str) -> Vec<(String, String)> {
        let mut known = Vec::<(String, String)>::new();
        for variable in node["env"].as_array().unwrap() {
            let name = variable["name"].as_str().unwrap();
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => "orders-authmesh-0".to_owned(),
                Some("status.podIP") => ip.to_owned(),
                Some(other) => panic!("{other}"),
                None => self.text(variable["value"].as_str().unwrap()),
            };
            let value = known.iter().fold(value, |value, (name, known)| {
                value.replace(&format!("$({name})"), known)
            });
            known.push((name.to_owned(), value));
        }
        known
    }
}

/// Returns the usual file contents: key rings, operators and certificates.
pub(crate) fn usual(authority: &Authority) -> impl Fn(&str) -> Option<String> {
    let generated = || run(command(tools::authmesh_binary()).args(["keyring", "generate"]));
    let ring = generated();
    let of_tokens = generated();
    let signed = authority.sign("node");
    let ca = fs::read_to_string(authority.certificate()).unwrap();
    let certificate = fs::read_to_string(signed.certificate).unwrap();
    let key = fs::read_to_string(signed.key).unwrap();
    move |name| match name {
        "key-ring" => Some(ring.clone()),
        "ring" => Some(of_tokens.clone()),
        "operators" => Some("jane:revoke:a-secret-that-is-long-enough".to_owned()),
        "ca.crt" | "redis-ca.crt" => Some(ca.clone()),
        "redis-client.crt" | "tls.crt" => Some(certificate.clone()),
        "redis-client.key" | "key.pem" | "tls.key" => Some(key.clone()),
        _ => None,
    }
}

/// This also ensures that all configured files are mounted.
#[test]
fn nodes_accept_all_rendered_configurations() {
    let authority = Authority::new();
    let content = usual(&authority);
    for (shape_name, shape) in &rendered().shapes {
        let root = Root::of(shape, &content);
        let (_, node) = shape.node();
        fs::write(root.path("/etc/authmesh/authmesh.toml"), root.text(shape.config())).unwrap();
        // Pods that listen on `[::]` may have a primary address of either family.
        let ipv6 = shape_name.contains("ipv6").then_some("2001:db8::9");
        for ip in ipv6.into_iter().chain(["10.0.0.9"]) {
            let mut check = command(tools::authmesh_binary());
            check.args(["config", "check"]);
            check.envs(
                root.variables(node, ip)
                    .into_iter()
                    .filter(|(name, _)| name != "POD_IP"),
            );
            let (good, text) = output(&mut check);
            assert!(good, "{shape_name} at {ip}: {text}\n{}", shape.config());
        }
    }
}

#[tokio::test]
async fn a_single_node_starts_without_a_snapshot_volume() {
    let shape = &rendered().variants["alone without a snapshot"];
    let root = Root::of(shape, usual(&Authority::new()));
    let issuer = Port::reserve();
    let config = root.text(shape.config());
    let config = config.replace("login.example.com", &issuer.address().to_string());
    fs::write(root.path("/etc/authmesh/authmesh.toml"), config).unwrap();
    assert_eq!(fs::read_dir(root.path("/run/authmesh-state")).unwrap().count(), 0);

    let mut serve = command(tools::authmesh_binary());
    serve.arg("serve").envs(root.variables(shape.node().1, "127.0.0.1"));
    serve.env("AUTHMESH_SERVER_LISTEN", "127.0.0.1:0");
    serve.env("AUTHMESH_ADMIN_LISTEN", "127.0.0.1:0");
    let node = Process::spawn("authmesh", serve);
    eventually("the node serves", async || node.log().contains("is serving")).await;
    // The pod's root file system is read-only, so the node must write into the mounted folder.
    assert!(root.path("/run/authmesh-state/authmesh").is_dir(), "{}", node.log());
}

#[test]
fn values_appear_in_the_configuration() {
    let shapes = &rendered().shapes;
    let contains = |shape: &str, lines: &[&str]| {
        for line in lines {
            let config = shapes[shape].config();
            assert!(
                config.lines().any(|own| own == *line),
                "{line} is missing in {shape}:\n{config}"
            );
        }
    };
    contains(
        "minimal",
        &[
            "name = \"orders-authmesh\"",
            "url = [\"rediss://redis.example.com:6379\"]",
            "listen = \"127.0.0.1:8500\"",
        ],
    );
    assert!(
        !shapes["minimal"].config().contains("expect"),
        "there is no expected number of members with Redis"
    );
    contains(
        "gossip-only",
        &["expect = 3", "seeds = [\"orders-authmesh-gossip.prod.svc:7946\"]"],
    );
    contains("gossip-hpa", &["expect = 5", "probe_period = \"500ms\""]);
    contains(
        "persistent-ipv6",
        &[
            "name = \"orders-prod\"",
            "listen = \"[::]:8400\"",
            "bind = \"[::]:7946\"",
        ],
    );
    contains(
        "many-settings",
        &[
            "max_connections = 1000000",
            "explain = true",
            "audience = [\"orders-api\", \"billing-api\"]",
            "client_id = \"orders \\\"api\\\"\"",
            "listen = \"0.0.0.0:8700\"",
            "listen = \"0.0.0.0:8900\"",
            "per_second = 50",
            "[issuers.preset]",
            "endpoint = \"http://otel-collector.monitoring.svc:4318\"",
            "email = \"\"",
        ],
    );
    contains("locked-down", &["listen = \"\""]);
    for absent in ["[redis]", "[gossip]"] {
        assert!(!shapes["single"].config().contains(absent));
    }
}

#[test]
fn schema_settings_and_values_page_are_up_to_date() {
    let rendered = rendered();
    for (name, wanted) in [
        ("values.schema.json", &rendered.schema),
        ("files/settings.json", &rendered.settings),
        ("VALUES.md", &rendered.values_page),
    ] {
        let path = crate::rendering::directory().join(name);
        if std::env::var_os("AUTHMESH_BLESS").is_some() {
            fs::write(&path, wanted).unwrap();
        }
        assert!(
            fs::read_to_string(&path).is_ok_and(|text| text == *wanted),
            "helm/authmesh/{name} is outdated, because values.yaml or the output of `authmesh config settings` has \
             changed: run this test with AUTHMESH_BLESS=1 and commit the file"
        );
    }
}
