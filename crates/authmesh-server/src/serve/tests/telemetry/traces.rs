//! Tests that traces continue from the caller to the provider, contain no secrets, and omit cache hits.

use std::time::Duration;

use axum::Router;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use opentelemetry::KeyValue;
use opentelemetry::trace::{SpanId, SpanKind, Status};
use opentelemetry_sdk::trace::SpanData;

use super::super::{CREDENTIAL, DevAlg, DevClaims, DevIssuer, config, send, service_for, verify};
use super::mocks::{CLIENT_SECRET, FAILING_TOKEN, MockIntrospection, OPAQUE, SUBJECT, SpanStore};
use crate::serve::api::forward;
use crate::serve::node::mesh;
use crate::serve::{ForwardSettings, IssuerClients, Limits, Metrics, WatchedFiles, admin_api};
use authmesh_core::AuthMesh;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER: &str = "00f067aa0ba902b7";

/// A node with two issuers, one with introspection and one with keys.
struct TraceFixture {
    provider: MockIntrospection,
    issuer: DevIssuer,
    mesh: AuthMesh,
    forward: Router,
    admin: Router,
}

impl TraceFixture {
    async fn new() -> Self {
        let provider = MockIntrospection::start().await;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let issuer = DevIssuer::with_shared_keys(&url);
        let app = issuer.router();
        tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
        let endpoint = format!("{}/introspect", provider.url);
        let config = config(&[
            ("ISSUERS_0_URL", provider.url.as_str()),
            ("ISSUERS_0_AUDIENCE", "orders-api"),
            ("ISSUERS_0_VALIDATE", "introspection"),
            ("ISSUERS_0_UPSTREAM_ENDPOINT", &endpoint),
            ("ISSUERS_0_UPSTREAM_CLIENT_ID", "orders"),
            ("ISSUERS_0_UPSTREAM_CLIENT_SECRET", CLIENT_SECRET),
            ("ISSUERS_1_URL", &url),
            ("ISSUERS_1_AUDIENCE", "dev-api"),
            ("DANGER_ALLOW_HTTP", "true"),
        ]);
        let metrics = Metrics::new().unwrap();
        let issuers = IssuerClients::for_node(&config, &WatchedFiles::default()).unwrap();
        let builder = mesh::builder(&config, &issuers, "127.0.0.1:1".parse().unwrap(), &metrics).unwrap();
        let mesh = builder.start().await.unwrap();
        assert!(
            mesh.wait_for_keys(Duration::from_secs(10)).await,
            "the issuers have keys"
        );
        let settings = ForwardSettings::from_config(&config, &mesh).unwrap();
        Self {
            provider,
            issuer,
            forward: forward::service(service_for(&mesh), settings, metrics, Limits::default()).router,
            admin: admin_api(mesh.clone(), CREDENTIAL),
            mesh,
        }
    }

    fn jwt(&self) -> String {
        let claims = DevClaims {
            sub: SUBJECT.into(),
            ..DevClaims::default()
        };
        self.issuer.issue(&claims, DevAlg::Es256).unwrap()
    }

    async fn verify(&self, token: &str, headers: &[(&str, &str)]) -> StatusCode {
        verify(&self.forward, Some(token), headers).await.status()
    }
}

fn named<'a>(spans: &'a [SpanData], name: &str) -> &'a SpanData {
    let found: Vec<_> = spans.iter().filter(|span| span.name == name).collect();
    assert_eq!(found.len(), 1, "{name}: {:?}", names(spans));
    found[0]
}

fn names(spans: &[SpanData]) -> Vec<&str> {
    spans.iter().map(|span| &*span.name).collect()
}

fn attribute(span: &SpanData, name: &str) -> Option<String> {
    let found = span.attributes.iter().find(|attribute| attribute.key.as_str() == name);
    found.map(|attribute| attribute.value.as_str().into_owned())
}

