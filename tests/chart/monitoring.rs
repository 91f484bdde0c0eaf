//! Tests the alerts and the dashboard, and that nodes export their metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use authmesh_test_support::client::{http, send};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::idp::Idp;
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::run;
use authmesh_test_support::{eventually, repository, tools};
use serde_json::{Value, json};

use super::cases::{NAME, rendered};
use super::live::output;
use crate::rendering;

fn groups() -> Value {
    rendered().shapes["redis-mtls"].one("PrometheusRule", NAME)["spec"].clone()
}

fn alerts() -> Vec<Value> {
    groups()["groups"][0]["rules"].as_array().unwrap().clone()
}

fn promtool(folder: &Path, arguments: &[&str]) -> (bool, String) {
    tools::require("promtool");
    output(Command::new("promtool").args(arguments).current_dir(folder))
}

#[test]
fn alerts_only_fire_when_they_should() {
    let folder = tempfile::tempdir().unwrap();
    let mut groups = groups();
    // JSON is valid YAML.
    fs::write(folder.path().join("all.yaml"), groups.to_string()).unwrap();
    let (good, text) = promtool(folder.path(), &["check", "rules", "all.yaml"]);
    assert!(good, "{text}");

    // The tests do not cover the descriptions.
    for rule in groups["groups"][0]["rules"].as_array_mut().unwrap() {
        rule.as_object_mut().unwrap().remove("annotations");
    }
    fs::write(folder.path().join("alerts.yaml"), groups.to_string()).unwrap();
    let cases = repository::read("helm/authmesh/alerts_test.yaml");
    fs::write(folder.path().join("test.yaml"), &cases).unwrap();
    let (good, text) = promtool(folder.path(), &["test", "rules", "test.yaml"]);
    assert!(good, "{text}");

    // The tests must fail without the condition of an alert.
    for rule in groups["groups"][0]["rules"].as_array_mut().unwrap() {
        if rule["alert"] == "AuthmeshNodeBlind" {
            rule["expr"] = "vector(1) < 0".into();
        }
    }
    fs::write(folder.path().join("alerts.yaml"), groups.to_string()).unwrap();
    let next_case = "\n  - name: ";
    let is_needed = |part: &&str| part.contains("rule_files:") || part.contains("AuthmeshNodeBlind");
    let needed: Vec<&str> = cases.split(next_case).filter(is_needed).collect();
    fs::write(folder.path().join("test.yaml"), needed.join(next_case)).unwrap();
    let (good, text) = promtool(folder.path(), &["test", "rules", "test.yaml"]);
    assert!(!good, "{text}");
    assert!(text.contains("AuthmeshNodeBlind"), "{text}");
}

#[test]
fn alerts_fire_only_in_the_namespace_of_the_broken_release() {
    let folder = tempfile::tempdir().unwrap();
    let mut write_tests = Command::new(tools::python());
    write_tests.arg(repository::root().join("tests/chart/tools/namespaces.py"));
    let files = run(write_tests
        .args([tools::helm3(), rendering::directory()])
        .arg(folder.path()));

    let arguments: Vec<&str> = ["test", "rules"].into_iter().chain(files.lines()).collect();
    let (good, text) = promtool(folder.path(), &arguments);
    assert!(good, "{text}");
}

