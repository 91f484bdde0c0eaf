//! Tests installations while a workload exists. Its nodes and volumes must remain.

use std::process::Command;

use authmesh_test_support::process::run_with_input;
use authmesh_test_support::repository;
use authmesh_test_support::tools;
use serde_json::{Value, json};

use super::cases::{NAME, rendered, with};
use crate::rendering;

fn running(nodes: u32, claims: &[&str]) -> Value {
    let claims: Vec<Value> = claims.iter().map(|name| json!({"metadata": {"name": name}})).collect();
    json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": NAME},
        "spec": {"replicas": nodes, "volumeClaimTemplates": claims},
    })
}

const CLAIM: &str = "authmesh-marks";

/// Returns values and the workload that exists before the installation.
pub(crate) fn cases() -> Vec<(Value, Vec<Value>)> {
    let scaled = json!({"autoscaling": {"enabled": true, "minReplicas": 3}});
    let mut cases = vec![
        (with(json!({})), vec![]),
        (with(json!({})), vec![running(3, &[])]),
        (with(json!({})), vec![running(3, &[CLAIM])]),
        (
            with(json!({"snapshot": {"enabled": false}})),
            vec![running(3, &[CLAIM])],
        ),
        (
            with(json!({"snapshot": {"volume": "persistentVolumeClaim"}})),
            vec![running(3, &[])],
        ),
        (
            with(json!({"snapshot": {"volume": "emptyDir"}})),
            vec![running(3, &[CLAIM])],
        ),
        (with(scaled.clone()), vec![running(7, &[])]),
        (with(scaled.clone()), vec![running(1, &[])]),
        (with(scaled), vec![running(0, &[])]),
    ];
    cases.extend(moves().into_iter().map(|(_, values, there, _)| (values, there)));
    cases
}

/// Returns the StatefulSet that Helm installs.
fn installed(case: usize) -> &'static Value {
    let (manifests, error) = &rendered().beside[case];
    let manifests = manifests.as_ref().unwrap_or_else(|| panic!("case {case}: {error:?}"));
    let workload = manifests.iter().find(|object| object["kind"] == "StatefulSet");
    workload.expect("a StatefulSet")
}

/// Returns how revocations are stored: (has a volume claim, has an emptyDir, is mounted).
fn storage(case: usize) -> (bool, bool, bool) {
    let spec = &installed(case)["spec"];
    let named = |list: &Value| {
        list.as_array()
            .is_some_and(|list| list.iter().any(|one| one["name"] == CLAIM))
    };
    let pod = &spec["template"]["spec"];
    (
        spec["volumeClaimTemplates"][0]["metadata"]["name"] == CLAIM,
        named(&pod["volumes"]),
        named(&pod["containers"][0]["volumeMounts"]),
    )
}

#[test]
fn existing_nodes_determine_the_storage() {
    assert_eq!(storage(0), (true, false, true), "a new release");
    assert_eq!(
        storage(1),
        (false, true, true),
        "Kubernetes cannot add volume claims to an existing workload"
    );
    assert_eq!(storage(2), (true, false, true));
    assert_eq!(
        storage(3),
        (true, false, false),
        "the volume claims must remain even if they are not used"
    );
    for case in [4, 5] {
        let error = rendered().beside[case].1.as_ref().expect("a refusal");
        assert!(error.contains("Kubernetes does not allow changing"), "{error}");
        assert!(error.contains("README"), "{error}");
    }
}

#[test]
fn enabling_the_autoscaler_removes_no_nodes() {
    assert_eq!(installed(6)["spec"]["replicas"], 7);
    assert_eq!(installed(7)["spec"]["replicas"], 3, "the minimum number of nodes");
    assert_eq!(
        installed(8)["spec"]["replicas"],
        0,
        "a workload with 0 replicas must remain stopped"
    );
}