#[tokio::test]
async fn traces_continue_from_the_caller_to_the_provider() {
    let (store, _guard) = SpanStore::start();
    let setup = TraceFixture::new().await;
    let traceparent = format!("00-{TRACE}-{CALLER}-01");
    let headers = [
        ("traceparent", traceparent.as_str()),
        ("tracestate", "shop=1"),
        ("baggage", "user=alice"),
    ];
    assert_eq!(setup.verify(OPAQUE, &headers).await, StatusCode::OK);
    let mut received = setup.provider.received();
    // The node also tests its credentials when it starts.
    received.retain(|headers| {
        headers
            .get("traceparent")
            .is_some_and(|parent| parent.to_str().unwrap().contains(TRACE))
    });
    assert_eq!(received.len(), 1);
    let sent = received[0]["traceparent"].to_str().unwrap();
    assert_eq!(received[0]["tracestate"], "shop=1");
    assert!(!received[0].contains_key("baggage"), "baggage is not forwarded");
    setup.mesh.shutdown().await;

    let spans = store.all();
    let spans: Vec<_> = spans
        .into_iter()
        .filter(|span| span.span_context.trace_id().to_string() == TRACE)
        .collect();
    let http = named(&spans, "POST");
    assert_eq!(sent, format!("00-{TRACE}-{}-01", http.span_context.span_id()));
    assert_eq!(http.span_kind, SpanKind::Client);
    assert_eq!(attribute(http, "http.response.status_code").as_deref(), Some("200"));
    // Follow the parents from the request to the provider up to the caller.
    let mut at = http;
    let mut path = vec!["POST"];
    while at.parent_span_id.to_string() != CALLER {
        assert_ne!(at.parent_span_id, SpanId::INVALID, "{path:?}");
        let parent = spans
            .iter()
            .find(|span| span.span_context.span_id() == at.parent_span_id);
        at = parent.unwrap_or_else(|| panic!("{path:?} of {:?}", names(&spans)));
        path.push(&at.name);
    }
    assert_eq!(
        path,
        [
            "POST",
            "authmesh.upstream",
            "authmesh.fill",
            "authmesh.verify",
            "GET /verify"
        ]
    );
    assert_eq!(at.span_kind, SpanKind::Server);
    assert_eq!(attribute(at, "http.response.status_code").as_deref(), Some("200"));
    let verify = named(&spans, "authmesh.verify");
    assert_eq!(attribute(verify, "authmesh.outcome").as_deref(), Some("verified"));
    assert_eq!(attribute(verify, "authmesh.level").as_deref(), Some("source"));
    assert_eq!(attribute(verify, "authmesh.issuer"), Some(setup.provider.url.clone()));
}

/// The spans of one request with this token.
async fn trace_of(token: &str, expected: StatusCode) -> Vec<SpanData> {
    let (store, _guard) = SpanStore::start();
    let setup = TraceFixture::new().await;
    let traceparent = format!("00-{TRACE}-{CALLER}-01");
    assert_eq!(setup.verify(token, &[("traceparent", &traceparent)]).await, expected);
    setup.mesh.shutdown().await;

    let mut spans = store.all();
    spans.retain(|span| span.span_context.trace_id().to_string() == TRACE);
    spans
}

#[tokio::test]
async fn a_request_that_gets_503_is_traced_as_an_error() {
    let spans = trace_of(FAILING_TOKEN, StatusCode::SERVICE_UNAVAILABLE).await;
    for name in ["GET /verify", "authmesh.verify", "authmesh.upstream", "POST"] {
        assert_eq!(named(&spans, name).status, Status::error(""), "{name}");
    }
}

#[tokio::test]
async fn a_rejected_token_is_traced_as_no_error() {
    let spans = trace_of("eyJhbGciOiJub25lIn0.e30.", StatusCode::UNAUTHORIZED).await;
    for name in ["GET /verify", "authmesh.verify"] {
        assert_eq!(named(&spans, name).status, Status::Unset, "{name}");
    }
}

#[tokio::test]
async fn status_codes_are_traced_as_numbers() {
    let spans = trace_of(FAILING_TOKEN, StatusCode::SERVICE_UNAVAILABLE).await;
    for (name, status) in [("GET /verify", 503), ("POST", 500)] {
        let attributes = &named(&spans, name).attributes;
        let expected = KeyValue::new("http.response.status_code", status);
        assert!(attributes.contains(&expected), "{attributes:?}");
    }
}

