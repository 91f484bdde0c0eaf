//! Tests what platforms expect of a chart: common labels, global values, service meshes and injected variables.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use authmesh_test_support::manual::block;
use authmesh_test_support::process::run;
use authmesh_test_support::{repository, tools};
use serde_json::{Value, json};

use super::cases::{NAME, rendered, with};
use crate::rendering::{self, Shape};

/// Returns the values that these tests render, by name.
pub(crate) fn variants() -> BTreeMap<&'static str, Value> {
    BTreeMap::from([
        ("labels", with_every_pod(labels())),
        ("global values", with_every_pod(global_values(false))),
        ("global registry", with_every_pod(global_values(true))),
        ("one pull secret", with(json!({"global": {"imagePullSecrets": "a"}}))),
        ("collectors", with_variables(collector_variables())),
        ("configured collector", configured_collector()),
        (
            "open egress",
            with_every_pod(json!({"networkPolicy": {"restrictEgress": false}})),
        ),
        ("own variables", with_variables(own_variables())),
        (
            "alone without a snapshot",
            with(json!({
                "workload": {"replicas": 1},
                "redis": {"url": ""},
                "gossip": {"enabled": false},
                "snapshot": {"enabled": false},
            })),
        ),
    ])
}

fn variant(name: &str) -> &'static Shape {
    &rendered().variants[name]
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Adds the values with which the chart creates each of its kinds of pods.
fn with_every_pod(mut values: Value) -> Value {
    values["redis"] = json!({"url": []});
    values["valkey"] = json!({"enabled": true});
    values["services"] = json!([{"name": "orders-api"}]);
    with(values)
}

/// Labels of which several are also the chart's own, or are set by two values.
fn labels() -> Value {
    let monitor = json!({"enabled": true, "labels": {"team": "monitoring"}});
    json!({
        "commonLabels": {
            "team": "identity",
            "tier": "common",
            "app.kubernetes.io/part-of": "shop",
            "app.kubernetes.io/name": "other",
            "app.kubernetes.io/instance": "other",
            "app.kubernetes.io/component": "other",
        },
        "workload": {
            "podLabels": {"tier": "pod", "authmesh.dev/cluster": "other"},
            "podAnnotations": {"checksum/config": "fixed"},
        },
        "secretJobs": {"podAnnotations": {"sidecar.istio.io/inject": "false"}},
        "metrics": {"serviceMonitor": monitor, "prometheusRule": monitor, "dashboard": monitor},
    })
}

/// Kustomize and Flux refuse such manifests.
#[test]
fn no_key_is_written_twice() {
    for (name, shape) in rendered().shapes.iter().chain(&rendered().variants) {
        assert!(shape.repeated_keys.is_empty(), "{name}: {:?}", shape.repeated_keys);
    }
}

#[test]
fn every_object_has_the_common_labels() {
    let shape = variant("labels");
    for object in shape.helm3.iter().chain(&shape.offline) {
        let metadata = &object["metadata"];
        assert_eq!(metadata["labels"]["app.kubernetes.io/part-of"], "shop", "{metadata}");
    }
}

#[test]
fn every_pod_has_the_common_labels() {
    for (owner, labels, _) in variant("labels").pods() {
        assert_eq!(labels["team"], "identity", "{owner}");
    }
}

fn jobs(shape: &Shape) -> Vec<&Value> {
    let jobs: Vec<&Value> = shape.offline.iter().filter(|object| object["kind"] == "Job").collect();
    assert_eq!(
        jobs.len(),
        2,
        "one generates the chart's secrets, and one those of services"
    );
    jobs
}

/// Argo CD may prune a Secret that has the label `instance`.
#[test]
fn secrets_of_jobs_have_the_common_labels_except_for_the_instance() {
    for job in jobs(variant("labels")) {
        let mut variables = list(&job["spec"]["template"]["spec"]["containers"][0]["env"]);
        let labels = variables.find(|variable| variable["name"] == "LABELS").unwrap();
        let labels: Value = serde_json::from_str(labels["value"].as_str().unwrap()).unwrap();
        assert_eq!(labels["team"], "identity");
        assert!(labels["app.kubernetes.io/instance"].is_null(), "{labels}");
    }
}

#[test]
fn pods_of_jobs_have_their_own_annotations() {
    for job in jobs(variant("labels")) {
        let annotations = &job["spec"]["template"]["metadata"]["annotations"];
        assert_eq!(*annotations, json!({"sidecar.istio.io/inject": "false"}));
    }
}

#[test]
fn labels_of_one_object_override_common_labels() {
    let shape = variant("labels");
    let pod = &shape.one("StatefulSet", NAME)["spec"]["template"];
    assert_eq!(pod["metadata"]["labels"]["tier"], "pod");

    let dashboard = format!("{NAME}-dashboard");
    for (kind, name) in [
        ("ServiceMonitor", NAME),
        ("PrometheusRule", NAME),
        ("ConfigMap", &dashboard),
    ] {
        assert_eq!(
            shape.one(kind, name)["metadata"]["labels"]["team"],
            "monitoring",
            "{kind}"
        );
    }
}