/// The cases cannot show this for a selector whose series are equal in both releases.
#[test]
fn every_selector_of_an_alert_names_the_namespace() {
    for alert in alerts() {
        let query = alert["expr"].as_str().unwrap();
        let selectors = query.matches(r#"{job="orders-authmesh", namespace=~"prod|""#).count();
        assert_eq!(selectors, query.matches('{').count(), "{query}");
    }
}

#[test]
fn alerts_are_tested_and_documented() {
    let tests = repository::read("helm/authmesh/alerts_test.yaml");
    let runbook = repository::read("docs/run/monitoring.md");
    let alerts = alerts();
    assert!(alerts.len() >= 12, "{}", alerts.len());
    for alert in &alerts {
        let name = alert["alert"].as_str().unwrap();
        let cases: Vec<&str> = tests.split(&format!("alertname: {name}\n")).skip(1).collect();
        let silent = cases
            .iter()
            .filter(|case| {
                case.lines()
                    .take(2)
                    .any(|line| line.trim_end().ends_with("exp_alerts: []"))
            })
            .count();
        assert!(
            silent > 0,
            "{name}: {} cases, {silent} of them without an alert",
            cases.len()
        );
        assert!(
            cases.len() > silent,
            "{name}: {} cases, {silent} of them without an alert",
            cases.len()
        );
        let section = runbook.split(&format!("\n### {name}\n")).nth(1);
        let section = section.unwrap_or_else(|| panic!("docs/run/monitoring.md has no section {name}"));
        let section = section.split("\n#").next().unwrap();
        assert!(!section.trim().is_empty(), "the runbook of {name} is empty");
        let section = format!("docs/run/monitoring.md#{}", name.to_lowercase());
        assert_eq!(alert["annotations"]["runbook"], section);
        assert!(alert["annotations"]["runbook_url"].is_null(), "there is no public page");
        for text in ["summary", "description"] {
            assert!(alert["annotations"][text].is_string(), "{name}: {text}");
        }
        assert!(
            ["warning", "critical"].contains(&alert["labels"]["severity"].as_str().unwrap()),
            "{name}"
        );
    }
    // The documentation must not contain removed alerts.
    for heading in runbook.lines().filter_map(|line| line.strip_prefix("### Authmesh")) {
        let name = format!("Authmesh{heading}");
        assert!(
            alerts.iter().any(|alert| alert["alert"] == name.as_str()),
            "docs/run/monitoring.md explains {name}, which does not exist"
        );
    }
}

#[test]
fn alerts_and_thresholds_are_configurable() {
    let spec = &rendered().shapes["monitoring"].one("PrometheusRule", NAME)["spec"];
    let rules = spec["groups"][0]["rules"].as_array().unwrap();
    assert_eq!(rules.len() + 1, alerts().len());
    assert!(!spec.to_string().contains("AuthmeshMissRateHigh"));
    let blind = rules.iter().find(|rule| rule["alert"] == "AuthmeshNodeBlind").unwrap();
    assert!(blind["expr"].as_str().unwrap().ends_with("> 20"), "{blind}");
    assert_eq!(
        blind["annotations"]["runbook_url"],
        "https://runbooks.example.com/authmesh#authmeshnodeblind"
    );
}

/// The labels that queries use, and that Prometheus adds to the metrics of a node.
const TARGET_LABELS: [&str; 2] = ["job", "namespace"];

/// Metrics in queries, with the labels and values that the queries use.
type Metrics = BTreeMap<String, BTreeMap<String, BTreeSet<String>>>;

/// Adds the metrics of authmesh in a query.
fn add_metrics(query: &str, into: &mut Metrics) {
    let mut rest = query;
    while let Some(at) = rest.find("authmesh_") {
        let end = rest[at..]
            .find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .map_or(rest.len(), |length| at + length);
        let labels = into.entry(rest[at..end].to_owned()).or_default();
        rest = &rest[end..];
        let Some(inside) = rest.strip_prefix('{').and_then(|inside| inside.split_once('}')) else {
            continue;
        };
        for matcher in inside.0.split(", ") {
            let Some((label, value)) = matcher.split_once('=') else {
                continue;
            };
            if TARGET_LABELS.contains(&label) {
                continue;
            }
            let values = labels.entry(label.trim().to_owned()).or_default();
            let value = value.trim_start_matches('~').trim_matches('"');
            // Skip variables and patterns for any text.
            if !value.starts_with('$') && value != ".+" {
                values.extend(value.split('|').map(str::to_owned));
            }
        }
    }
}

fn dashboard() -> Value {
    serde_json::from_str(&repository::read("helm/authmesh/dashboards/authmesh.json")).unwrap()
}

fn queries<'a>(panels: impl IntoIterator<Item = &'a Value>) -> Vec<&'a str> {
    let targets = panels
        .into_iter()
        .filter_map(|panel| panel["targets"].as_array())
        .flatten();
    targets.map(|target| target["expr"].as_str().unwrap()).collect()
}

fn add_dashboard(into: &mut Metrics) {
    let dashboard = dashboard();
    let queries = queries(dashboard["panels"].as_array().unwrap());
    assert!(queries.len() > 20, "{queries:?}");
    for query in queries {
        add_metrics(query, into);
    }
    for variable in dashboard["templating"]["list"].as_array().unwrap() {
        add_metrics(variable["query"].as_str().unwrap(), into);
    }
}

