//! Tests the value `services`, and which changes restart the nodes. `tests/kubernetes` runs the Job and real services.

use std::fs;
use std::process::Command;

use authmesh_test_support::manual::block;
use authmesh_test_support::process::run;
use authmesh_test_support::{repository, tools};
use serde_json::{Value, json};

use super::cases::{NAME, merge, rendered, with};
use crate::rendering::{self, Shape};

fn shape() -> &'static Shape {
    &rendered().shapes["services"]
}

/// Renders one template of the release `authmesh` in the namespace `auth`, as a GitOps tool does.
fn render(template: &str, values: Value) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, with(values).to_string()).unwrap();
    run(Command::new(tools::helm3())
        .args(["template", "--namespace=auth", "--kube-version=1.30.0", "authmesh"])
        .arg(rendering::directory())
        .arg(format!("--show-only=templates/{template}.yaml"))
        .arg("--values")
        .arg(file.path()))
}

#[test]
fn services_are_added_to_the_followers() {
    let config: Value = toml::from_str(shape().config()).unwrap();
    let followers = [
        "legacy=orders-api",
        "orders=orders-api",
        "billing=billing-api",
        "reports=orders-api",
        "reports=billing-api",
        "orders-api=orders-api",
    ];
    assert_eq!(config["server"]["followers"], json!(followers));
    assert_eq!(config["server"]["followers_may_sign_out"], json!(["legacy", "orders"]));
    assert_eq!(config["routes"], json!([]), "a running node would keep its last route");
}

#[test]
fn the_job_may_write_only_the_secrets_of_services() {
    let billing = shape().one("Role", &format!("{NAME}-service-billing"));
    assert_eq!(billing["metadata"]["namespace"], "finance");
    for role in shape().all("Role") {
        for rule in role["rules"].as_array().unwrap() {
            assert_eq!(rule["resourceNames"], json!([role["metadata"]["name"]]));
        }
    }
}

#[test]
fn a_restricted_network_policy_admits_the_pods_of_services() {
    let peers = &shape().one("NetworkPolicy", NAME)["spec"]["ingress"][0]["from"];
    for (namespace, labels) in [
        ("finance", json!({"app.kubernetes.io/name": "billing"})),
        ("prod", json!({"team": "data"})),
    ] {
        let peer = json!({
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
            "podSelector": {"matchLabels": labels},
        });
        assert!(peers.as_array().unwrap().contains(&peer), "{peers}");
    }
}

#[test]
fn the_url_of_services_follows_the_listener() {
    for (mut values, url) in [
        (json!({"service": {"port": 80}}), "http://authmesh.auth.svc:80"),
        (
            json!({"tls": {"existingSecret": "a", "serverName": "a.example"}}),
            "https://a.example:8400",
        ),
        (
            json!({"workload": {"kind": "Sidecar"}, "service": {"port": 80}}),
            "http://127.0.0.1:8400",
        ),
    ] {
        merge(&mut values, json!({"services": [{"name": "orders-api"}]}));
        let job = render("secrets/services", values);
        assert!(job.contains(&format!("value: \"{url}\"")), "{job}");
    }
}

#[test]
fn pods_change_only_with_settings_that_need_a_restart() {
    let url = "https://login.example.com";
    let reloadable = json!({
        "issuers": [{"url": url, "audience": ["orders-api", "billing"]}],
        "services": [{"name": "billing", "maySignOut": true}],
        "routes": [{"path": "/admin", "scopes": "admin"}],
        "config": {"server": {"clients": "billing", "followers": "a=billing", "followers_may_sign_out": "a"}},
    });
    for (kind, template) in [("StatefulSet", "workload"), ("Sidecar", "sidecar")] {
        let pods = |mut values: Value| {
            merge(
                &mut values,
                json!({"workload": {"kind": kind}, "config": {"danger": {"any_audience": true}}}),
            );
            render(template, values)
        };
        let before = pods(json!({}));
        assert_eq!(pods(reloadable.clone()), before);
        for change in [
            json!({"config": {"server": {"explain": true}}}),
            json!({"issuers": [{"url": url, "audience": "orders-api", "leeway": "1s"}]}),
            json!({"issuers": [{"url": url}]}),
        ] {
            assert_ne!(pods(change.clone()), before, "{change}");
        }
    }
}

