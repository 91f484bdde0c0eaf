//! Tests that the table of metrics matches its documentation and the metrics that a running node exports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::{Cluster, FixedKeys, Hub};
use authmesh_core::proto::gossip::GossipConfig;
use authmesh_core::{AuthMesh, Confirm, KeyRing, MetricKind, Namespace, Rules, Subject, UpstreamRules};
use authmesh_oidc::{ClientAuth, HttpClient, Introspection};
use authmesh_tokens::{MemoryStore, NewToken, Table, WithTokens as _};
use axum::body::Bytes;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use prost::Message as _;

use super::super::{DevAlg, DevClaims, DevIssuer, ISSUER, config, fetch_jwks, service_for, verify};
use super::mocks::{CLIENT_SECRET, MockCollector, MockIntrospection, OPAQUE};
use crate::config::Client;
use crate::manual::{cell, check_generated};
use crate::serve::api::forward;
use crate::serve::observe::telemetry::Exporters;
use crate::serve::{ForwardSettings, Limits, Metrics};

#[derive(Debug, Clone, PartialEq)]
pub(super) struct ExportedMetric {
    pub(super) name: String,
    unit: String,
    meaning: String,
    kind: MetricKind,
    points: Vec<BTreeMap<String, String>>,
}

pub(super) fn decode(bodies: &[Bytes]) -> Vec<ExportedMetric> {
    let requests = bodies
        .iter()
        .map(|body| ExportMetricsServiceRequest::decode(body.clone()).unwrap());
    let scopes = requests
        .flat_map(|request| request.resource_metrics)
        .flat_map(|resource| resource.scope_metrics);
    scopes
        .flat_map(|scope| scope.metrics)
        .map(|metric| {
            let (kind, points) = match metric.data.unwrap() {
                Data::Gauge(gauge) => (
                    MetricKind::Gauge,
                    attributes(gauge.data_points, |point| point.attributes),
                ),
                Data::Sum(sum) => {
                    let kind = match sum.is_monotonic {
                        true => MetricKind::Counter,
                        false => MetricKind::UpDownCounter,
                    };
                    (kind, attributes(sum.data_points, |point| point.attributes))
                }
                Data::Histogram(histogram) => (
                    MetricKind::Histogram,
                    attributes(histogram.data_points, |point| point.attributes),
                ),
                other => panic!("{other:?}"),
            };
            ExportedMetric {
                name: metric.name,
                unit: metric.unit,
                meaning: metric.description,
                kind,
                points,
            }
        })
        .collect()
}

fn attributes<P>(points: Vec<P>, of: impl Fn(P) -> Vec<KeyValue>) -> Vec<BTreeMap<String, String>> {
    let text = |attribute: KeyValue| match attribute.value.and_then(|value| value.value) {
        Some(Value::StringValue(value)) => (attribute.key, value),
        other => panic!("{}: {other:?}", attribute.key),
    };
    points
        .into_iter()
        .map(|point| of(point).into_iter().map(text).collect())
        .collect()
}