#[test]
fn no_value_overrides_a_label_that_a_selector_uses() {
    let shape = variant("labels");
    let assert_selects = |selector: &Value, object: &Value| {
        for (key, value) in selector.as_object().unwrap() {
            assert_eq!(object["metadata"]["labels"][key], *value, "{}", object["metadata"]);
        }
    };
    for workload in shape.all("StatefulSet").chain(shape.all("Deployment")) {
        assert_selects(
            &workload["spec"]["selector"]["matchLabels"],
            &workload["spec"]["template"],
        );
    }

    let gossip = shape.one("Service", &format!("{NAME}-gossip"));
    assert_selects(
        &gossip["spec"]["selector"],
        &shape.one("StatefulSet", NAME)["spec"]["template"],
    );
    let monitor = shape.one("ServiceMonitor", NAME);
    assert_selects(&monitor["spec"]["selector"]["matchLabels"], shape.one("Service", NAME));
}

#[test]
fn a_parent_chart_switches_the_chart_on_and_off() {
    let parent = tempfile::tempdir().unwrap();
    let dependency = json!({"name": "authmesh", "version": "*", "condition": "authmesh.enabled"});
    let chart = json!({"apiVersion": "v2", "name": "platform", "version": "1.0.0", "dependencies": [dependency]});
    fs::write(parent.path().join("Chart.yaml"), chart.to_string()).unwrap();
    let mut package = Command::new(tools::helm3());
    package.arg("package").arg(rendering::directory());
    run(package.arg("--destination").arg(parent.path().join("charts")));

    for is_enabled in [true, false] {
        let values = json!({"authmesh": with(json!({"enabled": is_enabled}))});
        fs::write(parent.path().join("values.yaml"), values.to_string()).unwrap();
        let mut template = Command::new(tools::helm3());
        let manifests = run(template.args(["template", "--kube-version=1.33.0"]).arg(parent.path()));
        assert_eq!(manifests.contains("kind: StatefulSet"), is_enabled, "{manifests}");
    }
}

fn global_values(uses_registry: bool) -> Value {
    json!({
        "global": {"imageRegistry": "mirror.example.com/hub", "imagePullSecrets": ["a", {"name": "b"}, "own"]},
        "useGlobalImageRegistry": uses_registry,
        "imagePullSecrets": [{"name": "own"}],
        "image": {"repository": "registry.example.com:5000/team/authmesh"},
        "test": {"image": {"repository": "curlimages/curl"}},
    })
}

fn repositories(shape: &Shape) -> BTreeSet<&str> {
    let pods = shape.pods().into_iter();
    pods.flat_map(|(_, _, pod)| list(&pod["containers"]).chain(list(&pod["initContainers"])))
        .map(|container| container["image"].as_str().unwrap().rsplit_once(':').unwrap().0)
        .collect()
}

#[test]
fn every_pod_has_the_global_pull_secrets_and_its_own() {
    let expected = json!([{"name": "own"}, {"name": "a"}, {"name": "b"}]);
    for (owner, _, pod) in variant("global values").pods() {
        assert_eq!(pod["imagePullSecrets"], expected, "{owner}");
    }
}

#[test]
fn a_single_global_pull_secret_needs_no_list() {
    let (pod, _) = variant("one pull secret").node();
    assert_eq!(pod["imagePullSecrets"], json!([{"name": "a"}]));
}

#[test]
fn the_global_registry_alone_moves_no_image() {
    let expected = [
        "registry.example.com:5000/team/authmesh",
        "docker.io/valkey/valkey",
        "curlimages/curl",
    ];
    assert_eq!(repositories(variant("global values")), expected.into());
}

#[test]
fn the_switch_moves_every_image_to_the_global_registry() {
    let expected = [
        "mirror.example.com/hub/team/authmesh",
        "mirror.example.com/hub/valkey/valkey",
        "mirror.example.com/hub/curlimages/curl",
    ];
    assert_eq!(repositories(variant("global registry")), expected.into());
}

#[test]
fn notes_say_when_the_global_registry_is_ignored() {
    for (name, shape) in &rendered().variants {
        let has_note = shape.notes.contains("ignores global.imageRegistry");
        assert_eq!(has_note, name == "global values", "{name}: {}", shape.notes);
    }
}

fn with_variables(variables: Value) -> Value {
    let mut values = with(json!({}));
    values["workload"]["extraEnv"] = variables;
    values
}

