//! Tests the rendered manifests for all example values.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use authmesh_test_support::process::run;
use authmesh_test_support::tools;
use serde_json::Value;

use super::cases::{NAME, rendered};
use crate::rendering::Shape;

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn name(object: &Value) -> String {
    format!("{} {}", text(&object["kind"]), text(&object["metadata"]["name"]))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Whether the selector matches the labels. Empty selectors, which match everything, are never intended.
fn selects(selector: &Value, labels: &Value) -> bool {
    let selector = selector.as_object().filter(|selector| !selector.is_empty());
    selector.is_some_and(|selector| selector.iter().all(|(key, value)| labels[key] == *value))
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let all = list(&pod["containers"]).chain(list(&pod["initContainers"]));
    all.filter(|container| container["$patch"].is_null())
}

#[test]
fn helm_lint_accepts_all_examples() {
    let rendered = rendered();
    assert!(rendered.shapes.len() >= 12, "{}", rendered.shapes.len());
    for (shape, lint) in &rendered.lint {
        for (helm, error) in lint {
            assert_eq!(*error, None, "{helm} lint, {shape}");
        }
    }
}

#[test]
fn both_helms_create_the_same_manifests() {
    for (name_of, shape) in &rendered().shapes {
        let sorted = |objects: &[Value]| -> BTreeMap<String, Value> {
            let mut all = BTreeMap::new();
            for object in objects {
                let mut object = object.clone();
                // Ignore random values and times, which differ each time.
                if object["kind"] == "Secret" {
                    object["data"] = Value::Null;
                    object["stringData"] = Value::Null;
                    if let Some(issued) = object.pointer_mut("/metadata/annotations/authmesh-issued") {
                        *issued = Value::Null;
                    }
                }
                assert!(
                    all.insert(name(&object), object.clone()).is_none(),
                    "{name_of}: {} occurs twice",
                    name(&object)
                );
            }
            all
        };
        let three = sorted(&shape.helm3);
        let four = sorted(&shape.helm4);
        for (key, object) in &three {
            assert_eq!(Some(object), four.get(key), "{name_of}: {key}");
        }
        assert_eq!(three.len(), four.len(), "{name_of}");
    }
}

#[test]
fn manifests_match_the_schemas_of_kubernetes() {
    let rendered = rendered();
    assert!(rendered.invalid.is_empty(), "{}", rendered.invalid.join("\n"));
    assert!(
        rendered.unknown.is_empty(),
        "there is no schema for {:?}",
        rendered.unknown
    );
    assert!(rendered.judged > 100, "{} manifests", rendered.judged);
    assert!(!rendered.found.is_empty());
    for (index, found) in rendered.found.iter().enumerate() {
        assert!(
            *found > 0,
            "the validation did not find the error in invalid manifest {index}"
        );
    }
}

#[test]
fn pods_are_restricted() {
    for (shape_name, shape) in &rendered().shapes {
        for (owner, _, pod) in shape.pods() {
            let at = format!("{shape_name}: {owner}");
            if owner != "the patch" {
                assert_eq!(pod["automountServiceAccountToken"], false, "{at}");
                assert_eq!(pod["securityContext"]["runAsNonRoot"], true, "{at}");
                assert_eq!(
                    pod["securityContext"]["seccompProfile"]["type"], "RuntimeDefault",
                    "{at}"
                );
                assert_eq!(pod["enableServiceLinks"], false, "{at}");
            }
            for forbidden in ["hostNetwork", "hostPID", "hostIPC", "shareProcessNamespace"] {
                assert!(pod[forbidden].is_null(), "{at}: {forbidden}");
            }
            for volume in list(&pod["volumes"]) {
                assert!(volume["hostPath"].is_null(), "{at}");
            }
            let mut count = 0;
            for container in containers(pod) {
                count += 1;
                let security = &container["securityContext"];
                assert_eq!(security["runAsNonRoot"], true, "{at}");
                assert_eq!(security["readOnlyRootFilesystem"], true, "{at}");
                assert_eq!(security["allowPrivilegeEscalation"], false, "{at}");
                assert_eq!(security["capabilities"]["drop"][0], "ALL", "{at}");
                assert!(security["privileged"].is_null(), "{at}");
                assert!(container["resources"]["limits"]["memory"].is_string(), "{at}");
                assert!(container["resources"]["requests"]["cpu"].is_string(), "{at}");
                let image = text(&container["image"]);
                assert!(image.contains([':', '@']), "{at}: {image}");
                assert!(!image.ends_with(":latest"), "{at}: {image}");
            }
            assert!(count > 0, "{at}: no container");
        }
    }
}

#[test]
fn selectors_only_match_the_intended_pods() {
    for (shape_name, shape) in &rendered().shapes {
        let pods = shape.pods();
        let found = |selector: &Value| -> Vec<&str> {
            pods.iter()
                .filter(|(_, labels, _)| selects(selector, labels))
                .map(|(owner, ..)| owner.as_str())
                .collect()
        };
        for object in &shape.helm3 {
            let at = format!("{shape_name}: {}", name(object));
            let spec = &object["spec"];
            let selector = match text(&object["kind"]) {
                "Service" => &spec["selector"],
                "NetworkPolicy" => &spec["podSelector"]["matchLabels"],
                "PodDisruptionBudget" | "StatefulSet" | "Deployment" | "PodMonitor" => &spec["selector"]["matchLabels"],
                "ServiceMonitor" => {
                    let services: Vec<_> = shape
                        .all("Service")
                        .filter(|service| selects(&spec["selector"]["matchLabels"], &service["metadata"]["labels"]))
                        .map(|service| text(&service["metadata"]["name"]))
                        .collect();
                    assert_eq!(services.len(), 1, "{at} selects {services:?}");
                    continue;
                }
                _ => continue,
            };
            let valkey = text(&object["metadata"]["name"]).contains("valkey");
            let found = found(selector);
            assert_eq!(found.len(), 1, "{at} selects {found:?}");
            assert_eq!(found[0].contains("valkey"), valkey, "{at} selects {found:?}");
            assert!(!found[0].starts_with("Pod "), "{at} selects {found:?}");
            assert!(!found[0].starts_with("Job "), "{at} selects {found:?}");
        }
    }
}

#[test]
fn ports_of_services_and_containers_exist() {
    for (shape_name, shape) in &rendered().shapes {
        for service in shape.all("Service") {
            let at = format!("{shape_name}: {}", name(service));
            let pods = shape.pods();
            let (_, _, pod) = pods
                .iter()
                .find(|(_, labels, _)| selects(&service["spec"]["selector"], labels))
                .expect("a pod");
            for port in list(&service["spec"]["ports"]) {
                // The target defaults to the port.
                let target = if port["targetPort"].is_null() {
                    &port["port"]
                } else {
                    &port["targetPort"]
                };
                let protocol = |port: &Value| port["protocol"].as_str().unwrap_or("TCP").to_owned();
                let exists = containers(pod)
                    .flat_map(|container| list(&container["ports"]))
                    .any(|own| {
                        (own["name"] == *target || own["containerPort"] == *target) && protocol(own) == protocol(port)
                    });
                assert!(exists, "{at}: no container has the port {target}");
            }
        }
        let (_, node) = shape.node();
        let config = shape.config();
        for port in list(&node["ports"]) {
            let number = format!(":{}\"", port["containerPort"]);
            assert!(
                config.contains(&number),
                "{shape_name}: nothing listens on {number}: {config}"
            );
        }
    }
}

#[test]
fn liveness_only_depends_on_the_process() {
    for (shape_name, shape) in &rendered().shapes {
        let (_, node) = shape.node();
        assert_eq!(node["livenessProbe"]["httpGet"]["path"], "/livez", "{shape_name}");
        assert_eq!(node["startupProbe"]["httpGet"]["path"], "/livez", "{shape_name}");
        assert_eq!(node["readinessProbe"]["httpGet"]["path"], "/readyz", "{shape_name}");
        for probe in ["livenessProbe", "startupProbe", "readinessProbe"] {
            assert_eq!(node[probe]["httpGet"]["port"], 8400, "{shape_name}");
        }
    }
}

/// The image has no shell, so the pause before a stop must not need one.
#[test]
fn kubelet_delays_the_stop_of_nodes() {
    for (shape_name, shape) in &rendered().shapes {
        let (pod, node) = shape.node();
        assert!(node["command"].is_null(), "{shape_name}");
        let stop = &node["lifecycle"]["preStop"];
        assert!(stop["exec"].is_null(), "{shape_name}");
        let pause = stop["sleep"]["seconds"].as_i64().unwrap_or(0);
        assert_eq!(
            pause,
            if shape_name == "persistent-ipv6" { 0 } else { 5 },
            "{shape_name}"
        );
        if let Some(grace) = pod["terminationGracePeriodSeconds"].as_i64() {
            assert!(grace >= pause + 10, "{shape_name}: {grace}");
        }
    }
}

/// Pods of a StatefulSet keep their names.
#[test]
fn only_pods_of_a_statefulset_have_unique_names() {
    let mut unique = 0;
    for (shape_name, shape) in &rendered().shapes {
        let (_, node) = shape.node();
        let variable = list(&node["env"]).find(|variable| variable["name"] == "AUTHMESH_CLUSTER_UNIQUE_NAMES");
        let is_named = |set: &Value| !text(&set["metadata"]["name"]).contains("valkey");
        let is_set = shape.all("StatefulSet").any(is_named);
        // Other releases may have pods with the same names.
        let mut lines = shape.config().lines();
        let is_alone = !lines.any(|line| line.starts_with("seeds") && line.matches(':').count() > 1);
        let expected = is_set && is_alone;
        assert_eq!(variable.is_some(), expected, "{shape_name}");
        assert!(
            variable.is_none_or(|variable| variable["value"] == "true"),
            "{shape_name}"
        );
        assert!(!shape.config().contains("unique_names"), "{shape_name}");
        unique += usize::from(expected);
    }
    assert!(unique > 0, "{unique}");
    assert!(unique < rendered().shapes.len(), "{unique}");
}

#[test]
fn members_can_join_before_they_are_ready() {
    for (shape_name, shape) in &rendered().shapes {
        let has_gossip = shape.config().contains("[gossip]");
        let headless = shape
            .all("Service")
            .find(|service| text(&service["metadata"]["name"]).ends_with("-gossip"));
        if has_gossip {
            let headless = headless.expect("a Service for seeds");
            assert_eq!(headless["spec"]["clusterIP"], "None", "{shape_name}");
            assert_eq!(headless["spec"]["publishNotReadyAddresses"], true, "{shape_name}");
            let seed = format!("{}.prod.svc:", text(&headless["metadata"]["name"]));
            assert!(shape.config().contains(&seed), "{shape_name}: {}", shape.config());
            for set in shape
                .all("StatefulSet")
                .filter(|set| !text(&set["metadata"]["name"]).contains("valkey"))
            {
                // Without Redis, a sequential start would never finish.
                assert_eq!(set["spec"]["podManagementPolicy"], "Parallel", "{shape_name}");
            }
        }
    }
}

fn policy<'a>(shape: &'a Shape, name: &str) -> &'a Value {
    &shape.one("NetworkPolicy", name)["spec"]
}