/// Two nodes that use everything: a log, gossip, an issuer with keys, one with introspection, and token records.
async fn exercise(metrics: &Metrics) -> [AuthMesh; 2] {
    let provider = MockIntrospection::start().await;
    let issuer = DevIssuer::with_shared_keys(ISSUER);
    let jwks = fetch_jwks(&issuer).await;
    let cluster = Arc::new(Cluster::new());
    let hub = Hub::new();
    let other = Metrics::new().unwrap();
    let ring = || KeyRing::new([1; 32], [[2; 32]]).unwrap();
    let table = |metrics: &Metrics| {
        let table = Table::new(MemoryStore::default()).ring(ring());
        table.meter(metrics.meter())
    };
    let others = table(&other);
    let table = table(metrics);
    let start = |name: &'static str, metrics: &Metrics, table: &Table| {
        let http = HttpClient::builder().danger_allow_http(true).build().unwrap();
        let auth = ClientAuth::client_secret_basic("orders", CLIENT_SECRET).unwrap();
        let source = Introspection::at(&format!("{}/introspect", provider.url), auth, &http).unwrap();
        let source = Arc::new(source);
        let mut rules = UpstreamRules::for_audiences(["orders-api"]);
        rules.tokens = Rules::for_audiences(["orders-api"]).opaque(true);
        AuthMesh::builder()
            .name(name)
            .join(Arc::clone(&cluster))
            .gossip(Arc::new(hub.node()))
            .gossip_config(GossipConfig::default())
            .key_ring(ring())
            .tokens(table, "https://auth.example.com", "orders-api")
            .issuer(
                ISSUER,
                Arc::new(FixedKeys::new(jwks.clone())),
                Rules::for_audiences(["dev-api"]),
            )
            .recheck(ISSUER, Arc::clone(&source) as _, rules.clone())
            .upstream(&provider.url, source, rules)
            .meter(metrics.meter())
            .start()
    };
    let n1 = start("n1", metrics, &table).await.unwrap();
    let n2 = start("n2", &other, &others).await.unwrap();
    let tokens = table.tokens(&n1).await.unwrap();
    tokens.create(NewToken::api_key("alice")).await.unwrap();
    assert!(n1.wait_for_keys(Duration::from_secs(5)).await);
    let token = issuer.issue(&DevClaims::default(), DevAlg::Es256).unwrap();
    n1.verifier().verify(&token).await.unwrap();
    n1.verifier().verify(OPAQUE).await.unwrap();
    let cache = n1.cache::<u32>(Namespace::new("numbers")).unwrap();
    cache
        .get_or_load("one", || async { Ok::<_, std::fmt::Error>(1) })
        .await
        .unwrap();
    // The members must know each other before they can confirm anything.
    loop {
        let receipt = n1
            .revoke(Subject::new(ISSUER, "bob"))
            .confirm(Confirm::AllLive)
            .await
            .unwrap();
        if !receipt.confirmed_by.is_empty() && receipt.missing.is_empty() {
            break;
        }
    }
    cache.remove("one").await.unwrap();
    [n1, n2]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exported_metrics_match_the_table() {
    let collector = MockCollector::start(true).await;
    let mut config = config(&[
        ("ISSUERS_0_URL", ISSUER),
        ("ISSUERS_0_AUDIENCE", "dev-api"),
        ("DANGER_ALLOW_HTTP", "true"),
        ("ROUTES_0_PATH", "/"),
        ("ROUTES_0_SHADOW", "true"),
        ("TELEMETRY_ENDPOINT", &collector.url),
        ("TELEMETRY_TRACES", "false"),
    ]);
    config.server.followers = vec![Client::parse("dev-api")];
    let exporters = Exporters::new(&config, |_| None).unwrap();
    let metrics = Metrics::with_exporters(&exporters).unwrap();
    let nodes = exercise(&metrics).await;
    let settings = ForwardSettings::from_config(&config, &nodes[0]).unwrap();
    let forward = forward::service(service_for(&nodes[0]), settings, metrics.clone(), Limits::default()).router;
    assert_eq!(verify(&forward, None, &[]).await.status(), 401);
    let text = metrics.text().unwrap();
    exporters.stop(&metrics).await;
    for node in nodes {
        node.shutdown().await;
    }

    let all = decode(&collector.bodies("metrics").await);
    let exported: BTreeSet<&str> = all.iter().map(|metric| metric.name.as_str()).collect();
    let known: BTreeSet<&str> = authmesh_core::metrics().iter().map(|metric| metric.name).collect();
    assert_eq!(exported, known);
    for exported in &all {
        let metric = authmesh_core::metrics()
            .iter()
            .find(|metric| metric.name == exported.name)
            .unwrap();
        assert_eq!(
            (exported.unit.as_str(), exported.kind),
            (metric.unit, metric.kind),
            "{}",
            exported.name
        );
        assert_eq!(exported.meaning, metric.meaning, "{}", exported.name);
        for point in &exported.points {
            assert!(point.contains_key("node"), "{}: {point:?}", exported.name);
            for (key, value) in point.iter().filter(|(key, _)| *key != "node") {
                let attribute = metric.attributes.iter().find(|attribute| attribute.name == key);
                let attribute = attribute.unwrap_or_else(|| panic!("{} has no {key}", exported.name));
                let is_known = attribute.values.is_empty() || attribute.values.contains(&value.as_str());
                assert!(is_known, "{} {key}={value}", exported.name);
            }
        }
        let kind = match metric.kind {
            MetricKind::Counter => "counter",
            MetricKind::UpDownCounter | MetricKind::Gauge => "gauge",
            MetricKind::Histogram => "histogram",
        };
        let line = format!("# TYPE {} {kind}\n", metric.prometheus_name());
        assert!(text.contains(&line), "{line} is not in\n{text}");
    }
    let types = text.lines().filter(|line| line.starts_with("# TYPE authmesh_"));
    assert_eq!(types.count(), known.len(), "{text}");
}

