//! Tests the audit trail in a file and at a collector.

use std::time::Duration;

use axum::body::Body;
use http::Request;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use prost::Message as _;
use serde_json::{Value, json};
use tower::ServiceExt as _;
use tracing_subscriber::layer::SubscriberExt as _;

use super::super::{CREDENTIAL, TestServer, config, names, subscribe};
use super::mocks::MockCollector;
use crate::config::Config;
use crate::manual::pages;
use crate::serve::Metrics;
use crate::serve::base::peer::PeerAddr;
use crate::serve::observe::telemetry::Exporters;
use crate::serve::observe::trail::{self, Sinks};

fn settings(more: &[(&str, &str)]) -> Config {
    let base = [
        ("ISSUERS_0_URL", "https://login.example.com"),
        ("ISSUERS_0_AUDIENCE", "orders-api"),
        ("CLUSTER_NODE", "n7"),
        ("AUDIT_OTLP", "true"),
    ];
    config(&[&base[..], more].concat())
}

#[tokio::test]
async fn audit_trail_records_action_target_reason_author_and_address() {
    let collector = MockCollector::start(true).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit.jsonl");
    let config = settings(&[
        ("TELEMETRY_ENDPOINT", &collector.url),
        ("AUDIT_FILE", path.to_str().unwrap()),
    ]);
    let exporters = Exporters::new(&config, |_| None).unwrap();
    let metrics = Metrics::with_exporters(&exporters).unwrap();
    let sinks = Sinks::new(&config, &exporters).unwrap();
    let guard = subscribe(tracing_subscriber::registry().with(trail::layer(sinks)));

    let setup = TestServer::new(&[]).await;
    let order = json!({ "subject": "alice", "why": "laptop stolen\n{\"forged\":1}", "by": "jane" });
    let request = Request::post("/v1/revocations")
        .header("Authorization", format!("Bearer {CREDENTIAL}"))
        .extension(PeerAddr("10.0.0.9:51234".parse().unwrap()))
        .body(Body::from(order.to_string()));
    let response = setup.admin.clone().oneshot(request.unwrap()).await.unwrap();
    assert_eq!(response.status(), 200);
    let from = [("X-Forwarded-For", "203.0.113.7")];
    assert_eq!(setup.code(Some("eyJ.not.a-token"), &from).await, 401);
    setup.mesh.shutdown().await;
    drop(guard);
    exporters.stop(&metrics).await;
    crate::output::finish(Duration::MAX);

    let text = std::fs::read_to_string(&path).unwrap();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let revoked = lines.iter().find(|line| line["what"] == "revoked").unwrap();
    for (name, value) in [
        ("kind", "audit"),
        ("node", "n7"),
        ("whom", "alice"),
        ("why", "laptop stolen\n{\"forged\":1}"),
        ("by", "jane"),
        ("from", "10.0.0.9:51234"),
    ] {
        assert_eq!(revoked[name], value, "{revoked}");
    }
    let page = pages()
        .into_iter()
        .find(|page| page.name == "docs/run/monitoring.md")
        .unwrap();
    let shown: Value = serde_json::from_str(&page.blocks("json")[0]).unwrap();
    let written = names(revoked);
    assert!(
        names(&shown).is_subset(&written),
        "the manual shows {shown}, and the file has {revoked}"
    );
    let refused = lines.iter().find(|line| line["kind"] == "refused").unwrap();
    assert_eq!(refused["from"], "203.0.113.7", "{refused}");

    let mut sent = Vec::new();
    for body in collector.bodies("logs").await {
        let request = ExportLogsServiceRequest::decode(body).unwrap();
        let scopes = request
            .resource_logs
            .into_iter()
            .flat_map(|resource| resource.scope_logs);
        sent.extend(scopes.flat_map(|scope| scope.log_records));
    }
    assert_eq!(sent.len(), lines.len());
    let text = |value: &str| Some(Any::StringValue(value.to_owned()));
    let body = |record: &opentelemetry_proto::tonic::logs::v1::LogRecord| record.body.clone()?.value;
    let revoked = sent.iter().find(|record| body(record) == text("revoked")).unwrap();
    let whom = revoked
        .attributes
        .iter()
        .find(|attribute| attribute.key == "whom")
        .unwrap();
    assert_eq!(whom.value.clone().unwrap().value, text("alice"));
}

/// The collector restarts meanwhile, for example.
#[tokio::test]
async fn the_trail_waits_for_a_collector_that_is_unavailable() {
    let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
    let app = axum::Router::new().fallback(move |body: axum::body::Bytes| {
        let _ = sender.send(body);
        std::future::ready(http::StatusCode::SERVICE_UNAVAILABLE)
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(async move { axum::serve(listener, app).await });
    let config = settings(&[("TELEMETRY_ENDPOINT", &format!("http://{address}"))]);
    let exporters = Exporters::new(&config, |_| None).unwrap();
    let sinks = Sinks::new(&config, &exporters).unwrap();
    let guard = subscribe(tracing_subscriber::registry().with(trail::layer(sinks)));
    tracing::info!(target: "authmesh::audit", whom = "alice", "revoked");
    drop(guard);
    // The exporter alone gives up after four attempts.
    let first = requests.recv().await.unwrap();
    for _ in 0..5 {
        assert_eq!(requests.recv().await.unwrap(), first);
    }
    server.abort();
}

#[tokio::test]
async fn a_trail_that_could_not_be_written_stops_the_start() {
    let without_collector = Exporters::new(&settings(&[]), |_| None).unwrap_err().to_string();
    assert!(
        without_collector.contains("audit.otlp requires a collector"),
        "{without_collector}"
    );
    let nowhere = settings(&[("AUDIT_OTLP", "false"), ("AUDIT_FILE", "/no/such/folder/audit.jsonl")]);
    let refused = Sinks::new(&nowhere, &Exporters::none()).unwrap_err().to_string();
    assert!(refused.contains("/no/such/folder/audit.jsonl"), "{refused}");
}