#[test]
fn services_of_the_manual_are_a_tested_shape() {
    let example = block("docs/run/kubernetes.md", "maySignOut").text;
    assert!(repository::read("helm/authmesh/ci/services-values.yaml").contains(&example));
    let reference = block("docs/run/kubernetes.md", "secretRef")
        .text
        .replace("authmesh", NAME);
    assert!(shape().notes.contains(reference.trim()), "{}", shape().notes);
}

#[test]
fn a_member_gets_the_settings_and_files_for_joining() {
    let example = block("helm/authmesh/README.md", "member: true").text;
    assert!(repository::read("helm/authmesh/ci/members-values.yaml").contains(&example));
    let shape = &rendered().shapes["members"];
    let config: Value = toml::from_str(shape.config()).unwrap();
    assert_eq!(config["server"]["followers"], json!(["orders-api=orders-api"]));
    assert!(shape.notes.contains("holds the cluster's keys"));

    let pod = &shape.member_patch.as_ref().unwrap()["spec"]["template"];
    let container = &pod["spec"]["containers"][0];
    assert_eq!(container["name"], "app");
    let variables = &shape.one("ConfigMap", &format!("{NAME}-members"))["data"];
    for section in ["cluster", "redis", "gossip"] {
        for (key, value) in config[section].as_object().unwrap() {
            let name = format!("authmesh_{section}_{key}").to_uppercase();
            assert_eq!(variables[&name], value.to_string().replace(['"', '[', ']'], ""));
            let mut entries = container["env"].as_array().unwrap().iter();
            assert!(entries.any(|entry| entry["name"] == name), "{name}");
        }
    }

    let sources = pod["spec"]["volumes"][0]["projected"]["sources"].as_array().unwrap();
    let files = sources
        .iter()
        .flat_map(|source| source["secret"]["items"].as_array().unwrap());
    let mut files: Vec<_> = files.map(|file| file["path"].as_str().unwrap()).collect();
    files.sort_unstable();
    assert_eq!(
        files,
        ["key-ring", "redis-ca.crt", "redis-password", "sentinel-password"]
    );

    let policy = &shape.one("NetworkPolicy", NAME)["spec"];
    let peers = json!([{"podSelector": {"matchLabels": pod["metadata"]["labels"]}}]);
    assert_eq!([&policy["ingress"][1]["from"], &policy["egress"][1]["to"]], [&peers; 2]);
}

#[test]
fn the_procedure_for_a_lost_key_ring_restarts_every_node_and_no_other_pod() {
    const LABEL: &str = "authmesh.dev/cluster";
    assert!(repository::read("docs/run/procedures.md").contains(&format!("delete pod -l {LABEL}=authmesh`")));
    let member = rendered().shapes["members"].member_patch.as_ref().unwrap();
    assert_eq!(member["spec"]["template"]["metadata"]["labels"][LABEL], NAME);
    for (shape_name, shape) in &rendered().shapes {
        let (node, _) = shape.node();
        for (owner, labels, pod) in shape.pods() {
            assert_eq!(labels[LABEL].is_string(), pod == node, "{shape_name}: {owner}");
        }
    }
}

#[test]
fn a_member_gets_unique_names_and_the_expected_number_of_nodes() {
    let values = json!({
        "services": [{"name": "users", "member": true}],
        "redis": {"url": []},
        "gossip": {"expect": 4, "extraSeeds": ["b-gossip.auth.svc:7946"]},
        "workload": {"extraEnv": [{"name": "AUTHMESH_CLUSTER_UNIQUE_NAMES", "value": "true"}]},
    });
    let members = render("members", values);
    assert!(members.contains("AUTHMESH_CLUSTER_UNIQUE_NAMES: \"true\""), "{members}");
    assert!(members.contains("AUTHMESH_GOSSIP_EXPECT: \"4\""), "{members}");
}