fn describe_attribute(attribute: &authmesh_core::MetricAttribute) -> String {
    let values: Vec<String> = attribute.values.iter().map(|value| format!("`{value}`")).collect();
    let about = match (values.is_empty(), attribute.about) {
        (true, about) => about.to_owned(),
        (false, "") => values.join(", "),
        (false, about) => format!("{} ({about})", values.join(", ")),
    };
    format!("`{}`: {about}", attribute.name)
}

#[test]
fn reference_of_metrics_is_up_to_date() {
    let mut page = String::from(
        "Every node exposes these metrics in the Prometheus format at `/metrics`. A node can also [export \
         them to an OpenTelemetry collector](../run/monitoring.md#metrics-and-traces). The OpenTelemetry names use \
         dots as separators, and have no `_total` or unit suffix.\n\nEvery metric has the attribute `node`. Durations \
         are in seconds. Histograms measure only slow operations: an L1 cache hit is counted, but not timed. \
         The [glossary](glossary.md) defines the terms.\n\nThe \
         Helm chart includes [a dashboard](../../helm/authmesh/VALUES.md#metrics). To build your own, start with \
         `authmesh_coherent`, `authmesh_blind_seconds`, `authmesh_requests_total`, \
         `authmesh_verify_answers_total`, `authmesh_verify_duration_seconds`, \
         `authmesh_gossip_redis_proof_age_seconds` and `authmesh_keys_trusted_seconds`.\n\nIf an attribute \
         has no description, see the nearest row above that describes it.\n\n| metric | type | \
         attributes | meaning | when to investigate |\n| --- | --- | --- | --- | --- |\n",
    );
    // The texts name metrics as OpenTelemetry does. Readers search for the names in the first column.
    let in_prometheus = |text: &str| {
        let known = authmesh_core::metrics().iter();
        known.fold(cell(text), |text, metric| {
            text.replace(
                &format!("`{}`", metric.name),
                &format!("`{}`", metric.prometheus_name()),
            )
        })
    };
    let mut last_descriptions = std::collections::HashMap::new();
    for metric in authmesh_core::metrics() {
        let mut attributes = Vec::new();
        for attribute in metric.attributes {
            let description = describe_attribute(attribute);
            let last_description = last_descriptions.insert(attribute.name, description.clone());
            attributes.push(if last_description.as_ref() == Some(&description) {
                format!("`{}`", attribute.name)
            } else {
                description
            });
        }
        writeln!(
            page,
            "| `{}` | {} | {} | {} | {} |",
            metric.prometheus_name(),
            metric.kind.as_str(),
            attributes.join("<br>"),
            in_prometheus(metric.meaning),
            in_prometheus(metric.alarm)
        )
        .unwrap();
    }
    check_generated("metrics.md", "Metrics", &page);
}