/// Ensures that renamed metrics are also renamed in the chart.
#[tokio::test(flavor = "multi_thread")]
async fn alerts_and_dashboard_use_exported_metrics() {
    let mut all = Metrics::new();
    add_dashboard(&mut all);
    for alert in alerts() {
        add_metrics(alert["expr"].as_str().unwrap(), &mut all);
    }
    assert!(all.len() > 20, "{all:?}");

    // A node that uses Redis, gossip, an issuer with keys, and one with introspection.
    let cluster = Cluster::with_real_provider().await;
    let provider = Idp::start().await;
    let gossip = Port::reserve();
    let more = format!(
        "\n[gossip]\nbind = \"{}\"\n\n[[issuers]]\nurl = \"{}\"\naudience = \"orders-api\"\nvalidate = \"introspection\"\n\n\
         [issuers.upstream]\nclient_id = \"alice\"\nclient_secret_file = \"{}\"\nauth_method = \"client_secret_post\"\n",
        gossip.address(),
        provider.issuer(),
        cluster.write("secret", "alice-test-secret").display(),
    );
    let cache_api = Port::reserve();
    let credential = "the-credential-of-the-cache-api";
    let more = format!(
        "{more}\n[cache_api]\nlisten = \"{}\"\ntoken_file = \"{}\"\n",
        cache_api.address(),
        cluster.write("cache-token", credential).display(),
    );
    let node = cluster.node("a").server("followers = [\"orders-api\"]\n");
    let node = node.sections(&more).start().await;

    let read = http().get(format!("http://{}/v1/cache/profiles/alice", cache_api.address()));
    send(read.bearer_auth(credential))
        .await
        .expect(404, "a namespace has metrics from its first use");
    let token = cluster.token("alice").await;
    node.verify(&token).await.expect(200, "a good token");

    // A histogram is exported from its first measurement, and this one needs another node that confirms.
    let peer_gossip = Port::reserve();
    let joining = format!(
        "\n[gossip]\nbind = \"{}\"\nseeds = [\"{}\"]\n",
        peer_gossip.address(),
        gossip.address()
    );
    let _peer = cluster.node("b").sections(&joining).start().await;
    eventually("the other node has confirmed a revocation", async || {
        node.revoke(&json!({"subject": "bob", "issuer": cluster.idp.issuer()}))
            .await;
        node.get("/metrics")
            .await
            .body
            .contains("authmesh_propagation_duration_seconds")
    })
    .await;
    let metrics = node.get("/metrics").await.expect(200, "metrics").body.clone();

    let mut missing = Vec::new();
    for (metric, labels) in &all {
        let lines: Vec<&str> = metrics
            .lines()
            .filter(|line| {
                line.strip_prefix(metric.as_str())
                    .is_some_and(|rest| rest.starts_with('{'))
            })
            .collect();
        if lines.is_empty() {
            missing.push(metric.clone());
        }
        for (label, values) in labels {
            assert_ne!(label, "endpoint", "{metric}: a ServiceMonitor renames this label");
            for value in values {
                if !lines.iter().any(|line| line.contains(&format!("{label}=\"{value}\""))) {
                    missing.push(format!("{metric} with {label}={value:?}"));
                }
            }
            if !lines.is_empty() && !lines.iter().any(|line| line.contains(&format!("{label}=\""))) {
                missing.push(format!("{metric} with the label {label}"));
            }
        }
    }
    assert!(missing.is_empty(), "nodes do not export {missing:#?}\n{metrics}");
}

#[test]
fn dashboard_is_valid() {
    let map = rendered().shapes["monitoring"].one("ConfigMap", &format!("{NAME}-dashboard"));
    assert_eq!(map["metadata"]["labels"]["grafana_dashboard"], "1");
    let dashboard: Value = serde_json::from_str(map["data"]["authmesh.json"].as_str().unwrap()).unwrap();
    let mut ids = BTreeSet::new();
    for panel in dashboard["panels"].as_array().unwrap() {
        assert!(ids.insert(panel["id"].as_i64().unwrap()), "duplicate panel ID");
        assert!(!panel["title"].as_str().unwrap().is_empty());
    }
}

#[test]
fn dashboard_shows_all_namespaces_by_default() {
    let dashboard = dashboard();
    let mut variables = dashboard["templating"]["list"].as_array().unwrap().iter();
    let namespace = variables.find(|variable| variable["name"] == "namespace").unwrap();
    assert_eq!(namespace["current"]["value"], "$__all");
    // This also matches series without the label.
    assert_eq!(namespace["allValue"], ".*");
}

