//! Exports traces, metrics and the audit trail to a collector. Settings override the `OTEL_*` environment variables.
//!
//! The protocol is OTLP over HTTP. gRPC would add `tonic` and a second TLS stack.

use std::collections::HashMap;
use std::time::Duration;

use authmesh_core::AuthMesh;
use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{
    LogExporter, MetricExporter, Protocol, SpanExporter, WithExportConfig as _, WithHttpConfig as _,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::metrics::{MeterProviderBuilder, PeriodicReader};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use opentelemetry_sdk::trace::{BatchSpanProcessor, Sampler, SdkTracerProvider};
use tokio::sync::oneshot;
use tracing_subscriber::layer::Layer;

use super::audit::{self, TrailLogger};
use super::client::{CaFile, CollectorClient, ExportClient};
use super::requests::InboundOnlyPropagator;
use super::variables::{Signal, Variables};
use super::{Metrics, ServeError, span_layer};
use crate::config::{Config, Telemetry};
use crate::serve::base::reload::WatchedFiles;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Exporters {
    traces: Option<SdkTracerProvider>,
    metrics: Option<ExportTarget>,
    /// The audit trail, which is exported as OTLP logs.
    logs: Option<audit::TrailLoggerProvider>,
    /// One client for each file of root certificates.
    clients: Vec<CollectorClient>,
    warnings: Vec<String>,
}

#[derive(Debug)]
struct ExportTarget {
    client: ExportClient,
    endpoint: String,
    headers: HashMap<String, String>,
    resource: Resource,
}

impl Exporters {
    pub(crate) const fn none() -> Self {
        Self {
            traces: None,
            metrics: None,
            logs: None,
            clients: Vec::new(),
            warnings: Vec::new(),
        }
    }

    pub(crate) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Creates the exporters from the configuration and the environment. Must be called within the runtime. Starts the
    /// export threads for traces and logs, but sends nothing yet. The export of metrics starts in `add_metrics`.
    pub(crate) fn new(config: &Config, env: impl Fn(&str) -> Option<String>) -> Result<Self, ServeError> {
        let settings = &config.telemetry;
        let variables = Variables::new(env);
        let is_disabled = variables.is_disabled();
        let mut clients = Vec::new();
        let mut export_target = |signal: Signal, is_enabled: bool| {
            if !is_enabled || is_disabled {
                return Ok(None);
            }
            find_export_target(config, &variables, signal, &mut clients)
        };

        let traces = export_target(Signal::Traces, settings.traces)?;
        let metrics = export_target(Signal::Metrics, settings.metrics)?;
        let traces = traces
            .map(|target| target.tracer(sampler(settings, &variables)))
            .transpose()?;
        let logs = export_target(Signal::Logs, config.audit.otlp)?
            .map(ExportTarget::logger)
            .transpose()?;
        if config.audit.otlp && logs.is_none() {
            return Err(ServeError::new(
                "audit.otlp requires a collector: set telemetry.endpoint or OTEL_EXPORTER_OTLP_ENDPOINT to an HTTP URL, \
                 and do not disable the export with OTEL_SDK_DISABLED or OTEL_LOGS_EXPORTER",
            ));
        }

        if traces.is_some() {
            variables.warn_of_propagators();
            install_propagator(settings.propagate);
        }
        Ok(Self {
            traces,
            metrics,
            logs,
            clients,
            warnings: variables.into_warnings(),
        })
    }

    /// Reloads the root certificates when their files change.
    pub(crate) fn watch(&self, files: &WatchedFiles) {
        for client in &self.clients {
            client.watch(files);
        }
    }

    /// Makes failing exports a problem of this node.
    pub(crate) fn report_to(&self, mesh: &AuthMesh) {
        for client in &self.clients {
            client.report_to(mesh);
        }
    }

    /// Adds the export of metrics, every minute or at the interval in OTEL_METRIC_EXPORT_INTERVAL.
    pub(super) fn add_metrics(&self, builder: MeterProviderBuilder) -> Result<MeterProviderBuilder, ServeError> {
        let Some(collector) = &self.metrics else {
            return Ok(builder);
        };
        let exporter = MetricExporter::builder()
            .with_http()
            .with_timeout(collector.client.timeout)
            .with_http_client(collector.client.clone())
            .with_headers(collector.headers.clone())
            .with_endpoint(&collector.endpoint)
            .with_protocol(Protocol::HttpBinary)
            .build()
            .map_err(exporter_error)?;
        Ok(builder
            .with_reader(PeriodicReader::builder(exporter).build())
            .with_resource(collector.resource.clone()))
    }

    pub(crate) fn trace_layer<S>(&self) -> Option<impl Layer<S> + Send + Sync + use<S>>
    where
        S: tracing::Subscriber + for<'a> tracing_subscriber::registry::LookupSpan<'a> + Send + Sync,
    {
        let traces = self.traces.as_ref()?;
        Some(span_layer(traces.tracer("authmesh")))
    }

    pub(crate) fn trail_logger(&self) -> Option<TrailLogger> {
        self.logs.as_ref().map(audit::TrailLoggerProvider::logger)
    }

    pub(crate) async fn stop(&self, metrics: &Metrics) {
        let traces = self.traces.clone();
        let provider = metrics.provider.clone();
        let traces = traces.map(|traces| shut_down(move || traces.shutdown_with_timeout(FLUSH_TIMEOUT)));
        let metrics = self
            .metrics
            .as_ref()
            .map(|_| shut_down(move || provider.shutdown_with_timeout(FLUSH_TIMEOUT)));
        let logs = self
            .logs
            .as_ref()
            .map(|logs| logs.sdk.clone())
            .map(|logs| shut_down(move || logs.shutdown_with_timeout(FLUSH_TIMEOUT)));
        let deadline = tokio::time::Instant::now() + FLUSH_TIMEOUT;
        for (signal, result) in [("traces", traces), ("metrics", metrics), ("audit trail", logs)] {
            let Some(result) = result else { continue };
            match tokio::time::timeout_at(deadline, result).await {
                Ok(Ok(Ok(()))) => {}
                Ok(Ok(Err(error))) => {
                    tracing::warn!(
                        target: "authmesh::serve::telemetry::exporters",
                        what = signal, %error, "could not send all telemetry"
                    )
                }
                Ok(Err(_)) | Err(_) => {
                    tracing::warn!(
                        target: "authmesh::serve::telemetry::exporters",
                        what = signal,
                        "the collector did not accept the remaining telemetry within {FLUSH_TIMEOUT:?}"
                    )
                }
            }
        }
        let events = self.logs.as_ref().map_or(0, audit::TrailLoggerProvider::queued);
        if events > 0 {
            tracing::error!(
                target: "authmesh::serve::telemetry::exporters",
                events,
                "the last audit events were not delivered to the collector before shutdown"
            );
        }
    }

    #[cfg(test)]
    pub(crate) fn flush_traces(&self) {
        if let Some(traces) = &self.traces {
            let _ = traces.force_flush();
        }
    }

    /// Whether traces and metrics are exported.
    #[cfg(test)]
    pub(crate) const fn exported_signals(&self) -> (bool, bool) {
        (self.traces.is_some(), self.metrics.is_some())
    }
}

/// Runs a blocking shutdown in a new thread. With `spawn_blocking`, a stalled collector would delay the exit.
fn shut_down(shutdown: impl FnOnce() -> OTelSdkResult + Send + 'static) -> oneshot::Receiver<Result<(), String>> {
    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        // The receiver is gone after a timeout.
        let _ = sender.send(shutdown().map_err(|error| error.to_string()));
    });
    receiver
}

