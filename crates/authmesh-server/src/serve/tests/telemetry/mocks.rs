//! Mocks of a provider and a collector over HTTP, and an exporter that stores spans.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use http::{HeaderMap, StatusCode};
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use serde_json::{Value, json};
use tokio::sync::watch;
use tracing_subscriber::layer::SubscriberExt as _;

use super::super::subscribe;
use crate::serve::observe::telemetry::span_layer;
use crate::serve::tests::{now, serve};

pub(super) const SUBJECT: &str = "alice-of-the-secret-garden";
pub(super) const CLIENT_SECRET: &str = "the-client-secret-of-orders";
pub(super) const OPAQUE: &str = "opaque-token-that-must-not-be-in-a-trace";
/// The provider responds to this token with status 500.
pub(super) const FAILING_TOKEN: &str = "opaque-token-at-which-the-provider-fails";

/// Timeout for telemetry that must arrive, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Reports every other token than [`FAILING_TOKEN`] as active, and stores the request headers.
pub(super) struct MockIntrospection {
    pub(super) url: String,
    received: Arc<Mutex<Vec<HeaderMap>>>,
}

impl MockIntrospection {
    pub(super) async fn start() -> Self {
        let received: Arc<Mutex<Vec<HeaderMap>>> = Arc::default();
        let app = Router::new()
            .route("/introspect", post(introspect))
            .with_state(Arc::clone(&received));
        let url = serve(app).await;
        Self { url, received }
    }

    pub(super) fn received(&self) -> Vec<HeaderMap> {
        self.received.lock().unwrap().clone()
    }
}

async fn introspect(
    State(received): State<Arc<Mutex<Vec<HeaderMap>>>>,
    headers: HeaderMap,
    form: String,
) -> Result<Json<Value>, StatusCode> {
    received.lock().unwrap().push(headers);
    if form.contains(FAILING_TOKEN) {
        return Err(StatusCode::INTERNAL_SERVER_ERROR);
    }
    Ok(Json(json!({
        "active": true, "sub": SUBJECT, "aud": "orders-api", "client_id": "shop-7f3a", "iat": now() - 5, "exp": now() + 600,
    })))
}

/// Receives OTLP over HTTP, and can delay its responses.
pub(super) struct MockCollector {
    pub(super) url: String,
    bodies: watch::Receiver<Vec<(&'static str, Bytes)>>,
    respond: watch::Sender<bool>,
}

#[derive(Clone)]
struct CollectorState {
    bodies: watch::Sender<Vec<(&'static str, Bytes)>>,
    may_respond: watch::Receiver<bool>,
}

impl CollectorState {
    async fn take(mut self, what: &'static str, body: Bytes) {
        self.bodies.send_modify(|bodies| bodies.push((what, body)));
        self.may_respond.wait_for(|may| *may).await.unwrap();
    }
}

impl MockCollector {
    /// Starts a collector that responds either immediately or only after [`release`](Self::release).
    pub(super) async fn start(immediately: bool) -> Self {
        let (respond, may_respond) = watch::channel(immediately);
        let (sender, bodies) = watch::channel(Vec::new());
        let intake = CollectorState {
            bodies: sender,
            may_respond,
        };
        let take =
            |what: &'static str| post(move |State(intake): State<CollectorState>, body: Bytes| intake.take(what, body));
        let app = Router::new()
            .route("/v1/traces", take("traces"))
            .route("/v1/metrics", take("metrics"))
            .route("/v1/logs", take("logs"))
            .with_state(intake);
        let url = serve(app).await;
        Self { url, bodies, respond }
    }

    pub(super) fn release(&self) {
        self.respond.send_replace(true);
    }

    /// Waits for the first request of a kind, and returns all of that kind.
    pub(super) async fn bodies(&self, wanted: &'static str) -> Vec<Bytes> {
        let mut bodies = self.bodies.clone();
        let arrived = bodies.wait_for(|bodies| bodies.iter().any(|(what, _)| *what == wanted));
        let bodies = tokio::time::timeout(TIMEOUT, arrived).await;
        let bodies = bodies.unwrap_or_else(|_| panic!("no {wanted} arrived")).unwrap();
        let of_kind = bodies.iter().filter(|(what, _)| *what == wanted);
        of_kind.map(|(_, body)| body.clone()).collect()
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct SpanStore(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for SpanStore {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().unwrap().extend(batch);
        Ok(())
    }
}

impl SpanStore {
    /// Starts to store the spans of this thread. The propagator applies to the whole process, and is the same for all
    /// tests.
    pub(super) fn start() -> (Self, tracing::subscriber::DefaultGuard) {
        let store = Self::default();
        let provider = SdkTracerProvider::builder().with_simple_exporter(store.clone()).build();
        let subscriber = tracing_subscriber::registry().with(span_layer(provider.tracer("test")));
        opentelemetry::global::set_text_map_propagator(opentelemetry_sdk::propagation::TraceContextPropagator::new());
        (store, subscribe(subscriber))
    }

    pub(super) fn all(&self) -> Vec<SpanData> {
        self.0.lock().unwrap().clone()
    }
}
