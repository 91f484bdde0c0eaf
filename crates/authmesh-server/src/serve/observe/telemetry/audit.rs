//! Sends the audit trail to an OpenTelemetry collector, and buffers it while the collector is unavailable.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use opentelemetry::logs::{Logger as _, LoggerProvider as _, Severity};
use opentelemetry_otlp::{LogExporter as Otlp, RetryPolicy};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::logs::{
    BatchConfigBuilder, BatchLogProcessor, LogBatch, LogExporter, SdkLogRecord, SdkLogger, SdkLoggerProvider,
};

/// How long one batch is retried before its events count as lost.
pub(super) const EXPORT_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Each event takes a few hundred bytes of memory.
const MAX_QUEUED_EVENTS: usize = 8_192;
/// Shorter than the time that a shutdown waits for telemetry, so that a failed batch gets one more attempt then.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);

static LOST_EVENTS: AtomicU64 = AtomicU64::new(0);

pub(crate) fn lost_events() -> u64 {
    LOST_EVENTS.load(Ordering::Relaxed)
}

/// Retries without a limit of its own: the exporter stops after [`EXPORT_TIMEOUT`].
pub(super) fn retry_policy() -> RetryPolicy {
    RetryPolicy::default()
        .with_max_retries(usize::MAX)
        .with_max_delay(MAX_RETRY_DELAY)
}

/// The provider, its logger and its exporter share a count of the `queued` events. OpenTelemetry's own queue would drop
/// events silently when it is full.
#[derive(Debug, Clone)]
pub(crate) struct TrailLoggerProvider {
    pub(crate) sdk: SdkLoggerProvider,
    queued: Arc<AtomicUsize>,
}

#[derive(Debug)]
pub(crate) struct TrailLogger {
    sdk: SdkLogger,
    queued: Arc<AtomicUsize>,
}

#[derive(Debug)]
struct CountingExporter {
    exporter: Otlp,
    queued: Arc<AtomicUsize>,
}

impl TrailLoggerProvider {
    pub(crate) fn new(exporter: Otlp, resource: Resource) -> Self {
        let queued = Arc::<AtomicUsize>::default();
        let exporter = CountingExporter {
            exporter,
            queued: Arc::clone(&queued),
        };
        // OpenTelemetry's queue never overflows, because `TrailLogger::emit` enforces the same limit first.
        let queue = BatchConfigBuilder::default().with_max_queue_size(MAX_QUEUED_EVENTS);
        let processor = BatchLogProcessor::builder(exporter).with_batch_config(queue.build());
        let builder = SdkLoggerProvider::builder().with_log_processor(processor.build());
        Self {
            sdk: builder.with_resource(resource).build(),
            queued,
        }
    }

    pub(crate) fn logger(&self) -> TrailLogger {
        TrailLogger {
            sdk: self.sdk.logger("authmesh"),
            queued: Arc::clone(&self.queued),
        }
    }

    pub(crate) fn queued(&self) -> usize {
        self.queued.load(Ordering::Relaxed)
    }
}

impl TrailLogger {
    pub(crate) fn new_record(&self) -> SdkLogRecord {
        self.sdk.create_log_record()
    }

    /// Never blocks. Drops the event if the queue is full.
    pub(crate) fn emit(&self, record: SdkLogRecord) {
        if self.queued.fetch_add(1, Ordering::Relaxed) < MAX_QUEUED_EVENTS {
            self.sdk.emit(record);
        } else {
            self.queued.fetch_sub(1, Ordering::Relaxed);
            LOST_EVENTS.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl LogExporter for CountingExporter {
    async fn export(&self, batch: LogBatch<'_>) -> OTelSdkResult {
        let events = batch.iter().count();
        let result = self.exporter.export(batch).await;
        self.queued.fetch_sub(events, Ordering::Relaxed);
        if let Err(error) = &result {
            LOST_EVENTS.fetch_add(events as u64, Ordering::Relaxed);
            tracing::error!(
                target: "authmesh::serve::telemetry::audit",
                events, %error, "the collector did not accept a batch of audit events; the batch will not \
                be sent again"
            );
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn event_enabled(&self, level: Severity, target: &str, name: Option<&str>) -> bool {
        self.exporter.event_enabled(level, target, name)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