fn ports(rule: &Value) -> BTreeSet<i64> {
    list(&rule["ports"]).filter_map(|port| port["port"].as_i64()).collect()
}

fn egress_ports(shape: &Shape) -> BTreeSet<i64> {
    list(&policy(shape, NAME)["egress"]).flat_map(ports).collect()
}

#[test]
fn policies_restrict_the_gossip_and_admin_ports() {
    let shapes = &rendered().shapes;
    for (shape_name, shape) in shapes {
        let Some(policy) = shape.find("NetworkPolicy", NAME) else {
            continue;
        };
        let (_, node) = shape.node();
        let listening: BTreeSet<i64> = list(&node["ports"])
            .filter_map(|port| port["containerPort"].as_i64())
            .collect();
        let mut open = BTreeSet::new();
        for rule in list(&policy["spec"]["ingress"]) {
            let ports = ports(rule);
            if ports.contains(&7946) || ports.contains(&7950) {
                let labels = &rule["from"][0]["podSelector"]["matchLabels"];
                assert!(labels["authmesh.dev/cluster"].is_string(), "{shape_name}");
                // Other sources are only allowed if they are configured.
                let others = list(&rule["from"]).count() - 1;
                let named = shape
                    .config()
                    .lines()
                    .any(|line| line.starts_with("seeds = ") && line.contains(','));
                assert_eq!(others > 0, named, "{shape_name}: {rule}");
                let protocols: BTreeSet<&str> = list(&rule["ports"]).map(|port| text(&port["protocol"])).collect();
                assert_eq!(protocols, BTreeSet::from(["TCP", "UDP"]), "{shape_name}");
            }
            if ports.contains(&8500) {
                assert_eq!(
                    rule["from"][0]["podSelector"]["matchLabels"]["app"], "console",
                    "{shape_name}"
                );
            }
            open.extend(ports);
        }
        assert!(
            open.is_subset(&listening),
            "{shape_name}: open {open:?}, listening {listening:?}"
        );
        let closed: Vec<_> = listening.difference(&open).collect();
        assert!(closed.is_empty(), "{shape_name}: {closed:?} are unreachable");
    }
    let out = egress_ports(&shapes["minimal"]);
    assert_eq!(out, BTreeSet::from([53, 443, 5353, 6379, 7946]));
    let out = egress_ports(&shapes["many-settings"]);
    assert!(out.contains(&8443), "the port of an issuer's URL: {out:?}");
    assert!(out.contains(&4318), "the port of the collector: {out:?}");
    let mtls = egress_ports(&shapes["redis-mtls"]);
    assert!(mtls.contains(&6380), "the port of Redis' URL: {mtls:?}");
    let sentinel = egress_ports(&shapes["redis-client-secret"]);
    assert!(sentinel.contains(&26379), "{sentinel:?}");
    assert!(sentinel.contains(&6379), "{sentinel:?}");
    let hpa = policy(&shapes["deployment-hpa"], NAME);
    let askers: Vec<&Value> = list(&hpa["ingress"][0]["from"]).collect();
    assert_eq!(
        askers.len(),
        3,
        "proxies, Prometheus and the test of the chart: {askers:?}"
    );
}