impl ExportTarget {
    fn tracer(self, sampler: Sampler) -> Result<SdkTracerProvider, ServeError> {
        let exporter = SpanExporter::builder()
            .with_http()
            .with_timeout(self.client.timeout)
            .with_http_client(self.client)
            .with_headers(self.headers)
            .with_endpoint(self.endpoint)
            .with_protocol(Protocol::HttpBinary)
            .build()
            .map_err(exporter_error)?;
        Ok(SdkTracerProvider::builder()
            .with_span_processor(BatchSpanProcessor::builder(exporter).build())
            .with_resource(self.resource)
            .with_sampler(sampler)
            .build())
    }

    fn logger(self) -> Result<audit::TrailLoggerProvider, ServeError> {
        let exporter = LogExporter::builder()
            .with_http()
            .with_http_client(self.client)
            .with_headers(self.headers)
            .with_endpoint(self.endpoint)
            .with_protocol(Protocol::HttpBinary)
            .with_timeout(audit::EXPORT_TIMEOUT)
            .with_retry_policy(audit::retry_policy())
            .build()
            .map_err(exporter_error)?;
        Ok(audit::TrailLoggerProvider::new(exporter, self.resource))
    }
}

/// Returns `None` if `signal` is not exported. Signals with the same CA file share one of `clients`.
fn find_export_target(
    config: &Config,
    variables: &Variables<impl Fn(&str) -> Option<String>>,
    signal: Signal,
    clients: &mut Vec<CollectorClient>,
) -> Result<Option<ExportTarget>, ServeError> {
    let settings = &config.telemetry;
    let endpoint = match &settings.endpoint {
        Some(base) => Some(signal.endpoint_at(base)),
        None => variables.endpoint(signal),
    };
    let Some(endpoint) = endpoint.filter(|_| variables.exports(signal)) else {
        return Ok(None);
    };
    // Only OTLP over HTTP is supported, and the variables may ask for gRPC.
    if !variables.allows_http(signal, settings.endpoint.is_some()) {
        return Ok(None);
    }

    variables.warn_of_client_certificate(signal);
    variables.warn_of_compression(signal);
    let ca_file = ca_file(settings, variables, signal)?;
    let existing = clients.iter().find(|client| client.has_ca_file(ca_file.as_ref()));
    let client = match existing.cloned() {
        Some(client) => client,
        None => {
            let client = CollectorClient::new(ca_file)?;
            clients.push(client.clone());
            client
        }
    };

    Ok(Some(ExportTarget {
        client: ExportClient {
            collector: client,
            timeout: variables.timeout(signal),
        },
        endpoint,
        headers: variables.headers(signal),
        resource: resource(config, variables),
    }))
}

