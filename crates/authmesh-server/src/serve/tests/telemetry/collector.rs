//! Tests the export to a collector over HTTP, including a slow one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::StatusCode;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tracing_subscriber::layer::SubscriberExt as _;

use super::super::files::issuer_with_private_authority;
use super::super::logs::CapturedLog;
use super::super::{TestServer, serve, subscribe};
use super::mocks::MockCollector;
use crate::config::Config;
use crate::serve::Metrics;
use crate::serve::observe::telemetry::Exporters;

/// Time limit for operations that must not wait for the collector, which does not respond within it.
const LIMIT: Duration = Duration::from_secs(60);

fn config(collector: &str, more: &[(&str, &str)]) -> Config {
    let settings = [
        ("ISSUERS_0_URL", "https://login.example.com"),
        ("ISSUERS_0_AUDIENCE", "orders-api"),
        ("CLUSTER_NODE", "n7"),
        ("TELEMETRY_ENDPOINT", collector),
        ("TELEMETRY_ATTRIBUTES", "deployment.environment.name=test"),
    ];
    super::super::config(&[&settings[..], more].concat())
}

fn variable(variables: &[(&str, &str)], name: &str) -> Option<String> {
    let found = variables.iter().find(|(key, _)| *key == name);
    found.map(|(_, value)| (*value).to_owned())
}

fn no_env(_: &str) -> Option<String> {
    None
}

#[tokio::test]
async fn all_telemetry_is_sent_before_the_server_stops() {
    let collector = MockCollector::start(true).await;
    let exporters = Exporters::new(&config(&collector.url, &[]), no_env).unwrap();
    let metrics = Metrics::with_exporters(&exporters).unwrap();
    let subscriber = tracing_subscriber::registry().with(exporters.trace_layer());
    let guard = subscribe(subscriber);
    let setup = TestServer::new(&[]).await;
    metrics.meter().u64_counter("authmesh.test").build().add(7, &[]);
    let token = setup.token("alice", "read");
    assert_eq!(setup.verify(Some(&token), &[]).await.status(), 200);
    setup.mesh.shutdown().await;
    drop(guard);
    exporters.stop(&metrics).await;

    let mut names = Vec::new();
    for body in collector.bodies("traces").await {
        let request = ExportTraceServiceRequest::decode(body).unwrap();
        for resource in request.resource_spans {
            let attributes = resource.resource.unwrap().attributes;
            let of = |name: &str| {
                let found = attributes.iter().find(|attribute| attribute.key == name);
                match found.and_then(|attribute| attribute.value.as_ref()?.value.clone()) {
                    Some(Value::StringValue(value)) => value,
                    other => panic!("{name}: {other:?}"),
                }
            };
            assert_eq!(of("service.name"), "authmesh");
            assert_eq!(of("service.instance.id"), "n7");
            assert_eq!(of("deployment.environment.name"), "test");
            names.extend(
                resource
                    .scope_spans
                    .into_iter()
                    .flat_map(|scope| scope.spans)
                    .map(|span| span.name),
            );
        }
    }
    assert!(names.contains(&"authmesh.verify".to_owned()), "{names:?}");
    assert!(names.contains(&"GET /verify".to_owned()), "{names:?}");
    let metrics = super::metrics::decode(&collector.bodies("metrics").await);
    assert!(
        metrics.iter().any(|metric| metric.name == "authmesh.test"),
        "{metrics:?}"
    );
}

#[tokio::test]
async fn slow_collectors_delay_neither_requests_nor_the_stop() {
    let collector = MockCollector::start(false).await;
    let exporters = Exporters::new(&config(&collector.url, &[("TELEMETRY_METRICS", "false")]), no_env).unwrap();
    let metrics = Metrics::with_exporters(&exporters).unwrap();
    let exporters = Arc::new(exporters);
    let _guard = subscribe(tracing_subscriber::registry().with(exporters.trace_layer()));
    let setup = TestServer::new(&[]).await;
    assert_eq!(
        setup.verify(Some(&setup.token("first", "read")), &[]).await.status(),
        200
    );
    let flushing = Arc::clone(&exporters);
    let flush = tokio::task::spawn_blocking(move || flushing.flush_traces());
    // The collector has received the first spans, and does not respond.
    collector.bodies("traces").await;
    for at in 0..50 {
        let token = setup.token(&format!("user-{at}"), "read");
        let response = tokio::time::timeout(LIMIT, setup.verify(Some(&token), &[])).await;
        assert_eq!(response.expect("requests do not wait for the collector").status(), 200);
    }
    assert!(
        !flush.is_finished(),
        "the collector must block the export until the end"
    );
    setup.mesh.shutdown().await;
    let stopped = tokio::time::timeout(LIMIT, exporters.stop(&metrics)).await;
    stopped.expect("the stop does not wait for the collector");
    collector.release();
    flush.await.unwrap();
}