/// A NetworkPolicy must contain the ports of pods, even if URLs contain those of Services, and the members of other
/// releases.
#[test]
fn policies_use_the_ports_of_pods() {
    let shape = &rendered().shapes["openshift"];
    let policy = policy(shape, NAME);
    let out = egress_ports(shape);
    assert_eq!(out, BTreeSet::from([53, 5353, 443, 8443, 6379, 6380, 7946, 7950]));
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        let rule = list(&policy[direction])
            .find(|rule| ports(rule).contains(&7946))
            .unwrap();
        let release = list(&rule[peers]).find(|peer| peer["namespaceSelector"].is_object());
        let release = release.expect("the members of another release");
        assert_eq!(rule[peers].as_array().unwrap().len(), 4, "{rule}");
        assert_eq!(
            release["namespaceSelector"]["matchLabels"]["kubernetes.io/metadata.name"],
            "other"
        );
        assert_eq!(
            release["podSelector"]["matchExpressions"][0]["key"],
            "authmesh.dev/cluster"
        );
        let blocks: BTreeSet<&str> = list(&rule[peers]).map(|peer| text(&peer["ipBlock"]["cidr"])).collect();
        assert_eq!(blocks, BTreeSet::from(["", "192.0.2.7/32", "10.30.0.0/16"]));
    }
}