fn sampler(settings: &Telemetry, variables: &Variables<impl Fn(&str) -> Option<String>>) -> Sampler {
    match settings.sample {
        // If the caller has made a sampling decision, follow it, so that its traces have no gaps.
        Some(ratio) => Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(ratio))),
        None => variables.sampler(),
    }
}

fn exporter_error(error: impl std::fmt::Display) -> ServeError {
    ServeError::new(format!("could not set up the telemetry exporter: {error}"))
}

/// Reads the collector's root certificates. A bad file is an error if a setting names it, else only a warning.
fn ca_file(
    settings: &Telemetry,
    variables: &Variables<impl Fn(&str) -> Option<String>>,
    signal: Signal,
) -> Result<Option<CaFile>, ServeError> {
    if let Some(path) = &settings.ca_file {
        let file = CaFile::read("telemetry.ca_file".to_owned(), path.clone());
        return file.map(Some).map_err(ServeError::new);
    }
    let file = variables.ca_file(signal).map(|(name, path)| CaFile::read(name, path));
    Ok(file.transpose().unwrap_or_else(|problem| {
        variables.warn(format!("{problem}. The variable is ignored"));
        None
    }))
}

/// Describes this node. The settings override OTEL_RESOURCE_ATTRIBUTES, which overrides the defaults.
fn resource(config: &Config, variables: &Variables<impl Fn(&str) -> Option<String>>) -> Resource {
    let settings = &config.telemetry;
    let defaults = [
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", config.cluster.node.clone()),
        KeyValue::new("authmesh.cluster", config.cluster.name.clone()),
    ];
    let attributes = variables.resource_attributes().into_iter();
    let attributes = attributes.chain(settings.attributes.clone());
    let service_name = settings.service_name.clone().or_else(|| variables.service_name());

    // The SDK's default detectors would read OTEL_RESOURCE_ATTRIBUTES too, without decoding it.
    Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_attributes(defaults)
        .with_attributes(attributes.map(|(name, value)| KeyValue::new(name, value)))
        .with_service_name(service_name.unwrap_or_else(|| "authmesh".to_owned()))
        .build()
}

/// Sets the propagator of the whole process, because the OpenTelemetry SDK has no narrower scope.
fn install_propagator(propagates_outbound: bool) {
    let propagator = TraceContextPropagator::new();
    if propagates_outbound {
        opentelemetry::global::set_text_map_propagator(propagator)
    } else {
        opentelemetry::global::set_text_map_propagator(InboundOnlyPropagator(propagator))
    }
}