fn collector_variables() -> Value {
    json!([
        {"name": "HOST_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}},
        {"name": "TRACES_PORT", "value": "14318"},
        {"name": "OTEL_EXPORTER_OTLP_ENDPOINT", "value": "http://$(HOST_IP):4318"},
        {"name": "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "value": "https://[$(HOST_IP)]:$(TRACES_PORT)/v1/traces"},
        {"name": "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "value": "http://metrics.example.com/a:1"},
        {"name": "OTEL_EXPORTER_OTLP_LOGS_ENDPOINT", "valueFrom": {"secretKeyRef": {"name": "otel", "key": "url"}}},
    ])
}

fn configured_collector() -> Value {
    let mut values = with_variables(collector_variables());
    values["config"]["telemetry"]["endpoint"] = "http://collector.example.com:5318".into();
    values
}

/// Returns the ports of the egress rule for providers and collectors.
fn provider_ports(shape: &Shape) -> BTreeSet<i64> {
    let rule = list(&shape.one("NetworkPolicy", NAME)["spec"]["egress"])
        .last()
        .unwrap();
    list(&rule["ports"])
        .map(|port| port["port"].as_i64().unwrap())
        .collect()
}

#[test]
fn collectors_in_variables_are_reachable() {
    assert_eq!(provider_ports(variant("collectors")), [80, 443, 4318, 14318].into());
}

#[test]
fn variables_that_the_configuration_overrides_open_no_port() {
    assert_eq!(provider_ports(variant("configured collector")), [443, 5318].into());
}

#[test]
fn notes_name_each_collector_with_an_unknown_port() {
    let notes = &variant("collectors").notes;
    let unknown: Vec<&str> = notes
        .lines()
        .filter_map(|line| line.strip_prefix("The chart cannot see the collector's port in "))
        .collect();
    assert_eq!(unknown, ["OTEL_EXPORTER_OTLP_LOGS_ENDPOINT."]);
}

#[test]
fn the_switch_for_egress_keeps_only_the_ingress_rules() {
    for name in [NAME.to_owned(), format!("{NAME}-valkey")] {
        let restricted = &variant("global values").one("NetworkPolicy", &name)["spec"];
        let expected = json!({
            "podSelector": restricted["podSelector"],
            "policyTypes": ["Ingress"],
            "ingress": restricted["ingress"],
        });
        assert_eq!(variant("open egress").one("NetworkPolicy", &name)["spec"], expected);
    }
}

/// Variables that the chart also sets.
fn own_variables() -> Value {
    json!([
        {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIPs"}}},
        {"name": "AUTHMESH_CLUSTER_UNIQUE_NAMES", "value": "false"},
    ])
}

/// Helm 4 refuses a container that has a variable twice.
#[test]
fn extra_variables_replace_those_of_the_chart() {
    let (_, node) = variant("own variables").node();
    for variable in list(&own_variables()) {
        let found: Vec<&Value> = list(&node["env"])
            .filter(|own| own["name"] == variable["name"])
            .collect();
        assert_eq!(found, [variable]);
    }
}

#[test]
fn gossip_does_not_depend_on_an_extra_variable() {
    let (_, node) = variant("own variables").node();
    let variables: Vec<&Value> = list(&node["env"]).collect();
    let position = variables
        .iter()
        .position(|variable| variable["name"] == "AUTHMESH_GOSSIP_ADVERTISE");
    let position = position.unwrap();
    let source = variables[position - 1];
    assert_eq!(source["valueFrom"]["fieldRef"]["fieldPath"], "status.podIP");
    assert_eq!(
        variables[position]["value"],
        format!("$({}):7946", source["name"].as_str().unwrap())
    );
}

/// A sidecar that detects protocols waits for the caller, but in gossip the callee speaks first.
#[test]
fn gossip_is_declared_as_plain_tcp() {
    let service = rendered().shapes["minimal"].one("Service", &format!("{NAME}-gossip"));
    let port = list(&service["spec"]["ports"]).find(|port| port["port"] == 7946 && port["protocol"] != "UDP");
    assert_eq!(port.unwrap()["appProtocol"], "tcp");
}

/// Helm 3 and `kubectl apply` would apply a change of one such port to the other.
#[test]
fn no_service_has_two_ports_with_one_number() {
    for (name, shape) in &rendered().shapes {
        for service in shape.all("Service") {
            let ports = &service["spec"]["ports"];
            let numbers: BTreeSet<_> = list(ports).map(|port| port["port"].as_i64()).collect();
            assert_eq!(numbers.len(), list(ports).count(), "{name}: {ports}");
        }
    }
}

#[test]
fn values_for_istio_let_sidecars_reach_istiod() {
    let example = block("helm/authmesh/README.md", "istio-system").text;
    assert!(
        repository::read("helm/authmesh/ci/istio-values.yaml").contains(&example),
        "{example}"
    );

    let policy = rendered().shapes["istio"].one("NetworkPolicy", NAME);
    let mut rules = list(&policy["spec"]["egress"]);
    assert!(rules.any(|rule| rule["ports"] == json!([{"port": 15012}])), "{policy}");
}