/// A release with this configuration, and a workload of 3 nodes of which so many are replaced.
fn release(cluster: &str, redis: &str, replaced: u32) -> Vec<Value> {
    let config = format!(
        "# Written by the chart authmesh.\n\n[cluster]\n{cluster}\n\n[log]\nformat = \"json\"\n\n[redis]\n{redis}\n\n[server]\nlisten = \"0.0.0.0:8400\"\n"
    );
    vec![
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}, "data": {"authmesh.toml": config}}),
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": NAME},
            "spec": {"replicas": 3}, "status": {"replicas": 3, "updatedReplicas": replaced, "readyReplicas": 3},
        }),
    ]
}

/// Returns (description, values, objects that exist before, whether new nodes must not begin a cluster).
fn moves() -> Vec<(&'static str, Value, Vec<Value>, bool)> {
    let values = |more: Value| {
        let mut values = with(json!({"workload": {"kind": "Deployment"}}));
        super::cases::merge(&mut values, more);
        values
    };
    let same = values(json!({}));
    let name = "name = \"orders-authmesh\"";
    let url = "url = [\"rediss://redis.example.com:6379\"]";
    let old = "url = [\"rediss://old.example.com:6379\"]";
    let waiting = "existing = true\nname = \"orders-authmesh\"";
    let prefix = json!({"config": {"redis": {"prefix": "other"}}});
    let primary = json!({"redis": {"sentinel": {"primary": "other"}}});
    let off = json!({"config": {"cluster": {"existing": false}}});
    vec![
        ("a first installation", same.clone(), vec![], false),
        ("the same Redis", same.clone(), release(name, url, 3), false),
        ("another address", same.clone(), release(name, old, 3), true),
        ("another prefix", values(prefix), release(name, url, 3), true),
        ("another primary", values(primary), release(name, url, 3), true),
        ("another name", same.clone(), release("name = \"former\"", url, 3), true),
        ("not all nodes have moved", same.clone(), release(waiting, url, 1), true),
        ("all nodes have moved", same.clone(), release(waiting, url, 3), false),
        ("decided by the user", values(off), release(name, old, 3), false),
        ("no Redis before", same, release(name, "", 3), false),
    ]
}

#[test]
fn nodes_at_another_redis_must_not_bootstrap_a_cluster() {
    let all = &rendered().beside;
    let moves = moves();
    for ((what, _, _, waits), (manifests, error)) in moves.iter().zip(&all[all.len() - moves.len()..]) {
        let manifests = manifests.as_ref().unwrap_or_else(|| panic!("{what}: {error:?}"));
        let config = manifests
            .iter()
            .find_map(|object| object["data"]["authmesh.toml"].as_str());
        let config = config.expect("authmesh.toml");
        assert_eq!(config.contains("\nexisting = true\n"), *waits, "{what}: {config}");
    }
}

/// They last for two years. Servers and nodes get new ones at different times, so each must trust those of the others.
#[test]
fn upgrades_renew_the_certificates_of_valkey() {
    let order = json!({
        "helm3": tools::helm3(),
        "chart": rendering::directory(),
        "values": with(json!({"redis": {"url": []}, "valkey": {"enabled": true}})),
    });
    let script = repository::root().join("tests/chart/tools/renewals.py");
    let output = run_with_input(Command::new(tools::python()).arg(script), order.to_string());
    let upgrades: Vec<Value> = serde_json::from_str(&output).unwrap();
    let expected = [
        ("installed", 1, false, false),
        ("after 300 days", 1, false, false),
        ("after 400 days", 1, true, false),
        // Its authority has no key any more, so a new one must be known everywhere first.
        ("of an older chart", 2, false, true),
        ("at once again", 2, false, true),
        ("a day later", 2, true, false),
    ];
    assert_eq!(upgrades.len(), expected.len());
    for (upgrade, (what, trusted, renewed, waits)) in upgrades.iter().zip(expected) {
        let notes = upgrade["notes"].as_str().unwrap();
        assert_eq!(upgrade["what"], what);
        assert_eq!(upgrade["trusted"], trusted, "{what}");
        assert_eq!(upgrade["renewed"], renewed, "{what}");
        assert_eq!(upgrade["valid"], true, "{what}");
        assert_eq!(notes.contains("upgrade again in an hour"), waits, "{what}: {notes}");
        assert!(
            notes.contains("certificates expire on 202") || notes.contains("certificates expire on 203"),
            "{notes}"
        );
    }
}