#[test]
fn issuers_of_presets_are_reachable() {
    let shape = &rendered().shapes["presets"];
    let out = egress_ports(shape);
    assert_eq!(out, BTreeSet::from([53, 443, 5353, 6379, 6443, 7946, 8443]));
    // Only the API server may see the token.
    let config = shape.config();
    let token = "token_file = \"/run/secrets/authmesh-service-account/token\"";
    assert_eq!(config.matches(token).count(), 1, "{config}");
    let (pod, _) = shape.node();
    let volume = list(&pod["volumes"]).find(|volume| volume["name"] == "authmesh-service-account");
    let volume = volume.expect("the files of a service account");
    assert_eq!(
        volume["projected"]["sources"][0]["serviceAccountToken"]["path"],
        "token"
    );
    assert_eq!(pod["automountServiceAccountToken"], false);
}

/// The policy `restricted-v2` assigns users and groups, and refuses pods that specify them.
#[test]
fn pods_on_openshift_specify_no_user_or_group() {
    let ids = ["runAsUser", "runAsGroup", "fsGroup"];
    for (shape_name, shape) in &rendered().shapes {
        for (owner, _, pod) in shape.pods() {
            let scopes = containers(pod).chain([pod]).map(|scope| &scope["securityContext"]);
            let named = scopes
                .flat_map(|scope| ids.map(|id| !scope[id].is_null()))
                .any(|named| named);
            assert_eq!(named, shape_name != "openshift", "{shape_name}: {owner}");
        }
    }
    // The chart also detects OpenShift by the API of the cluster.
    let chart = crate::rendering::directory();
    let mut helm = Command::new(tools::helm3());
    helm.args(["template", "orders"]).arg(&chart);
    helm.args(["--kube-version", "1.33.0", "--api-versions", "security.openshift.io/v1"]);
    let manifests = run(helm.arg("--values").arg(chart.join("ci/valkey-values.yaml")));
    assert!(manifests.contains("runAsNonRoot: true"), "{manifests}");
    assert!(
        ids.iter().all(|id| !manifests.contains(&format!("{id}:"))),
        "{manifests}"
    );
}