#[test]
fn every_selector_of_the_dashboard_names_the_namespace() {
    for query in queries(dashboard()["panels"].as_array().unwrap()) {
        let selectors = query.matches(r#"{namespace=~"$namespace", "#).count();
        let metrics = query.matches("authmesh_").count() + query.matches(" up{").count();
        assert_eq!(selectors, metrics, "{query}");
    }
}

/// The panels under the first heading.
fn top_row(dashboard: &Value) -> impl Iterator<Item = &Value> {
    let panels = dashboard["panels"].as_array().unwrap().iter();
    panels.skip(1).take_while(|panel| panel["type"] != "row")
}

/// Checks that a panel of the top row shows exactly `expected`, ten minutes after these series have begun.
fn assert_panel_shows(title: &str, series: &[(&str, &str)], expected: &[(&str, f64)]) {
    let dashboard = dashboard();
    let panel = top_row(&dashboard).find(|panel| panel["title"] == title).unwrap();
    let query = ["$namespace", "$job", "$node"]
        .into_iter()
        .fold(queries([panel])[0].to_owned(), |query, all| query.replace(all, ".*"));

    let series = series
        .iter()
        .map(|(name, values)| json!({"series": name, "values": values}));
    let samples = expected
        .iter()
        .map(|(labels, value)| json!({"labels": labels, "value": value}));
    let check = json!({
        "expr": query.replace("$__rate_interval", "4m"),
        "eval_time": "10m",
        "exp_samples": samples.collect::<Vec<_>>(),
    });
    let case = json!({"interval": "1m", "input_series": series.collect::<Vec<_>>(), "promql_expr_test": [check]});
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("test.yaml"), json!({"tests": [case]}).to_string()).unwrap();

    let (good, text) = promtool(folder.path(), &["test", "rules", "test.yaml"]);
    assert!(good, "{text}");
}

#[test]
fn top_row_of_the_dashboard_names_only_a_frozen_node() {
    let series = [
        (r#"up{job="auth", instance="1"}"#, "1x10"),
        (r#"authmesh_coherent{job="auth", instance="1", node="healthy"}"#, "1x10"),
        (r#"up{job="auth", instance="2"}"#, "1x2 0x7"),
        (
            r#"authmesh_coherent{job="auth", instance="2", node="frozen"}"#,
            "1x2 stale",
        ),
        (r#"up{job="auth", instance="3"}"#, "1x2 stale"),
        (
            r#"authmesh_coherent{job="auth", instance="3", node="removed"}"#,
            "1x2 stale",
        ),
        (r#"up{job="another-program", instance="4"}"#, "0x10"),
    ];
    assert_panel_shows("Nodes that do not respond", &series, &[(r#"{node="frozen"}"#, 1.0)]);
}

#[test]
fn top_row_of_the_dashboard_counts_writes_and_refusals_by_cache() {
    let series = [
        (
            r#"authmesh_cache_events_total{cache="imports", event="write", node="a"}"#,
            "0+600x10",
        ),
        (
            r#"authmesh_cache_events_total{cache="imports", event="write", node="b"}"#,
            "0+600x10",
        ),
        (
            r#"authmesh_cache_events_total{cache="imports", event="refused"}"#,
            "0+6000x10",
        ),
        (
            r#"authmesh_cache_events_total{cache="profiles", event="write"}"#,
            "0+60x10",
        ),
        (
            r#"authmesh_cache_events_total{cache="profiles", event="refused"}"#,
            "0x10",
        ),
    ];
    let [imports, profiles] = [r#"{cache="imports"}"#, r#"{cache="profiles"}"#];
    assert_panel_shows("Cache writes", &series, &[(imports, 20.0), (profiles, 1.0)]);
    assert_panel_shows("Refused cache writes", &series, &[(imports, 100.0)]);
}

#[test]
fn top_row_of_the_dashboard_shows_problems_and_durations() {
    let dashboard = dashboard();
    let mut metrics = Metrics::new();
    for query in queries(top_row(&dashboard)) {
        add_metrics(query, &mut metrics);
    }

    let expected = [
        "authmesh_cache_events_total",
        "authmesh_coherent",
        "authmesh_commit_duration_seconds_bucket",
        "authmesh_l2_duration_seconds_bucket",
        "authmesh_log_duration_seconds_bucket",
        "authmesh_problems",
        "authmesh_propagation_duration_seconds_bucket",
        "authmesh_verify_duration_seconds_bucket",
    ];
    assert_eq!(metrics.keys().collect::<Vec<_>>(), expected);
}

#[test]
fn prometheus_accepts_the_queries_of_the_dashboard() {
    let dashboard = dashboard();
    let rules: Vec<Value> = queries(dashboard["panels"].as_array().unwrap())
        .iter()
        .map(|query| json!({"record": "panel", "expr": query.replace("$__rate_interval", "1m")}))
        .collect();
    let folder = tempfile::tempdir().unwrap();
    let groups = json!({"groups": [{"name": "dashboard", "rules": rules}]});
    fs::write(folder.path().join("rules.yaml"), groups.to_string()).unwrap();

    let (good, text) = promtool(folder.path(), &["check", "rules", "--lint=none", "rules.yaml"]);
    assert!(good, "{text}");
}
