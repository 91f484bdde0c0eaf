//! Metrics and traces, and their export to an OpenTelemetry collector.

pub(crate) mod audit;
mod client;
pub(crate) mod endpoints;
mod exporters;
pub(crate) mod requests;
pub(crate) mod service_metrics;
mod variables;

use opentelemetry::metrics::{Meter, MeterProvider as _};
use opentelemetry_sdk::metrics::SdkMeterProvider;
use prometheus::{Encoder as _, Registry, TextEncoder};
use tracing_subscriber::filter::{LevelFilter, filter_fn};
use tracing_subscriber::layer::Layer;

use crate::serve::ServeError;

pub(crate) use audit::TrailLogger;
pub(crate) use exporters::Exporters;

/// The target of all spans of authmesh.
const SPAN_TARGET: &str = "authmesh::trace";

#[derive(Debug, Clone)]
pub(crate) struct Metrics {
    registry: Registry,
    provider: SdkMeterProvider,
}

impl Metrics {
    pub(crate) fn new() -> Result<Self, ServeError> {
        Self::with_exporters(&Exporters::none())
    }

    /// Creates a Prometheus registry. Its metrics also go to the OpenTelemetry collector, if one is configured.
    pub(crate) fn with_exporters(exporters: &Exporters) -> Result<Self, ServeError> {
        let registry = Registry::new();
        let exporter = opentelemetry_prometheus::exporter()
            .with_registry(registry.clone())
            .scope_info_enabled(false)
            .build()
            .map_err(ServeError::new)?;
        let builder = SdkMeterProvider::builder().with_reader(exporter);
        let provider = exporters.add_metrics(builder)?.build();
        Ok(Self { registry, provider })
    }

    #[must_use]
    pub(crate) fn meter(&self) -> Meter {
        self.provider.meter("authmesh")
    }

    /// Returns the metrics in the Prometheus text format.
    pub(crate) fn text(&self) -> Result<String, ServeError> {
        let mut text = Vec::new();
        TextEncoder::new()
            .encode(&self.registry.gather(), &mut text)
            .map_err(ServeError::new)?;
        String::from_utf8(text).map_err(ServeError::new)
    }
}

/// Converts spans of authmesh to OpenTelemetry. Events stay in the log, because they can contain private data.
pub(crate) fn span_layer<S>(tracer: opentelemetry_sdk::trace::SdkTracer) -> impl Layer<S> + Send + Sync
where
    S: tracing::Subscriber + for<'a> tracing_subscriber::registry::LookupSpan<'a> + Send + Sync,
{
    let span_filter = filter_fn(|metadata| {
        metadata.is_span() && metadata.target() == SPAN_TARGET && *metadata.level() <= LevelFilter::DEBUG
    });
    tracing_opentelemetry::layer()
        .with_tracer(tracer)
        .with_location(false)
        .with_threads(false)
        .with_target(false)
        .with_tracked_inactivity(false)
        .with_filter(span_filter.with_max_level_hint(LevelFilter::DEBUG))
}