/// A mandatory spread over zones would exclude machines without a label for their zone.
#[test]
fn pods_are_spread_over_zones_if_possible() {
    for (shape_name, shape) in &rendered().shapes {
        let (pod, _) = shape.node();
        for spread in list(&pod["topologySpreadConstraints"]) {
            let hard = spread["whenUnsatisfiable"] == "DoNotSchedule";
            let wanted = shape_name == "persistent-ipv6" && spread["topologyKey"] == "kubernetes.io/hostname";
            assert_eq!(hard, wanted, "{shape_name}: {spread}");
        }
    }
}

#[test]
fn only_the_autoscaler_sets_the_count_of_a_new_release() {
    for (shape_name, shape) in &rendered().shapes {
        let scaled = shape.all("HorizontalPodAutoscaler").next();
        let kind = ["StatefulSet", "Deployment"]
            .iter()
            .find_map(|kind| shape.find(kind, NAME));
        let Some(workload) = kind else { continue };
        if let Some(scaler) = scaled {
            assert!(workload["spec"]["replicas"].is_null(), "{shape_name}");
            // A GitOps tool may have applied a count before. Removing it would leave one pod.
            let offline = shape.offline.iter().find(|object| name(object) == name(workload));
            assert_eq!(
                offline.unwrap()["spec"]["replicas"],
                scaler["spec"]["minReplicas"],
                "{shape_name}"
            );
            assert_eq!(
                scaler["spec"]["scaleTargetRef"]["kind"], workload["kind"],
                "{shape_name}"
            );
            assert_eq!(scaler["spec"]["scaleTargetRef"]["name"], NAME, "{shape_name}");
        }
    }
}

#[test]
fn sidecars_outlive_the_containers_of_the_pod() {
    for shape_name in ["sidecar", "sidecar-gossip"] {
        let shape = &rendered().shapes[shape_name];
        let patch = shape.patch.as_ref().expect("a patch");
        let pod = &patch["spec"]["template"]["spec"];
        assert_eq!(pod["initContainers"][0]["name"], "authmesh");
        assert_eq!(pod["initContainers"][0]["restartPolicy"], "Always");
        assert_eq!(
            patch["spec"]["template"]["metadata"]["labels"]["authmesh.dev/cluster"],
            NAME
        );
        // The patch changes nothing else, and there is no policy that would close ports.
        let keys: BTreeSet<&str> = pod.as_object().unwrap().keys().map(String::as_str).collect();
        assert_eq!(keys, BTreeSet::from(["initContainers", "volumes"]));
        assert_eq!(shape.all("NetworkPolicy").count(), 0, "{shape_name}");
        // The patch contains all mounted volumes.
        let volumes: BTreeSet<&str> = list(&pod["volumes"]).map(|volume| text(&volume["name"])).collect();
        for mount in list(&pod["initContainers"][0]["volumeMounts"]) {
            assert!(volumes.contains(text(&mount["name"])), "{mount}");
        }
        for kind in [
            "StatefulSet",
            "Deployment",
            "HorizontalPodAutoscaler",
            "PodDisruptionBudget",
        ] {
            assert_eq!(shape.all(kind).count(), 0, "{shape_name}: {kind}");
        }
    }
}