#[tokio::test]
async fn settings_override_opentelemetry_s_variables() {
    let mut plain = config("http://127.0.0.1:9", &[]);
    let traces = |config: &Config, env: &[(&str, &str)]| {
        Exporters::new(config, |name: &str| variable(env, name))
            .map(|exporters| exporters.exported_signals())
            .map_err(|error| error.to_string())
    };
    assert_eq!(traces(&plain, &[]), Ok((true, true)));
    assert_eq!(traces(&plain, &[("OTEL_SDK_DISABLED", "true")]), Ok((false, false)));
    plain.telemetry.endpoint = None;
    assert_eq!(traces(&plain, &[]), Ok((false, false)));
    let named = |name| [(name, "http://127.0.0.1:9")];
    assert_eq!(traces(&plain, &named("OTEL_EXPORTER_OTLP_ENDPOINT")), Ok((true, true)));
    assert_eq!(
        traces(&plain, &named("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")),
        Ok((true, false))
    );
    assert_eq!(
        traces(&plain, &named("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT")),
        Ok((false, true))
    );
    let grpc = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:9"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
    ];
    assert_eq!(traces(&plain, &grpc), Ok((false, false)));
}

/// Creates the exporters of a node that has no telemetry settings, but these variables.
fn from_variables(variables: &[(&str, &str)]) -> Exporters {
    let mut config = config("http://127.0.0.1:9", &[]);
    config.telemetry.endpoint = None;
    Exporters::new(&config, |name: &str| variable(variables, name)).unwrap()
}

/// Exports one span, and waits until the export has ended.
pub(crate) async fn export_span(exporters: &Arc<Exporters>) {
    let subscriber = tracing_subscriber::registry().with(exporters.trace_layer());
    tracing::subscriber::with_default(subscriber, || {
        drop(tracing::info_span!(target: "authmesh::trace", "test"))
    });
    let exporters = Arc::clone(exporters);
    tokio::task::spawn_blocking(move || exporters.flush_traces())
        .await
        .unwrap();
}

#[tokio::test]
async fn unusable_variables_are_warnings() {
    for endpoint in [
        "127.0.0.1:9",
        "localhost",
        "grpc://127.0.0.1:9",
        "http://",
        "user:s3cret@127.0.0.1:9",
    ] {
        let exporters = from_variables(&[("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)]);
        assert_eq!(exporters.exported_signals(), (false, false), "{endpoint}");
        let [warning] = exporters.warnings() else {
            panic!("{endpoint}: {:?}", exporters.warnings());
        };
        assert!(warning.starts_with("OTEL_EXPORTER_OTLP_ENDPOINT is not an HTTP URL"));
        assert!(!warning.contains("s3cret"));
    }
    for name in [
        "OTEL_EXPORTER_OTLP_CERTIFICATE",
        "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE",
    ] {
        let exporters = from_variables(&[
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://127.0.0.1:9"),
            (name, "/no/file"),
        ]);
        assert_eq!(exporters.exported_signals(), (true, true), "{name}");
        assert!(
            matches!(exporters.warnings(), [warning] if warning.starts_with(name)),
            "{name}"
        );
    }
}

#[tokio::test]
async fn unsupported_features_are_warnings() {
    for (name, value, warning_count) in [
        ("OTEL_PROPAGATORS", "b3multi", 1),
        ("OTEL_PROPAGATORS", "tracecontext,b3", 1),
        ("OTEL_PROPAGATORS", "tracecontext, baggage", 0),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip", 1),
        ("OTEL_EXPORTER_OTLP_METRICS_COMPRESSION", "gzip", 1),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "none", 0),
        ("OTEL_TRACES_SAMPLER", "jaeger_remote", 1),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "2500", 0),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "0", 1),
        ("OTEL_EXPORTER_OTLP_METRICS_TIMEOUT", "5s", 1),
    ] {
        let exporters = from_variables(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:9"), (name, value)]);
        let warnings = exporters.warnings().iter();
        let about_it = warnings.filter(|warning| warning.starts_with(&format!("{name} is {value:?}")));
        assert_eq!(about_it.count(), warning_count, "{name}={value}");
    }
}

#[tokio::test]
async fn an_export_to_a_grpc_port_names_the_port_for_http() {
    /// An empty SETTINGS frame, which an HTTP/2 server sends first (RFC 9113, section 3.4).
    const SERVER_PREFACE: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            stream.read_u8().await.unwrap();
            stream.write_all(&SERVER_PREFACE).await.unwrap();
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    let exporters = Arc::new(from_variables(&[("OTEL_EXPORTER_OTLP_ENDPOINT", &url)]));
    exporters.report_to(&TestServer::new(&[]).await.mesh);

    let (log, _guard) = CapturedLog::begin();
    export_span(&exporters).await;
    assert!(log.text().contains("usually 4318"), "{}", log.text());
}

#[tokio::test]
async fn the_timeout_variable_bounds_a_request_to_the_collector() {
    let respond_late = async || tokio::time::sleep(Duration::from_secs(3)).await;
    let url = serve(axum::Router::new().fallback(respond_late)).await;
    for name in ["OTEL_EXPORTER_OTLP_TIMEOUT", "OTEL_EXPORTER_OTLP_TRACES_TIMEOUT"] {
        let exporters = Arc::new(from_variables(&[("OTEL_EXPORTER_OTLP_ENDPOINT", &url), (name, "50")]));
        exporters.report_to(&TestServer::new(&[]).await.mesh);
        let (log, _guard) = CapturedLog::begin();
        export_span(&exporters).await;
        assert!(log.text().contains("timed out"), "{name}: {}", log.text());
    }
}

#[tokio::test]
async fn rejected_exports_are_logged_once_and_without_the_api_key() {
    let accepts = Arc::new(AtomicBool::new(false));
    let respond = {
        let accepts = Arc::clone(&accepts);
        async move || match accepts.load(Ordering::Relaxed) {
            true => (StatusCode::OK, ""),
            false => (StatusCode::UNAUTHORIZED, "unknown API key s3cret\n"),
        }
    };
    let url = serve(axum::Router::new().fallback(respond)).await;
    let exporters = Arc::new(from_variables(&[
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &url),
        ("OTEL_EXPORTER_OTLP_HEADERS", "api-key=s3cret"),
        ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", ""),
    ]));
    exporters.report_to(&TestServer::new(&[]).await.mesh);
    let (log, _guard) = CapturedLog::begin();
    for _ in 0..3 {
        export_span(&exporters).await;
    }
    let lines = log.with("cannot export telemetry");
    assert!(
        matches!(&lines[..], [line] if line.contains("HTTP 401 Unauthorized: unknown API key ***")),
        "{}",
        log.text()
    );
    accepts.store(true, Ordering::Relaxed);
    export_span(&exporters).await;
    assert_eq!(log.with("accepts telemetry again").len(), 1, "{}", log.text());
}