#[tokio::test]
async fn cache_hits_create_no_spans() {
    let (store, _guard) = SpanStore::start();
    let setup = TraceFixture::new().await;
    let jwt = setup.jwt();
    for token in [OPAQUE, jwt.as_str()] {
        assert_eq!(setup.verify(token, &[]).await, StatusCode::OK);
    }
    let before = store.all().len();
    assert!(before >= 2, "misses create spans");
    for _ in 0..10 {
        for token in [OPAQUE, jwt.as_str()] {
            assert_eq!(setup.verify(token, &[]).await, StatusCode::OK);
        }
    }
    let after = store.all();
    let of_requests = after[before..]
        .iter()
        .filter(|span| ["authmesh.verify", "GET /verify"].contains(&&*span.name));
    assert_eq!(of_requests.count(), 0, "{:?}", names(&after[before..]));
    setup.mesh.shutdown().await;
}

#[tokio::test]
async fn spans_contain_no_secrets() {
    let (store, _guard) = SpanStore::start();
    let setup = TraceFixture::new().await;
    let jwt = setup.jwt();
    let mut forged = jwt.clone();
    forged.truncate(jwt.len() - 8);
    forged.push_str("AAAAAAAA");
    assert_eq!(setup.verify(OPAQUE, &[]).await, StatusCode::OK);
    assert_eq!(setup.verify(&jwt, &[]).await, StatusCode::OK);
    assert_eq!(setup.verify(&forged, &[]).await, StatusCode::UNAUTHORIZED);
    let order = serde_json::json!({ "issuer": setup.provider.url, "subject": SUBJECT, "why": "the-private-reason" });
    let (status, _) = send(&setup.admin, "POST", "/v1/revocations", order.to_string()).await;
    assert_eq!(status, 200);
    assert_eq!(setup.verify(OPAQUE, &[]).await, StatusCode::UNAUTHORIZED);
    setup.mesh.shutdown().await;

    let spans = store.all();
    let all = names(&spans);
    for name in [
        "GET /verify",
        "POST admin",
        "authmesh.verify",
        "authmesh.upstream",
        "authmesh.keys.trip",
        "authmesh.keys.fetch",
        "authmesh.revoke",
        "authmesh.commit",
        "authmesh.confirm",
        "GET",
        "POST",
    ] {
        assert!(all.contains(&name), "{name} is not among {all:?}");
    }
    let everything = format!("{spans:?}");
    let basic = STANDARD.encode(format!("orders:{CLIENT_SECRET}"));
    let mut secrets = vec![
        OPAQUE,
        SUBJECT,
        CLIENT_SECRET,
        CREDENTIAL,
        &basic,
        "shop-7f3a",
        "the-private-reason",
    ];
    secrets.extend(jwt.split('.'));
    secrets.extend(forged.split('.'));
    for secret in secrets {
        assert!(!everything.contains(secret), "a span contains {secret}");
    }
    // Events belong to the log.
    assert!(spans.iter().all(|span| span.events.is_empty()));
}

#[tokio::test]
async fn invalid_trace_contexts_start_a_new_trace() {
    let (store, _guard) = SpanStore::start();
    let setup = TraceFixture::new().await;
    for traceparent in [
        "00-zz-00f067aa0ba902b7-01",
        "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
    ] {
        let token = format!("{OPAQUE}-{traceparent}");
        assert_eq!(
            setup.verify(&token, &[("traceparent", traceparent)]).await,
            StatusCode::OK
        );
    }
    setup.mesh.shutdown().await;
    let spans = store.all();
    let requests: Vec<_> = spans.iter().filter(|span| span.name == "GET /verify").collect();
    assert_eq!(requests.len(), 2);
    assert!(requests.iter().all(|span| span.parent_span_id == SpanId::INVALID));
    let sent = setup.provider.received();
    for request in requests {
        let trace = request.span_context.trace_id().to_string();
        let with_it = sent
            .iter()
            .filter(|headers| headers["traceparent"].to_str().unwrap().contains(&trace));
        assert_eq!(with_it.count(), 1);
    }
}