#[tokio::test]
async fn the_certificate_variable_names_the_collector_s_authority() {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../authmesh-oidc/tests/tls/root.pem");
    let url = issuer_with_private_authority().await;
    for (name, is_trusted) in [
        ("OTEL_EXPORTER_OTLP_METRICS_CERTIFICATE", false),
        ("OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE", true),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", true),
    ] {
        let exporters = Arc::new(from_variables(&[("OTEL_EXPORTER_OTLP_ENDPOINT", &url), (name, root)]));
        exporters.report_to(&TestServer::new(&[]).await.mesh);
        let (log, _guard) = CapturedLog::begin();
        export_span(&exporters).await;
        let text = log.text();
        assert_eq!(text.contains("unknown authority"), !is_trusted, "{name}: {text}");
    }
}

/// The exported value of one resource attribute, if `OTEL_RESOURCE_ATTRIBUTES` is `attributes`.
async fn exported_attribute(attributes: &str, name: &str) -> String {
    let collector = MockCollector::start(true).await;
    let exporters = Arc::new(from_variables(&[
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.url),
        ("OTEL_RESOURCE_ATTRIBUTES", attributes),
    ]));
    export_span(&exporters).await;

    let mut request = ExportTraceServiceRequest::decode(collector.bodies("traces").await.remove(0)).unwrap();
    let exported = request.resource_spans.remove(0).resource.unwrap().attributes;
    let found = exported.into_iter().find(|attribute| attribute.key == name);
    match found.and_then(|attribute| attribute.value?.value) {
        Some(Value::StringValue(value)) => value,
        other => panic!("{name}: {other:?}"),
    }
}

#[tokio::test]
async fn resource_attributes_of_the_platform_override_the_defaults() {
    let attributes = "a=b,service.instance.id=auth.pod-1.authmesh";
    let id = exported_attribute(attributes, "service.instance.id").await;
    assert_eq!(id, "auth.pod-1.authmesh");
}

#[tokio::test]
async fn resource_attributes_are_percent_decoded() {
    for (attributes, name, expected) in [
        ("team=Zo%C3%AB%2C%20Bob", "team", "Zoë, Bob"),
        ("a%3Db=100%", "a=b", "100%"),
        ("service.name=orders%20auth", "service.name", "orders auth"),
    ] {
        assert_eq!(exported_attribute(attributes, name).await, expected);
    }
}
